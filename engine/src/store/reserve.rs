//! Decides how much memory to free: for a write, for a lower limit, or in advance.
//!
//! Each write does some of this work in advance, in proportion to its size, so that [`SLACK_SEGMENTS`] stay free.
//! Compaction recovers the first missing segment, and eviction the others.

use super::evict::{EvictionWork, TailStep};
use super::queue::Queue;
use super::shard::{AccessContext, Shard};

/// Bytes that a write may move per byte that it stores: once in advance, and once more before it evicts the oldest
/// record regardless.
const WORK_FACTOR: usize = 4;

/// What even the smallest write may move, in bytes.
const WORK_BYTES_MIN: usize = 8 << 10;

/// The bytes that any write may move before it evicts an item that is being read: about ten microseconds of copying.
/// Items that were stored together reach the tail together, and with less a hot set would lose a tenth of its items
/// there.
const RESCUE_BYTES_MIN: usize = 256 << 10;

/// The space that is kept free, in units of [`Shard::unit`]. The unused parts of the segments at heads and tails count
/// towards it.
pub(super) const SLACK_SEGMENTS: usize = 5;

/// The part of the slack that a write must leave for the moves of the next one.
const RESERVE_SEGMENTS: usize = 2;

/// With eviction off, the bytes of live records that a write scans for dead ones.
const SEARCH_BYTES_MAX: usize = 1 << 20;

/// The memory that a write needs.
pub(super) struct SpaceRequest {
    pub(super) queue: Queue,
    /// Bytes of the record's head, which must be contiguous.
    pub(super) head_len: usize,
    /// Bytes in the log.
    pub(super) len: usize,
    /// Bytes of a large value, outside the log.
    pub(super) large: usize,
    /// Bytes by which the index and the expiry histograms may grow.
    pub(super) extra: usize,
    /// Whether the write modifies a stored item, which grows by a few bytes.
    pub(super) amends: bool,
}

impl Shard {
    /// Frees memory for a write, and some more in advance. Returns whether any record was moved or removed, or `None`
    /// if the write cannot fit.
    pub(super) fn reserve_space(&mut self, ctx: AccessContext, need: &SpaceRequest) -> Option<bool> {
        let for_tombstone = need.queue == Queue::TOMBSTONES;
        self.largest = self.largest.max(need.len);
        let quota = if self.evicts { WORK_FACTOR * need.len + WORK_BYTES_MIN } else { SEARCH_BYTES_MAX };
        let mut work = EvictionWork { quota, needed: need.len, for_tombstone, ..EvictionWork::default() };
        let outside_log = need.extra + need.large;
        let items = self.keys() + 1;
        let extra = outside_log + self.ghost.growth(items);
        self.grow_budget_for(need, extra);
        // Do not evict everything for a write that can never fit.
        if self.fixed() + outside_log + need.len + RESERVE_SEGMENTS * self.unit() + self.segments.size() > self.budget {
            return None;
        }
        // With eviction off, keep a segment for the first tombstone, so that a full store can still delete.
        let for_first_tombstone = !self.evicts && !for_tombstone && self.log(Queue::TOMBSTONES).segments() == 0;
        // A touch is not refused for the few bytes that it adds: the garbage that it leaves makes up for them.
        let is_touch = need.amends && !self.evicts;
        let reserve = RESERVE_SEGMENTS * self.unit().div_ceil(self.segments.size());
        let reserve = if is_touch { 0 } else { reserve + usize::from(for_first_tombstone) };
        work.is_ahead = true;
        while self.evicts && !work.is_exhausted() && self.work_ahead(ctx, &mut work, extra) {}
        // Reset the quota: moves done in advance must not cause a hot item to be evicted now.
        (work.is_ahead, work.bytes, work.moves) = (false, 0, 0);
        work.quota = quota.max(RESCUE_BYTES_MIN);
        if !self.has_one_pool() && self.evicts && !for_tombstone && need.queue != Queue::STUBS {
            self.enforce_pool_maximum(ctx, &mut work, need);
        }
        loop {
            let missing = self.log(need.queue).segments_for(&self.segments, need.head_len, need.len) + reserve;
            // If the allocation fails, continue with the segments that exist.
            while self.segments.free() < missing
                && self.used() + extra + self.segments.cost_of_next() <= self.budget
                && self.segments.map()
            {}
            let mut over = self.used() + extra > self.budget;
            while over && self.segments.unmap() {
                over = self.used() + extra > self.budget;
            }
            if self.segments.free() >= missing && !over {
                break;
            }
            if !self.evict_step(ctx, &mut work) {
                self.unmap_excess();
                return None;
            }
        }
        self.ghost.fit(items);
        Some(work.changed)
    }

    /// Shrinks towards a lower budget, dropping up to `records_max` records. Returns true once the budget is met or
    /// nothing is left to drop.
    pub(super) fn shrink_to(&mut self, ctx: AccessContext, budget: usize, records_max: usize) -> bool {
        // Rotating a queue with less than a segment of garbage frees nothing, and would never end.
        let needed = self.segments.size();
        let mut work = EvictionWork { quota: usize::MAX, needed, for_tombstone: true, ..EvictionWork::default() };
        let mut can_continue = true;
        for _ in 0..records_max {
            if self.used() <= budget {
                break;
            }
            self.ghost.fit(self.keys());
            if self.segments.free() > RESERVE_SEGMENTS {
                self.segments.unmap();
                continue;
            }
            work.moves = 0;
            can_continue = self.evict_step(ctx, &mut work) || self.segments.unmap();
            if !can_continue {
                break;
            }
        }
        // Until the next call, writes cannot grow the shard beyond its current use.
        self.lower_budget(budget);
        self.budget <= budget || !can_continue
    }

    /// Unmaps free segments to pay for a list or table that has grown beyond the budget.
    pub(super) fn unmap_excess(&mut self) {
        while self.used() > self.budget && self.segments.unmap() {}
    }

    /// Returns whether [`Shard::shrink_to`] can reach this share with some headroom, not counting large values.
    pub(super) fn can_fit(&self, share: usize) -> bool {
        if self.evicts { self.fixed() < share - share / 8 } else { self.min_bytes() - self.large_bytes() <= share }
    }

    /// Returns the bytes that remain in use after dropping everything that may be dropped.
    pub(super) fn min_bytes(&self) -> usize {
        if self.evicts {
            return self.fixed();
        }
        let live: usize = self.logs.all().map(|log| log.live()).sum();
        let rounding = (self.logs.all().count() + SLACK_SEGMENTS) * self.segments.size();
        self.overhead() + self.larges.bytes() + live + live / 128 + rounding
    }

    /// Moves up to `bytes_max` bytes of live records from the tails to the heads of their queues while there is too
    /// much garbage. Dead records are reclaimed on the way.
    pub(super) fn compact(&mut self, ctx: AccessContext, bytes_max: usize) {
        let mut work =
            EvictionWork { quota: bytes_max, for_tombstone: true, is_ahead: true, ..EvictionWork::default() };
        while work.bytes < bytes_max && self.has_much_garbage() && self.compact_step(ctx, &mut work) {}
        self.unmap_excess();
    }

    /// Does one step towards restoring the slack. Returns false if there is enough, or if no step is possible.
    fn work_ahead(&mut self, ctx: AccessContext, work: &mut EvictionWork, extra: usize) -> bool {
        let (slack, unit) = (self.slack(extra), self.unit());
        if slack >= SLACK_SEGMENTS * unit {
            return false;
        }
        let cleaned = self.has_much_garbage() && slack >= (SLACK_SEGMENTS - 1) * unit && self.compact_step(ctx, work);
        cleaned || (slack < (SLACK_SEGMENTS - 1) * unit && self.evict_step(ctx, work))
    }

    /// Evicts from a pool that is above its maximum, up to twice the size of the write.
    #[cold]
    fn enforce_pool_maximum(&mut self, ctx: AccessContext, work: &mut EvictionWork, need: &SpaceRequest) {
        let (pool, needed) = (need.queue.pool(), need.len + need.large);
        let excess = self.excess_of(pool, needed).min(2 * needed);
        let target = self.pool_weight(pool).saturating_sub(excess);
        while self.pool_weight(pool) > target && self.evict_from_pool(ctx, work, pool) == TailStep::Done {}
    }

    /// Returns the unit of slack and reserve: a segment, or the largest record so far, which a move may have to copy.
    pub(super) fn unit(&self) -> usize {
        self.segments.size().max(self.largest)
    }

    /// Returns the bytes that are free, or will be once a tail or head reaches the end of its segment, less `extra`.
    fn slack(&self, extra: usize) -> usize {
        let size = self.segments.size();
        let heads_and_tails = self.logs.sum_of_items(|log| log.slack(&self.segments));
        // With many queues, the unused parts are rarely in the queue that needs them.
        let heads_and_tails = if self.has_one_pool() { heads_and_tails } else { heads_and_tails.min(2 * size) };
        let unmapped = self.budget.saturating_sub(self.used() + extra) / size * size;
        self.segments.free() * size + unmapped + heads_and_tails
    }
}
