//! Finds the memory for a write: from the budget, by compaction, and last by eviction.
//!
//! The queues are logs of equal blocks of memory (*segments*). Each write frees some memory in advance, in proportion to
//! its size, so that [`SLACK_SEGMENTS`] stay free (the *slack*). It first compacts where that is cheap, and evicts only
//! if more than one segment is still missing.
//!
//! Eviction is not enabled under `-M`, where a write that does not fit fails: see `no_eviction`.

use super::Evictor;
use super::evict::EvictionWork;
use super::policies::ghost_items;
use crate::records::{AccessContext, Queue, STUB_HEAD_BYTES_MAX, ValueSize};
use crate::shard::compactor::{CompactionEffort, is_compaction_due};
use crate::shard::entries::Entries;
use crate::shard::memory::{RESERVE_SEGMENTS, SLACK_SEGMENTS, SpaceRequest};

/// Bytes that a write may move per byte that it stores: once in advance, and once more before it evicts the oldest
/// record regardless.
const WORK_FACTOR: usize = 4;

/// What even the smallest write may move, in bytes.
const WORK_BYTES_MIN: usize = 8 << 10;

/// The bytes that any write may move before it evicts an item that is being read: about ten microseconds of copying.
/// Items that were stored together reach the tail together, and with less a hot set would lose a tenth of its items
/// there.
const RESCUE_BYTES_MIN: usize = 256 << 10;

/// The most segments in which one arriving value looks for spare copies, so that the shard's lock is held briefly.
const SEARCHED_SEGMENTS_MAX: usize = 8;

/// Examining a segment for waste, or dropping a record, takes about as long as copying this many bytes.
const STEP_COST_BYTES: usize = 512;

/// The cost of compaction that a write accepts in advance if eviction is off.
const NO_EVICTION_COST_MAX: usize = 64;

/// A write evicts after all if it has compacted this many times what it needs. That happens only if far less has
/// expired or is flushed than the shard has estimated.
const COMPACTION_FACTOR_MAX: usize = 64;

impl Evictor {
    /// Frees memory for a write, and some more in advance. Returns whether any record was moved or removed, or `None`
    /// if the write cannot fit.
    #[inline(always)] // Witness records call it too, and the compiler would then stop inlining it into each write.
    pub(in crate::shard) fn reserve_space(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        need: &SpaceRequest,
    ) -> Option<bool> {
        entries.memory.note_record_len(need.len);
        let outside_log = need.extra + need.large;
        let items = ghost_items(&entries.table) + 1;
        let extra = outside_log + self.policies.ghost().growth_bytes(items);
        entries.memory.grow_budget_for(&entries.table, need, extra);

        // Do not evict everything for a write that can never fit.
        let segment_bytes = entries.table.segments().size();
        if entries.memory.fixed_bytes()
            + outside_log
            + need.len
            + RESERVE_SEGMENTS * entries.memory.unit(&entries.table)
            + segment_bytes
            > entries.memory.budget().bytes()
        {
            return None;
        }

        let quota = WORK_FACTOR * need.len + WORK_BYTES_MIN;
        let for_tombstone = need.queue == Queue::TOMBSTONES;
        let mut work = EvictionWork { quota, compaction_left: quota, for_tombstone, ..EvictionWork::default() };
        let mut reserve = RESERVE_SEGMENTS * entries.memory.unit(&entries.table).div_ceil(segment_bytes);
        if !self.is_enabled {
            work.changed = self.admit_without_eviction(entries, ctx, need, extra)?;
            reserve = entries.segments_to_leave(need, reserve);
        }

        // First restore the slack for later writes, as far as this write's quota allows.
        work.is_in_advance = true;
        while !work.is_exhausted() && self.work_in_advance(entries, ctx, &mut work, extra) {}

        // Moves done in advance must not cause a hot item to be evicted now.
        let quota = quota.max(RESCUE_BYTES_MIN);
        let compaction_left = self.compaction_limit(entries, need.len + need.large);
        work = EvictionWork { quota, compaction_left, for_tombstone, changed: work.changed, ..EvictionWork::default() };

        if !entries.table.has_one_pool()
            && self.is_enabled
            && let Some(pool) = need.queue.pool()
        {
            self.enforce_pool_maximum(entries, ctx, &mut work, pool, need.len + need.large);
        }

        while !entries.memory.provide_segments(&mut entries.table, need, reserve, extra) {
            if !self.free_step(entries, ctx, &mut work) {
                entries.memory.unmap_excess(&mut entries.table);
                return None;
            }
        }

        self.fit_ghost(entries, items);
        Some(work.changed)
    }

    /// Like [`Evictor::reserve_space`], but takes only memory that is free anywhere in the store. Returns whether there
    /// is enough, and the write's namespace stays within its maximum.
    pub(in crate::shard) fn reserve_free_space(&mut self, entries: &mut Entries, need: &SpaceRequest) -> bool {
        if let Some(pool) = need.queue.pool().filter(|_| self.is_enabled && !entries.table.has_one_pool())
            && entries.excess_of(pool, need.len + need.large) > 0
        {
            return false;
        }

        let items = ghost_items(&entries.table) + 1;
        let extra = need.extra + need.large + self.policies.ghost().growth_bytes(items);
        let fits = entries.memory.provide_from_account(&mut entries.table, need, extra);
        if fits {
            self.fit_ghost(entries, items);
        }
        fits
    }

    /// Frees the memory for an item by compaction and by dropping spare copies. Returns false if only an eviction would
    /// do.
    pub(in crate::shard) fn make_space_without_loss(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        value_len: usize,
        size: ValueSize,
    ) -> bool {
        let len = STUB_HEAD_BYTES_MAX + value_len;
        let (in_log, large) =
            if size.is_large() { (STUB_HEAD_BYTES_MAX, entries.table.larges().cost(value_len)) } else { (len, 0) };

        let mut work = EvictionWork {
            quota: WORK_FACTOR * len + RESCUE_BYTES_MIN,
            compaction_left: self.compaction_limit(entries, len),
            is_in_advance: true,
            is_lossless: true,
            ..EvictionWork::default()
        };

        let mut searches_left = SEARCHED_SEGMENTS_MAX;
        while !entries.memory.has_free_memory_for(&entries.table, in_log, large) {
            if self.step_among_excess_spares(entries, ctx, &mut work) {
                entries.memory.unmap_excess(&mut entries.table);
                continue;
            }

            // Values can arrive faster than the ticks find the copies that have just become spare.
            if searches_left > 0 && self.gather_spares(entries, ctx).is_some() {
                searches_left -= 1;
                continue;
            }

            let Some(cost_max) = self.compactor.cost_max(&entries.table, ctx, entries.memory.share()) else {
                return false;
            };
            let search_max = if is_compaction_due(cost_max) { usize::MAX } else { len.div_ceil(STEP_COST_BYTES) };
            if !self.try_compact(entries, ctx, &mut work, CompactionEffort { cost_max, search_max }) {
                return false;
            }
        }
        true
    }

    /// Drops about `bytes` of the spare copies that exceed their share, and evicts nothing else. Returns whether any
    /// record was moved or dropped.
    pub(in crate::shard) fn drop_excess_spares(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        bytes: usize,
    ) -> bool {
        let target = entries.spare_bytes().saturating_sub(bytes);
        let mut work = EvictionWork { quota: RESCUE_BYTES_MIN, is_in_advance: true, ..EvictionWork::default() };

        while entries.spare_bytes() > target
            && !work.is_exhausted()
            && self.step_among_excess_spares(entries, ctx, &mut work)
        {}
        work.changed
    }

    /// Shrinks towards a lower budget, with the work of dropping up to `records_max` records. Returns true once the
    /// budget is met or nothing is left to drop.
    pub(in crate::shard) fn shrink_towards(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        budget: usize,
        records_max: usize,
    ) -> bool {
        let mut work =
            EvictionWork { quota: usize::MAX, compaction_left: usize::MAX, for_tombstone: true, ..Default::default() };
        let mut can_continue = true;
        let mut records = 0;

        while can_continue && records < records_max && entries.memory.used(&entries.table) > budget {
            records += 1;
            self.fit_ghost(entries, ghost_items(&entries.table));
            if entries.table.segments().free() > RESERVE_SEGMENTS {
                entries.table.unmap();
                continue;
            }

            let left_before = work.compaction_left;
            work.moves = 0;
            can_continue = self.free_step(entries, ctx, &mut work) || entries.table.unmap();

            // One step of compaction moves many records.
            if work.compaction_left > 0 {
                records += (left_before - work.compaction_left) / STEP_COST_BYTES;
            }
        }

        // Until the next call, writes cannot grow the shard beyond its current use.
        entries.memory.lower_budget(&entries.table, budget);
        entries.memory.budget().bytes() <= budget || !can_continue
    }

    /// Does one step towards restoring the slack. Returns false if there is enough, or if no step is possible.
    #[inline(always)]
    fn work_in_advance(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        extra: usize,
    ) -> bool {
        let slack = entries.memory.slack(&entries.table, extra);
        let unit = entries.memory.unit(&entries.table);
        if slack >= SLACK_SEGMENTS * unit {
            return false;
        }

        let cost_max = if self.is_enabled {
            self.compactor.cost_max(&entries.table, ctx, entries.memory.share())
        } else {
            Some(NO_EVICTION_COST_MAX)
        };
        if let Some(cost_max) = cost_max {
            let effort = CompactionEffort { cost_max, search_max: work.quota / STEP_COST_BYTES };
            if self.try_compact(entries, ctx, work, effort) {
                return true;
            }
            if !self.is_enabled || is_compaction_due(cost_max) {
                return false;
            }
        }

        slack < (SLACK_SEGMENTS - 1) * unit && self.evict_step(entries, ctx, work)
    }

    /// Does one step towards freeing memory that is needed now. Returns false if nothing may be dropped.
    fn free_step(&mut self, entries: &mut Entries, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        let cost_max = if self.is_enabled {
            self.compactor.cost_max(&entries.table, ctx, entries.memory.share())
        } else {
            Some(usize::MAX)
        };
        if let Some(cost_max) = cost_max.filter(|cost_max| is_compaction_due(*cost_max))
            && self.try_compact(entries, ctx, work, CompactionEffort { cost_max, search_max: usize::MAX })
        {
            return true;
        }

        self.evict_step(entries, ctx, work)
    }

    /// Does one step of compaction within the write's limit. After a futile search, the write tries no other.
    fn try_compact(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        effort: CompactionEffort,
    ) -> bool {
        if work.compaction_left == 0 {
            return false;
        }

        // Even a step that fails may have reclaimed dead records.
        work.changed = true;
        let compacted = self.compact_step(entries, ctx, effort);
        work.compaction_left = compacted.map_or(0, |bytes| work.compaction_left.saturating_sub(bytes));
        compacted.is_some()
    }

    /// Returns the most bytes that a write of `len` bytes compacts for the memory that it needs now.
    fn compaction_limit(&self, entries: &Entries, len: usize) -> usize {
        if self.is_enabled { COMPACTION_FACTOR_MAX * (len + entries.memory.unit(&entries.table)) } else { usize::MAX }
    }

    /// Does one step of resizing the ghost queue for so many items.
    #[inline(always)]
    fn fit_ghost(&mut self, entries: &mut Entries, items: usize) {
        self.policies.fit_ghost(items);
        self.recount_resizable(entries);
    }

    /// Call it after the ghost queue or the watermarks may have changed their size.
    #[inline(always)]
    pub(in crate::shard) fn recount_resizable(&mut self, entries: &mut Entries) {
        entries.memory.set_resizable_bytes(self.policies.ghost().bytes() + entries.watermarks.bytes());
    }
}
