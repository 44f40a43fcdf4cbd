//! Decides when and where a shard compacts its queues, so that items are not evicted while memory is wasted.
//!
//! *Waste* is the garbage of deleted and overwritten items, and the dead records that are not reclaimed yet. Freeing a
//! segment means copying the live records around its waste, and the *cost* is the bytes passed for each byte freed.
//! The more waste there is, the higher the cost that a write accepts. Above an eighth of the memory, a write compacts
//! instead of evicting: some stretch of a queue then costs less than eight.

use memring_protocol::version::Stamp;

use crate::records::{AccessContext, RecordTable, second_of};

/// No live item is evicted while the waste exceeds the shard's share divided by this.
const WASTE_MAX_DIVISOR: usize = 8;

/// The accepted cost is this many times the share of the memory that is waste. Evenly spread garbage is twice as dense
/// where compaction has not been for longest, so it settles at a sixteenth of the memory.
const COST_PER_WASTE: usize = 128;

/// A lower cost would need segments without any live record.
const COST_MIN: usize = 2;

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

/// Estimates a shard's waste, and searches for the segments that are worth compacting.
#[derive(Default)]
pub(super) struct Compactor {
    /// False under `-M`.
    evicts: bool,
    /// The segment at which the search for waste resumes.
    search_from: u32,
    /// The segment in which the last step has left its gap.
    gap_in: Option<u32>,
    /// An estimate of the bytes that have expired or are flushed.
    dead_bytes: usize,
    /// The second and the flush that the estimate covers.
    estimated_s: u32,
    estimated_floor: Stamp,
}

impl Compactor {
    pub(super) fn new(evicts: bool) -> Self {
        Self { evicts, ..Self::default() }
    }

    /// Makes the next search begin at the segment in which a step has left its gap.
    pub(super) fn on_compacted(&mut self, gap_in: u32) {
        self.gap_in = Some(gap_in);
    }

    /// Returns the highest cost that is worth paying for the present waste, or `None` if there is too little.
    #[inline(always)]
    pub(super) fn cost_max(&mut self, table: &RecordTable, ctx: AccessContext, share: usize) -> Option<usize> {
        let weighted = self.waste(table, ctx) * COST_PER_WASTE;
        (weighted >= COST_MIN * share).then(|| weighted / share)
    }

    /// Takes a segment's dead records out of the estimate, because a scan has just reclaimed them.
    pub(super) fn discount_dead_in(&mut self, table: &RecordTable, ctx: AccessContext, number: u32) {
        self.dead_bytes = self.dead_bytes.saturating_sub(dead_bytes_in(table, ctx, number));
    }

    #[inline(always)]
    fn waste(&mut self, table: &RecordTable, ctx: AccessContext) -> usize {
        if self.estimated_s != second_of(ctx.now) || self.estimated_floor != ctx.floors.everywhere {
            self.estimate_dead_bytes(table, ctx);
        }
        table.garbage() + self.dead_bytes
    }

    #[cold]
    fn estimate_dead_bytes(&mut self, table: &RecordTable, ctx: AccessContext) {
        let end = table.segments().end();
        let stride = end.div_ceil(SAMPLED_SEGMENTS_MAX).max(1);
        let sample = (second_of(ctx.now) % stride..end).step_by(stride as usize);
        let sampled_bytes: usize = sample.map(|number| dead_bytes_in(table, ctx, number)).sum();

        self.dead_bytes = sampled_bytes * stride as usize;
        self.estimated_s = second_of(ctx.now);
        self.estimated_floor = ctx.floors.everywhere;
    }

    /// Returns the next segment of the search for waste, which goes round all of them. There must be one.
    pub(super) fn next_to_search(&mut self, table: &RecordTable) -> u32 {
        let number = self.search_from;
        self.search_from = (number + 1) % table.segments().end();
        number
    }

    /// Returns a segment from which compaction frees memory at an acceptable cost.
    pub(super) fn find_waste(
        &mut self,
        table: &RecordTable,
        ctx: AccessContext,
        effort: CompactionEffort,
    ) -> Option<u32> {
        if let Some(number) = self.gap_in.take()
            && self.is_worth_compacting(table, ctx, number, effort.cost_max)
        {
            return Some(number);
        }

        // Without eviction, a write that finds no waste fails.
        let end = table.segments().end() as usize;
        let complete = if self.evicts { end.min(SEARCHED_SEGMENTS_MAX) } else { end };
        for _ in 0..effort.search_max.min(complete) {
            let number = self.next_to_search(table);
            if self.is_worth_compacting(table, ctx, number, effort.cost_max) {
                return Some(number);
            }
        }

        // A complete search has shown that the estimate is too high.
        if effort.search_max >= complete {
            self.dead_bytes = 0;
        }
        None
    }

    /// Whether the waste from this segment on adds up to a segment, without getting too sparse on the way.
    fn is_worth_compacting(&self, table: &RecordTable, ctx: AccessContext, start: u32, cost_max: usize) -> bool {
        let segments = table.segments();
        if !table.holds_items(start) || !segments.get(start).has_records() {
            return false;
        }

        let newest = table.log(segments.get(start).queue()).newest_segment();
        let mut number = start;
        let mut waste = 0;
        let mut passed = 0;
        while number != newest {
            let segment = segments.get(number);
            let dead_bytes = if self.dead_bytes > 0 { dead_bytes_in(table, ctx, number) } else { 0 };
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
}

/// Whether compaction at this cost must come before any eviction.
pub(super) fn is_compaction_due(cost_max: usize) -> bool {
    cost_max >= COST_PER_WASTE / WASTE_MAX_DIVISOR
}

/// Estimates the bytes of items in a segment that are flushed, or have expired before this second.
pub(super) fn dead_bytes_in(table: &RecordTable, ctx: AccessContext, number: u32) -> usize {
    if !table.holds_items(number) {
        return 0;
    }

    let segment = table.segments().get(number);
    if segment.needs_scan_for(ctx.floors.everywhere) {
        return table.segments().size().saturating_sub(segment.garbage());
    }

    let expired_s = second_of(ctx.now).saturating_sub(1);
    segment.expiries().map_or(0, |expiries| expiries.due(expired_s) as usize)
}
