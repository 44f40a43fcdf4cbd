//! Eviction by S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP'23, algorithm 1).
//!
//! New items start in the small queue. Items that are read more than once there are promoted to the main queue. The
//! others are evicted, and the ghost queue keeps their fingerprints. So a scan of items that nobody reads twice passes
//! through a small part of the memory and leaves the rest alone.
//!
//! Three things are not in the paper. An item that was read once is reinserted in the small queue, which may therefore
//! be smaller. The ghost queue also remembers keys evicted from the main queue, which stay longer if they return. And
//! reads right after a write do not count (see `Log`).
//!
//! The queues are logs, so memory is freed only at their tails. While there is too much garbage, a queue is
//! *compacted*: live records at its tail move to its head, and none is evicted. Without this, one queue evicted while
//! the other was full of garbage: with items that expire, live data fell at times from 91 % to 69 % of the memory.

use memring_protocol::entry::Expiry;

use super::log::{Log, Tail};
use super::queue::Queue;
use super::record::set_frequency;
use super::segments::EXPIRIES_BYTES;
use super::shard::{AccessContext, Shard};

/// The small queue gets 1/N of the memory. The paper uses a tenth, but evicts items that were read once. Here they are
/// reinserted, so half of that is enough.
const SMALL_QUEUE_DIVISOR: usize = 20;

/// The frequency above which an item of the small queue is promoted.
const PROMOTE_ABOVE: u8 = 1;

/// The most records that one write moves before it evicts the oldest regardless. This bounds the time under the lock.
const MOVES_MAX: u32 = 256;

/// The cost of examining a record without moving it, in bytes of work.
const EXAMINE_COST_BYTES: usize = 32;

/// Skipping a byte of garbage is this many times cheaper than copying a live one.
const GARBAGE_DISCOUNT: usize = 16;

/// Queues are compacted while garbage exceeds 1/N of the memory.
const GARBAGE_DIVISOR: usize = 16;

/// The purpose of a step at a queue's tail.
#[derive(Clone, Copy)]
enum TailGoal {
    /// Evict a live item.
    Evict,
    /// Free garbage and dead entries, and evict nothing.
    Compact,
}

/// The result of one step at a queue's tail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TailStep {
    /// The step made progress.
    Done,
    /// The oldest record must stay where it is for now.
    Stuck,
    /// The queue is empty.
    Empty,
}

/// The budget and progress of one attempt to free memory.
#[derive(Default)]
pub(super) struct EvictionWork {
    /// The work done so far, in bytes.
    pub(super) bytes: usize,
    /// The limit of `bytes`. Beyond it, the oldest record is evicted instead of moved.
    pub(super) quota: usize,
    /// Bytes that the write needs in the log.
    pub(super) needed: usize,
    /// Records moved.
    pub(super) moves: u32,
    /// Whether anything was moved or dropped.
    pub(super) changed: bool,
    /// Whether the memory is for a tombstone.
    pub(super) for_tombstone: bool,
    /// Whether this is work in advance, which stops instead of evicting when the quota is used up.
    pub(super) is_ahead: bool,
}

impl EvictionWork {
    pub(super) fn is_exhausted(&self) -> bool {
        self.bytes > self.quota || self.moves >= MOVES_MAX
    }
}

impl Shard {
    /// Does one step towards freeing memory: items first, then stubs, then tombstones. Returns false if nothing may be
    /// dropped.
    pub(super) fn evict_step(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        if !self.evicts && self.compact_step(ctx, work) {
            return true;
        }
        if self.disks.is_some() && self.has_too_many_stubs() {
            work.changed = true;
            return self.evict_oldest_stub(ctx);
        }
        if self.evicts {
            let step = if self.has_one_pool() {
                self.evict_next(ctx, work, 0)
            } else {
                self.evict_from_pool(ctx, work, self.victim_pool())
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
        !work.is_ahead && (self.evicts || work.for_tombstone) && self.evict_oldest_tombstone()
    }

    /// Does one step of eviction in one of several pools.
    #[cold]
    pub(super) fn evict_from_pool(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize) -> TailStep {
        let step = self.evict_next(ctx, work, pool);
        self.report_pool_usage(pool);
        step
    }

    #[inline(always)] // With one pool, the usual case, the queues are constants.
    fn evict_next(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize) -> TailStep {
        // If the quota went into moving hot items, evict from the small queue instead of dropping a hot one.
        let is_small = self.evicts_from_small(pool) || work.is_exhausted();
        let first = if is_small { Queue::small(pool) } else { Queue::main(pool) };
        let other = if first == Queue::small(pool) { Queue::main(pool) } else { Queue::small(pool) };
        for queue in [first, other] {
            match self.step(ctx, work, queue, TailGoal::Evict) {
                TailStep::Empty => {}
                step => return step,
            }
        }
        TailStep::Empty
    }

    /// Does one step of compaction in the queue with the larger fraction of garbage, or else in the other. Returns
    /// false if neither helps.
    pub(super) fn compact_step(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        if !self.has_one_pool() {
            return self.compact_pools(ctx, work);
        }
        let (small, main) = (self.log(Queue::SMALL), self.log(Queue::MAIN));
        let share = |log: &Log, other: &Log| log.garbage() as u64 * (other.live() + other.garbage() + 1) as u64;
        let is_main_first = share(main, small) > share(small, main);
        let queues = if is_main_first { [Queue::MAIN, Queue::SMALL] } else { [Queue::SMALL, Queue::MAIN] };
        queues.into_iter().any(|queue| self.step(ctx, work, queue, TailGoal::Compact) == TailStep::Done)
    }

    /// Does [`Shard::compact_step`] with several pools, where only the queue with the most garbage is worth it.
    #[cold]
    fn compact_pools(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        let wasteful = self.item_queues().max_by_key(|queue| self.log(*queue).garbage());
        wasteful.is_some_and(|queue| self.step(ctx, work, queue, TailGoal::Compact) == TailStep::Done)
    }

    /// Returns whether a pool evicts from its small queue: if that is above its share, or the main queue is empty.
    #[inline(always)]
    fn evicts_from_small(&self, pool: usize) -> bool {
        let (small, main) = (self.log(Queue::small(pool)), self.log(Queue::main(pool)));
        let total = if self.has_one_pool() { self.share.max(self.budget) } else { small.weight() + main.weight() };
        small.weight() > total / SMALL_QUEUE_DIVISOR || main.len() == 0
    }

    pub(super) fn has_much_garbage(&self) -> bool {
        self.logs.sum_of_items(Log::garbage) > self.share / GARBAGE_DIVISOR
    }

    fn step(&mut self, ctx: AccessContext, work: &mut EvictionWork, queue: Queue, goal: TailGoal) -> TailStep {
        match self.logs[queue].tail(&mut self.segments) {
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
            self.count_eviction_reclaim(addr);
            self.reclaim(ctx, addr);
            work.changed = true;
            return true;
        }
        // The queue and frequency with which the record lives on, or `None` to evict it.
        let reinsertion = match (goal, queue) {
            // Rotating the queue only helps if it has enough garbage.
            (TailGoal::Compact, _) if self.log(queue).garbage() + self.log(queue).consumed() < work.needed => {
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
        match reinsertion {
            Some((to, frequency))
                if !work.is_exhausted() && self.can_move_to(to, len) && self.can_track_expiry_in(addr, to) =>
            {
                work.bytes += len;
                self.reinsert(ctx, work, addr, to, frequency);
            }
            Some(_) if work.is_ahead || matches!(goal, TailGoal::Compact) => return false,
            _ => {
                self.evict(ctx, addr, queue);
                work.changed = true;
            }
        }
        true
    }

    /// Returns the main queue of an item's pool.
    fn main_queue_for(&self, addr: u32) -> Queue {
        Queue::main(if self.has_one_pool() { 0 } else { self.pool_of(self.record(addr).key()) })
    }

    /// Whether a record of this many bytes can be moved to the head of a queue.
    pub(super) fn can_move_to(&self, queue: Queue, len: usize) -> bool {
        self.log(queue).segments_for(&self.segments, len.min(self.segments.size()), len) <= self.segments.free()
    }

    /// Returns whether there is memory for the expiry histogram of the segment that a record would move to. With
    /// eviction there always is, because the next eviction pays for it.
    fn can_track_expiry_in(&self, addr: u32, to: Queue) -> bool {
        let record = self.record(addr);
        if self.evicts || record.expiry() == Expiry::NEVER {
            return true;
        }
        let (log, len) = (self.log(to), record.len());
        match log.segments_for(&self.segments, len.min(self.segments.size()), len) {
            0 => self.can_track_expiry(log.newest_segment()),
            taken => self.segments.free() > taken || self.used() + EXPIRIES_BYTES <= self.budget,
        }
    }

    /// Moves a record to the head of a queue, with a new frequency.
    fn reinsert(&mut self, ctx: AccessContext, work: &mut EvictionWork, addr: u32, to: Queue, frequency: u8) {
        self.count_move(addr, to);
        let moved = self.relocate(ctx, addr, to);
        set_frequency(self.segments.bytes_mut(moved), frequency);
        work.moves += 1;
        work.changed = true;
    }

    /// Evicts an item from memory: to a disk if one admits it, and otherwise entirely.
    pub(super) fn evict(&mut self, ctx: AccessContext, addr: u32, queue: Queue) {
        if self.disks.is_none() || !self.demote(ctx, addr) {
            self.record_eviction(ctx, addr, queue);
            self.remove(addr);
        }
    }

    /// Drops the oldest tombstone, or skips the garbage before it. Returns false if the queue is empty.
    fn evict_oldest_tombstone(&mut self) -> bool {
        match self.logs[Queue::TOMBSTONES].tail(&mut self.segments) {
            Tail::Empty => return false,
            Tail::Garbage(_) => {}
            Tail::Live(addr) => self.drop_tombstone(addr),
        }
        true
    }
}
