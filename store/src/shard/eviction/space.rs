//! Finds the memory for a write: from the budget, by compaction, and last by eviction.
//!
//! The queues are logs of equal blocks of memory (*segments*). Each write frees some memory in advance, in proportion to
//! its size, so that [`SLACK_SEGMENTS`] stay free (the *slack*). It first compacts where that is cheap, and evicts only
//! if more than one segment is still missing.
//!
//! `config.evict` is false under `-M`, where a write that does not fit fails: see `no_eviction`.

use super::evict::EvictionWork;
use crate::records::{AccessContext, Queue};
use crate::shard::Shard;
use crate::shard::compaction::CompactionEffort;
use crate::shard::memory::{SLACK_SEGMENTS, STEP_SEGMENTS};
use crate::shard::no_eviction::Claim;

/// Bytes that a write may move per byte that it stores: once in advance, and once more before it evicts the oldest
/// record regardless.
const WORK_FACTOR: usize = 4;

/// What even the smallest write may move, in bytes.
const WORK_BYTES_MIN: usize = 8 << 10;

/// The bytes that any write may move before it evicts an item that is being read: about ten microseconds of copying.
/// Items that were stored together reach the tail together, and with less a hot set would lose a tenth of its items
/// there.
const RESCUE_BYTES_MIN: usize = 256 << 10;

/// The part of the slack that a write must leave for the moves of the next one.
const RESERVE_SEGMENTS: usize = 2;

/// The most segments in which one arriving value looks for spare copies, so that the shard's lock is held briefly.
const SEARCHED_SEGMENTS_MAX: usize = 8;

/// Examining a segment for waste, or dropping a record, takes about as long as copying this many bytes.
const STEP_COST_BYTES: usize = 512;

/// The cost of compaction that a write accepts in advance if eviction is off.
const NO_EVICTION_COST_MAX: usize = 64;

/// A write evicts after all if it has compacted this many times what it needs. That happens only if far less has
/// expired or is flushed than the shard has estimated.
const COMPACTION_FACTOR_MAX: usize = 64;

/// The memory that a write needs.
pub(in crate::shard) struct SpaceRequest {
    pub(crate) queue: Queue,
    /// Bytes of the record's head, which must be contiguous.
    pub(crate) head_len: usize,
    /// Bytes in the log.
    pub(crate) len: usize,
    /// Bytes of a large value, outside the log.
    pub(crate) large: usize,
    /// Bytes by which the index and the expiry histograms may grow.
    pub(crate) extra: usize,
    pub(in crate::shard) claim: Claim,
}

impl Shard {
    /// Frees memory for a write, and some more in advance. Returns whether any record was moved or removed, or `None`
    /// if the write cannot fit.
    #[inline(always)] // Witness records call it too, and the compiler would then stop inlining it into each write.
    pub(in crate::shard) fn reserve_space(&mut self, ctx: AccessContext, need: &SpaceRequest) -> Option<bool> {
        self.largest = self.largest.max(need.len);
        let outside_log = need.extra + need.large;
        let items = self.ghost_items() + 1;
        let extra = outside_log + self.ghost.growth_bytes(items);
        self.grow_budget_for(need, extra);

        // Do not evict everything for a write that can never fit.
        let segment_bytes = self.table.segments().size();
        if self.fixed_bytes + outside_log + need.len + RESERVE_SEGMENTS * self.unit() + segment_bytes
            > self.budget.bytes()
        {
            return None;
        }

        let quota = WORK_FACTOR * need.len + WORK_BYTES_MIN;
        let for_tombstone = need.queue == Queue::TOMBSTONES;
        let mut work = EvictionWork { quota, compaction_left: quota, for_tombstone, ..EvictionWork::default() };
        let mut reserve = RESERVE_SEGMENTS * self.unit().div_ceil(segment_bytes);
        if !self.config.evict {
            work.changed = self.admit_without_eviction(ctx, need, extra)?;
            reserve = self.segments_to_leave(need, reserve);
        }

        // First restore the slack for later writes, as far as this write's quota allows.
        work.is_in_advance = true;
        while !work.is_exhausted() && self.work_in_advance(ctx, &mut work, extra) {}

        // Moves done in advance must not cause a hot item to be evicted now.
        let quota = quota.max(RESCUE_BYTES_MIN);
        let compaction_left = self.compaction_limit(need.len + need.large);
        work = EvictionWork { quota, compaction_left, for_tombstone, changed: work.changed, ..EvictionWork::default() };

        if !self.table.has_one_pool()
            && self.config.evict
            && let Some(pool) = need.queue.pool()
        {
            self.enforce_pool_maximum(ctx, &mut work, pool, need.len + need.large);
        }

        while !self.provide_segments(need, reserve, extra) {
            if !self.free_step(ctx, &mut work) {
                self.unmap_excess();
                return None;
            }
        }

        self.fit_ghost(items);
        Some(work.changed)
    }

    /// Frees `len` bytes by compaction and by dropping spare copies. Returns false if only an eviction would do.
    pub(in crate::shard) fn make_space_without_loss(&mut self, ctx: AccessContext, len: usize) -> bool {
        let mut work = EvictionWork {
            quota: WORK_FACTOR * len + RESCUE_BYTES_MIN,
            compaction_left: self.compaction_limit(len),
            is_in_advance: true,
            is_lossless: true,
            ..EvictionWork::default()
        };

        let mut searches_left = SEARCHED_SEGMENTS_MAX;
        while !self.has_free_memory_for(len) {
            if self.shed_spare(ctx, &mut work) {
                self.unmap_excess();
                continue;
            }

            // Values can arrive faster than the ticks find the copies that have just become spare.
            if searches_left > 0 && self.gather_spares(ctx).is_some() {
                searches_left -= 1;
                continue;
            }

            let Some(cost_max) = self.compaction_cost_max(ctx) else { return false };
            let search_max = if Self::is_compaction_due(cost_max) { usize::MAX } else { len.div_ceil(STEP_COST_BYTES) };
            if !self.try_compact(ctx, &mut work, CompactionEffort { cost_max, search_max }) {
                return false;
            }
        }
        true
    }

    /// Shrinks towards a lower budget, with the work of dropping up to `records_max` records. Returns true once the
    /// budget is met or nothing is left to drop.
    pub(crate) fn shrink_towards(&mut self, ctx: AccessContext, budget: usize, records_max: usize) -> bool {
        let mut work =
            EvictionWork { quota: usize::MAX, compaction_left: usize::MAX, for_tombstone: true, ..Default::default() };
        let mut can_continue = true;
        let mut records = 0;

        while can_continue && records < records_max && self.used() > budget {
            records += 1;
            self.fit_ghost(self.ghost_items());
            if self.table.segments().free() > RESERVE_SEGMENTS {
                self.table.unmap();
                continue;
            }

            let left_before = work.compaction_left;
            work.moves = 0;
            can_continue = self.free_step(ctx, &mut work) || self.table.unmap();

            // One step of compaction moves many records.
            if work.compaction_left > 0 {
                records += (left_before - work.compaction_left) / STEP_COST_BYTES;
            }
        }

        // Until the next call, writes cannot grow the shard beyond its current use.
        self.lower_budget(budget);
        self.budget.bytes() <= budget || !can_continue
    }

    /// Allocates or deallocates free segments. Returns whether the write has its segments and `reserve` more, and the
    /// budget has `extra` bytes left.
    #[inline(always)]
    fn provide_segments(&mut self, need: &SpaceRequest, reserve: usize, extra: usize) -> bool {
        let needed = self.log(need.queue).segments_for(self.table.segments(), need.head_len, need.len) + reserve;

        // If the allocation fails, continue with the segments that exist.
        while self.table.segments().free() < needed
            && self.used() + extra + self.table.segments().cost_of_next() <= self.budget.bytes()
            && self.table.map()
        {}

        // Keep the reserve: without it, a large write could move no record, and would evict hot ones instead.
        let mut is_over_budget = self.used() + extra > self.budget.bytes();
        while is_over_budget && self.table.segments().free() > needed && self.table.unmap() {
            is_over_budget = self.used() + extra > self.budget.bytes();
        }

        self.table.segments().free() >= needed && !is_over_budget
    }

    /// Does one step towards restoring the slack. Returns false if there is enough, or if no step is possible.
    #[inline(always)]
    fn work_in_advance(&mut self, ctx: AccessContext, work: &mut EvictionWork, extra: usize) -> bool {
        let slack = self.slack(extra);
        let unit = self.unit();
        if slack >= SLACK_SEGMENTS * unit {
            return false;
        }

        let cost_max = if self.config.evict { self.compaction_cost_max(ctx) } else { Some(NO_EVICTION_COST_MAX) };
        if let Some(cost_max) = cost_max {
            let effort = CompactionEffort { cost_max, search_max: work.quota / STEP_COST_BYTES };
            if self.try_compact(ctx, work, effort) {
                return true;
            }
            if !self.config.evict || Self::is_compaction_due(cost_max) {
                return false;
            }
        }

        slack < (SLACK_SEGMENTS - 1) * unit && self.evict_step(ctx, work)
    }

    /// Does one step towards freeing memory that is needed now. Returns false if nothing may be dropped.
    fn free_step(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        let cost_max = if self.config.evict { self.compaction_cost_max(ctx) } else { Some(usize::MAX) };
        if let Some(cost_max) = cost_max.filter(|cost_max| Self::is_compaction_due(*cost_max))
            && self.try_compact(ctx, work, CompactionEffort { cost_max, search_max: usize::MAX })
        {
            return true;
        }

        self.evict_step(ctx, work)
    }

    /// Does one step of compaction within the write's limit. After a futile search, the write tries no other.
    fn try_compact(&mut self, ctx: AccessContext, work: &mut EvictionWork, effort: CompactionEffort) -> bool {
        if work.compaction_left == 0 {
            return false;
        }

        // Even a step that fails may have reclaimed dead records.
        work.changed = true;
        let compacted = self.compact_step(ctx, effort);
        work.compaction_left = compacted.map_or(0, |bytes| work.compaction_left.saturating_sub(bytes));
        compacted.is_some()
    }

    /// Returns the most bytes that a write of `len` bytes compacts for the memory that it needs now.
    fn compaction_limit(&self, len: usize) -> usize {
        if self.config.evict { COMPACTION_FACTOR_MAX * (len + self.unit()) } else { usize::MAX }
    }

    /// Grows the budget, as far as possible, to cover a write, `extra` bytes outside the log, and the headroom.
    #[inline]
    fn grow_budget_for(&mut self, need: &SpaceRequest, extra: usize) {
        // A full store of small values already has its share, and stops at this check.
        if self.budget.bytes() < self.budget.share() + self.table.larges().weights() + need.large {
            let needed = self.used() + extra + need.len + self.headroom();
            if needed > self.budget.bytes() {
                self.claim_budget(needed, need);
            }
        }
    }

    /// Grows the budget towards `needed` bytes. If the memory account has too little, overdraws it by what the shard is
    /// entitled to. Other shards then shrink to repay that debt.
    #[cold]
    fn claim_budget(&mut self, needed: usize, need: &SpaceRequest) {
        let needed = needed + STEP_SEGMENTS * self.table.segments().size();
        let target = needed.min(self.budget.share() + self.table.larges().weights() + need.large);
        self.budget.grow_to(target);
        if !self.config.evict || self.budget.bytes() >= target {
            return;
        }

        let minimum = self.overhead() + need.extra + need.large + need.len + self.headroom();
        let limit = self.budget.account().limit_bytes();

        // Claim only the equal share if this is the only shard, or if the write would take over half of the memory.
        let entitled = if self.budget.share() == limit || minimum > limit / 2 {
            self.budget.share()
        } else if need.large > 0 && self.budget.account().flag_shortage() {
            // The first large value that finds the account empty may overdraw it, so other shards return unused budget.
            target
        } else {
            // A large value is stored even if the share has become smaller than it.
            self.budget.share().max(minimum)
        };
        self.budget.overdraw_to(target.min(entitled));
    }
}
