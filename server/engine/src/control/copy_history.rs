//! Remembers when each of this node's copies was complete, so that it can confirm the copies of returning replicas.
//!
//! A returning copy was saved at a graceful shutdown, or is *isolated*: its node was cut off for so long that quorums no
//! longer include it. It is *valid until* the earliest time at which the others may have continued without it, which its
//! [`Provenance`] calls `counted_until`. A copy that was rebuilt or re-founded after that must not confirm it: clients
//! may have found items absent that it would bring back.

use std::collections::BTreeMap;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::message::{Provenance, Refusal};
use memring_protocol::ring::RingId;

use crate::replica::delta::Denial;

pub(super) struct CopyHistory {
    /// By partition: when the copy was last rebuilt, or took part in a re-founding.
    complete_since: Vec<UnixMillis>,
    /// A copy stays here until it is synced again or emptied.
    isolated: BTreeMap<Partition, IsolatedCopy>,
    /// The ring that the isolated copies belong to. Its id changes if an operator forces it to continue.
    ring: RingId,
}

struct IsolatedCopy {
    valid_until: UnixMillis,
}

impl CopyHistory {
    pub(super) fn new() -> Self {
        let complete_since = vec![UnixMillis(0); usize::from(PARTITIONS)];
        Self { complete_since, isolated: BTreeMap::new(), ring: RingId(0) }
    }

    pub(super) fn set_ring(&mut self, ring: RingId) {
        self.ring = ring;
    }

    pub(super) fn complete_since(&self, partition: Partition) -> UnixMillis {
        self.complete_since[partition.index()]
    }

    /// Returns `None` unless the partition's copy is isolated.
    pub(super) fn of_isolated(&self, partition: Partition) -> Option<Provenance> {
        let counted_until = self.isolated.get(&partition)?.valid_until;
        Some(Provenance { ring: self.ring, complete_since: self.complete_since(partition), counted_until })
    }

    pub(super) fn is_isolated(&self, partition: Partition) -> bool {
        self.isolated.contains_key(&partition)
    }

    /// Records that a copy is part of quorums again, and has been complete since then.
    pub(super) fn on_complete(&mut self, partition: Partition, since: UnixMillis) {
        self.isolated.remove(&partition);
        self.complete_since[partition.index()] = since;
    }

    /// Records that a copy takes part in a re-founding. If it is isolated, the other copies that do still confirm it.
    pub(super) fn on_refounded(&mut self, partition: Partition, now: UnixMillis, valid_until: UnixMillis) {
        self.complete_since[partition.index()] = now;
        self.isolated.entry(partition).and_modify(|copy| copy.valid_until = valid_until);
    }

    pub(super) fn on_cleared(&mut self, partition: Partition) {
        self.isolated.remove(&partition);
        self.complete_since[partition.index()] = UnixMillis(0);
    }

    /// Records that quorums no longer include a copy that was complete, because this node was long cut off.
    pub(super) fn on_isolated(&mut self, partition: Partition, valid_until: UnixMillis) {
        self.isolated.insert(partition, IsolatedCopy { valid_until });
    }

    /// Records that the isolated copies no longer confirm those of other replicas.
    pub(super) fn forget_isolated(&mut self) {
        self.isolated.clear();
    }
}

/// An incomplete copy may serve a returning one only if each was already complete while the other was still valid.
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
