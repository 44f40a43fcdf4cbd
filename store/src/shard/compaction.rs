//! Decides when and where a shard compacts its queues, so that items are not evicted while memory is wasted.
//!
//! *Waste* is the garbage of deleted and overwritten items, and the dead records that are not reclaimed yet. Freeing a
//! segment means copying the live records around its waste, and the *cost* is the bytes passed for each byte freed.
//! The more waste there is, the higher the cost that a write accepts. Above an eighth of the memory, a write compacts
//! instead of evicting: some stretch of a queue then costs less than eight.

use super::Shard;
use crate::records::{AccessContext, EXPIRIES_BYTES, Log, Run, second_of};

/// No live item is evicted while the waste exceeds the shard's share divided by this.
const WASTE_MAX_DIVISOR: usize = 8;

/// The accepted cost is this many times the share of the memory that is waste. Evenly spread garbage is twice as dense
/// where compaction has not been for longest, so it settles at a sixteenth of the memory.
const COST_PER_WASTE: usize = 128;

/// A lower cost would need segments without any live record.
const COST_MIN: usize = 2;

/// Maintenance compacts while the waste exceeds the shard's share divided by this.
const BACKGROUND_DIVISOR: usize = 16;

/// The segments that one maintenance call examines for each step of compaction.
const BACKGROUND_SEARCH_MAX: usize = 256;

/// The segments from which a shard estimates its dead bytes, once a second. The sample changes each time.
const SAMPLED_SEGMENTS_MAX: u32 = 256;

/// The most segments that a write searches for waste. A shard has more only if its limit was raised.
pub(super) const SEARCHED_SEGMENTS_MAX: usize = 8192;

/// The limits of one step of compaction.
#[derive(Clone, Copy)]
pub(super) struct CompactionEffort {
    pub(super) cost_max: usize,
    /// The most segments that are examined as the start of a run.
    pub(super) search_max: usize,
}

impl Shard {
    /// Returns the highest cost that is worth paying for the present waste, or `None` if there is too little.
    #[inline(always)]
    pub(super) fn compaction_cost_max(&mut self, ctx: AccessContext) -> Option<usize> {
        let weighted = self.waste(ctx) * COST_PER_WASTE;
        (weighted >= COST_MIN * self.budget.share()).then(|| weighted / self.budget.share())
    }

    /// Whether compaction at this cost must come before any eviction.
    pub(super) fn is_compaction_due(cost_max: usize) -> bool {
        cost_max >= COST_PER_WASTE / WASTE_MAX_DIVISOR
    }

    /// Compacts one run of segments, and returns its bytes. Returns `None` if it finds none that is worth it.
    #[inline(never)]
    pub(super) fn compact_step(&mut self, ctx: AccessContext, effort: CompactionEffort) -> Option<usize> {
        let start = self.find_waste(ctx, effort)?;
        let queue = self.table.segments().get(start).queue();
        let run = self.log(queue).run_from(self.table.segments(), start);

        for &number in run.numbers() {
            if self.dead_bytes_in(ctx, number) > 0 {
                self.reclaim_dead_in(ctx, number);
            }
        }
        if !self.can_track_expiries_of(&run) {
            return None;
        }

        let compacted = self.table.compact(ctx, queue, &run);
        self.counters.count_compaction(compacted.moved_bytes);
        self.compaction.gap_in = Some(compacted.gap_in);
        self.unmap_excess();
        Some(run.numbers().len() * self.table.segments().size())
    }

    /// Compacts about `bytes_max` bytes while there is much waste, so that writes rarely have to.
    pub(super) fn compact_in_background(&mut self, ctx: AccessContext, bytes_max: usize) {
        let effort = CompactionEffort { cost_max: BACKGROUND_DIVISOR, search_max: BACKGROUND_SEARCH_MAX };

        let mut bytes = 0;
        while bytes < bytes_max && self.garbage() > self.budget.share() / BACKGROUND_DIVISOR {
            let Some(run_bytes) = self.compact_step(ctx, effort) else { return };
            bytes += run_bytes;
        }
    }

    /// Takes a segment's dead records out of the estimate, because a scan has just reclaimed them.
    pub(super) fn discount_dead_in(&mut self, ctx: AccessContext, number: u32) {
        self.compaction.dead_bytes = self.compaction.dead_bytes.saturating_sub(self.dead_bytes_in(ctx, number));
    }

    /// Returns the bytes of removed records in the queues of items.
    #[inline(always)]
    pub(super) fn garbage(&self) -> usize {
        self.table.logs().sum_of_items(Log::garbage)
    }

    #[inline(always)]
    fn waste(&mut self, ctx: AccessContext) -> usize {
        let state = &self.compaction;
        if state.estimated_s != second_of(ctx.now) || state.estimated_floor != ctx.floors.everywhere {
            self.estimate_dead_bytes(ctx);
        }
        self.garbage() + self.compaction.dead_bytes
    }

    #[cold]
    fn estimate_dead_bytes(&mut self, ctx: AccessContext) {
        let end = self.table.segments().end();
        let stride = end.div_ceil(SAMPLED_SEGMENTS_MAX).max(1);
        let sample = (second_of(ctx.now) % stride..end).step_by(stride as usize);
        let sampled_bytes: usize = sample.map(|number| self.dead_bytes_in(ctx, number)).sum();

        self.compaction.dead_bytes = sampled_bytes * stride as usize;
        self.compaction.estimated_s = second_of(ctx.now);
        self.compaction.estimated_floor = ctx.floors.everywhere;
    }

    /// Estimates the bytes of items in a segment that are flushed, or have expired before this second.
    fn dead_bytes_in(&self, ctx: AccessContext, number: u32) -> usize {
        if !self.holds_items(number) {
            return 0;
        }

        let segment = self.table.segments().get(number);
        if segment.needs_scan_for(ctx.floors.everywhere) {
            return self.table.segments().size().saturating_sub(segment.garbage());
        }

        let expired_s = second_of(ctx.now).saturating_sub(1);
        segment.expiries().map_or(0, |expiries| expiries.due(expired_s) as usize)
    }

    /// Returns the next segment of the search for waste, which goes round all of them. There must be one.
    pub(super) fn next_to_search(&mut self) -> u32 {
        let number = self.compaction.search_from;
        self.compaction.search_from = (number + 1) % self.table.segments().end();
        number
    }

    pub(super) fn holds_items(&self, number: u32) -> bool {
        let segments = self.table.segments();
        let queue = segments.get(number).queue();
        segments.is_in_use(number) && (queue.is_small() || queue.is_main())
    }

    /// Returns a segment from which compaction frees memory at an acceptable cost.
    fn find_waste(&mut self, ctx: AccessContext, effort: CompactionEffort) -> Option<u32> {
        if let Some(number) = self.compaction.gap_in.take()
            && self.is_worth_compacting(ctx, number, effort.cost_max)
        {
            return Some(number);
        }

        // Without eviction, a write that finds no waste fails.
        let end = self.table.segments().end() as usize;
        let complete = if self.config.evict { end.min(SEARCHED_SEGMENTS_MAX) } else { end };
        for _ in 0..effort.search_max.min(complete) {
            let number = self.next_to_search();
            if self.is_worth_compacting(ctx, number, effort.cost_max) {
                return Some(number);
            }
        }

        // A complete search has shown that the estimate is too high.
        if effort.search_max >= complete {
            self.compaction.dead_bytes = 0;
        }
        None
    }

    /// Whether the waste from this segment on adds up to a segment, without getting too sparse on the way.
    fn is_worth_compacting(&self, ctx: AccessContext, start: u32, cost_max: usize) -> bool {
        let segments = self.table.segments();
        if !self.holds_items(start) || !segments.get(start).has_records() {
            return false;
        }

        let newest = self.log(segments.get(start).queue()).newest_segment();
        let mut number = start;
        let mut waste = 0;
        let mut passed = 0;
        while number != newest {
            let segment = segments.get(number);
            let dead_bytes = if self.compaction.dead_bytes > 0 { self.dead_bytes_in(ctx, number) } else { 0 };
            waste += segment.garbage() + dead_bytes;
            passed += segments.size();

            if waste >= segments.size() {
                return true;
            }
            if waste.saturating_mul(cost_max) < passed {
                return false;
            }
            number = segment.newer();
        }
        false
    }

    /// Whether there is memory for the expiry histograms that the segments of a run may need after its records moved.
    fn can_track_expiries_of(&self, run: &Run) -> bool {
        let segments = self.table.segments();
        let lacking = run.numbers().iter().filter(|number| segments.get(**number).expiries().is_none()).count();
        let bytes = if lacking == run.numbers().len() { 0 } else { lacking * EXPIRIES_BYTES };
        self.used() + bytes <= self.budget.bytes() + segments.free() * segments.size() || bytes == 0
    }
}
