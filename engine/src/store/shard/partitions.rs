//! What replication reads and changes of a partition: its promise, versions and watermarks, and its items' popularity.

use memring_protocol::key::{Key, KeyRef, PARTITIONS, Partition, Token};
use memring_protocol::limits::BUCKETS;
use memring_protocol::popularity::{PopularItems, Popularity};
use memring_protocol::version::{Ballot, EvictionMark, Stamp, Version};

use super::Shard;
use crate::store::hash::entry_digest;
use crate::store::records::AccessContext;
use crate::store::replication::{PopularityReports, popularity_of, raise_popularity};

impl Shard {
    /// Raises a partition's promised ballot, or fails with the higher one that it has promised.
    #[inline]
    pub(crate) fn promise(&mut self, partition: Partition, ballot: Ballot) -> Result<(), Ballot> {
        self.table.promise(partition, ballot)
    }

    pub(crate) fn clear_partition(&mut self, partition: Partition) {
        for addr in self.table.members_where(partition, |_| true) {
            self.remove(addr);
        }
        for witness in Vec::from_iter(self.witnesses_of(partition)) {
            self.table.remove_witness(witness.token);
        }

        self.table.reset_partition(partition);
        self.watermarks.clear_eviction_mark(partition);
    }

    /// Reclaims a partition's dead entries, and returns the digest of each bucket.
    pub(crate) fn bucket_digests(&mut self, ctx: AccessContext, partition: Partition) -> [u64; BUCKETS] {
        self.reclaim_dead_of(ctx, partition);

        let mut digests = [0; BUCKETS];
        for (token, version) in self.versions_of(partition) {
            digests[bucket_of(token)] ^= entry_digest(token.0, version);
        }
        digests
    }

    /// Reclaims a partition's dead entries, and lists those of the others whose token `is_wanted`, in no order.
    pub(crate) fn versions_where(
        &mut self,
        ctx: AccessContext,
        partition: Partition,
        is_wanted: impl Fn(Token) -> bool,
    ) -> Vec<(Token, Version)> {
        self.reclaim_dead_of(ctx, partition);
        self.versions_of(partition).filter(|(token, _)| is_wanted(*token)).collect()
    }

    fn versions_of(&self, partition: Partition) -> impl Iterator<Item = (Token, Version)> {
        let records = self.table.members(partition).map(|addr| (self.record(addr).token(), self.version(addr)));
        records.chain(self.witnesses_of(partition).map(|witness| (witness.token, witness.version)))
    }

    /// Returns key and version of the records with these tokens.
    pub(crate) fn keys_of(&self, tokens: &[Token]) -> Vec<(Key, Version)> {
        let addrs = tokens.iter().filter_map(|token| self.table.find_token(*token));
        addrs.map(|addr| (self.record(addr).key_ref().to_key(), self.version(addr))).collect()
    }

    /// Returns a stamp that covers what was evicted from a partition, also in a store that keeps no eviction marks.
    pub(crate) fn highest_evicted(&self, partition: Partition) -> Stamp {
        let marks = &self.watermarks;
        if marks.is_replicated() { marks.eviction_mark(partition).stamp } else { marks.evicted_upto() }
    }

    #[inline]
    pub(crate) fn raise_eviction_mark(&mut self, partition: Partition, mark: EvictionMark) {
        self.watermarks.raise_eviction_mark(partition, mark);
    }

    /// Evicts the entries that `is_current` rejects, and raises the eviction mark to that of other replicas.
    pub(crate) fn inherit_eviction_mark(
        &mut self,
        partition: Partition,
        mark: EvictionMark,
        is_current: &dyn Fn(Token, Version) -> bool,
    ) -> u64 {
        let mut dropped = 0;
        for (token, version) in Vec::from_iter(self.versions_of(partition)) {
            if !is_current(token, version) {
                dropped += u64::from(self.table.find_token(token).is_none_or(|addr| self.record(addr).is_item()));
                self.discard_token(token);
            }
        }

        self.watermarks.raise_eviction_mark(partition, mark);
        dropped
    }

    /// Evicts the entry with this token if `should_evict` accepts its version. `version` then counts as evicted too.
    pub(crate) fn evict_if(&mut self, token: Token, version: Version, should_evict: &dyn Fn(Version) -> bool) {
        if self.version_of_token(token).is_some_and(should_evict) {
            self.discard_token(token);
            self.watermarks.raise_eviction_mark(token.partition(), EvictionMark::of(version));
        }
    }

    /// Sets a partition's settled stamp. The first one below [`Stamp::MAX`] shows that there are other replicas.
    #[inline]
    pub(crate) fn set_settled(&mut self, partition: Partition, settled: Stamp, shards: usize) {
        if settled != Stamp::MAX && !self.watermarks.is_replicated() {
            self.begin_replication(shards);
        }
        self.watermarks.set_settled(partition, settled);
    }

    /// Allocates the state that only a store with other replicas needs. `shards` is the store's number of shards.
    fn begin_replication(&mut self, shards: usize) {
        debug_assert!(!self.watermarks.is_replicated(), "a second call would lose the marks and count memory twice");

        self.watermarks.begin_replication();
        self.reports = PopularityReports::new(self.budget.share(), shards);
        self.fixed_bytes += self.reports.bytes();
    }

    #[inline]
    pub(crate) fn reset_settled(&mut self, partition: Partition, now: Stamp) {
        self.watermarks.reset_settled(partition, now);
    }

    /// Adds the items that were read since the last call.
    #[inline]
    pub(crate) fn drain_popular(&mut self, popular: &mut PopularItems) {
        self.reports.drain_into(popular);
    }

    #[inline]
    pub(crate) fn raise_popularity(&mut self, token: Token, popularity: Popularity) {
        let Some(addr) = self.table.find_token(token) else {
            if !self.on_witness_read(token, Some(popularity)) {
                self.forgive_miss(token);
            }
            return;
        };

        raise_popularity(&mut self.table, addr, popularity);
    }

    /// Takes back a miss of this shard, or else tells the other replicas, one of which has missed.
    pub(crate) fn report_served(&mut self, token: Token) {
        if !self.forgive_miss(token) {
            self.reports.report_served(token);
        }
    }

    #[inline]
    pub(crate) fn popularity(&self, key: &KeyRef<'_>) -> Popularity {
        self.find(key).map(|addr| popularity_of(&self.table, addr)).unwrap_or_default()
    }
}

/// Returns a token's bucket within its partition: the bits that follow those of the partition.
pub(crate) fn bucket_of(token: Token) -> usize {
    (token.0 >> (u64::BITS - PARTITIONS.trailing_zeros() - BUCKETS.trailing_zeros())) as usize % BUCKETS
}
