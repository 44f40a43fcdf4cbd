//! Reports on the store: statistics, hot keys, listings of items and evictions, and the state of one key.
//!
//! A report changes nothing: it counts no read, removes no expired or flushed (*dead*) record, and copies no value. The
//! *ghost queue* remembers recently evicted keys, and `removals` why other keys went, both by *token* (the key's hash).

use bytes::Bytes;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Partition};
use memring_protocol::key_report::{KeyCopy, KeyReport, UntrackedLoss};

use crate::store::Store;
use crate::store::memory::DEFAULT_NAMESPACE;
use crate::store::records::{AccessContext, Evictions, ItemMetadata, MissReason, NONE, RecordTable};
use crate::store::shard::{Shard, removal_of};
use crate::store::stats::{CLASSES, ClassStats, HOT_SAMPLE, NamespaceStats, StoreStats, class_of};

/// For this long, a flush is the likely reason why a key without any trace is missing.
const RECENT_FLUSH_MS: u64 = 60 * 60 * 1000;

/// The most items of a queue that one listing examines.
const LIST_EXAMINED_MAX: usize = 65_536;

/// A frequently read key. About one read in 64 is sampled, and counts decay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotKey {
    /// The key, 1 to 250 bytes.
    pub key: Bytes,
    /// The estimated number of reads.
    pub reads: u64,
    /// The most by which reads of other keys may have inflated the estimate.
    pub error: u64,
}

impl Store {
    /// Returns the statistics, summed shard by shard. They are no atomic snapshot while other threads write.
    pub fn stats(&self) -> StoreStats {
        let mut sum = StoreStats { limit_maxbytes: self.limit_bytes() as u64, ..StoreStats::default() };
        for shard in &self.shards {
            let shard = shard.lock();
            sum += shard.counters.totals(&shard.table, shard.used());
        }
        sum
    }

    /// Returns the statistics of each size class, from class 1 on. The ages are those of the items nearest to the tails
    /// of their queues.
    pub fn class_stats(&self, now: UnixMillis) -> [ClassStats; CLASSES as usize] {
        let mut sum = [ClassStats::default(); CLASSES as usize];
        for shard in &self.shards {
            let shard = shard.lock();
            let of_shard = shard.counters.class_stats(&shard.table, now);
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
            shard.lock().counters.reset_stats();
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
            match shard.counters.namespaces() {
                Some(namespaces) => {
                    sums.iter_mut().zip(namespaces.stats()).for_each(|(sum, stats)| *sum += *stats);
                }
                None => sums[DEFAULT_NAMESPACE] += shard.counters.total_namespace_stats(&shard.table),
            }
        }
        if self.shares.is_none()
            && let Some(disks) = self.disk_stats()
        {
            sums[DEFAULT_NAMESPACE].disk_bytes = disks.live_bytes;
        }
        sums
    }

    /// Returns up to `keys_max` of the keys that clients have recently read most, hottest first.
    pub fn hot_keys(&self, keys_max: usize) -> Vec<HotKey> {
        let hot = self.shards.iter().flat_map(|shard| shard.lock().hot.top(keys_max));
        let mut hot: Vec<HotKey> = hot
            .map(|(key, reads, error)| HotKey { key, reads: reads * HOT_SAMPLE, error: error * HOT_SAMPLE })
            .collect();
        hot.sort_by(|a, b| b.reads.cmp(&a.reads).then_with(|| a.key.cmp(&b.key)));
        hot.truncate(keys_max);
        hot
    }

    /// Returns all live items of a partition, in no order. There is no paging, because finding the start of each page
    /// would take a scan of the partition. Nothing is counted, and no value is copied.
    pub fn list(&self, now: UnixMillis, partition: Partition) -> Vec<ItemMetadata> {
        let ctx = self.context(now);
        let shard = self.lock(partition);
        let members = shard.table.members(partition);
        members.filter(|&addr| !ctx.is_dead(shard.record(addr))).filter_map(|addr| shard.table.metadata(addr)).collect()
    }

    /// Returns the metadata of one key, as [`Store::list`] would.
    pub fn listing(&self, now: UnixMillis, key: &Key) -> Result<ItemMetadata, MissReason> {
        let ctx = self.context(now);
        let shard = self.lock(key.partition());
        let addr = shard.find(&key.into()).ok_or(MissReason::Absent)?;
        let record = shard.record(addr);
        match shard.table.metadata(addr).ok_or(MissReason::Absent)? {
            _ if ctx.is_flushed(record) => Err(MissReason::Flushed),
            _ if ctx.is_dead(record) => Err(MissReason::Expired),
            listing => Ok(listing),
        }
    }

    /// Up to `items_max` live items of a class, those written last in each shard first.
    pub fn newest_of_class(&self, now: UnixMillis, class: u32, items_max: usize) -> Vec<ItemMetadata> {
        let ctx = self.context(now);
        let mut listed = Vec::new();
        for shard in &self.shards {
            listed.extend(newest_of_class(&shard.lock().table, ctx, class, items_max - listed.len()));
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
                let evicted = std::mem::take(&mut shard.lock().evictions);
                taken.items.extend(evicted.items);
                taken.missed += evicted.missed;
            }
        }
        taken
    }

    /// Reports what the store holds and remembers of one key. The fields about the node keep their defaults.
    pub fn explain(&self, now: UnixMillis, key: &Key) -> KeyReport {
        let (ctx, shard) = (self.context(now), self.lock(key.partition()));
        let token = key.digest().token();
        let remembered = shard.removals.find(token);
        let was_evicted = shard.was_evicted(token);
        let Some(addr) = shard.find(&key.into()) else {
            // The ghost queue remembers evicted keys until they are written again. So an eviction that it still knows
            // came after any other removal.
            let removal = remembered.filter(|_| !was_evicted);
            return KeyReport { removal, was_evicted, untracked: untracked_loss(&shard, ctx), ..KeyReport::default() };
        };
        let (record, version) = (shard.record(addr), shard.version(addr));
        let is_dead = ctx.is_dead(record);
        if !is_dead && record.is_witness() {
            return KeyReport { copy: KeyCopy::Witness(version), ..KeyReport::default() };
        }
        if !is_dead && record.is_item() {
            let (bytes, expires_ms) = (shard.table.value_len(record) as u64, record.expiry().unix_millis());
            let copy = KeyCopy::Item { version, bytes, expires_ms, is_on_disk: record.is_on_disk_only() };
            return KeyReport { copy, ..KeyReport::default() };
        }
        // An expired item can leave a tombstone of its own version. The remembered expiry is then the later event.
        let removal = remembered.into_iter().chain([removal_of(record, ctx)]).max_by_key(|event| event.at_ms);
        let copy = if is_dead { KeyCopy::Dead(version) } else { KeyCopy::Tombstone(version) };
        KeyReport { copy, removal, was_evicted: was_evicted && !is_dead, ..KeyReport::default() }
    }
}

/// Lists up to `items_max` live items of a class, from the newest segments of each queue first. Examines at most
/// [`LIST_EXAMINED_MAX`] items per queue, because the lock is held.
fn newest_of_class(table: &RecordTable, ctx: AccessContext, class: u32, items_max: usize) -> Vec<ItemMetadata> {
    let mut listed = Vec::new();
    for queue in table.item_queues() {
        let mut examined = 0;
        let mut number = table.logs()[queue].newest_segment();
        while number != NONE && examined < LIST_EXAMINED_MAX {
            let mut of_segment = table.addrs_in(number);
            examined += of_segment.len();
            of_segment.retain(|&addr| {
                let record = table.record(addr);
                let is_live = !record.is_removed() && !ctx.is_dead(record);
                is_live && class_of(table.item_size(record)) == class
            });
            let newest_first = of_segment.iter().rev().take(items_max - listed.len());
            listed.extend(newest_first.filter_map(|&addr| table.metadata(addr)));
            number = table.segments().get(number).older;
        }
    }
    listed
}

/// Returns the likely reason why a key of which no trace is left is missing: evictions, or a recent flush.
fn untracked_loss(shard: &Shard, ctx: AccessContext) -> Option<UntrackedLoss> {
    if shard.watermarks.evicted_upto() > ctx.floors.everywhere {
        return Some(UntrackedLoss::Evictions);
    }
    let is_recent = |at_ms: &u64| ctx.now.0.saturating_sub(*at_ms) < RECENT_FLUSH_MS;
    shard.removals.overflowed_flush_ms().filter(is_recent).map(UntrackedLoss::Flush)
}
