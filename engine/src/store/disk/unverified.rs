//! Values found on disk at startup, until a replica verifies them or recovery discards them.
//!
//! They may have been overwritten or deleted while this node was down, so they are in no index and cannot be read. A
//! replica verifies one by sending its key and version. So only the key's [`Token`] is kept here.

use std::collections::BTreeMap;

use memring_protocol::key::{Partition, Token};
use memring_protocol::version::Version;

use super::address::Extent;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct UnverifiedValue {
    pub(crate) token: Token,
    pub(crate) version: Version,
    pub(crate) at: Extent,
}

#[derive(Default)]
pub(crate) struct UnverifiedValues {
    /// Each list is sorted once [`UnverifiedValues::sort`] has been called.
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

    /// Returns a partition's values from the token `first` on.
    pub(crate) fn starting_at(&self, partition: Partition, first: Token) -> &[UnverifiedValue] {
        let Some(list) = self.partitions.get(&partition) else { return &[] };
        let start = list.partition_point(|value| value.token < first);
        &list[start..]
    }

    /// Removes and returns the values of the first partition at or after `from` that is not awaited.
    pub(crate) fn take(
        &mut self,
        from: Partition,
        is_awaited: impl Fn(Partition) -> bool,
    ) -> Option<Vec<UnverifiedValue>> {
        let (_, list) = self.partitions.extract_if(from.., |partition, _| !is_awaited(*partition)).next()?;
        Some(list)
    }
}
