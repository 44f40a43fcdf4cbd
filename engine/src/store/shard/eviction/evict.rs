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
//! The queues are logs of equal blocks of memory (*segments*), and eviction frees them at their tails. Each write frees
//! some memory in advance, in proportion to its size, so that [`SLACK_SEGMENTS`] stay free (the *slack*). It first
//! compacts where that is cheap, and evicts only if more than one segment is still missing.
//!
//! `config.evict` is false under `-M`, where a write that does not fit fails: see `no_eviction`.

use memring_protocol::key::KeyRef;

use super::spare_queues::SpareAction;
use crate::store::memory::DEFAULT_NAMESPACE;
use crate::store::records::{AccessContext, Queue, Tail, set_frequency};
use crate::store::shard::Shard;
use crate::store::shard::compaction::CompactionEffort;
use crate::store::shard::memory::{SLACK_SEGMENTS, STEP_SEGMENTS};
use crate::store::shard::no_eviction::Claim;

/// The frequency above which an item of the small queue is promoted.
const PROMOTE_ABOVE: u8 = 1;

/// The most records that one write moves before it evicts the oldest regardless. This bounds the time under the lock.
const MOVES_MAX: u32 = 256;

/// The cost of examining a record without moving it, in bytes of work.
const EXAMINE_COST_BYTES: usize = 32;

/// Skipping a byte of garbage is this many times cheaper than copying a live one.
const GARBAGE_DISCOUNT: usize = 16;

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

/// A write in advance examines one segment for waste for this many bytes of its quota.
const SEARCH_COST_BYTES: usize = 512;

/// The cost of compaction that a write accepts in advance if eviction is off.
const NO_EVICTION_COST_MAX: usize = 64;

/// A write evicts after all if it has compacted this many times what it needs. That happens only if far less has
/// expired or is flushed than the shard has estimated.
const COMPACTION_FACTOR_MAX: usize = 64;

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
    pub(in crate::store::shard) claim: Claim,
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
    moves: u32,
    /// The bytes that may still be compacted. They are counted apart, so that no hot item is evicted because of them.
    compaction_left: usize,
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
        let quota = WORK_FACTOR * need.len + WORK_BYTES_MIN;
        let mut work = EvictionWork { quota, compaction_left: quota, for_tombstone, ..EvictionWork::default() };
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
        let mut reserve = RESERVE_SEGMENTS * self.unit().div_ceil(self.table.segments().size());
        if !self.config.evict {
            work.changed = self.admit_without_eviction(ctx, need, extra)?;
            reserve = self.segments_to_leave(need, reserve);
        }
        // First restore the slack for later writes, as far as this write's quota allows.
        work.is_in_advance = true;
        while !work.is_exhausted() && self.work_in_advance(ctx, &mut work, extra) {}
        // Reset the quota: moves done in advance must not cause a hot item to be evicted now.
        (work.is_in_advance, work.bytes, work.moves) = (false, 0, 0);
        work.quota = quota.max(RESCUE_BYTES_MIN);
        work.compaction_left = self.compaction_limit(need.len + need.large);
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
            if !self.free_step(ctx, &mut work) {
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
        let compaction_left = usize::MAX;
        let mut work = EvictionWork { quota: usize::MAX, compaction_left, for_tombstone: true, ..Default::default() };
        let mut can_continue = true;
        for _ in 0..records_max {
            // Compaction moves many records in one step.
            let compacted = if work.compaction_left == 0 { 0 } else { compaction_left - work.compaction_left };
            if compacted / SEARCH_COST_BYTES > records_max {
                break;
            }
            if self.used() <= budget {
                break;
            }
            self.ghost.fit(self.ghost_items());
            if self.table.segments().free() > RESERVE_SEGMENTS {
                self.table.unmap();
                continue;
            }
            work.moves = 0;
            can_continue = self.free_step(ctx, &mut work) || self.table.unmap();
            if !can_continue {
                break;
            }
        }
        // Until the next call, writes cannot grow the shard beyond its current use.
        self.lower_budget(budget);
        self.budget.bytes() <= budget || !can_continue
    }

    /// Does one step towards restoring the slack. Returns false if there is enough, or if no step is possible.
    #[inline(always)]
    fn work_in_advance(&mut self, ctx: AccessContext, work: &mut EvictionWork, extra: usize) -> bool {
        let (slack, unit) = (self.slack(extra), self.unit());
        if slack >= SLACK_SEGMENTS * unit {
            return false;
        }

        let cost_max = if self.config.evict { self.compaction_cost_max(ctx) } else { Some(NO_EVICTION_COST_MAX) };
        if let Some(cost_max) = cost_max {
            let effort = CompactionEffort { cost_max, search_max: work.quota / SEARCH_COST_BYTES };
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

    /// Evicts from a pool that is above its maximum, up to twice the size of the write.
    #[cold]
    fn enforce_pool_maximum(&mut self, ctx: AccessContext, work: &mut EvictionWork, pool: usize, needed: usize) {
        let excess = self.excess_of(pool, needed).min(2 * needed);
        let target = self.pool_weight(pool).saturating_sub(excess);
        while self.pool_weight(pool) > target && self.evict_from_pool(ctx, work, pool) == TailStep::Done {}
    }

    /// Does one step of eviction: items first, then stubs, then tombstones. Returns false if nothing may be dropped.
    fn evict_step(&mut self, ctx: AccessContext, work: &mut EvictionWork) -> bool {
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
        queue.map_or(TailStep::Empty, |queue| self.step_tail(ctx, work, queue))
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
            return self.step_tail(ctx, work, Queue::light(pool));
        }
        // If the quota went into moving hot items, evict from the small queue instead of dropping a hot one.
        let is_small = self.evicts_from_small(pool) || work.is_exhausted();
        let first = if is_small { Queue::small(pool) } else { Queue::main(pool) };
        let other = if first == Queue::small(pool) { Queue::main(pool) } else { Queue::small(pool) };
        for queue in [first, other] {
            match self.step_tail(ctx, work, queue) {
                TailStep::Empty => {}
                step => return step,
            }
        }
        self.step_tail(ctx, work, Queue::light(pool))
    }

    fn step_tail(&mut self, ctx: AccessContext, work: &mut EvictionWork, queue: Queue) -> TailStep {
        match self.table.tail(queue) {
            Tail::Empty => TailStep::Empty,
            Tail::Garbage(bytes) => {
                work.bytes += bytes / GARBAGE_DISCOUNT;
                TailStep::Done
            }
            Tail::Live(addr) if self.process_oldest(ctx, work, queue, addr) => TailStep::Done,
            Tail::Live(_) => TailStep::Stuck,
        }
    }

    /// Reclaims, reinserts, promotes or evicts the oldest record of a queue. Returns false if it must stay where it is.
    fn process_oldest(&mut self, ctx: AccessContext, work: &mut EvictionWork, queue: Queue, addr: u32) -> bool {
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
        let mut reinsertion = match frequency {
            0 => None,
            1..=PROMOTE_ABOVE if queue.is_small() => Some((queue, 0)),
            _ if queue.is_small() => Some((self.main_queue_for(addr), 0)),
            _ => Some((self.main_queue_for(addr), frequency - 1)),
        };
        if self.spares.is_some() {
            match self.spare_action(addr, reinsertion, work.is_exhausted()) {
                SpareAction::Proceed(proceeding) => reinsertion = proceeding,
                SpareAction::Drop => {
                    self.drop_spare(ctx, addr);
                    work.changed = true;
                    return true;
                }
            }
        }
        match reinsertion {
            Some((to, frequency)) if !work.is_exhausted() && self.table.can_move_to(to, len) => {
                work.bytes += len;
                self.reinsert(ctx, work, addr, to, frequency);
            }
            Some(_) if work.is_in_advance => return false,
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
