//! One shard: its parts, and how its records are read, reclaimed and removed.
//!
//! The parts keep their own state and invariants. The shard's methods are the policy that spans them: here, and in
//! `write` (storing), `evict` (freeing memory), `stubs` (values on disk), `spares` and `witnesses` (fewer copies of
//! cold items) and `sweep` (background work).
//!
//! A *record* is an entry in memory, found by its address (`addr`). It is *dead* once it has expired or is flushed, and
//! is *reclaimed* when it is next found. A *tombstone* stands for a deleted item, so that another replica's older copy
//! cannot return. It is kept until it is *settled*: until every replica is known to have it. Dropping a live entry
//! raises the *eviction mark*, which shows later readers that an absent key may have had a version up to the mark.

mod current;
pub(super) mod eviction;
mod memory;
mod pools;
mod spares;
mod stubs;
mod sweep;
mod witnesses;
mod write;

use std::sync::Arc;

use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::key_report::{KeyEvent, KeyEventKind};
use memring_protocol::version::{Ballot, EvictionMark, Version};

pub use self::current::CurrentEntry;
use self::eviction::GhostQueue;
pub(crate) use self::stubs::STUBS_DIVISOR;
pub(crate) use self::sweep::SweepState;
pub(crate) use self::witnesses::WitnessState;
pub(crate) use self::write::WriteError;
use super::config::StoreConfig;
use super::memory::{Budget, SharedPool};
use super::records::{
    AccessContext, Evictions, FIXED_BYTES, FREQUENCY_MAX, Index, InvalidationLog, Log, Queue, Record, RecordTable,
    Segments, Tail, Valueless, record_fetch, set_frequency,
};
use super::replication::{PopularityReports, Spares, WatermarkTable};
use super::stats::{HotKeys, Removals, ShardCounters};
use super::sync::Mutex;

/// Values up to a shard's memory divided by this are stored in the log. Space for moving a few of them is kept free.
const LOG_VALUE_DIVISOR: usize = 256;

/// The bounds of that size, in bytes. A small value outside the log has too much overhead, and a large one in it is
/// copied under the lock.
const LOG_VALUE_BYTES: std::ops::Range<usize> = 16 << 10..256 << 10;

/// How long a tombstone is kept after its stamp, in milliseconds. Ten minutes is far longer than any message is in
/// flight, so a late write cannot resurrect a deleted item.
pub const TOMBSTONE_TTL_MS: u64 = 10 * 60 * 1000;

/// Tombstones may take a shard's memory divided by this: 2 %.
const TOMBSTONES_DIVISOR: usize = 50;

/// The most tombstones that one maintenance call examines.
const OLD_TOMBSTONES_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct SweepCursor {
    pub(super) segment: u32,
    /// The generation of the segment for which `offset` is valid.
    pub(super) generation: u32,
    pub(super) offset: u32,
}

/// An independently locked part of the store, which holds the entries of some partitions.
pub(super) struct Shard {
    pub(super) table: RecordTable,
    pub(super) budget: Budget,
    pub(super) counters: ShardCounters,
    pub(super) watermarks: WatermarkTable,
    pub(super) reports: PopularityReports,
    /// `None` if every item keeps all its copies.
    pub(super) spares: Option<Box<Spares>>,
    pub(super) ghost: GhostQueue,
    pub(super) removals: Removals,
    pub(super) hot: HotKeys,
    pub(super) evictions: Evictions,
    pub(super) sweep_from: SweepCursor,
    /// The segment at which the next maintenance resumes.
    pub(super) maintain_from: u32,
    /// The options that the store was created with. The memory limit may have changed since.
    pub(super) config: StoreConfig,
    /// The bytes in use that do not depend on the contents.
    pub(super) fixed_bytes: usize,
    /// The largest value that is stored in the log.
    pub(super) log_value_max: usize,
    /// The bytes of the largest record that was ever in the log.
    pub(super) largest: usize,
}

impl Shard {
    /// Creates one of `shards` equal shards of a store, with a small initial budget from the pool.
    pub(super) fn new(
        config: &StoreConfig,
        shared_pool: &Arc<SharedPool>,
        invalidations: &Arc<InvalidationLog>,
        shards: usize,
    ) -> Self {
        let memory_bytes = shared_pool.limit_bytes();
        let share = memory_bytes / shards;
        let (index, hot) =
            (Index::new(shards, memory_bytes, config.hash_seed, Arc::clone(invalidations)), HotKeys::new());
        let removals = Removals::new(share);
        let fixed_bytes = size_of::<Mutex<Self>>() + index.fixed_bytes() + hot.bytes() + removals.bytes();
        let mut shard = Self {
            table: RecordTable::new(Segments::new(share), index),
            budget: Budget::new(shared_pool, share),
            counters: ShardCounters::new(),
            watermarks: WatermarkTable::new(shards),
            reports: PopularityReports::default(),
            spares: None,
            ghost: GhostQueue::new(),
            removals,
            hot,
            evictions: Evictions::default(),
            sweep_from: SweepCursor::default(),
            maintain_from: 0,
            config: *config,
            fixed_bytes,
            log_value_max: (share / LOG_VALUE_DIVISOR).clamp(LOG_VALUE_BYTES.start, LOG_VALUE_BYTES.end),
            largest: 0,
        };
        shard.take_initial_budget();
        shard
    }

    /// Allocates the state that only a store with other replicas needs. `shards` is the store's number of shards.
    pub(super) fn begin_replication(&mut self, shards: usize) {
        self.watermarks.begin_replication();
        self.reports = PopularityReports::new(self.budget.share(), shards);
        self.fixed_bytes += self.reports.bytes();
    }

    #[inline(always)]
    pub(super) fn record(&self, addr: u32) -> Record<'_> {
        self.table.record(addr)
    }

    #[inline(always)]
    pub(super) fn version(&self, addr: u32) -> Version {
        self.table.version(addr)
    }

    /// Returns the bytes of a record with its value, wherever that is.
    #[inline(always)]
    pub(super) fn size_of_item(&self, addr: u32) -> usize {
        let record = self.record(addr);
        record.head_len() + if record.is_witness() { record.witness_value_len() } else { self.table.value_len(record) }
    }

    pub(super) fn log(&self, queue: Queue) -> &Log {
        &self.table.logs()[queue]
    }

    /// Returns the address of a key's record, which may be dead. Unlike [`RecordTable::find`], it need not be inlined.
    pub(super) fn find(&self, key: &KeyRef<'_>) -> Option<u32> {
        self.table.find(key)
    }

    /// Finds a key's record. A dead one is reclaimed, and counted in the statistics if `is_client_read`. If that leaves
    /// a tombstone, the tombstone is returned.
    pub(super) fn find_live(&mut self, ctx: AccessContext, key: &KeyRef<'_>, is_client_read: bool) -> Option<u32> {
        let addr = self.find(key)?;
        if ctx.is_dead(self.record(addr)) {
            if is_client_read {
                self.counters.count_dead(&self.table, ctx, addr);
            }
            return self.reclaim(ctx, addr);
        }
        Some(addr)
    }

    /// Counts a client's read that found no live item in memory. `addr` is the key's record, if it has one.
    #[inline]
    pub(super) fn miss(&mut self, ctx: AccessContext, addr: Option<u32>) {
        match addr {
            None => self.counters.count_miss(true),
            Some(addr) if self.record(addr).has_value() => self.miss_dead(ctx, addr),
            // A stub is neither a hit nor a miss until its value has been read.
            Some(addr) => self.counters.count_miss(self.table.record(addr).is_tombstone()),
        }
    }

    #[cold]
    pub(super) fn miss_dead(&mut self, ctx: AccessContext, addr: u32) {
        self.counters.count_miss(true);
        self.counters.count_dead(&self.table, ctx, addr);
        self.reclaim(ctx, addr);
    }

    /// Records a read of an item, for eviction and for the access state that meta commands report.
    pub(super) fn bump(&mut self, ctx: AccessContext, addr: u32) {
        if self.record(addr).is_item() {
            self.bump_item(ctx, addr, self.table.item_size(self.record(addr)));
        } else if self.record(addr).is_witness() {
            self.bump_witness(addr);
        }
    }

    /// Like [`Shard::bump`], for a record that is known to be an item of this size.
    #[inline(always)]
    pub(super) fn bump_item(&mut self, ctx: AccessContext, addr: u32, size: usize) {
        if self.hot.is_sample_due() {
            self.sample(addr);
        }
        let (number, offset) = self.table.segments().split(addr);
        let segment = self.table.segment_mut(number);
        let (is_main, counts_reads) = (segment.queue.is_main(), segment.counts_reads);
        let has_frequency_risen = record_fetch(&mut segment.bytes_mut()[offset as usize..], ctx.now, counts_reads);
        self.counters.count_bump(size, is_main);
        if has_frequency_risen && self.reports.is_on() {
            self.reports.report_read(&mut self.table, addr);
        }
    }

    /// Like [`Shard::bump`], for a witness record. The keeper has served that read, and reports it to the others.
    #[cold]
    fn bump_witness(&mut self, addr: u32) {
        let (number, _) = self.table.segments().split(addr);
        if self.table.segments().get(number).counts_reads {
            let frequency = (self.record(addr).frequency() + 1).min(FREQUENCY_MAX);
            set_frequency(self.table.bytes_mut(addr), frequency);
        }
        self.on_witness_read(addr);
    }

    pub(super) fn on_witness_read(&mut self, addr: u32) {
        let is_keeper = self.is_keeper_of_witness(addr);
        if let Some(spares) = &mut self.spares {
            spares.on_witness_read(self.table.record(addr), is_keeper);
        }
    }

    /// Whether the record is a witness record of an item that this node should keep.
    pub(super) fn is_keeper_of_witness(&self, addr: u32) -> bool {
        let record = self.record(addr);
        record.is_witness() && !self.is_spare(record.partition(), record.key(), record.witness_value_len())
    }

    pub(super) fn is_spare(&self, partition: Partition, key: &[u8], value_len: usize) -> bool {
        let is_spare = |spares: &Spares| spares.ranks.is_spare(partition, self.namespace_of(key), key.len(), value_len);
        self.spares.as_deref().is_some_and(is_spare)
    }

    /// Samples a read for the sketch of hot keys, and reports it to the other replicas in case a report was lost.
    #[cold]
    fn sample(&mut self, addr: u32) {
        self.hot.sample(self.table.record(addr).key(), self.counters.hits());
        if self.reports.is_on() {
            self.reports.report_read(&mut self.table, addr);
        }
    }

    /// Removes a dead record and counts it. If another replica may have missed an item that has expired here, its older
    /// copy may still be live. The item then becomes a tombstone, whose address is returned.
    pub(super) fn reclaim(&mut self, ctx: AccessContext, addr: u32) -> Option<u32> {
        self.record_removal(ctx, addr);
        let record = self.table.record(addr);
        let is_flushed = ctx.is_flushed(record);
        if record.is_item() {
            self.counters.count_reclaim(self.table.item_size(record), !record.was_fetched() && !is_flushed);
        }
        if !record.is_tombstone() && !is_flushed && !self.watermarks.is_settled(record) {
            return self.replace_by_tombstone(ctx, addr);
        }
        self.remove(addr);
        None
    }

    pub(super) fn reclaim_dead_of(&mut self, ctx: AccessContext, partition: Partition) {
        for addr in self.table.members_where(partition, |record| ctx.is_dead(record)) {
            self.reclaim(ctx, addr);
        }
    }

    /// Remembers why a tombstone, or an expired or flushed item, is about to be removed.
    #[cold]
    pub(super) fn record_removal(&mut self, ctx: AccessContext, addr: u32) {
        let record = self.table.record(addr);
        self.removals.insert(record.token(), removal_of(record, ctx));
    }

    /// Removes a live entry without counting an eviction.
    pub(super) fn discard(&mut self, addr: u32) {
        self.mark_evicted(addr);
        self.remove(addr);
    }

    /// Raises the eviction mark for a live entry that is about to be dropped.
    #[inline(never)]
    pub(super) fn mark_evicted(&mut self, addr: u32) {
        let (partition, version) = (self.record(addr).partition(), self.version(addr));
        self.watermarks.raise_eviction_mark(partition, EvictionMark::of(version));
    }

    pub(super) fn remove(&mut self, addr: u32) {
        self.counters.count_remove(&self.table, addr);
        self.table.remove(addr);
    }

    /// Replaces an item by a record without a value: see [`RecordTable::strip_value`].
    pub(super) fn strip_value(&mut self, ctx: AccessContext, addr: u32, to: Valueless<'_>) -> u32 {
        self.counters.count_remove(&self.table, addr);
        let stripped = self.table.strip_value(ctx, addr, to);
        self.counters.count_insert(&self.table, stripped);
        stripped
    }

    /// Replaces an expired item by a tombstone of the same version and returns its address. Drops the item if there is
    /// no memory for that.
    fn replace_by_tombstone(&mut self, ctx: AccessContext, addr: u32) -> Option<u32> {
        // Assume the longest head, in which the ballot is inline.
        let len_max = FIXED_BYTES + size_of::<Ballot>() + self.record(addr).key_len();
        if !self.has_space_in(Queue::TOMBSTONES, len_max) {
            self.drop_tombstone(addr);
            return None;
        }
        Some(self.strip_value(ctx, addr, Valueless::Tombstone))
    }

    /// Drops the oldest tombstones while they exceed their share, except for the last one. If their queue is mostly
    /// garbage, compacts it instead.
    #[inline]
    pub(super) fn cap_tombstones(&mut self, ctx: AccessContext) {
        if self.has_tombstones_above_cap() {
            self.drop_tombstones_above_cap(ctx);
        }
    }

    #[inline]
    fn has_tombstones_above_cap(&self) -> bool {
        let (log, size) = (self.log(Queue::TOMBSTONES), self.table.segments().size());
        log.segments() * size > (self.budget.share() / TOMBSTONES_DIVISOR).max(2 * size) && log.len() > 1
    }

    #[cold]
    fn drop_tombstones_above_cap(&mut self, ctx: AccessContext) {
        while self.has_tombstones_above_cap() {
            let log = self.log(Queue::TOMBSTONES);
            let is_mostly_garbage = log.garbage() > log.live();
            match self.table.tail(Queue::TOMBSTONES) {
                Tail::Live(addr)
                    if is_mostly_garbage && self.table.can_move_to(Queue::TOMBSTONES, self.record(addr).len()) =>
                {
                    self.table.relocate(ctx, addr, Queue::TOMBSTONES);
                }
                Tail::Live(addr) => self.drop_tombstone(addr),
                Tail::Garbage(_) | Tail::Empty => {}
            }
        }
    }

    /// Whether a tombstone has been kept for long enough, and no replica can have missed it.
    pub(super) fn is_obsolete(&self, tombstone: Record<'_>, ctx: AccessContext) -> bool {
        let age_ms = ctx.now.0.saturating_sub(tombstone.stamp().unix_ms());
        age_ms > TOMBSTONE_TTL_MS && self.watermarks.is_settled(tombstone)
    }

    /// Removes the oldest tombstones that have been kept for long enough, [`OLD_TOMBSTONES_MAX`] at most.
    pub(super) fn drop_old_tombstones(&mut self, ctx: AccessContext) {
        for _ in 0..OLD_TOMBSTONES_MAX {
            match self.table.tail(Queue::TOMBSTONES) {
                Tail::Live(addr) if self.is_obsolete(self.record(addr), ctx) => {
                    self.record_removal(ctx, addr);
                    self.remove(addr);
                }
                Tail::Garbage(_) => {}
                Tail::Live(_) | Tail::Empty => return,
            }
        }
    }

    /// Drops a tombstone early for lack of memory, or an expired item that should have become one.
    pub(super) fn drop_tombstone(&mut self, addr: u32) {
        let record = self.table.record(addr);
        if !self.watermarks.is_settled(record) {
            self.watermarks.raise_dropped(record);
            self.mark_evicted(addr);
        }
        self.counters.count_dropped_tombstone();
        self.remove(addr);
    }
}

/// Returns why and when a tombstone, or an expired or flushed item, lost its value.
pub(super) fn removal_of(record: Record<'_>, ctx: AccessContext) -> KeyEvent {
    let written_ms = record.stamp().unix_ms();
    if record.is_tombstone() {
        return KeyEvent { kind: KeyEventKind::Deleted, at_ms: written_ms };
    }
    // The time of the flush is not stored. The newest flush's stamp is the best guess. If the item has both expired and
    // been flushed, the earlier event is the reason.
    let floor = ctx.floors.highest;
    let flushed_ms = if record.stamp() <= floor { floor.unix_ms() } else { ctx.now.0 };
    let expired_ms = record.expiry().unix_millis().filter(|_| record.is_expired(ctx.now));
    let (kind, at_ms) = match expired_ms {
        Some(at_ms) if at_ms <= flushed_ms || !ctx.is_flushed(record) => (KeyEventKind::Expired, at_ms),
        _ => (KeyEventKind::Flushed, flushed_ms),
    };
    // A client can store an item that has expired already. Its removal still has to sort after its write.
    KeyEvent { kind, at_ms: at_ms.max(written_ms + 1) }
}
