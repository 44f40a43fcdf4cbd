//! Updates a shard's statistics as items are stored, read, moved and removed.

use memring_protocol::entry::UnixMillis;

use super::classes::{CLASSES, ClassStats};
use super::queue::Queue;
use super::shard::{AccessContext, Shard};
use super::stats::StoreStats;

/// How many items at the tail of each queue are sampled for their age. The oldest items are there, and the lock is
/// held.
const AGES_MAX: usize = 64;

impl Shard {
    pub(super) fn stats(&self) -> StoreStats {
        StoreStats {
            curr_items: self.keys() as u64,
            tombstones: self.log(Queue::TOMBSTONES).len() as u64,
            used_bytes: self.used() as u64,
            index_bytes: self.index.bytes() as u64,
            dead_bytes: self.logs.all().map(|log| log.garbage() as u64).sum(),
            ..self.stats
        }
    }

    /// Clears the counters and keeps the gauges.
    pub(super) fn reset_stats(&mut self) {
        self.stats = StoreStats { bytes: self.stats.bytes, ..StoreStats::default() };
        self.classes.reset();
        if let Some(namespaces) = &mut self.namespaces {
            namespaces.reset();
        }
    }

    /// Counts a client's access to an expired or flushed item.
    pub(super) fn count_dead(&mut self, ctx: AccessContext, addr: u32) {
        let record = self.record(addr);
        if record.is_tombstone() {
            return;
        }
        if ctx.is_flushed(record) {
            self.stats.get_flushed += 1;
        } else {
            self.stats.get_expired += 1;
        }
    }

    /// Adds a newly written record to the gauges.
    pub(super) fn count_insert(&mut self, addr: u32) {
        let Some(footprint) = self.footprint(addr) else { return };
        self.stats.bytes += footprint.bytes;
        let class = self.classes.of_size(footprint.size);
        class.number += 1;
        class.small += footprint.small;
        class.bytes += footprint.bytes;
        class.used = 1;
        if self.namespaces.is_some() {
            let on_disk = self.bytes_on_disk(addr);
            self.update_namespace(addr, |stats| {
                (stats.items, stats.bytes) = (stats.items + 1, stats.bytes + footprint.bytes);
                stats.disk_bytes += on_disk;
            });
        }
    }

    /// Subtracts a record that is about to be removed from the gauges.
    pub(super) fn count_remove(&mut self, addr: u32) {
        let Some(footprint) = self.footprint(addr) else { return };
        self.stats.bytes -= footprint.bytes;
        let class = self.classes.of_size(footprint.size);
        class.number -= 1;
        class.small -= footprint.small;
        class.bytes -= footprint.bytes;
        if self.namespaces.is_some() {
            let on_disk = self.bytes_on_disk(addr);
            self.update_namespace(addr, |stats| {
                (stats.items, stats.bytes) = (stats.items - 1, stats.bytes - footprint.bytes);
                stats.disk_bytes -= on_disk;
            });
        }
    }

    #[cold]
    fn bytes_on_disk(&self, addr: u32) -> u64 {
        self.record(addr).disk().map_or(0, |at| at.len() as u64)
    }

    /// Updates the gauges for an item that was overwritten in place.
    pub(super) fn count_overwrite(&mut self, addr: u32, from: &ItemFootprint, to: &ItemFootprint) {
        self.stats.bytes = self.stats.bytes + to.bytes - from.bytes;
        let class = self.classes.of_size(from.size);
        class.number -= 1;
        class.small -= from.small;
        class.bytes -= from.bytes;
        let class = self.classes.of_size(to.size);
        class.number += 1;
        class.small += to.small;
        class.bytes += to.bytes;
        class.used = 1;
        if self.namespaces.is_some() {
            self.update_namespace(addr, |stats| stats.bytes = stats.bytes + to.bytes - from.bytes);
        }
    }

    /// Counts a record that is about to be promoted to the main queue, or reinserted in its own.
    pub(super) fn count_move(&mut self, addr: u32, to: Queue) {
        let (size, len, from) = (self.item_size(self.record(addr)), self.record(addr).len(), self.queue(addr));
        self.stats.moves += 1;
        self.stats.moved_bytes += len as u64;
        let class = self.classes.of_size(size);
        if from.is_small() && to.is_main() {
            self.stats.moves_to_main += 1;
            class.moves_to_main += 1;
            class.small -= 1;
        } else {
            class.moves_within_main += 1;
        }
    }

    /// Counts a live item that is about to be evicted.
    pub(super) fn count_eviction(&mut self, ctx: AccessContext, addr: u32, queue: Queue) {
        let record = self.record(addr);
        let (unfetched, active) = (u64::from(!record.was_fetched()), u64::from(record.frequency() > 0));
        let (expires, idle_s) = (record.expiry().unix_seconds().is_some(), record.seen(ctx.now).idle_s);
        let size = self.item_size(record);
        self.stats.evictions += 1;
        self.stats.evictions_small += u64::from(queue.is_small());
        self.stats.evicted_unfetched += unfetched;
        self.stats.evicted_active += active;
        let class = self.classes.of_size(size);
        class.evicted += 1;
        class.evicted_nonzero += u64::from(expires);
        class.evicted_unfetched += unfetched;
        class.evicted_active += active;
        class.evicted_time_s = u64::from(idle_s);
        if self.namespaces.is_some() {
            self.update_namespace(addr, |stats| {
                stats.evictions += 1;
                stats.evicted_age_s = u64::from(idle_s);
            });
        }
    }

    /// Counts an expired or flushed record that eviction is about to reclaim.
    pub(super) fn count_eviction_reclaim(&mut self, addr: u32) {
        if !self.record(addr).is_tombstone() {
            let size = self.item_size(self.record(addr));
            self.stats.reclaimed_by_eviction += 1;
            self.classes.of_size(size).reclaimed += 1;
        }
    }

    /// Counts an item that a sweep examines. Returns `is_reclaimed`.
    pub(super) fn count_examined(&mut self, addr: u32, is_reclaimed: bool) -> bool {
        if !self.record(addr).is_tombstone() {
            let size = self.item_size(self.record(addr));
            let class = self.classes.of_size(size);
            class.crawler_items_checked += 1;
            class.crawler_reclaimed += u64::from(is_reclaimed);
            self.stats.crawler_items_checked += 1;
            self.stats.crawler_reclaimed += u64::from(is_reclaimed);
        }
        is_reclaimed
    }

    /// Returns the statistics of each class, with the current ages of its oldest items.
    pub(super) fn class_stats(&self, now: UnixMillis) -> [ClassStats; CLASSES as usize] {
        let mut all = *self.classes.all();
        for queue in self.item_queues() {
            for addr in self.log(queue).oldest_first(&self.segments).take(AGES_MAX) {
                let record = self.record(addr);
                if record.is_removed() {
                    continue;
                }
                let age = u64::from(record.seen(now).idle_s);
                let class = &mut all[super::class_of(self.item_size(self.record(addr))) as usize - 1];
                let oldest = if queue.is_small() { &mut class.age_small_s } else { &mut class.age_main_s };
                *oldest = age.max(*oldest);
            }
        }
        all
    }

    /// Returns what a record adds to the gauges, or `None` for a tombstone.
    #[inline(always)]
    pub(super) fn footprint(&self, addr: u32) -> Option<ItemFootprint> {
        let (number, offset) = self.segments.split(addr);
        let segment = self.segments.get(number);
        let record = segment.record(offset);
        if record.is_tombstone() {
            return None;
        }
        let value_len = self.value_len(record);
        let in_memory = if record.is_on_disk_only() { 0 } else { value_len };
        Some(ItemFootprint {
            size: super::item_size(record.key_len(), value_len),
            bytes: (record.head_len() + in_memory) as u64,
            small: u64::from(segment.queue.is_small()),
        })
    }
}

/// What an item adds to the gauges.
pub(super) struct ItemFootprint {
    /// The size that determines its class.
    pub(super) size: usize,
    /// Its bytes in memory, as `stats` reports them.
    pub(super) bytes: u64,
    /// 1 if it is in the small queue.
    pub(super) small: u64,
}
