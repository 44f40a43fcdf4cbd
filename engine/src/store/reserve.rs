//! Making room: how much must go for a write, for a lower limit, or ahead of need.
//!
//! Each write does some of this work ahead of need, in proportion to its bytes, so that [`SLACK_SEGMENTS`] stay free. Cleaning
//! wins back the first missing segment, and eviction the others. Must not know which record goes: `evict` does.

use super::evict::{EvictionWork, TailStep};
use super::queue::Queue;
use super::shard::{AccessContext, Shard};

/// Bytes that a write may move for each byte that it takes: once ahead of need, and once before it drops whatever is
/// oldest.
const WORK_FACTOR: usize = 4;

/// What even the smallest write may move, in bytes.
const WORK_BYTES_MIN: usize = 8 << 10;

/// What any write may move before it drops an item that is read: some ten microseconds of copying. Items that were stored together
/// reach the tail together, and with less a hot set would lose a tenth of its items there.
const RESCUE_BYTES_MIN: usize = 256 << 10;

/// Segments, or as much as the largest records take, that are kept free, or are the free parts of those at the heads and
/// tails.
pub(super) const SLACK_SEGMENTS: usize = 5;

/// Of these, segments that a write leaves to the moves of the next one.
const RESERVE_SEGMENTS: usize = 2;

/// Without eviction: how many bytes of live records a write looks at for dead ones.
const SEARCH_BYTES_MAX: usize = 1 << 20;

/// What a write takes.
pub(super) struct SpaceRequest {
    pub(super) queue: Queue,
    /// Bytes that lie in one piece.
    pub(super) head_len: usize,
    /// Bytes in the log.
    pub(super) len: usize,
    /// Bytes of a large value, beside the log.
    pub(super) large: usize,
    /// Bytes elsewhere.
    pub(super) extra: usize,
    /// Whether a held item goes on, a few bytes longer.
    pub(super) amends: bool,
}

impl Shard {
    /// Drops records until a write has what it needs, and some more towards the next one. `None` if it cannot have it;
    /// else whether any record is gone or somewhere else.
    pub(super) fn reserve_space(&mut self, ctx: AccessContext, need: &SpaceRequest) -> Option<bool> {
        let for_tombstone = need.queue == Queue::TOMBSTONES;
        self.largest = self.largest.max(need.len);
        let quota = if self.evicts { WORK_FACTOR * need.len + WORK_BYTES_MIN } else { SEARCH_BYTES_MAX };
        let mut work = EvictionWork { quota, needed: need.len, for_tombstone, ..EvictionWork::default() };
        let outside_log = need.extra + need.large;
        let items = self.keys() + 1;
        let extra = outside_log + self.ghost.growth(items);
        self.grow_budget_for(need, extra);
        // What can never be had is not tried for at the expense of all the others.
        if self.fixed() + outside_log + need.len + RESERVE_SEGMENTS * self.unit() + self.segments.size() > self.budget {
            return None;
        }
        // A store that may refuse keeps room for the tombstone of what it is full of.
        let for_first_tombstone = !self.evicts && !for_tombstone && self.log(Queue::TOMBSTONES).segments() == 0;
        // A touch is not refused for the few bytes that it adds: what it leaves dead makes up for what it takes.
        let is_touch = need.amends && !self.evicts;
        let reserve = RESERVE_SEGMENTS * self.unit().div_ceil(self.segments.size());
        let reserve = if is_touch { 0 } else { reserve + usize::from(for_first_tombstone) };
        work.is_ahead = true;
        while self.evicts && !work.is_exhausted() && self.work_ahead(ctx, &mut work, extra) {}
        // What was moved ahead of need is no reason to drop something hot now.
        (work.is_ahead, work.bytes, work.moves) = (false, 0, 0);
        work.quota = quota.max(RESCUE_BYTES_MIN);
        if !self.has_one_pool() && self.evicts && !for_tombstone && need.queue != Queue::STUBS {
            self.enforce_pool_maximum(ctx, &mut work, need);
        }
        loop {
            let missing = self.log(need.queue).segments_for(&self.segments, need.head_len, need.len) + reserve;
            // If the system has no more memory than this, what there is has to do.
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

    /// Goes towards another budget, dropping up to `records_max` records. True once the shard keeps to it, or when there
    /// is nothing left to drop.
    pub(super) fn shrink_to(&mut self, ctx: AccessContext, budget: usize, records_max: usize) -> bool {
        // A tail that goes round for less than a segment gives nothing back, and would for ever.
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
        // Writes meanwhile keep to what is used now.
        self.lower_budget(budget);
        self.budget <= budget || !can_continue
    }

    /// Pays for what has grown a little without room being made for it, a list or a table, out of the free segments.
    pub(super) fn unmap_excess(&mut self) {
        while self.used() > self.budget && self.segments.unmap() {}
    }

    /// Whether [`Shard::fit`] can come down to this share, beside large values, with room to work in.
    pub(super) fn can_fit(&self, share: usize) -> bool {
        if self.evicts { self.fixed() < share - share / 8 } else { self.min_bytes() - self.large_bytes() <= share }
    }

    /// What is used when all has gone that may go.
    pub(super) fn min_bytes(&self) -> usize {
        if self.evicts {
            return self.fixed();
        }
        let live: usize = self.logs.all().map(|log| log.live()).sum();
        let rounding = (self.logs.all().count() + SLACK_SEGMENTS) * self.segments.size();
        self.overhead() + self.larges.bytes() + live + live / 128 + rounding
    }

    /// Moves up to `bytes_max` bytes of live records from the tail to the head of their queue, while too many bytes are
    /// dead. What is over by now goes.
    pub(super) fn compact(&mut self, ctx: AccessContext, bytes_max: usize) {
        let mut work =
            EvictionWork { quota: bytes_max, for_tombstone: true, is_ahead: true, ..EvictionWork::default() };
        while work.bytes < bytes_max && self.has_much_garbage() && self.compact_step(ctx, &mut work) {}
        self.unmap_excess();
    }

    /// Does one piece of work towards the slack that should be. False when it is there, or nothing can be done.
    fn work_ahead(&mut self, ctx: AccessContext, work: &mut EvictionWork, extra: usize) -> bool {
        let (slack, unit) = (self.slack(extra), self.unit());
        if slack >= SLACK_SEGMENTS * unit {
            return false;
        }
        let cleaned = self.has_much_garbage() && slack >= (SLACK_SEGMENTS - 1) * unit && self.compact_step(ctx, work);
        cleaned || (slack < (SLACK_SEGMENTS - 1) * unit && self.evict_step(ctx, work))
    }

    /// Has a namespace that is above its maximum make room in itself for what is written to it, and as much again.
    #[cold]
    fn enforce_pool_maximum(&mut self, ctx: AccessContext, work: &mut EvictionWork, need: &SpaceRequest) {
        let (pool, needed) = (need.queue.pool(), need.len + need.large);
        let excess = self.excess_of(pool, needed).min(2 * needed);
        let target = self.pool_weight(pool).saturating_sub(excess);
        while self.pool_weight(pool) > target && self.evict_from_pool(ctx, work, pool) == TailStep::Done {}
    }

    /// What slack and reserve are counted in: a segment, or the largest record there was, which a move may have to copy.
    pub(super) fn unit(&self) -> usize {
        self.segments.size().max(self.largest)
    }

    /// Bytes that are free, or will be as soon as a tail or a head gets to the end of its segment, beside `extra` bytes.
    fn slack(&self, extra: usize) -> usize {
        let size = self.segments.size();
        let heads_and_tails = self.logs.sum_of_items(|log| log.slack(&self.segments));
        // Those of many queues are seldom free where they are wanted.
        let heads_and_tails = if self.has_one_pool() { heads_and_tails } else { heads_and_tails.min(2 * size) };
        let unmapped = self.budget.saturating_sub(self.used() + extra) / size * size;
        self.segments.free() * size + unmapped + heads_and_tails
    }
}
