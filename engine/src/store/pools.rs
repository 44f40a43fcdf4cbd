//! A shard's pools of items: which one an item belongs in, and which one is evicted from.

use super::log::Log;
use super::namespaces::{NamespaceStats, ShardNamespaces};
use super::queue::Queue;
use super::shard::Shard;
use super::shares::DEFAULT_NAMESPACE;

/// A pool's usage is reported in steps of this many bytes, so that shards rarely write to the same cache line.
const REPORT_STEP_BYTES: usize = 4 << 10;

impl Shard {
    /// Starts to count items by namespace.
    pub(super) fn set_namespaces(&mut self, namespaces: ShardNamespaces) {
        self.fixed_bytes += namespaces.bytes();
        self.namespaces = Some(Box::new(namespaces));
    }

    /// Raises the number of pools to `pools`.
    pub(super) fn grow_pools(&mut self, pools: usize) {
        let Some(namespaces) = &mut self.namespaces else { return };
        if pools > namespaces.reported.len() {
            self.fixed_bytes -= namespaces.bytes() + self.logs.bytes();
            namespaces.reported.resize(pools, 0);
            self.logs.grow_pools(pools);
            self.fixed_bytes += namespaces.bytes() + self.logs.bytes();
        }
    }

    /// Returns the statistics of all keys, for a store without namespaces. The caller adds the bytes on disk.
    pub(super) fn total_namespace_stats(&self) -> NamespaceStats {
        let evicted_age_s = self.classes.all().iter().map(|class| class.evicted_time_s).max().unwrap_or_default();
        NamespaceStats {
            items: self.keys() as u64,
            bytes: self.stats.bytes,
            disk_bytes: 0,
            evictions: self.stats.evictions,
            evicted_age_s,
        }
    }

    /// The pool in which an item of this key belongs.
    #[inline]
    pub(super) fn pool_of(&self, key: &[u8]) -> usize {
        if self.has_one_pool() { DEFAULT_NAMESPACE } else { self.pool_among_many(key) }
    }

    #[inline]
    pub(super) fn has_one_pool(&self) -> bool {
        self.logs.has_one_pool()
    }

    #[cold]
    fn pool_among_many(&self, key: &[u8]) -> usize {
        let namespace =
            self.namespaces.as_ref().map_or(DEFAULT_NAMESPACE, |namespaces| namespaces.shares.namespace_of(key));
        if namespace < self.logs.pools() { namespace } else { DEFAULT_NAMESPACE }
    }

    /// Returns the pool to evict from next.
    #[inline]
    pub(super) fn victim_pool(&self) -> usize {
        if self.has_one_pool() { DEFAULT_NAMESPACE } else { self.victim_among_many() }
    }

    #[cold]
    fn victim_among_many(&self) -> usize {
        let Some(namespaces) = &self.namespaces else { return DEFAULT_NAMESPACE };
        let has_segments = |pool: &usize| self.pool(*pool).iter().any(|log| log.segments() > 0);
        let pools = (0..namespaces.reported.len()).filter(has_segments);
        pools.max_by_key(|&pool| namespaces.shares.rank(pool)).unwrap_or(DEFAULT_NAMESPACE)
    }

    /// The logs of a pool.
    fn pool(&self, pool: usize) -> [&Log; 2] {
        [self.log(Queue::small(pool)), self.log(Queue::main(pool))]
    }

    /// Bytes of the items in a pool.
    pub(super) fn pool_weight(&self, pool: usize) -> usize {
        self.pool(pool).iter().map(|log| log.weight()).sum()
    }

    /// Returns the bytes by which a pool would exceed its maximum with `more` bytes added.
    pub(super) fn excess_of(&mut self, pool: usize, more: usize) -> usize {
        self.report_pool_usage(pool);
        self.namespaces.as_ref().map_or(0, |namespaces| namespaces.shares.excess(pool, more))
    }

    /// Reports a pool's size to the shares, if it has changed enough.
    pub(super) fn report_pool_usage(&mut self, pool: usize) {
        let weight = self.pool_weight(pool);
        if let Some(namespaces) = &mut self.namespaces
            && weight.abs_diff(namespaces.reported[pool]) >= REPORT_STEP_BYTES
        {
            namespaces.shares.update_usage(pool, namespaces.reported[pool], weight);
            namespaces.reported[pool] = weight;
        }
    }

    /// Reports the sizes of all pools to the shares.
    pub(super) fn report_usage(&mut self) {
        if !self.has_one_pool() {
            (0..self.logs.pools()).for_each(|pool| self.report_pool_usage(pool));
        }
    }

    /// Updates the statistics of a record's namespace.
    #[cold]
    pub(super) fn update_namespace(&mut self, addr: u32, change: impl FnOnce(&mut NamespaceStats)) {
        if let Some(namespaces) = &mut self.namespaces {
            change(&mut namespaces.stats[namespaces.shares.namespace_of(self.segments.record(addr).key())]);
        }
    }
}
