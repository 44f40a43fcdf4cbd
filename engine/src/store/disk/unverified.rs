//! Values that an earlier run has left on disk, until recovery says which of them count.
//!
//! They are in no index and no digest, so nobody can read one that was overwritten or deleted meanwhile. Must not know keys:
//! the home that names a version sends the key with it.

use std::collections::BTreeMap;

use memring_protocol::key::{Partition, Token};
use memring_protocol::version::Version;

use super::address::Extent;

/// One of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct UnverifiedValue {
    pub(crate) token: Token,
    pub(crate) version: Version,
    pub(crate) at: Extent,
}

/// All of them.
#[derive(Default)]
pub(crate) struct UnverifiedValues {
    /// Each list in order, once [`Leftovers::sort`] was called.
    partitions: BTreeMap<Partition, Vec<UnverifiedValue>>,
}

impl UnverifiedValues {
    pub(crate) fn add(&mut self, value: UnverifiedValue) {
        self.partitions.entry(value.token.partition()).or_default().push(value);
    }

    pub(crate) fn sort(&mut self) {
        for list in self.partitions.values_mut() {
            list.sort_unstable();
            list.shrink_to_fit();
        }
    }

    /// Those of a partition from a token on.
    pub(crate) fn starting_at(&self, partition: Partition, first: Token) -> &[UnverifiedValue] {
        self.partitions.get(&partition).map_or(&[], |list| &list[list.partition_point(|value| value.token < first)..])
    }

    /// Takes out those of one partition that is not awaited.
    pub(crate) fn take(
        &mut self,
        from: Partition,
        is_awaited: impl Fn(Partition) -> bool,
    ) -> Option<Vec<UnverifiedValue>> {
        self.partitions.extract_if(from.., |partition, _| !is_awaited(*partition)).next().map(|(_, list)| list)
    }
}
