//! Takes the oldest record of the queue whose turn it is, and reclaims, reinserts or evicts it.

use memring_protocol::key::KeyRef;

use super::Evictor;
use super::placement::Placement;
use super::spare_queues::SpareAction;
use crate::change::Access;
use crate::memory::DEFAULT_NAMESPACE;
use crate::policy::QueueKind;
use crate::records::{AccessContext, Addr, Queue, Tail, set_frequency};
use crate::shard::entries::Entries;

/// The most records that one write moves before it evicts the oldest regardless. This bounds the time under the lock.
const MOVES_MAX: u32 = 256;

/// The cost of examining a record without moving it, in bytes of work.
const EXAMINE_COST_BYTES: usize = 32;

/// The cost of scanning a block of witness records, in bytes of work.
const BLOCK_COST_BYTES: usize = 8 << 10;

/// Skipping a byte of garbage is this many times cheaper than copying a live one.
const GARBAGE_DISCOUNT: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum TailStep {
    Done,
    /// The oldest record must stay where it is for now.
    Stuck,
    Empty,
}

/// What happens to the oldest record of a queue.
enum Fate {
    /// It is dead.
    Reclaim,
    Reinsert(Placement),
    /// It is a spare copy, and becomes a witness record.
    DropValue,
    Evict,
    /// It has earned a move, which a later write will do.
    Wait,
}

/// The budget and progress of one attempt to free memory.
#[derive(Default)]
pub(super) struct EvictionWork {
    /// The work done so far, in bytes.
    pub(super) bytes: usize,
    /// The limit of `bytes`. Beyond it, the oldest record is evicted instead of moved.
    pub(super) quota: usize,
    pub(super) moves: u32,
    /// The bytes that may still be compacted. They are counted apart, so that no hot item is evicted because of them.
    pub(super) compaction_left: usize,
    /// Whether anything was moved or dropped.
    pub(super) changed: bool,
    /// Whether tombstones may be dropped even with eviction off, as when the memory is for a new tombstone.
    pub(super) for_tombstone: bool,
    /// Whether this is work in advance, which stops instead of evicting when the quota is used up.
    pub(super) is_in_advance: bool,
    /// Whether only copies may go that a running replica also has.
    pub(super) is_lossless: bool,
    /// Whether a search for needless witness records has found none.
    pub(super) keeps_witnesses: bool,
}

impl EvictionWork {
    pub(super) fn is_exhausted(&self) -> bool {
        self.bytes > self.quota || self.moves >= MOVES_MAX
    }
}

impl Evictor {
    /// Evicts from a pool that is above its maximum, up to twice the size of the write.
    #[cold]
    pub(super) fn enforce_pool_maximum(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        pool: usize,
        needed: usize,
    ) {
        let excess = entries.excess_of(pool, needed).min(2 * needed);
        let target = entries.table.pool_weight(pool).saturating_sub(excess);
        while entries.table.pool_weight(pool) > target
            && self.evict_from_pool(entries, ctx, work, pool) == TailStep::Done
        {}
    }

    /// Does one step of eviction: items first, then stubs, then tombstones. Returns false if nothing may be dropped.
    pub(super) fn evict_step(&mut self, entries: &mut Entries, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        if entries.table.has_disks() && entries.has_too_many_stubs() {
            work.changed = true;
            return self.evict_oldest_stub(entries, ctx);
        }

        if self.is_enabled {
            if !entries.table.witnesses().is_empty() && self.try_shed_witnesses(entries, ctx, work) {
                return true;
            }

            let step = if entries.table.has_one_pool() {
                self.evict_next(entries, ctx, work, 0)
            } else {
                self.evict_among_many(entries, ctx, work)
            };
            if step != TailStep::Empty {
                return step == TailStep::Done;
            }
        }

        // With eviction off, an item never displaces a tombstone, which keeps a deleted item from returning.
        work.changed = true;
        if self.evict_oldest_stub(entries, ctx) {
            return true;
        }
        !work.is_in_advance && (self.is_enabled || work.for_tombstone) && entries.evict_oldest_tombstone()
    }

    /// Removes needless witness records before an item goes. After a futile search, the write tries no other.
    #[cold]
    fn try_shed_witnesses(&mut self, entries: &mut Entries, ctx: AccessContext, work: &mut EvictionWork) -> bool {
        if work.keeps_witnesses || entries.has_excess_spares() {
            return false;
        }

        work.keeps_witnesses = !entries.shed_witnesses(ctx);
        if !work.keeps_witnesses {
            work.bytes += BLOCK_COST_BYTES;
        }
        !work.keeps_witnesses
    }

    /// Does one step of eviction among the spare copies if they are above their share, or else in a pool.
    #[cold]
    fn evict_among_many(&mut self, entries: &mut Entries, ctx: AccessContext, work: &mut EvictionWork) -> TailStep {
        if entries.excess_spares().is_none()
            && let step @ (TailStep::Done | TailStep::Stuck) =
                self.evict_from_pool(entries, ctx, work, entries.victim_pool())
        {
            return step;
        }

        let queue = entries.excess_spares().or_else(|| entries.any_spares());
        queue.map_or(TailStep::Empty, |queue| self.step_tail(entries, ctx, work, queue))
    }

    /// Does one step among the spare copies. Returns false if they are within their share.
    #[cold]
    pub(super) fn step_among_excess_spares(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
    ) -> bool {
        entries.excess_spares().is_some_and(|queue| self.step_tail(entries, ctx, work, queue) == TailStep::Done)
    }

    /// Does one step of eviction in one of several pools.
    #[cold]
    fn evict_from_pool(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        pool: usize,
    ) -> TailStep {
        let step = self.evict_next(entries, ctx, work, pool);
        entries.report_pool_usage(pool);
        step
    }

    #[inline(always)] // With one pool, the usual case, the queues are constants.
    fn evict_next(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        pool: usize,
    ) -> TailStep {
        // If the quota went into moving hot items, evict from the small queue instead of dropping a hot one.
        let chosen = if work.is_exhausted() {
            Queue::small(pool)
        } else {
            self.policies.next_queue(&entries.table, entries.memory.budget(), pool)
        };
        match self.step_tail(entries, ctx, work, chosen) {
            TailStep::Empty => self.evict_from_any(entries, ctx, work, pool),
            step => step,
        }
    }

    /// Does one step in the first queue of a pool that has a segment, which may hold only garbage.
    #[cold]
    fn evict_from_any(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        pool: usize,
    ) -> TailStep {
        let queues = [Queue::small(pool), Queue::main(pool), Queue::light(pool)];
        let queue = queues.into_iter().find(|queue| entries.table.log(*queue).segments() > 0);
        queue.map_or(TailStep::Empty, |queue| self.step_tail(entries, ctx, work, queue))
    }

    fn step_tail(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        queue: Queue,
    ) -> TailStep {
        match entries.table.tail(queue) {
            Tail::Empty => TailStep::Empty,
            Tail::Garbage(bytes) => {
                work.bytes += bytes / GARBAGE_DISCOUNT;
                TailStep::Done
            }
            Tail::Live(addr) if self.process_oldest(entries, ctx, work, queue, addr) => TailStep::Done,
            Tail::Live(_) => TailStep::Stuck,
        }
    }

    /// Reclaims, reinserts, promotes or evicts the oldest record of a queue. Returns false if it must stay where it is.
    fn process_oldest(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        queue: Queue,
        addr: Addr,
    ) -> bool {
        let fate = self.fate_of_oldest(entries, ctx, work, queue, addr);
        work.bytes += EXAMINE_COST_BYTES;
        if matches!(fate, Fate::Wait) {
            return false;
        }

        self.policies.count_advance(&entries.table, entries.memory.budget(), queue, addr);
        work.changed = true;
        match fate {
            Fate::Reclaim => {
                entries.counters.count_eviction_reclaim(&entries.table, addr);
                entries.reclaim(ctx, addr);
            }
            Fate::Reinsert(placement) => self.reinsert(entries, ctx, work, addr, placement),
            Fate::DropValue => entries.drop_spare(addr),
            Fate::Evict => self.evict(entries, ctx, addr, queue),
            Fate::Wait => {}
        }
        true
    }

    #[inline(always)]
    fn fate_of_oldest(
        &self,
        entries: &Entries,
        ctx: AccessContext,
        work: &EvictionWork,
        queue: Queue,
        addr: Addr,
    ) -> Fate {
        let record = entries.record(addr);
        if ctx.is_dead(record) {
            return Fate::Reclaim;
        }

        let mut reinsertion =
            self.policies.of_queue(queue).reinsertion(queue.kind(), record.frequency()).map(|to| Placement {
                queue: match to.queue {
                    QueueKind::Main => entries.main_queue_for(addr),
                    kind => queue.pool().map_or(queue, |pool| Queue::of(pool, kind)),
                },
                frequency: to.frequency,
            });
        if entries.spares.is_some() {
            match self.spare_action(entries, addr, reinsertion, work) {
                SpareAction::Proceed(proceeding) => reinsertion = proceeding,
                SpareAction::Drop => return Fate::DropValue,
            }
        }

        match reinsertion {
            Some(to) if !work.is_exhausted() && entries.table.can_move_to(to.queue, record.len()) => Fate::Reinsert(to),
            Some(_) if work.is_in_advance => Fate::Wait,
            _ => Fate::Evict,
        }
    }

    fn reinsert(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        work: &mut EvictionWork,
        addr: Addr,
        to: Placement,
    ) {
        // A long run of copies that have become the last ones would use up the quota, and the next would be evicted
        // although spare copies follow. So only the number of such moves is limited.
        let is_last_copy = entries.table.queue(addr).is_spare() && !to.queue.is_spare();
        if !is_last_copy {
            work.bytes += entries.record(addr).len();
        }
        work.moves += 1;

        entries.counters.count_move(&entries.table, addr, to.queue);
        let moved = entries.table.relocate(ctx, addr, to.queue);
        set_frequency(entries.table.bytes_mut(moved), to.frequency);
    }

    /// Evicts a key's item or witness record as if memory were full.
    pub(in crate::shard) fn evict_key(&mut self, entries: &mut Entries, ctx: AccessContext, key: &KeyRef<'_>) {
        match entries.find_live(ctx, key, Access::Peek) {
            Some(addr) if entries.record(addr).has_value() => self.evict(entries, ctx, addr, entries.table.queue(addr)),
            Some(_) => {}
            None => entries.witness_remover().discard(key.digest().token()),
        }
    }

    /// Evicts an item from memory: to a disk if one admits it, and otherwise entirely.
    fn evict(&mut self, entries: &mut Entries, ctx: AccessContext, addr: Addr, queue: Queue) {
        if let Some(spares) = &mut entries.spares {
            spares.on_eviction(ctx.now);
        }

        if !entries.table.has_disks() || !entries.demote(ctx, addr) {
            self.record_eviction(entries, ctx, addr, queue);
            entries.remove(addr);
        }
    }

    /// Records the imminent eviction of a live item: for watchers, the eviction mark, the other replicas, the
    /// statistics and the ghost queue.
    #[inline(always)]
    pub(super) fn record_eviction(&mut self, entries: &mut Entries, ctx: AccessContext, addr: Addr, queue: Queue) {
        if ctx.watches_evictions {
            let listing = entries.table.metadata(addr);
            self.evictions.record(listing);
        }

        let record = entries.record(addr);
        let stamp = record.stamp();
        entries.watermarks.raise_evicted_upto(stamp);
        if entries.watermarks.is_replicated() {
            entries.mark_evicted(addr);
            debug_assert!(
                entries.watermarks.eviction_mark(entries.record(addr).partition()).stamp >= stamp,
                "the mark covers what is evicted"
            );

            if entries.spares.is_some() {
                entries.announce_eviction(addr);
            }
        }

        entries.counters.count_eviction(&entries.table, ctx, addr, queue);
        self.policies.remember_evicted(&entries.table, addr, queue);
    }
}

impl Entries {
    pub(super) fn main_queue_for(&self, addr: Addr) -> Queue {
        Queue::main(if self.table.has_one_pool() { 0 } else { self.pool_of(self.record(addr).key()) })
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
        let has_segments = |pool: &usize| self.table.pool(*pool).iter().any(|log| log.segments() > 0);
        let pools = (0..self.table.logs().pools()).filter(has_segments);
        pools.max_by_key(|&pool| namespaces.shares().rank(pool)).unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns the bytes by which a pool would exceed its maximum with `more` bytes added.
    pub(super) fn excess_of(&mut self, pool: usize, more: usize) -> usize {
        self.report_pool_usage(pool);
        self.counters.namespaces().map_or(0, |namespaces| namespaces.shares().excess(pool, more))
    }
}
