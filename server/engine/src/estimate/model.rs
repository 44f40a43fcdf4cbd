//! The cluster as one cache: its size, and what an item with all its copies costs.

use memring_store::policy::{Eviction, PoolLayout};

use super::keys::TrackedKey;

/// The share of the memory that holds items. The rest is fixed tables, free segments and garbage.
const USABLE_SHARE: f64 = 0.98;

/// What a replica keeps when it drops its spare copy.
const DROPPED_COPY_BYTES: u64 = 16;

/// The share of the memory that holds the spare copies of hot items while cold items have fewer copies.
const HOT_COPIES_SHARE: f64 = 0.06;

/// The configuration that decides which items a cluster holds.
#[derive(Clone, PartialEq, Debug)]
pub struct CacheModel {
    /// The memory and disks of all members, in bytes.
    pub capacity_bytes: u64,
    /// The number of replicas of each key.
    pub replicas: u8,
    /// By namespace number. Number 0 stands for the keys without a namespace, and always exists.
    pub namespaces: Vec<NamespaceModel>,
}

/// The configuration of one namespace.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct NamespaceModel {
    /// The copies that a full cache keeps of a rarely read item.
    pub cold_replicas: u8,
    /// Its eviction policy.
    pub eviction: Eviction,
    /// The share of the capacity below which other items are evicted first.
    pub share_min: f64,
    /// The share of the capacity that it may use.
    pub share_max: Option<f64>,
}

impl CacheModel {
    /// The bytes that are available for [`CacheModel::cost`] at `factor` times the size.
    pub(super) fn usable_bytes(&self, factor: f64) -> f64 {
        self.capacity_bytes as f64 * factor * USABLE_SHARE * self.cold_share()
    }

    /// The bytes that an item takes in the whole cluster when the cache is full.
    pub(super) fn cost(&self, key: &TrackedKey) -> f64 {
        self.cost_with(self.namespaces[usize::from(key.namespace)].cold_replicas, key)
    }

    /// Like [`CacheModel::cost`], with another number of cold replicas.
    pub(super) fn cost_with(&self, cold_replicas: u8, key: &TrackedKey) -> f64 {
        let copies = cold_replicas.min(self.replicas).max(1);
        let witnesses = self.replicas.saturating_sub(copies);
        (u64::from(copies) * key.size() + u64::from(witnesses) * DROPPED_COPY_BYTES) as f64
    }

    /// How many times as many items would fit with one cold replica, if an item costs `cost_ratio` times as much now.
    pub(super) fn gain_of_one_cold_replica(&self, cost_ratio: f64) -> Option<f64> {
        let factor = cost_ratio * (1.0 - HOT_COPIES_SHARE) / self.cold_share();
        (factor > 1.0).then_some(factor)
    }

    /// Returns the pool of each namespace, as in the store.
    pub(super) fn pools(&self) -> Vec<usize> {
        let has_share = |namespace: &NamespaceModel| namespace.share_min > 0.0 || namespace.share_max.is_some();
        let last_with_share = self.namespaces.iter().rposition(has_share).unwrap_or(0);

        let evictions: Vec<_> = self.namespaces.iter().map(|namespace| namespace.eviction).collect();
        let layout = PoolLayout::new(&evictions).with_share(last_with_share);
        evictions.into_iter().enumerate().map(|(namespace, eviction)| layout.pool_of(namespace, eviction)).collect()
    }

    /// The share of the memory that the spare copies of hot items leave.
    fn cold_share(&self) -> f64 {
        let drops_copies = self.namespaces.iter().any(|namespace| namespace.cold_replicas < self.replicas);
        if drops_copies { 1.0 - HOT_COPIES_SHARE } else { 1.0 }
    }
}
