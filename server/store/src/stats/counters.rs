//! Updates a shard's statistics as items are stored, read, moved and removed.
//!
//! *Gauges* describe what is stored now, and *counters* count events. Names follow memcached: an item is *unfetched* if
//! no client has read it, and *active* if it was read since it last moved.

use memring_protocol::entry::UnixMillis;

use super::classes::{ClassStats, Classes, ItemFootprint};
use super::namespaces::{NamespaceStats, ShardNamespaces};
use super::totals::StoreStats;
use crate::records::{AccessContext, Addr, CLASSES, Position, Queue, RecordTable, class_of, item_size};

/// How many of the oldest items of each queue are sampled for their age. They are few, because the lock is held.
const AGES_MAX: usize = 64;

/// What a sweep does with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SweepOutcome {
    Kept,
    Reclaimed,
}

/// The statistics of one shard: in total, by size class and by namespace.
pub(crate) struct ShardCounters {
    stats: StoreStats,
    classes: Classes,
    namespaces: Option<Box<ShardNamespaces>>,
}

impl ShardCounters {
    pub(crate) fn new() -> Self {
        Self { stats: StoreStats::default(), classes: Classes::new(), namespaces: None }
    }

    pub(crate) fn set_namespaces(&mut self, namespaces: ShardNamespaces) {
        self.namespaces = Some(Box::new(namespaces));
    }

    pub(crate) fn namespaces(&self) -> Option<&ShardNamespaces> {
        self.namespaces.as_deref()
    }

    pub(crate) fn namespaces_mut(&mut self) -> Option<&mut ShardNamespaces> {
        self.namespaces.as_deref_mut()
    }

    pub(crate) fn hits(&self) -> u64 {
        self.stats.get_hits
    }

    pub(crate) fn totals(&self, table: &RecordTable, used_bytes: usize) -> StoreStats {
        StoreStats {
            curr_items: table.keys() as u64,
            spare_bytes: table.logs().spare_bytes() as u64,
            witnesses: table.witnesses().len() as u64,
            witness_bytes: table.witnesses().bytes() as u64,
            tombstones: table.logs()[Queue::TOMBSTONES].len() as u64,
            used_bytes: used_bytes as u64,
            index_bytes: table.index().bytes() as u64,
            dead_bytes: table.logs().all().map(|log| log.garbage() as u64).sum(),
            ..self.stats
        }
    }

    /// Returns the statistics of all keys, for a store without namespaces. The caller adds the bytes on disk.
    pub(crate) fn total_namespace_stats(&self, table: &RecordTable) -> NamespaceStats {
        let evicted_age_s = self.classes.all().iter().map(|class| class.evicted_time_s).max().unwrap_or_default();
        let StoreStats { bytes, evictions, .. } = self.stats;
        NamespaceStats { items: table.keys() as u64, bytes, disk_bytes: 0, evictions, evicted_age_s }
    }

    /// Returns the statistics of each class, with the current ages of its oldest items.
    pub(crate) fn class_stats(&self, table: &RecordTable, now: UnixMillis) -> [ClassStats; CLASSES as usize] {
        let mut all = *self.classes.all();
        for queue in table.item_queues() {
            for addr in table.logs()[queue].oldest_first(table.segments()).take(AGES_MAX) {
                let record = table.record(addr);
                if record.is_removed() {
                    continue;
                }

                let age = u64::from(record.seen(now).idle_s);
                let class = &mut all[class_of(table.item_size(record)) as usize - 1];
                let oldest = if queue.is_small() { &mut class.age_small_s } else { &mut class.age_main_s };
                *oldest = age.max(*oldest);
            }
        }
        all
    }

    /// Clears the counters and keeps the gauges.
    pub(crate) fn reset_stats(&mut self) {
        self.stats = StoreStats { bytes: self.stats.bytes, ..StoreStats::default() };

        self.classes.reset();
        if let Some(namespaces) = &mut self.namespaces {
            namespaces.reset();
        }
    }

    #[inline]
    pub(crate) fn count_hit(&mut self) {
        self.stats.get_hits += 1;
    }

    #[inline]
    pub(crate) fn count_miss(&mut self) {
        self.stats.get_misses += 1;
    }

    #[inline]
    pub(crate) fn count_bump(&mut self, size: usize, queue: Queue) {
        let class = self.classes.of_size(size);
        if queue.is_main() {
            class.hits_to_main += 1;
        } else {
            class.hits_to_small += 1;
        }
    }

    /// Counts a write that stored a new item, and did not only amend one.
    #[inline]
    pub(crate) fn count_new_item(&mut self) {
        self.stats.total_items += 1;
    }

    pub(crate) fn count_too_large(&mut self) {
        self.stats.too_large += 1;
    }

    /// Counts an item of this size, or a tombstone, that was refused for lack of memory.
    pub(crate) fn count_out_of_memory(&mut self, size: Option<usize>) {
        self.stats.out_of_memory += 1;
        if let Some(size) = size {
            self.classes.of_size(size).out_of_memory += 1;
        }
    }

    pub(crate) fn count_dropped_spare(&mut self) {
        self.stats.spares_dropped += 1;
    }

    pub(crate) fn count_restored_value(&mut self) {
        self.stats.values_restored += 1;
    }

    pub(crate) fn count_dropped_tombstone(&mut self) {
        self.stats.tombstones_dropped += 1;
    }

    /// Counts an expired or flushed item that is about to be reclaimed.
    #[inline]
    pub(crate) fn count_reclaim(&mut self) {
        self.stats.reclaimed += 1;
    }

    /// Counts an item of this size that has expired before any client read it.
    #[inline]
    pub(crate) fn count_expired_unfetched(&mut self, size: usize) {
        self.stats.expired_unfetched += 1;
        self.classes.of_size(size).expired_unfetched += 1;
    }

    /// Counts a client's access to an expired or flushed item.
    pub(crate) fn count_dead(&mut self, table: &RecordTable, ctx: AccessContext, addr: Addr) {
        let record = table.record(addr);
        if !record.is_item() {
            return;
        }

        if ctx.is_flushed(record) {
            self.stats.get_flushed += 1;
        } else {
            self.stats.get_expired += 1;
        }
    }

    /// Adds a record that was just written to the gauges.
    #[inline]
    pub(crate) fn count_insert(&mut self, table: &RecordTable, addr: Addr) {
        if let Some(footprint) = footprint(table, addr) {
            self.count_item(table, addr, &footprint);
        }
    }

    /// Like [`ShardCounters::count_insert`] for an item whose footprint is known, so that it need not be decoded again.
    #[inline]
    pub(crate) fn count_item(&mut self, table: &RecordTable, addr: Addr, footprint: &ItemFootprint) {
        debug_assert_eq!(self::footprint(table, addr).as_ref(), Some(footprint), "a removal subtracts the same");

        self.stats.bytes += footprint.bytes;
        self.classes.add_item(footprint);

        if self.namespaces.is_some() {
            let on_disk = bytes_on_disk(table, addr);
            self.update_namespace(table, addr, |stats| {
                stats.items += 1;
                stats.bytes += footprint.bytes;
                stats.disk_bytes += on_disk;
            });
        }
    }

    /// Subtracts a record that is about to be removed from the gauges.
    #[inline]
    pub(crate) fn count_remove(&mut self, table: &RecordTable, addr: Addr) {
        let Some(footprint) = footprint(table, addr) else { return };

        self.stats.bytes -= footprint.bytes;
        self.classes.subtract_item(&footprint);

        if self.namespaces.is_some() {
            let on_disk = bytes_on_disk(table, addr);
            self.update_namespace(table, addr, |stats| {
                stats.items -= 1;
                stats.bytes -= footprint.bytes;
                stats.disk_bytes -= on_disk;
            });
        }
    }

    /// Updates the gauges for an item that was overwritten in place.
    #[inline]
    pub(crate) fn count_overwrite(
        &mut self,
        table: &RecordTable,
        addr: Addr,
        from: &ItemFootprint,
        to: &ItemFootprint,
    ) {
        self.stats.bytes = self.stats.bytes + to.bytes - from.bytes;
        self.classes.subtract_item(from);
        self.classes.add_item(to);

        if self.namespaces.is_some() {
            self.update_namespace(table, addr, |stats| stats.bytes = stats.bytes + to.bytes - from.bytes);
        }
    }

    /// Counts a record that is about to be promoted to the main queue, or reinserted in its own.
    #[inline]
    pub(crate) fn count_move(&mut self, table: &RecordTable, addr: Addr, to: Queue) {
        let record = table.record(addr);
        if !record.is_item() {
            return;
        }

        let size = table.item_size(record);
        let len = record.len();
        let from = table.queue(addr);
        self.stats.moves += 1;
        self.stats.moved_bytes += len as u64;

        let class = self.classes.of_size(size);
        if from.is_small() && to.is_main() {
            self.stats.moves_to_main += 1;
            class.moves_to_main += 1;
            class.small -= 1;
        } else {
            class.moves_within_main += 1;
            class.small += u64::from(from.is_main() && to.is_small());
        }
    }

    pub(crate) fn count_compaction(&mut self, moved_bytes: usize) {
        self.stats.moved_bytes += moved_bytes as u64;
    }

    #[inline]
    pub(crate) fn count_eviction(&mut self, table: &RecordTable, ctx: AccessContext, addr: Addr, queue: Queue) {
        let record = table.record(addr);
        let unfetched = u64::from(!record.was_fetched());
        let active = u64::from(record.frequency() > 0);
        let expires = record.expiry().unix_seconds().is_some();
        let idle_s = record.seen(ctx.now).idle_s;
        let size = table.item_size(record);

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
            self.update_namespace(table, addr, |stats| {
                stats.evictions += 1;
                stats.evicted_age_s = u64::from(idle_s);
            });
        }
    }

    /// Counts an expired or flushed record that eviction is about to reclaim.
    pub(crate) fn count_eviction_reclaim(&mut self, table: &RecordTable, addr: Addr) {
        if table.record(addr).is_item() {
            let size = table.item_size(table.record(addr));
            self.stats.reclaimed_by_eviction += 1;
            self.classes.of_size(size).reclaimed += 1;
        }
    }

    /// Counts a record that a sweep examines, if it is an item.
    pub(crate) fn count_examined(&mut self, table: &RecordTable, addr: Addr, outcome: SweepOutcome) {
        let record = table.record(addr);
        if !record.is_item() {
            return;
        }

        let reclaimed = u64::from(outcome == SweepOutcome::Reclaimed);
        let class = self.classes.of_size(table.item_size(record));
        class.crawler_items_checked += 1;
        class.crawler_reclaimed += reclaimed;
        self.stats.crawler_items_checked += 1;
        self.stats.crawler_reclaimed += reclaimed;
    }

    #[cold]
    fn update_namespace(&mut self, table: &RecordTable, addr: Addr, change: impl FnOnce(&mut NamespaceStats)) {
        if let Some(namespaces) = &mut self.namespaces {
            change(namespaces.stats_mut(table.record(addr).key()));
        }
    }
}

/// Returns what a record adds to the gauges, or `None` if it is no item.
#[inline(always)]
fn footprint(table: &RecordTable, addr: Addr) -> Option<ItemFootprint> {
    let Position { number, offset } = table.segments().split(addr);
    let segment = table.segments().get(number);
    let record = segment.record(offset);
    if !record.is_item() {
        return None;
    }

    let value_len = table.value_len(record);
    let in_memory = if record.is_on_disk_only() { 0 } else { value_len };
    Some(ItemFootprint {
        size: item_size(record.key_len(), value_len),
        bytes: (record.head_len() + in_memory) as u64,
        small: u64::from(segment.queue().is_small()),
    })
}

#[cold]
fn bytes_on_disk(table: &RecordTable, addr: Addr) -> u64 {
    table.record(addr).disk().map_or(0, |at| at.len_with_trailer() as u64)
}
