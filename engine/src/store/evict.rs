//! What goes next: S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP'23, algorithm 1).
//!
//! New items start in the small queue. Items that are read more than once there move on to the main queue. The others are
//! evicted, and the ghost queue keeps their fingerprints. So a scan of items that nobody reads twice passes through a small
//! part of the memory and leaves the rest alone.
//!
//! Three things are not in the paper. An item that was read once goes round the small queue again, which may therefore be
//! smaller. The ghost queue remembers what left the main queue, too, and that stays longer if it returns. And reads right
//! after a write do not count (see `log`).
//!
//! The queues are logs, so memory is freed only at their tails. While too many bytes are dead, a queue is *cleaned*: live
//! records at its tail move to its head, and none is evicted. Without this, one queue evicted while the other was full of
//! dead bytes: with items that expire, live data fell at times from 91 % to 69 % of the memory.
//!
//! Must not know keys' bytes or partitions' ballots.

use memring_protocol::entry::Expiry;

use super::log::{Log, Tail};
use super::queue::Queue;
use super::record::set_frequency;
use super::segments::EXPIRIES_BYTES;
use super::shard::{AccessContext, Shard};

/// The small queue's part of the memory. In the paper it is a tenth, but what was read once goes at its end; here that goes
/// round again, so half of it is enough.
const SMALL_QUEUE_DIVISOR: usize = 20;

/// Frequency above which an item of the small queue is proven.
const PROMOTE_ABOVE: u8 = 1;

/// Records that one write may move before it drops whatever is oldest: bounds the time under the lock.
const MOVES_MAX: u32 = 256;

/// What looking at a record counts as that is not moved, in bytes.
const EXAMINE_COST_BYTES: usize = 32;

/// Passing over a dead byte is so much cheaper than copying a live one.
const GARBAGE_DISCOUNT: usize = 16;

/// Above this part of the memory dead bytes are cleaned.
const GARBAGE_DIVISOR: usize = 16;

/// What work at a tail is for.
#[derive(Clone, Copy)]
enum TailGoal {
    /// Something live goes.
    Evict,
    /// What is dead goes, and nothing live.
    Compact,
}

/// What one piece of work came to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TailStep {
    /// Something was done.
    Done,
    /// The oldest record must stay where it is for now.
    Stuck,
    /// There is nothing in the queue.
    Empty,
}

/// What making room has come to.
#[derive(Default)]
pub(super) struct EvictionWork {
    /// Bytes of records that were looked at.
    pub(super) bytes: usize,
    /// So many bytes are enough: from there on whatever is oldest goes.
    pub(super) quota: usize,
    /// Bytes that are wanted in the log.
    pub(super) needed: usize,
    /// Records moved.
    pub(super) moves: u32,
    /// Whether anything was moved or dropped.
    pub(super) changed: bool,
    /// Whether it is for a tombstone.
    pub(super) for_tombstone: bool,
    /// Whether it is ahead of need: then nothing goes because the quota is used up.
    pub(super) is_ahead: bool,
}

impl EvictionWork {
    pub(super) fn is_exhausted(&self) -> bool {
        self.bytes > self.quota || self.moves >= MOVES_MAX
    }
}

impl Shard {
    /// Does one piece of work at a tail, so that something goes. False when nothing may.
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
        // An item does not push tombstones out of a store that may refuse: they hold back what was deleted.
        work.changed = true;
        if self.evict_oldest_stub(ctx) {
            return true;
        }
        !work.is_ahead && (self.evicts || work.for_tombstone) && self.evict_oldest_tombstone()
    }

    /// Does one piece of work towards dropping something live of one of several pools.
    #[cold]
    pub(super) fn evict_from_pool(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize) -> TailStep {
        let step = self.evict_next(ctx, work, pool);
        self.report_pool_usage(pool);
        step
    }

    #[inline(always)] // With one pool, which is every write's way, all of it is known.
    fn evict_next(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize) -> TailStep {
        // When all that may be moved was hot, something on probation goes, and nothing hot.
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

    /// Does one piece of work at the tail of the queue that wastes most, or else of the next. False when that is of no use.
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

    /// [`Shard::clean`] among many queues: only the most wasteful one is worth it.
    #[cold]
    fn compact_pools(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        let wasteful = self.item_queues().max_by_key(|queue| self.log(*queue).garbage());
        wasteful.is_some_and(|queue| self.step(ctx, work, queue, TailGoal::Compact) == TailStep::Done)
    }

    /// Which queue of a pool has to give something live: the small one above its share.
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

    /// Decides what becomes of the oldest record of a queue. False if it must stay where it is.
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
        let reinsertion = match (goal, queue) {
            // Going round is of use only for what lies dead there.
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

    /// The queue that an item goes to when it has proven itself.
    fn main_queue_for(&self, addr: u32) -> Queue {
        Queue::main(if self.has_one_pool() { 0 } else { self.pool_of(self.record(addr).key()) })
    }

    /// Whether a record of this many bytes can be moved to the head of a queue.
    pub(super) fn can_move_to(&self, queue: Queue, len: usize) -> bool {
        self.log(queue).segments_for(&self.segments, len.min(self.segments.size()), len) <= self.segments.free()
    }

    /// Whether what is known of expiries where a record would be moved to can be paid for. A store that evicts pays with
    /// what goes next; one that may refuse has nothing else that goes.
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

    /// Moves a record on to the head of a queue.
    fn reinsert(&mut self, ctx: AccessContext, work: &mut EvictionWork, addr: u32, to: Queue, frequency: u8) {
        self.count_move(addr, to);
        let moved = self.relocate(ctx, addr, to);
        set_frequency(self.segments.bytes_mut(moved), frequency);
        work.moves += 1;
        work.changed = true;
    }

    /// What goes from memory: to the disk, if there is one that it is worth a place on.
    pub(super) fn evict(&mut self, ctx: AccessContext, addr: u32, queue: Queue) {
        if self.disks.is_none() || !self.demote(ctx, addr) {
            self.record_eviction(ctx, addr, queue);
            self.remove(addr);
        }
    }

    /// Drops the oldest tombstone, or passes over dead bytes before it. False when there is none.
    fn evict_oldest_tombstone(&mut self) -> bool {
        match self.logs[Queue::TOMBSTONES].tail(&mut self.segments) {
            Tail::Empty => return false,
            Tail::Garbage(_) => {}
            Tail::Live(addr) => self.drop_tombstone(addr),
        }
        true
    }
}
