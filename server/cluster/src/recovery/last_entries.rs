//! Decides what becomes of an incomplete copy whose source has gone.
//!
//! The copy may then hold entries that no other replica has, from that source or from later writes. If the others re-founded
//! the partition without them, they would come back after clients had found them absent. So empty replicas wait for such a
//! copy, and a copy that they may not have waited for starts again.

use memring_protocol::key::Partition;
use memring_protocol::message::Refusal;
use memring_protocol::version::Slot;

use super::Recovery;

/// The copy of a replica that sends a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequesterCopy {
    /// It is built from nothing.
    Empty,
    /// It exists, and waits to be confirmed.
    SavedOrIsolated,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastEntries {
    /// Whether a source has gone while the copy had entries.
    may_exist: bool,
    /// Whether another replica may have continued without the copy.
    are_disregarded: bool,
}

impl LastEntries {
    pub(super) fn must_be_dropped(self) -> bool {
        self.may_exist && self.are_disregarded
    }
}

impl Recovery {
    /// Records that a source is no longer reachable. `has_entries` is true for an incomplete copy that is neither empty,
    /// nor saved or isolated.
    pub fn on_source_gone(&mut self, slot: Slot, has_entries: impl Fn(Partition) -> bool) {
        for partition in Partition::all() {
            // The present replicas never ask an incoming node.
            let Some(progress) = self.pending.get_mut(partition).filter(|progress| !progress.is_incoming) else {
                continue;
            };
            progress.last_entries.may_exist |= progress.source(slot).is_some() && has_entries(partition);
        }
    }

    /// Returns the answer to a fetch of such a copy. `Busy` makes the requester wait, and `Recovering` lets it continue.
    pub fn refuse_fetch(&mut self, partition: Partition, requester: RequesterCopy) -> Refusal {
        let Some(progress) = self.pending.get_mut(partition) else { return Refusal::Recovering };
        let entries = &mut progress.last_entries;

        // A saved or isolated requester makes this node wait, so it must not wait too.
        if entries.may_exist && requester == RequesterCopy::Empty && !entries.are_disregarded {
            return Refusal::Busy;
        }

        entries.are_disregarded = true;
        Refusal::Recovering
    }

    /// Gives way to a source that is busy, because two such copies would otherwise wait for each other.
    pub fn give_way(&mut self, partition: Partition) {
        if let Some(progress) = self.pending.get_mut(partition) {
            progress.last_entries.are_disregarded |= progress.last_entries.may_exist;
        }
    }
}
