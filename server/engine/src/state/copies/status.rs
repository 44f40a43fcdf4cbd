//! Whether this node's copy of a partition counts, and how it compares with those of the other replicas.

use memring_protocol::key::Partition;
use memring_protocol::level::Level;
use memring_protocol::version::{Ballot, Slot, Stamp};

use crate::state::members::Lease;
use crate::state::{Shared, Topology};

impl Shared {
    /// Whether this node's copy of a partition counts in quorums: it is complete, and the node holds its lease.
    #[inline]
    pub(crate) fn counts_in_quorum(&self, topology: &Topology, partition: Partition) -> bool {
        topology.lease() == Lease::Held && self.roles.is_synced(partition)
    }

    /// Whether this node's copy of a partition serves consistency level one, which needs no lease.
    #[inline]
    pub(crate) fn serves_level_one(&self, topology: &Topology, partition: Partition) -> bool {
        !topology.was_paused() && self.roles.is_synced(partition)
    }

    /// Whether this node's copy of a partition can serve a request at this level.
    #[inline]
    pub(crate) fn serves(&self, topology: &Topology, partition: Partition, level: Level) -> bool {
        self.counts_in_quorum(topology, partition) || (level.is_one() && self.serves_level_one(topology, partition))
    }

    /// Whether a partition's highest ballot is this node's, and the next write will begin a term.
    pub fn awaits_term(&self, partition: Partition) -> bool {
        let promised = self.store.replication().promised(partition);
        let is_holder = promised.holder().is_some_and(|holder| Some(holder) == self.topology().me());

        is_holder && self.roles.term(partition).is_none_or(|term| term.ballot != promised)
    }

    /// The ballot of the term in which this node leads a partition, as far as it knows.
    pub fn led_term(&self, partition: Partition) -> Option<Ballot> {
        self.roles.term(partition).map(|term| term.ballot)
    }

    /// The id that this node's copy of a partition got when it last became synced; `None` while it is not synced.
    pub fn synced_copy_id(&self, partition: Partition) -> Option<u64> {
        self.roles.is_synced(partition).then(|| self.roles.copy_id(partition))
    }

    /// Whether this node's complete copies count above consistency level one.
    pub fn holds_lease(&self) -> bool {
        self.topology().lease() == Lease::Held
    }

    /// How many copies this node has emptied because they were not intact.
    pub fn partitions_emptied(&self) -> u64 {
        self.telemetry.counters.control.partitions_emptied.value()
    }

    /// The digest of this node's copy of a partition, by keys and versions; `None` if this node is not a replica.
    /// Complete copies with the same entries have the same digest.
    pub fn digest(&self, partition: Partition) -> Option<u64> {
        let topology = self.topology();
        let layout = topology.layout()?;
        let me = topology.me()?;
        layout.replicas(partition).contains(&me).then(|| self.store.replication().digest(partition))
    }

    /// Records that another replica has all of this node's entries of a partition up to a stamp. Tombstones below the
    /// lowest such stamp of all replicas, the *settled* stamp, may be dropped.
    pub(crate) fn agree(&self, partition: Partition, other: Slot, upto: Stamp) {
        // Held until the store has the result: two threads must not report in the wrong order.
        let mut agreements = self.repair.lock_agreements();
        if let Some(settled) = agreements.set_agreed(partition, other, upto) {
            // Agreements follow the clock, which stands still in an idle cluster.
            let required = self.store.replication().set_settled(partition, settled);
            self.clock.observe(required);
        }
    }

    /// Whether some hints are only in memory although the disk has space: see
    /// [`Control::save_hints`](crate::control::Control::save_hints).
    pub fn has_unsaved_hints(&self) -> bool {
        self.repair.lock_hints().is_unsaved()
    }
}
