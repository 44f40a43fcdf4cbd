//! A shard's statistics by namespace.

use std::ops::AddAssign;
use std::sync::Arc;

use super::accounting::allocation;
use super::shares::NamespaceShares;

/// The contents and evictions of one namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NamespaceStats {
    /// Items stored.
    pub items: u64,
    /// Bytes of these items, as in [`super::StoreStats::bytes`].
    pub bytes: u64,
    /// Bytes that their values take on disk.
    pub disk_bytes: u64,
    /// Live items evicted.
    pub evictions: u64,
    /// The idle time in seconds of the item that was evicted last: the maximum over all shards.
    pub evicted_age_s: u64,
}

impl AddAssign for NamespaceStats {
    fn add_assign(&mut self, other: Self) {
        self.items += other.items;
        self.bytes += other.bytes;
        self.disk_bytes += other.disk_bytes;
        self.evictions += other.evictions;
        self.evicted_age_s = self.evicted_age_s.max(other.evicted_age_s);
    }
}

/// One shard's state for namespaces.
pub(super) struct ShardNamespaces {
    pub(super) shares: Arc<NamespaceShares>,
    pub(super) stats: Box<[NamespaceStats]>,
    /// The bytes of each pool that this shard last reported to `shares`.
    pub(super) reported: Vec<usize>,
}

impl ShardNamespaces {
    pub(super) fn new(shares: &Arc<NamespaceShares>) -> Self {
        let stats = vec![NamespaceStats::default(); shares.count()].into();
        Self { shares: Arc::clone(shares), stats, reported: vec![0] }
    }

    pub(super) fn bytes(&self) -> usize {
        allocation(size_of::<Self>()) + allocation(size_of_val(&*self.stats)) + allocation(size_of_val(&*self.reported))
    }

    pub(super) fn reset(&mut self) {
        for stats in &mut self.stats {
            (stats.evictions, stats.evicted_age_s) = (0, 0);
        }
    }
}
