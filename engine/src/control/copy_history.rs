//! Remembers when each of this node's copies was complete, so that it can confirm the saved copies of other replicas.
//!
//! A saved copy's [`Provenance`] says until when the others cannot have given it up as lost. A copy that was rebuilt
//! after that may lack the tombstones of items that the saved copy would bring back, so it must not confirm it.
//!
//! A node that was long without a majority must recover its own copies too. These *isolated* copies are as good as if
//! it had saved them when it lost the majority, so they have a provenance as well.

use std::collections::BTreeMap;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::message::{Provenance, Refusal};
use memring_protocol::ring::RingId;

use crate::replica::delta::Denial;

pub(super) struct CopyHistory {
    /// By partition: since when the copy has been complete without a break.
    complete_since: Vec<UnixMillis>,
    /// The copies that were synced before a long isolation, until each is synced again or emptied.
    isolated: BTreeMap<Partition, Provenance>,
}

impl CopyHistory {
    pub(super) fn new() -> Self {
        Self { complete_since: vec![UnixMillis(0); usize::from(PARTITIONS)], isolated: BTreeMap::new() }
    }

    pub(super) fn complete_since(&self, partition: Partition) -> UnixMillis {
        self.complete_since[partition.index()]
    }

    /// Returns `None` unless the partition's copy is isolated.
    pub(super) fn of_isolated(&self, partition: Partition) -> Option<Provenance> {
        self.isolated.get(&partition).copied()
    }

    pub(super) fn on_complete(&mut self, partition: Partition, since: UnixMillis) {
        self.isolated.remove(&partition);
        self.complete_since[partition.index()] = since;
    }

    pub(super) fn on_cleared(&mut self, partition: Partition) {
        self.isolated.remove(&partition);
    }

    /// Records that a copy that was complete stops counting, because this node was long without a majority.
    pub(super) fn on_isolated(&mut self, partition: Partition, ring: RingId, counted_until: UnixMillis) {
        let complete_since = self.complete_since(partition);
        self.isolated.insert(partition, Provenance { ring, complete_since, counted_until });
    }

    /// Records that the isolated copies no longer confirm saved ones.
    pub(super) fn forget_isolated(&mut self) {
        self.isolated.clear();
    }
}

/// An incomplete copy may serve a saved one only if each was already complete while the other still counted.
pub(super) fn check_periods_overlap(own: Provenance, requester: Provenance) -> Result<(), Denial> {
    if own.ring != requester.ring || own.complete_since > requester.counted_until {
        Err(Denial::Rebuilt)
    } else if requester.complete_since > own.counted_until {
        // This copy is the outdated one, as this node will learn from its own request.
        Err(Denial::Refused(Refusal::Recovering))
    } else {
        Ok(())
    }
}
