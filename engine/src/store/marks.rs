//! Eviction marks: what the absence of a key proves.
//!
//! A partition's mark is the highest stamp of an entry that the store has dropped for want of room. An absent key has never had a
//! version above the mark here. The store also refuses a late copy at or below the mark, because it may have evicted a newer version
//! of that key. So the version that it holds of a key is always the newest that it has ever stored.

use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::version::{Slot, Stamp};

use super::popularity::Reports;
use super::shard::Shard;
use super::shards::Store;

impl Store {
    /// The highest stamp that was evicted from a partition. Zero if nothing was, or if the store has never had another replica.
    pub fn eviction_mark(&self, partition: Partition) -> Stamp {
        self.lock(partition).eviction_mark(partition)
    }

    /// The holder of a partition's promised ballot, if anything was evicted from the partition.
    pub fn leader_after_eviction(&self, partition: Partition) -> Option<Slot> {
        let shard = self.lock(partition);
        shard.index.promised(partition).holder().filter(|_| shard.eviction_mark(partition) > Stamp::ZERO)
    }

    /// Takes over the mark of the replicas that a partition was copied from, and evicts the entries that `is_proven` rejects.
    pub fn inherit_eviction_mark(&self, partition: Partition, mark: Stamp, is_proven: &dyn Fn(Token, Stamp) -> bool) {
        let mut shard = self.lock(partition);
        for place in shard.members_where(partition, |record| !is_proven(record.token(), record.stamp())) {
            shard.discard(place);
        }
        shard.raise_eviction_mark(partition, mark);
    }
}

impl Shard {
    /// Allocates what only a store with other replicas needs. This is one of so many shards.
    pub(super) fn begin_replication(&mut self, shards: usize) {
        self.proofs.allocate(usize::from(PARTITIONS) / shards, self.evicted_upto);
        self.reports = Reports::new(self.share, shards);
        self.fixed_bytes += self.reports.bytes();
    }

    #[inline]
    pub(super) fn eviction_mark(&self, partition: Partition) -> Stamp {
        self.proofs.get(self.index.local(partition)).eviction_mark
    }

    #[inline]
    pub(super) fn raise_eviction_mark(&mut self, partition: Partition, stamp: Stamp) {
        self.evicted_upto = self.evicted_upto.max(stamp);
        if let Some(proof) = self.proofs.of.get_mut(self.index.local(partition)) {
            proof.eviction_mark = proof.eviction_mark.max(stamp);
        }
    }

    /// Whether an absent key may have had a version with this stamp or a later one.
    #[inline]
    pub(super) fn may_have_evicted(&self, partition: Partition, stamp: Stamp) -> bool {
        let mark = self.eviction_mark(partition);
        mark >= stamp && mark > Stamp::ZERO
    }

    /// Removes a live entry without counting an eviction.
    pub(super) fn discard(&mut self, place: u32) {
        let record = self.record(place);
        self.raise_eviction_mark(record.partition(), record.stamp());
        self.remove(place);
    }
}
