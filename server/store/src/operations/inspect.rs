//! Reports on the store: statistics, hot keys, listings of items and evictions, and the state of one key.
//!
//! A report changes nothing: it counts no read, reclaims no dead record, and copies no value.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Token};
use memring_protocol::key_report::KeyReport;

use crate::Store;
use crate::memory::DEFAULT_NAMESPACE;
use crate::records::{CLASSES, Evictions, ItemMetadata, MissReason};
use crate::stats::{ClassStats, HOT_SAMPLE, HotKey, NamespaceStats, StoreStats};

/// The most items of one queue, in all shards together, that a listing by class examines.
const LIST_EXAMINED_MAX: usize = 65_536;

impl Store {
    /// Returns the statistics, summed shard by shard. They are no atomic snapshot while other threads write.
    pub fn stats(&self) -> StoreStats {
        let mut sum = StoreStats { limit_maxbytes: self.limit_bytes() as u64, ..StoreStats::default() };
        for shard in &self.shards {
            let shard = shard.lock();
            sum += shard.counters().totals(shard.table(), shard.used());
            sum.lru_pools += shard.policies().iter().filter(|policy| policy.protects_unused()).count() as u64;
        }
        sum
    }

    /// Returns the statistics of each size class, from class 1 on. The ages are those of the items nearest to the tails
    /// of their queues.
    pub fn class_stats(&self, now: UnixMillis) -> [ClassStats; CLASSES as usize] {
        let mut sum = [ClassStats::default(); CLASSES as usize];
        for shard in &self.shards {
            let shard = shard.lock();
            let of_shard = shard.counters().class_stats(shard.table(), now);
            for (sum, class) in sum.iter_mut().zip(of_shard) {
                *sum += class;
            }
        }
        sum
    }

    /// Clears the counters and keeps the gauges.
    pub fn reset_stats(&self) {
        self.sweeps.reset_laps();
        for shard in &self.shards {
            shard.lock().reset_stats();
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
            match shard.counters().namespaces() {
                Some(namespaces) => {
                    for (sum, stats) in sums.iter_mut().zip(namespaces.stats()) {
                        *sum += *stats;
                    }
                }
                None => sums[DEFAULT_NAMESPACE] += shard.counters().total_namespace_stats(shard.table()),
            }
        }

        if self.shares.is_none()
            && let Some(disks) = self.disk_values().disk_stats()
        {
            sums[DEFAULT_NAMESPACE].disk_bytes = disks.live_bytes;
        }
        sums
    }

    /// Returns up to `keys_max` of the keys that clients have recently read most, hottest first.
    pub fn hot_keys(&self, keys_max: usize) -> Vec<HotKey> {
        let mut hot: Vec<HotKey> = self.shards.iter().flat_map(|shard| shard.lock().hot().top(keys_max)).collect();
        for sampled in &mut hot {
            sampled.reads *= HOT_SAMPLE;
            sampled.error *= HOT_SAMPLE;
        }

        hot.sort_by(|a, b| b.reads.cmp(&a.reads).then_with(|| a.key.cmp(&b.key)));
        hot.truncate(keys_max);
        hot
    }

    /// Returns live items of a partition from the token `first` on, in no order, and the token at which the listing
    /// continues. Nothing is counted, and no value is copied.
    pub fn list(&self, now: UnixMillis, first: Token) -> (Vec<ItemMetadata>, Option<Token>) {
        let ctx = self.context(now);
        let shard = self.lock(first.partition());
        let range = shard.table().index().range_from(first);
        (shard.list(ctx, range), range.next_on_ring())
    }

    /// Returns the metadata of one key, as [`Store::list`] would.
    pub fn listing(&self, now: UnixMillis, key: &Key) -> Result<ItemMetadata, MissReason> {
        let ctx = self.context(now);
        self.lock(key.partition()).listing(ctx, key)
    }

    /// Up to `items_max` live items of a class, those written last in each shard first.
    pub fn newest_of_class(&self, now: UnixMillis, class: u32, items_max: usize) -> Vec<ItemMetadata> {
        let ctx = self.context(now);
        let mut listed = Vec::new();
        let examined_max = LIST_EXAMINED_MAX / self.shards.len();
        for shard in self.meter.budget(2 * LIST_EXAMINED_MAX).limit(&self.shards) {
            listed.extend(shard.lock().newest_of_class(ctx, class, items_max - listed.len(), examined_max));
        }
        listed
    }

    /// Starts or stops recording evicted items for [`Store::take_evictions`].
    pub fn watch_evictions(&self, enabled: bool) {
        self.watch.set_enabled(enabled);
        if !enabled {
            self.take_evictions();
        }
    }

    /// What was evicted since the last call: at most 128 items a shard.
    pub fn take_evictions(&self) -> Evictions {
        let mut taken = Evictions::default();
        if self.watch.take_flag() {
            for shard in &self.shards {
                let evicted = shard.lock().take_evictions();
                taken.items.extend(evicted.items);
                taken.missed += evicted.missed;
            }
        }
        taken
    }

    /// Reports what the store holds and remembers of one key. The fields about the node keep their defaults.
    pub fn explain(&self, now: UnixMillis, key: &Key) -> KeyReport {
        let ctx = self.context(now);
        self.lock(key.partition()).explain(ctx, key)
    }
}
