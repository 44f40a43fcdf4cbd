//! Eviction marks: what the absence of a key proves.
//!
//! A partition's mark covers every entry that the store has evicted. An absent key has never had a version above the
//! mark here. The store also refuses a late copy that the mark covers, because it may have evicted a newer version of
//! that key. So the version that it holds of a key is always the newest that it has ever stored.

use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::version::{EvictionMark, Version};

use super::popularity::PopularityReports;
use super::shard::Shard;
use super::shards::Store;

impl Store {
    /// Returns a partition's eviction mark. It is empty if the store has never had another replica.
    pub fn eviction_mark(&self, partition: Partition) -> EvictionMark {
        self.lock(partition).eviction_mark(partition)
    }

    /// Raises a partition's eviction mark, so that absent keys below `mark` count as evicted.
    pub(crate) fn raise_eviction_mark(&self, partition: Partition, mark: EvictionMark) {
        self.lock(partition).raise_eviction_mark(partition, mark);
    }

    /// Evicts the entry with this token if `should_evict` accepts its version. Another replica's `version` then counts
    /// as evicted too.
    pub(crate) fn evict_if(&self, token: Token, version: Version, should_evict: &dyn Fn(Version) -> bool) {
        let mut shard = self.lock(token.partition());
        if let Some(addr) = shard.index.find_token(&shard.segments, token)
            && should_evict(shard.version(addr))
        {
            shard.discard(addr);
            shard.raise_eviction_mark(token.partition(), EvictionMark::of(version));
        }
    }
}

impl Shard {
    /// Allocates the state that only a store with other replicas needs. `shards` is the store's number of shards.
    pub(super) fn begin_replication(&mut self, shards: usize) {
        self.watermarks.allocate(
            usize::from(PARTITIONS) / shards,
            EvictionMark { stamp: self.evicted_upto, ..EvictionMark::NONE },
        );
        self.reports = PopularityReports::new(self.share, shards);
        self.fixed_bytes += self.reports.bytes();
    }

    #[inline]
    pub(super) fn eviction_mark(&self, partition: Partition) -> EvictionMark {
        self.watermarks.get(self.index.local(partition)).eviction_mark
    }

    pub(super) fn raise_eviction_mark(&mut self, partition: Partition, mark: EvictionMark) {
        if let Some(proof) = self.watermarks.partitions.get_mut(self.index.local(partition)) {
            proof.eviction_mark = proof.eviction_mark.merge(mark);
        }
    }

    /// Raises the eviction mark for a live entry that is about to be dropped.
    #[inline(never)]
    pub(super) fn mark_evicted(&mut self, addr: u32) {
        self.raise_eviction_mark(self.record(addr).partition(), EvictionMark::of(self.version(addr)));
    }

    /// Whether an absent key may have had this version or a newer one.
    #[inline]
    pub(super) fn may_have_evicted(&self, partition: Partition, version: Version) -> bool {
        self.eviction_mark(partition).covers(version)
    }
}
