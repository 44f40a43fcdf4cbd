//! The store's memory limit, namespace shares and statistics.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Key;

use super::classes::{CLASSES, ClassStats};
use super::namespaces::NamespaceStats;
use super::shard::Shard;
use super::shares::{DEFAULT_NAMESPACE, MemoryShare};
use super::sync::Ordering;
use super::{ItemMetadata, MEMORY_LIMIT_MIN_BYTES, Store, StoreStats};

impl Store {
    /// Changes the memory limit, in bytes. The number of shards stays the same. Returns false and changes nothing if
    /// the fixed overhead does not fit under the limit or, with eviction off, the contents do not.
    ///
    /// A lowered limit may be exceeded until [`Store::shrink_to_limit`] has enforced it.
    pub fn set_limit(&self, limit_bytes: usize) -> bool {
        let limit_bytes = limit_bytes.max(MEMORY_LIMIT_MIN_BYTES);
        let share = limit_bytes / self.shards.len();
        let mut minimum = 0;
        for shard in &self.shards {
            let shard = shard.lock();
            minimum += shard.min_bytes();
            if !shard.can_fit(share) || minimum > limit_bytes {
                return false;
            }
        }
        self.shared_pool.set_limit(limit_bytes);
        // Until a lower limit is enforced, writes cannot grow a shard beyond its current use.
        for shard in &self.shards {
            let mut shard = shard.lock();
            shard.share = share;
            shard.lower_budget(share);
        }
        true
    }

    /// The memory limit, in bytes.
    pub fn limit_bytes(&self) -> usize {
        self.shared_pool.limit_bytes()
    }

    /// Drops up to `records_max` records from each shard that is above its share of a lowered limit. Returns true once
    /// the limit is met.
    pub fn shrink_to_limit(&self, now: UnixMillis, records_max: usize) -> bool {
        let ctx = self.context(now);
        let mut fits = true;
        for shard in &self.shards {
            let excess = self.shared_pool.excess();
            if excess == 0 {
                return true;
            }
            let mut shard = shard.lock();
            let budget = shard.share.max(shard.budget.saturating_sub(excess));
            fits &= shard.shrink_to(ctx, budget, records_max);
            self.flag_evictions(&shard);
            let freed = shard.take_freed();
            drop(shard);
            drop(freed);
        }
        fits
    }

    /// Evicts one item as if memory were full.
    pub(crate) fn evict(&self, now: UnixMillis, key: &Key) {
        self.with_shard(now, key.partition(), |shard, ctx| {
            if let Some(addr) = shard.find_live(ctx, &key.into(), false).filter(|addr| shard.record(*addr).has_value())
            {
                shard.evict(ctx, addr, shard.queue(addr));
            }
        });
    }

    /// Returns the statistics, summed shard by shard. They are no atomic snapshot while other threads write.
    pub fn stats(&self) -> StoreStats {
        let mut sum = StoreStats { limit_maxbytes: self.limit_bytes() as u64, ..StoreStats::default() };
        for shard in &self.shards {
            sum += shard.lock().stats();
        }
        sum
    }

    /// Returns the statistics of each size class, from class 1 on. The ages are those of the items nearest to the tails
    /// of their queues.
    pub fn class_stats(&self, now: UnixMillis) -> [ClassStats; CLASSES as usize] {
        let mut sum = [ClassStats::default(); CLASSES as usize];
        for shard in &self.shards {
            let of_shard = shard.lock().class_stats(now);
            for (sum, class) in sum.iter_mut().zip(of_shard) {
                *sum += class;
            }
        }
        sum
    }

    /// Clears the counters and keeps the gauges.
    pub fn reset_stats(&self) {
        self.laps.store(0, Ordering::Relaxed);
        for shard in &self.shards {
            shard.lock().reset_stats();
        }
    }

    /// Returns how many passes over the entire store sweeps have completed.
    pub fn laps(&self) -> u64 {
        self.laps.load(Ordering::Relaxed)
    }

    /// Up to `items_max` live items of a class, those written last in each shard first.
    pub fn newest_of_class(&self, now: UnixMillis, class: u32, items_max: usize) -> Vec<ItemMetadata> {
        let ctx = self.context(now);
        let mut listed = Vec::new();
        for shard in &self.shards {
            listed.extend(shard.lock().newest_of_class(ctx, class, items_max - listed.len()));
        }
        listed
    }

    /// Returns the most segments and records that a complete sweep examines.
    pub fn sweep_len(&self) -> usize {
        let sweep_len = |shard: &Shard| shard.logs.all().map(|log| log.segments() + log.records()).sum::<usize>();
        self.shards.iter().map(|shard| sweep_len(&shard.lock())).sum()
    }

    /// Sets the share of each namespace, in the order of their prefixes. Once a namespace has had a share, its items
    /// enter a pool of their own as they are written or moved.
    ///
    /// # Panics
    ///
    /// If there are more shares than namespaces.
    pub fn set_shares(&self, shares: &[MemoryShare]) {
        let Some(all) = &self.shares else { return assert!(shares.is_empty(), "a share is of a namespace") };
        shares.iter().zip(1..).for_each(|(share, namespace)| all.set(namespace, *share));
        let pools = shares.iter().rposition(|share| *share != MemoryShare::NONE).map_or(1, |last| last + 2);
        for shard in &self.shards {
            shard.lock().grow_pools(pools);
        }
    }

    /// Returns the index of a key's namespace in [`Store::namespace_stats`].
    pub fn namespace_of(&self, key: &[u8]) -> usize {
        self.shares.as_ref().map_or(DEFAULT_NAMESPACE, |shares| shares.namespace_of(key))
    }

    /// Returns the statistics of each namespace: first of the keys without one, then in the order of their prefixes.
    pub fn namespace_stats(&self) -> Vec<NamespaceStats> {
        let mut sums = vec![NamespaceStats::default(); self.shares.as_ref().map_or(1, |shares| shares.count())];
        for shard in &self.shards {
            let shard = shard.lock();
            match &shard.namespaces {
                Some(namespaces) => {
                    sums.iter_mut().zip(&namespaces.stats).for_each(|(sum, stats)| *sum += *stats);
                }
                None => sums[DEFAULT_NAMESPACE] += shard.total_namespace_stats(),
            }
        }
        if self.shares.is_none()
            && let Some(disks) = self.disk_stats()
        {
            sums[DEFAULT_NAMESPACE].disk_bytes = disks.live_bytes;
        }
        sums
    }
}
