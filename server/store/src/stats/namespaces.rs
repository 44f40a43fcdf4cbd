//! A shard's statistics by namespace. The shard also reports the size of each namespace's pool of queues to the
//! store-wide [`NamespaceShares`].

use std::sync::Arc;

use crate::memory::{NamespaceShares, allocation, stats_struct};
use crate::policy::PoolLayout;

/// A pool's usage is reported in steps of this many bytes, so that shards rarely write to the same cache line.
const REPORT_STEP_BYTES: usize = 4 << 10;

stats_struct! {
    /// The contents and evictions of one namespace.
    NamespaceStats: sums {
        /// Items stored.
        items,
        /// Bytes of these items, as in [`crate::StoreStats::bytes`].
        bytes,
        /// Bytes that their values take on disk.
        disk_bytes,
        /// Live items evicted.
        evictions,
    }
    maxima {
        /// The idle time in seconds of the item that was evicted last: the maximum over all shards.
        evicted_age_s,
    }
}

pub(crate) struct ShardNamespaces {
    shares: Arc<NamespaceShares>,
    stats: Box<[NamespaceStats]>,
    layout: PoolLayout,
    /// The bytes of each pool that this shard last reported to `shares`.
    reported: Vec<usize>,
}

impl ShardNamespaces {
    pub(crate) fn new(shares: &Arc<NamespaceShares>) -> Self {
        let stats = vec![NamespaceStats::default(); shares.count()].into();
        Self { shares: Arc::clone(shares), stats, layout: PoolLayout::new(shares.evictions()), reported: vec![0] }
    }

    pub(crate) fn bytes(&self) -> usize {
        allocation(size_of::<Self>()) + allocation(size_of_val(&*self.stats)) + allocation(size_of_val(&*self.reported))
    }

    pub(super) fn reset(&mut self) {
        for stats in &mut self.stats {
            stats.evictions = 0;
            stats.evicted_age_s = 0;
        }
    }

    pub(crate) fn shares(&self) -> &NamespaceShares {
        &self.shares
    }

    pub(crate) fn stats(&self) -> &[NamespaceStats] {
        &self.stats
    }

    pub(super) fn stats_mut(&mut self, key: &[u8]) -> &mut NamespaceStats {
        &mut self.stats[self.shares.namespace_of(key)]
    }

    pub(crate) fn layout(&self) -> PoolLayout {
        self.layout
    }

    pub(crate) fn set_layout(&mut self, layout: PoolLayout) {
        self.layout = layout;
        self.reported.resize(layout.pools(), 0);
    }

    pub(crate) fn pool_of(&self, key: &[u8]) -> usize {
        let namespace = self.shares.namespace_of(key);
        self.layout.pool_of(namespace, self.shares.evictions()[namespace])
    }

    /// Reports a pool's size to the shares, if it has changed enough.
    pub(crate) fn report_pool(&mut self, pool: usize, bytes: usize) {
        if bytes.abs_diff(self.reported[pool]) >= REPORT_STEP_BYTES {
            self.shares.update_usage(pool, self.reported[pool], bytes);
            self.reported[pool] = bytes;
        }
    }
}
