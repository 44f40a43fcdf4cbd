//! Eviction by S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP'23, algorithm 1).
//!
//! New items start in the small queue. Items that are read more than once there are promoted to the main queue. The
//! others are evicted, and the ghost queue keeps their fingerprints. So a scan of items that nobody reads twice passes
//! through a small part of the memory and leaves the rest alone.
//!
//! Three things are not in the paper. An item that was read once is reinserted in the small queue, which may therefore
//! be smaller. The ghost queue also remembers keys evicted from the main queue, which stay longer if they return. And
//! reads right after a write do not raise an item's *frequency*, its count of up to three reads. Sizes are
//! weighed in `size_mix`, which gives tiny items a second small queue, and `balance` adapts the small queue's size.
//!
//! The queues are logs of equal blocks of memory (*segments*), so memory is freed only at their tails. Until the tail
//! passes a removed record, its bytes are *garbage*. While there is too much garbage, a queue is *compacted*: live
//! records at its tail move to its head, and none is evicted. Without this, one queue evicted while the other was full
//! of garbage: with items that expire, live data fell at times from 91 % to 69 % of the memory.
//!
//! Each write frees some memory in advance, in proportion to its size, so that [`SLACK_SEGMENTS`] stay free (the
//! *slack*). Compaction recovers the first missing segment, and eviction the others.
//!
//! `config.evict` is false under `-M`, where a write that does not fit fails.

use memring_protocol::entry::Expiry;
use memring_protocol::key::KeyRef;

use super::spare_queues::SpareAction;
use crate::store::memory::DEFAULT_NAMESPACE;
use crate::store::records::{AccessContext, EXPIRIES_BYTES, Log, Queue, Tail, set_frequency};
use crate::store::shard::Shard;
use crate::store::shard::memory::{SLACK_SEGMENTS, STEP_SEGMENTS};

/// The frequency above which an item of the small queue is promoted.
const PROMOTE_ABOVE: u8 = 1;

/// The most records that one write moves before it evicts the oldest regardless. This bounds the time under the lock.
const MOVES_MAX: u32 = 256;

/// The cost of examining a record without moving it, in bytes of work.
const EXAMINE_COST_BYTES: usize = 32;

/// Skipping a byte of garbage is this many times cheaper than copying a live one.
const GARBAGE_DISCOUNT: usize = 16;

/// Queues are compacted while their garbage exceeds the shard's share divided by this.
const GARBAGE_DIVISOR: usize = 16;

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

/// With eviction off, the bytes of live records that a write scans for dead ones.
const SEARCH_BYTES_MAX: usize = 1 << 20;

/// The memory that a write needs.
pub(in crate::store::shard) struct SpaceRequest {
    pub(crate) queue: Queue,
    /// Bytes of the record's head, which must be contiguous.
    pub(crate) head_len: usize,
    /// Bytes in the log.
    pub(crate) len: usize,
    /// Bytes of a large value, outside the log.
    pub(crate) large: usize,
    /// Bytes by which the index and the expiry histograms may grow.
    pub(crate) extra: usize,
    /// Whether the write modifies a stored item, which grows by a few bytes.
    pub(crate) amends: bool,
}

#[derive(Clone, Copy)]
enum TailGoal {
    /// Evict a live item.
    Evict,
    /// Free garbage and dead entries, and evict nothing.
    Compact,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TailStep {
    Done,
    /// The oldest record must stay where it is for now.
    Stuck,
    Empty,
}

/// The budget and progress of one attempt to free memory.
#[derive(Default)]
struct EvictionWork {
    /// The work done so far, in bytes.
    bytes: usize,
    /// The limit of `bytes`. Beyond it, the oldest record is evicted instead of moved.
    quota: usize,
    /// Bytes that the write needs in the log.
    write_len: usize,
    moves: u32,
    /// Whether anything was moved or dropped.
    changed: bool,
    /// Whether tombstones may be dropped even with eviction off, as when the memory is for a new tombstone.
    for_tombstone: bool,
    /// Whether this is work in advance, which stops instead of evicting when the quota is used up.
    is_in_advance: bool,
}

impl EvictionWork {
    fn is_exhausted(&self) -> bool {
        self.bytes > self.quota || self.moves >= MOVES_MAX
    }
}

impl Shard {
    /// Frees memory for a write, and some more in advance. Returns whether any record was moved or removed, or `None`
    /// if the write cannot fit.
    #[inline(always)] // Witness records call it too, and the compiler would then stop inlining it into each write.
    pub(in crate::store::shard) fn reserve_space(&mut self, ctx: AccessContext, need: &SpaceRequest) -> Option<bool> {
        let for_tombstone = need.queue == Queue::TOMBSTONES;
        self.largest = self.largest.max(need.len);
        let quota = if self.config.evict { WORK_FACTOR * need.len + WORK_BYTES_MIN } else { SEARCH_BYTES_MAX };
        let mut work = EvictionWork { quota, write_len: need.len, for_tombstone, ..EvictionWork::default() };
        let outside_log = need.extra + need.large;
        let items = self.ghost_items() + 1;
        let extra = outside_log + self.ghost.growth_bytes(items);
        self.grow_budget_for(need, extra);
        // Do not evict everything for a write that can never fit.
        if self.fixed_bytes + outside_log + need.len + RESERVE_SEGMENTS * self.unit() + self.table.segments().size()
            > self.budget.bytes()
        {
            return None;
        }
        // With eviction off, keep a segment for the first tombstone, so that a full store can still delete.
        let for_first_tombstone = !self.config.evict && !for_tombstone && self.log(Queue::TOMBSTONES).segments() == 0;
        // A touch is not refused for the few bytes that it adds: the garbage that it leaves makes up for them.
        let is_touch = need.amends && !self.config.evict;
        let reserve = RESERVE_SEGMENTS * self.unit().div_ceil(self.table.segments().size());
        let reserve = if is_touch { 0 } else { reserve + usize::from(for_first_tombstone) };
        // First restore the slack for later writes, as far as this write's quota allows.
        work.is_in_advance = true;
        while self.config.evict && !work.is_exhausted() && self.work_in_advance(ctx, &mut work, extra) {}
        // Reset the quota: moves done in advance must not cause a hot item to be evicted now.
        (work.is_in_advance, work.bytes, work.moves) = (false, 0, 0);
        work.quota = quota.max(RESCUE_BYTES_MIN);
        if !self.table.has_one_pool()
            && self.config.evict
            && let Some(pool) = need.queue.pool()
        {
            self.enforce_pool_maximum(ctx, &mut work, pool, need.len + need.large);
        }
        loop {
            // Allocate, deallocate and evict until the write has its segments and the shard is within its budget.
            let segments_needed =
                self.log(need.queue).segments_for(self.table.segments(), need.head_len, need.len) + reserve;
            // If the allocation fails, continue with the segments that exist.
            while self.table.segments().free() < segments_needed
                && self.used() + extra + self.table.segments().cost_of_next() <= self.budget.bytes()
                && self.table.map()
            {}
            let mut is_over_budget = self.used() + extra > self.budget.bytes();
            // Keep the reserve: without it, a large write could move no record, and would evict hot ones instead.
            while is_over_budget && self.table.segments().free() > segments_needed && self.table.unmap() {
                is_over_budget = self.used() + extra > self.budget.bytes();
            }
            if self.table.segments().free() >= segments_needed && !is_over_budget {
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
    pub(crate) fn shrink_towards(&mut self, ctx: AccessContext, budget: usize, records_max: usize) -> bool {
        // Rotating a queue with less than a segment of garbage frees nothing, and would never end.
        let write_len = self.table.segments().size();
        let mut work = EvictionWork { quota: usize::MAX, write_len, for_tombstone: true, ..EvictionWork::default() };
        let mut can_continue = true;
        for _ in 0..records_max {
            if self.used() <= budget {
                break;
            }
            self.ghost.fit(self.ghost_items());
            if self.table.segments().free() > RESERVE_SEGMENTS {
                self.table.unmap();
                continue;
            }
            work.moves = 0;
            can_continue = self.evict_step(ctx, &mut work) || self.table.unmap();
            if !can_continue {
                break;
            }
        }
        // Until the next call, writes cannot grow the shard beyond its current use.
        self.lower_budget(budget);
        self.budget.bytes() <= budget || !can_continue
    }

    /// Moves up to `bytes_max` bytes of live records from the tails to the heads of their queues while there is too
    /// much garbage. Dead records are reclaimed on the way.
    pub(in crate::store::shard) fn compact(&mut self, ctx: AccessContext, bytes_max: usize) {
        let mut work =
            EvictionWork { quota: bytes_max, for_tombstone: true, is_in_advance: true, ..EvictionWork::default() };
        while work.bytes < bytes_max && self.has_much_garbage() && self.compact_step(ctx, &mut work) {}
        self.unmap_excess();
    }

    /// Does one step towards restoring the slack. Returns false if there is enough, or if no step is possible.
    #[inline(always)]
    fn work_in_advance(&mut self, ctx: AccessContext, work: &mut EvictionWork, extra: usize) -> bool {
        let (slack, unit) = (self.slack(extra), self.unit());
        if slack >= SLACK_SEGMENTS * unit {
            return false;
        }
        // If at most one unit of slack is missing, compact, which loses no item. If more is missing, evict.
        let has_compacted =
            self.has_much_garbage() && slack >= (SLACK_SEGMENTS - 1) * unit && self.compact_step(ctx, work);
        has_compacted || (slack < (SLACK_SEGMENTS - 1) * unit && self.evict_step(ctx, work))
    }

    /// Evicts from a pool that is above its maximum, up to twice the size of the write.
    #[cold]
    fn enforce_pool_maximum(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize, needed: usize) {
        let excess = self.excess_of(pool, needed).min(2 * needed);
        let target = self.pool_weight(pool).saturating_sub(excess);
        while self.pool_weight(pool) > target && self.evict_from_pool(ctx, work, pool) == TailStep::Done {}
    }

    /// Does one step towards freeing memory: items first, then stubs, then tombstones. Returns false if nothing may be
    /// dropped.
    fn evict_step(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        if !self.config.evict && self.compact_step(ctx, work) {
            return true;
        }
        if self.table.has_disks() && self.has_too_many_stubs() {
            work.changed = true;
            return self.evict_oldest_stub(ctx);
        }
        if self.config.evict {
            let step = if self.table.has_one_pool() {
                self.evict_next(ctx, work, 0)
            } else {
                self.evict_among_many(ctx, work)
            };
            if step != TailStep::Empty {
                return step == TailStep::Done;
            }
        }
        // With eviction off, an item never displaces a tombstone, which keeps a deleted item from returning.
        work.changed = true;
        if self.evict_oldest_stub(ctx) {
            return true;
        }
        !work.is_in_advance && (self.config.evict || work.for_tombstone) && self.evict_oldest_tombstone()
    }

    /// Does one step of eviction among the spare copies if they are above their share, or else in a pool.
    #[cold]
    fn evict_among_many(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> TailStep {
        if self.excess_spares().is_none()
            && let step @ (TailStep::Done | TailStep::Stuck) = self.evict_from_pool(ctx, work, self.victim_pool())
        {
            return step;
        }
        let queue = self.excess_spares().or_else(|| self.any_spares());
        queue.map_or(TailStep::Empty, |queue| self.step_tail(ctx, work, queue, TailGoal::Evict))
    }

    /// Does one step of eviction in one of several pools.
    #[cold]
    fn evict_from_pool(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize) -> TailStep {
        let step = self.evict_next(ctx, work, pool);
        self.report_pool_usage(pool);
        step
    }

    #[inline(always)] // With one pool, the usual case, the queues are constants.
    fn evict_next(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize) -> TailStep {
        if self.has_excess_light(pool) && !work.is_exhausted() {
            return self.step_tail(ctx, work, Queue::light(pool), TailGoal::Evict);
        }
        // If the quota went into moving hot items, evict from the small queue instead of dropping a hot one.
        let is_small = self.evicts_from_small(pool) || work.is_exhausted();
        let first = if is_small { Queue::small(pool) } else { Queue::main(pool) };
        let other = if first == Queue::small(pool) { Queue::main(pool) } else { Queue::small(pool) };
        for queue in [first, other] {
            match self.step_tail(ctx, work, queue, TailGoal::Evict) {
                TailStep::Empty => {}
                step => return step,
            }
        }
        self.step_tail(ctx, work, Queue::light(pool), TailGoal::Evict)
    }

    /// Does one step of compaction in the queue with the larger fraction of garbage, or else in the other. Returns
    /// false if neither helps.
    fn compact_step(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        let (small, main) = (self.log(Queue::SMALL), self.log(Queue::MAIN));
        if !self.table.has_one_pool() || self.log(Queue::light(0)).garbage() > small.garbage().max(main.garbage()) {
            return self.compact_most_garbage(ctx, work);
        }
        // Compare garbage / (live + garbage) of the two logs by cross-multiplying. The 1 avoids a zero denominator.
        let garbage_ratio = |log: &Log, other: &Log| log.garbage() as u64 * (other.live() + other.garbage() + 1) as u64;
        let is_main_first = garbage_ratio(main, small) > garbage_ratio(small, main);
        let queues = if is_main_first { [Queue::MAIN, Queue::SMALL] } else { [Queue::SMALL, Queue::MAIN] };
        queues.into_iter().any(|queue| self.step_tail(ctx, work, queue, TailGoal::Compact) == TailStep::Done)
    }

    /// Does [`Shard::compact_step`] among more than two queues, where only the queue with the most garbage is worth it.
    #[cold]
    fn compact_most_garbage(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        let wasteful = self.table.item_queues().max_by_key(|queue| self.log(*queue).garbage());
        wasteful.is_some_and(|queue| self.step_tail(ctx, work, queue, TailGoal::Compact) == TailStep::Done)
    }

    fn has_much_garbage(&self) -> bool {
        self.table.logs().sum_of_items(Log::garbage) > self.budget.share() / GARBAGE_DIVISOR
    }

    fn step_tail(&mut self, ctx: AccessContext, work: &mut EvictionWork, queue: Queue, goal: TailGoal) -> TailStep {
        match self.table.tail(queue) {
            Tail::Empty => TailStep::Empty,
            Tail::Garbage(bytes) => {
                work.bytes += bytes / GARBAGE_DISCOUNT;
                TailStep::Done
            }
            Tail::Live(addr) if self.process_oldest(ctx, work, queue, addr, goal) => TailStep::Done,
            Tail::Live(_) => TailStep::Stuck,
        }
    }

    /// Reclaims, reinserts, promotes or evicts the oldest record of a queue. Returns false if it must stay where it is.
    fn process_oldest(
        &mut self,
        ctx: AccessContext,
        work: &mut EvictionWork,
        queue: Queue,
        addr: u32,
        goal: TailGoal,
    ) -> bool {
        let record = self.record(addr);
        let (len, frequency) = (record.len(), record.frequency());
        work.bytes += EXAMINE_COST_BYTES;
        if ctx.is_dead(record) {
            self.counters.count_eviction_reclaim(&self.table, addr);
            self.reclaim(ctx, addr);
            work.changed = true;
            return true;
        }
        // The queue and frequency with which the record lives on, or `None` to evict it.
        let reinsertion = match (goal, queue) {
            // Moving records to the head is futile if the queue's garbage could not hold the write anyway.
            (TailGoal::Compact, _) if self.log(queue).garbage() + self.log(queue).consumed() < work.write_len => {
                return false;
            }
            (TailGoal::Compact, _) => Some((queue, frequency)),
            (TailGoal::Evict, _) if queue.is_small() => match frequency {
                0 => None,
                1..=PROMOTE_ABOVE => Some((queue, 0)),
                _ => Some((self.main_queue_for(addr), 0)),
            },
            (TailGoal::Evict, _) => frequency.checked_sub(1).map(|frequency| (self.main_queue_for(addr), frequency)),
        };
        let reinsertion = match goal {
            TailGoal::Evict if self.spares.is_some() => match self.spare_action(addr, reinsertion, work.is_exhausted())
            {
                SpareAction::Proceed(reinsertion) => reinsertion,
                SpareAction::Drop => {
                    self.drop_spare(ctx, addr);
                    work.changed = true;
                    return true;
                }
            },
            TailGoal::Evict | TailGoal::Compact => reinsertion,
        };
        match reinsertion {
            Some((to, frequency))
                if !work.is_exhausted() && self.table.can_move_to(to, len) && self.can_track_expiry_in(addr, to) =>
            {
                work.bytes += len;
                self.reinsert(ctx, work, addr, to, frequency);
            }
            Some(_) if work.is_in_advance || matches!(goal, TailGoal::Compact) => return false,
            _ => {
                self.evict(ctx, addr, queue);
                work.changed = true;
            }
        }
        true
    }

    pub(super) fn main_queue_for(&self, addr: u32) -> Queue {
        Queue::main(if self.table.has_one_pool() { 0 } else { self.pool_of(self.record(addr).key()) })
    }

    /// Returns whether there is memory for the expiry histogram of the segment that a record would move to. With
    /// eviction there always is, because the next eviction pays for it.
    fn can_track_expiry_in(&self, addr: u32, to: Queue) -> bool {
        let record = self.record(addr);
        if self.config.evict || record.expiry() == Expiry::NEVER {
            return true;
        }
        let (log, len) = (self.log(to), record.len());
        match log.segments_for(self.table.segments(), len.min(self.table.segments().size()), len) {
            0 => self.can_track_expiry(log.newest_segment()),
            taken => self.table.segments().free() > taken || self.used() + EXPIRIES_BYTES <= self.budget.bytes(),
        }
    }

    /// Moves a record to the head of a queue, with a new frequency.
    fn reinsert(&mut self, ctx: AccessContext, work: &mut EvictionWork, addr: u32, to: Queue, frequency: u8) {
        self.counters.count_move(&self.table, addr, to);
        let moved = self.table.relocate(ctx, addr, to);
        set_frequency(self.table.bytes_mut(moved), frequency);
        work.moves += 1;
        work.changed = true;
    }

    /// Evicts a key's item or witness record as if memory were full.
    pub(crate) fn evict_key(&mut self, ctx: AccessContext, key: &KeyRef<'_>) {
        if let Some(addr) = self.find_live(ctx, key, false)
            && (self.record(addr).has_value() || self.record(addr).is_witness())
        {
            self.evict(ctx, addr, self.table.queue(addr));
        }
    }

    /// Evicts an item from memory: to a disk if one admits it, and otherwise entirely.
    fn evict(&mut self, ctx: AccessContext, addr: u32, queue: Queue) {
        if !self.record(addr).has_value() {
            self.evict_witness(ctx, addr);
        } else if !self.table.has_disks() || !self.demote(ctx, addr) {
            self.record_eviction(ctx, addr, queue);
            self.remove(addr);
        }
    }

    /// Records the imminent eviction of a live item: for watchers, the eviction mark, the statistics and the ghost
    /// queue.
    #[inline(always)]
    pub(super) fn record_eviction(&mut self, ctx: AccessContext, addr: u32, queue: Queue) {
        if ctx.watches_evictions {
            let listing = self.table.metadata(addr);
            self.evictions.record(listing);
        }
        let record = self.record(addr);
        let stamp = record.stamp();
        self.watermarks.raise_evicted_upto(stamp);
        if self.watermarks.is_replicated() {
            self.mark_evicted(addr);
            debug_assert!(
                self.watermarks.eviction_mark(self.record(addr).partition()).stamp >= stamp,
                "the mark covers what is evicted"
            );
        }
        self.counters.count_eviction(&self.table, ctx, addr, queue);
        self.remember_evicted(addr, queue);
    }

    /// Drops the oldest tombstone, or skips the garbage before it. Returns false if the queue is empty.
    fn evict_oldest_tombstone(&mut self) -> bool {
        match self.table.tail(Queue::TOMBSTONES) {
            Tail::Empty => return false,
            Tail::Garbage(_) => {}
            Tail::Live(addr) => self.drop_tombstone(addr),
        }
        true
    }

    /// Returns the pool to evict from next, when there are several.
    #[cold]
    fn victim_pool(&self) -> usize {
        let Some(namespaces) = self.counters.namespaces() else { return DEFAULT_NAMESPACE };
        let has_segments = |pool: &usize| self.pool(*pool).iter().any(|log| log.segments() > 0);
        let pools = (0..self.table.logs().pools()).filter(has_segments);
        pools.max_by_key(|&pool| namespaces.shares().rank(pool)).unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns the bytes by which a pool would exceed its maximum with `more` bytes added.
    fn excess_of(&mut self, pool: usize, more: usize) -> usize {
        self.report_pool_usage(pool);
        self.counters.namespaces().map_or(0, |namespaces| namespaces.shares().excess(pool, more))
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

    /// Grows the budget towards `needed` bytes. If the shared pool has too little, overdraws it by what the shard is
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
        let limit = self.budget.pool().limit_bytes();
        // Claim only the equal share if this is the only shard, or if the write would take over half of the memory.
        let entitled = if self.budget.share() == limit || minimum > limit / 2 {
            self.budget.share()
        } else if need.large > 0 && self.budget.pool().flag_shortage() {
            // The first large value that finds the pool empty may overdraw it, so other shards return unused budget.
            target
        } else {
            // A large value is stored even if the share has become smaller than it.
            self.budget.share().max(minimum)
        };
        self.budget.overdraw_to(target.min(entitled));
    }
}
