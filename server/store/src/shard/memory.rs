//! A shard's memory: what it uses, what it keeps free, and how its [`Budget`] follows.
//!
//! Moving a record needs free space, so some always stays free: the *slack*. With eviction off (`-M`), a *reserve* for
//! changes and deletes stays free too. Which records go when memory is short is for `eviction` to decide.

use bytes::Bytes;

use crate::memory::Budget;
use crate::records::{Addr, EXPIRIES_BYTES, Queue, RecordTable, Run, Tail, WITNESS_GROWTH_BYTES};

/// The step by which a budget grows and shrinks, in segments beyond the headroom, so that it rarely changes.
const STEP_SEGMENTS: usize = 4;

/// The space that is kept free, in units of [`ShardMemory::unit`]. The unused parts of the segments at heads and tails
/// count towards it.
pub(super) const SLACK_SEGMENTS: usize = 5;

/// The part of the slack that a write must leave for the moves of the next one.
pub(super) const RESERVE_SEGMENTS: usize = 2;

/// The most memory that a shard frees in one go for the large values of others.
const RELEASED_BYTES_MAX: usize = 4 << 20;

/// The reserve is a shard's share divided by this, plus what touches can add. It is more than tombstones may take.
const RESERVE_DIVISOR: usize = 32;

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
    pub(super) claim: Claim,
}

impl SpaceRequest {
    /// A witness record needs memory only outside the log.
    pub(super) const FOR_WITNESS: Self =
        Self { queue: Queue::STUBS, head_len: 0, len: 0, large: 0, extra: WITNESS_GROWTH_BYTES, claim: Claim::Any };
}

/// How much of the reserve a write may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    /// None: a client adds data.
    Nothing,
    /// Half: a counter grows, or another replica has added data. Replicas are never equally full, and this one must
    /// not refuse first.
    Half,
    /// All: the items of an earlier run must fit again.
    Any,
    /// All, and most of the segments that other writes leave free: the write frees as much as it takes.
    Exchange,
}

/// Keeps a shard's [`RecordTable`], and all else that the shard allocates, within its budget.
pub(crate) struct ShardMemory {
    budget: Budget,
    /// False under `-M`.
    evicts: bool,
    /// The bytes outside the table that stay when all entries are gone.
    fixed_bytes: usize,
    /// The bytes of the ghost queue and the watermarks.
    resizable_bytes: usize,
    /// The bytes of the largest record that was ever in the log.
    largest: usize,
    /// With eviction off, the bytes by which touches can still enlarge the items.
    touch_reserve: usize,
}

impl ShardMemory {
    /// Takes a small initial budget from the account.
    pub(super) fn new(
        table: &RecordTable,
        budget: Budget,
        evicts: bool,
        fixed_bytes: usize,
        resizable_bytes: usize,
    ) -> Self {
        let mut memory = Self { budget, evicts, fixed_bytes, resizable_bytes, largest: 0, touch_reserve: 0 };
        memory.take_initial_budget(table);
        memory
    }

    #[inline(always)]
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn evicts(&self) -> bool {
        self.evicts
    }

    /// Returns the shard's equal share of the limit.
    #[inline(always)]
    pub(crate) fn share(&self) -> usize {
        self.budget.share()
    }

    #[inline(always)]
    pub(super) fn fixed_bytes(&self) -> usize {
        self.fixed_bytes
    }

    /// Accounts for an allocation outside the table that has changed its size.
    pub(super) fn resize_fixed(&mut self, old_bytes: usize, new_bytes: usize) {
        debug_assert!(self.fixed_bytes >= old_bytes, "only what was charged is returned");
        self.fixed_bytes = self.fixed_bytes + new_bytes - old_bytes;
    }

    #[inline(always)]
    pub(super) fn set_resizable_bytes(&mut self, bytes: usize) {
        self.resizable_bytes = bytes;
    }

    /// Widens the [unit](ShardMemory::unit) of the slack for a record of `len` bytes.
    #[inline(always)]
    pub(super) fn note_record_len(&mut self, len: usize) {
        self.largest = self.largest.max(len);
    }

    /// Returns the bytes of everything that the limit covers.
    pub(crate) fn used(&self, table: &RecordTable) -> usize {
        self.overhead(table) + table.segments().bytes() + table.larges().bytes()
    }

    /// Returns the bytes in use apart from records and large values.
    pub(super) fn overhead(&self, table: &RecordTable) -> usize {
        self.fixed_bytes + table.overhead() + self.resizable_bytes
    }

    /// Returns the bytes that remain in use after dropping everything that may be dropped.
    pub(crate) fn min_bytes(&self, table: &RecordTable) -> usize {
        if self.evicts {
            return self.fixed_bytes;
        }

        let live: usize = table.logs().all().map(|log| log.live()).sum();
        let rounding = (table.logs().all().count() + SLACK_SEGMENTS) * table.segments().size();
        // `rounding` allows for the slack and a partly used segment per log. `live / 128` is a further margin.
        self.overhead(table) + table.larges().bytes() + live + live / 128 + rounding
    }

    /// Returns whether `Shard::shrink_towards` can reach this share with some headroom, not counting large values.
    pub(crate) fn can_fit(&self, table: &RecordTable, share: usize) -> bool {
        if self.evicts {
            self.fixed_bytes < share - share / 8
        } else {
            self.min_bytes(table) - table.larges().weights() <= share
        }
    }

    /// Returns the unit of slack and reserve: a segment, or the largest record so far, which a move may have to copy.
    pub(super) fn unit(&self, table: &RecordTable) -> usize {
        table.segments().size().max(self.largest)
    }

    /// Returns the bytes that are free, or will be once a tail or head reaches the end of its segment, less `extra`.
    #[inline(always)]
    pub(super) fn slack(&self, table: &RecordTable, extra: usize) -> usize {
        let size = table.segments().size();
        let heads_and_tails = table.logs().sum_except_light(|log| log.slack(table.segments()));
        // With many queues, the unused parts are rarely in the queue that needs them.
        let heads_and_tails = if table.has_one_pool() { heads_and_tails } else { heads_and_tails.min(2 * size) };

        let unmapped = self.budget.bytes().saturating_sub(self.used(table) + extra) / size * size;
        table.segments().free() * size + unmapped + heads_and_tails
    }

    /// Returns the bytes that are kept available for moving and for changing records.
    pub(super) fn headroom(&self, table: &RecordTable) -> usize {
        let for_changes = if self.evicts { 0 } else { self.reserve_for_changes(table) };
        SLACK_SEGMENTS * self.unit(table) + table.segments().size() + for_changes
    }

    /// Returns whether a write fits without an eviction in this shard or another. It adds `len` bytes to the log, and
    /// `large` bytes outside it.
    pub(super) fn has_free_memory_for(&self, table: &RecordTable, len: usize, large: usize) -> bool {
        let size = table.segments().size();
        let unclaimed = self.budget.free_up_to(self.budget.share() + table.larges().weights() + large);
        self.slack(table, 0) + unclaimed / size * size > SLACK_SEGMENTS * self.unit(table) + len + large
    }

    /// Returns whether a segment has an expiry histogram, or there is memory for one.
    pub(super) fn can_track_expiry(&self, table: &RecordTable, number: u32) -> bool {
        let has_histogram = table.segments().get(number).expiries().is_some();
        has_histogram || table.segments().free() > 0 || self.used(table) + EXPIRIES_BYTES <= self.budget.bytes()
    }

    /// Returns whether a head of `len` bytes fits into a queue without eviction. May allocate a segment.
    pub(super) fn has_space_in(&mut self, table: &mut RecordTable, queue: Queue, len: usize) -> bool {
        if table.can_move_to(queue, len) {
            return true;
        }

        let has_new_segment = self.try_reserve(table, table.segments().cost_of_next()) && table.map();
        debug_assert!(!has_new_segment || self.used(table) <= self.budget.bytes(), "the budget covers a new segment");
        has_new_segment && table.can_move_to(queue, len)
    }

    fn take_initial_budget(&mut self, table: &RecordTable) {
        self.budget.grow_to(self.used(table).min(self.budget.share()));
        self.try_reserve(table, 2 * STEP_SEGMENTS * table.segments().size());
    }

    /// Returns whether `bytes` more fit into the budget, which it grows from the account's free memory if necessary.
    pub(super) fn try_reserve(&mut self, table: &RecordTable, bytes: usize) -> bool {
        let needed = self.used(table) + bytes;
        if needed > self.budget.bytes() && needed <= self.budget.share() + table.larges().weights() {
            self.budget.grow_to(needed);
        }
        needed <= self.budget.bytes()
    }

    /// Unmaps free segments to pay for a list or table that has grown beyond the budget.
    pub(super) fn unmap_excess(&mut self, table: &mut RecordTable) {
        while self.used(table) > self.budget.bytes() && table.unmap() {}
    }

    /// Returns to the account the budget that the shard will not need soon.
    pub(super) fn trim_budget(&mut self, table: &RecordTable) {
        let step = STEP_SEGMENTS * table.segments().size();
        let kept = self.used(table) + self.headroom(table) + step;
        if self.budget.bytes() > kept + step {
            self.budget.lower_to(kept);
        }
    }

    /// Lowers the budget towards `budget`, but not below what is in use.
    pub(super) fn lower_budget(&mut self, table: &RecordTable, budget: usize) {
        self.budget.lower_to(budget.max(self.used(table)));
    }

    /// Sets the shard's share of a new limit. Until a lower one is enforced, writes cannot grow the shard beyond its
    /// current use.
    pub(crate) fn set_share(&mut self, table: &mut RecordTable, share: usize) {
        table.prepare_for(share);
        self.budget.set_share(share);
        self.lower_budget(table, share);
    }

    /// Changes the memory outside the table that this shard pays for. The budget follows as far as the account has
    /// free memory, also beyond the share, which large values may have exceeded already.
    pub(crate) fn charge_external(&mut self, table: &RecordTable, old_bytes: usize, new_bytes: usize) {
        self.resize_fixed(old_bytes, new_bytes);
        self.budget.grow_to(self.used(table));
    }

    /// Splits one table of a crowded index. Returns false if none is to be split.
    pub(crate) fn split_index(&mut self, table: &mut RecordTable) -> bool {
        let before = table.index().fixed_bytes();
        if !table.split_index(self.budget.share()) {
            return false;
        }

        self.fixed_bytes += table.index().fixed_bytes() - before;
        self.try_reserve(table, 0);
        self.unmap_excess(table);
        true
    }

    /// Returns whether the shard has overdrawn the memory account since the last call.
    #[inline]
    pub(crate) fn take_debt(&mut self) -> bool {
        self.budget.take_debt()
    }

    /// Frees empty segments, up to [`RELEASED_BYTES_MAX`], and returns all unused budget except the headroom.
    pub(crate) fn release_unused(&mut self, table: &mut RecordTable) {
        let size = table.segments().size();
        let slack_segments = SLACK_SEGMENTS * self.unit(table) / size;
        let free_max = slack_segments + RELEASED_BYTES_MAX / size;

        // Skipping the garbage at a queue's tail frees the segments that hold nothing else.
        for queue in table.item_queues() {
            while table.segments().free() < free_max && matches!(table.tail(queue), Tail::Garbage(_)) {}
        }

        for _ in slack_segments..table.segments().free().min(free_max) {
            table.unmap();
        }

        self.lower_budget(table, self.used(table) + self.headroom(table));
    }

    /// Returns the large values that were removed, for the caller to drop after it has released the lock.
    #[inline]
    pub(crate) fn take_freed(&mut self, table: &mut RecordTable) -> Option<Vec<Bytes>> {
        let freed = table.take_freed();
        if freed.is_some() {
            self.trim_budget(table);
        }
        freed
    }

    /// Allocates or deallocates free segments. Returns whether the write has its segments and `reserve` more, and the
    /// budget has `extra` bytes left.
    #[inline(always)]
    pub(super) fn provide_segments(
        &mut self,
        table: &mut RecordTable,
        need: &SpaceRequest,
        reserve: usize,
        extra: usize,
    ) -> bool {
        let needed = table.log(need.queue).segments_for(table.segments(), need.head_len, need.len) + reserve;

        // If the allocation fails, continue with the segments that exist.
        while table.segments().free() < needed
            && self.used(table) + extra + table.segments().cost_of_next() <= self.budget.bytes()
            && table.map()
        {}

        // Keep the reserve: without it, a large write could move no record, and would evict hot ones instead.
        let mut is_over_budget = self.used(table) + extra > self.budget.bytes();
        while is_over_budget && table.segments().free() > needed && table.unmap() {
            is_over_budget = self.used(table) + extra > self.budget.bytes();
        }

        table.segments().free() >= needed && !is_over_budget
    }

    /// Like [`ShardMemory::provide_segments`], but first grows the budget by what is missing, also beyond the share.
    /// So the saved items fit however unevenly they fall into the shards. Never overdraws the account.
    ///
    /// It leaves less free than the slack of a full store, which is a margin for what an earlier release stored.
    pub(super) fn provide_from_account(&mut self, table: &mut RecordTable, need: &SpaceRequest, extra: usize) -> bool {
        self.note_record_len(need.len);
        let needed = table.log(need.queue).segments_for(table.segments(), need.head_len, need.len) + RESERVE_SEGMENTS;
        let extra = extra + self.reserve_after_loading(table);

        while table.segments().free() < needed {
            let bytes = self.used(table) + extra + table.segments().cost_of_next();
            self.budget.grow_to(bytes);
            if bytes > self.budget.bytes() || !table.map() {
                return false;
            }
        }

        let bytes = self.used(table) + extra;
        if bytes > self.budget.bytes() {
            self.budget.grow_to(bytes);
        }
        self.provide_segments(table, need, RESERVE_SEGMENTS, extra)
    }

    /// Returns to the account all budget that [`ShardMemory::provide_from_account`] would not take.
    pub(crate) fn release_for_loading(&mut self, table: &mut RecordTable) {
        while table.segments().free() > RESERVE_SEGMENTS && table.unmap() {}

        let missing = (RESERVE_SEGMENTS - table.segments().free()) * table.segments().size();
        self.lower_budget(table, self.used(table) + missing + self.reserve_after_loading(table));
    }

    /// With eviction off, returns the part of the reserve that even a full replica has left: see [`Claim::Half`].
    fn reserve_after_loading(&self, table: &RecordTable) -> usize {
        if self.evicts { 0 } else { self.reserve_for_changes(table) - self.budget.share() / RESERVE_DIVISOR / 2 }
    }

    /// Grows the budget, as far as possible, to cover a write, `extra` bytes outside the log, and the headroom.
    #[inline]
    pub(super) fn grow_budget_for(&mut self, table: &RecordTable, need: &SpaceRequest, extra: usize) {
        // A full store of small values already has its share, and stops at this check.
        if self.budget.bytes() < self.budget.share() + table.larges().weights() + need.large {
            let needed = self.used(table) + extra + need.len + self.headroom(table);
            if needed > self.budget.bytes() {
                self.claim_budget(table, needed, need);
            }
        }
    }

    /// Grows the budget towards `needed` bytes. If the memory account has too little, overdraws it by what the shard is
    /// entitled to. Other shards then shrink to repay that debt.
    #[cold]
    fn claim_budget(&mut self, table: &RecordTable, needed: usize, need: &SpaceRequest) {
        let needed = needed + STEP_SEGMENTS * table.segments().size();
        let target = needed.min(self.budget.share() + table.larges().weights() + need.large);
        self.budget.grow_to(target);
        if !self.evicts || self.budget.bytes() >= target {
            return;
        }

        // No other shard must evict for a write that fits here.
        if self.slack(table, 0) > SLACK_SEGMENTS * self.unit(table) + need.len + need.large {
            return;
        }

        let minimum = self.overhead(table) + need.extra + need.large + need.len + self.headroom(table);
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

    /// Whether there is memory for the expiry histograms that the segments of a run may need after its records moved.
    pub(super) fn can_track_expiries_of(&self, table: &RecordTable, run: &Run) -> bool {
        let segments = table.segments();
        let lacking = run.numbers().iter().filter(|number| segments.get(**number).expiries().is_none()).count();
        let bytes = if lacking == run.numbers().len() { 0 } else { lacking * EXPIRIES_BYTES };
        self.used(table) + bytes <= self.budget.bytes() + segments.free() * segments.size() || bytes == 0
    }

    /// Adds to the reserve what a touch can add to a record that was just written.
    #[inline(always)]
    pub(super) fn take_touch_reserve(&mut self, table: &RecordTable, addr: Addr) {
        if !self.evicts {
            self.touch_reserve += touch_growth(table, addr);
        }
    }

    /// Undoes [`ShardMemory::take_touch_reserve`] for a record that is about to be removed or overwritten.
    #[inline(always)]
    pub(super) fn release_touch_reserve(&mut self, table: &RecordTable, addr: Addr) {
        if !self.evicts {
            self.touch_reserve -= touch_growth(table, addr);
        }
    }

    fn reserve_for_changes(&self, table: &RecordTable) -> usize {
        let share = self.budget.share();
        share / RESERVE_DIVISOR + self.touch_reserve + table.segments().missing_expiries_bytes(share)
    }

    /// With eviction off, whether a write leaves the part of the reserve that it may not claim.
    pub(super) fn leaves_reserve(&self, table: &RecordTable, need: &SpaceRequest, extra: usize) -> bool {
        let closed = match need.claim {
            Claim::Nothing => self.headroom(table),
            Claim::Half => self.headroom(table) - self.budget.share() / RESERVE_DIVISOR / 2,
            Claim::Any | Claim::Exchange => return true,
        };

        let held = self.used(table) - table.segments().free() * table.segments().size();
        let heads_and_tails: usize = table.logs().all().map(|log| log.slack(table.segments())).sum();
        held + extra + need.len + closed <= self.budget.bytes() + table.garbage() + heads_and_tails
    }
}

#[cold]
fn touch_growth(table: &RecordTable, addr: Addr) -> usize {
    let record = table.record(addr);
    if record.is_tombstone() { 0 } else { record.touch_growth() }
}
