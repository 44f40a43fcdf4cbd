//! A shard's memory: what it uses, what it keeps free, and how its [`Budget`](crate::memory::Budget) follows.
//!
//! Moving a record needs free space, so some always stays free: the *slack*. Which records go when memory is short is
//! for `eviction` to decide.

use bytes::Bytes;

use super::Shard;
use crate::records::{EXPIRIES_BYTES, Queue, Tail};

/// The step by which a budget grows and shrinks, in segments beyond the headroom, so that it rarely changes.
pub(super) const STEP_SEGMENTS: usize = 4;

/// The space that is kept free, in units of [`Shard::unit`]. The unused parts of the segments at heads and tails count
/// towards it.
pub(super) const SLACK_SEGMENTS: usize = 5;

/// The most memory that a shard frees in one go for the large values of others.
const RELEASED_BYTES_MAX: usize = 4 << 20;

impl Shard {
    /// Returns the bytes of everything that the limit covers.
    pub(crate) fn used(&self) -> usize {
        self.overhead() + self.table.segments().bytes() + self.table.larges().bytes()
    }

    /// Returns the bytes in use apart from records and large values.
    pub(super) fn overhead(&self) -> usize {
        self.fixed_bytes + self.table.overhead() + self.ghost.bytes() + self.watermarks.bytes()
    }

    /// Returns the bytes that remain in use after dropping everything that may be dropped.
    pub(crate) fn min_bytes(&self) -> usize {
        if self.config.evict {
            return self.fixed_bytes;
        }

        let live: usize = self.table.logs().all().map(|log| log.live()).sum();
        let rounding = (self.table.logs().all().count() + SLACK_SEGMENTS) * self.table.segments().size();
        // `rounding` allows for the slack and a partly used segment per log. `live / 128` is a further margin.
        self.overhead() + self.table.larges().bytes() + live + live / 128 + rounding
    }

    /// Returns whether [`Shard::shrink_towards`] can reach this share with some headroom, not counting large values.
    pub(crate) fn can_fit(&self, share: usize) -> bool {
        if self.config.evict {
            self.fixed_bytes < share - share / 8
        } else {
            self.min_bytes() - self.table.larges().weights() <= share
        }
    }

    /// Returns the unit of slack and reserve: a segment, or the largest record so far, which a move may have to copy.
    pub(super) fn unit(&self) -> usize {
        self.table.segments().size().max(self.largest)
    }

    /// Returns the bytes that are free, or will be once a tail or head reaches the end of its segment, less `extra`.
    #[inline(always)]
    pub(super) fn slack(&self, extra: usize) -> usize {
        let size = self.table.segments().size();
        let heads_and_tails = self.table.logs().sum_except_light(|log| log.slack(self.table.segments()));
        // With many queues, the unused parts are rarely in the queue that needs them.
        let heads_and_tails = if self.table.has_one_pool() { heads_and_tails } else { heads_and_tails.min(2 * size) };

        let unmapped = self.budget.bytes().saturating_sub(self.used() + extra) / size * size;
        self.table.segments().free() * size + unmapped + heads_and_tails
    }

    /// Returns the bytes that are kept available for moving and for changing records.
    pub(super) fn headroom(&self) -> usize {
        let for_changes = if self.config.evict { 0 } else { self.reserve_for_changes() };
        SLACK_SEGMENTS * self.unit() + self.table.segments().size() + for_changes
    }

    /// Returns whether the shard's share has `len` bytes free beyond the slack.
    pub(super) fn has_free_memory_for(&self, len: usize) -> bool {
        self.slack(len) + self.budget.share().saturating_sub(self.budget.bytes()) > SLACK_SEGMENTS * self.unit()
    }

    /// Returns whether a segment has an expiry histogram, or there is memory for one.
    pub(super) fn can_track_expiry(&self, number: u32) -> bool {
        let has_histogram = self.table.segments().get(number).expiries().is_some();
        has_histogram || self.table.segments().free() > 0 || self.used() + EXPIRIES_BYTES <= self.budget.bytes()
    }

    /// Returns whether a head of `len` bytes fits into a queue without eviction. May allocate a segment.
    pub(super) fn has_space_in(&mut self, queue: Queue, len: usize) -> bool {
        if self.table.can_move_to(queue, len) {
            return true;
        }

        let has_new_segment = self.try_reserve(self.table.segments().cost_of_next()) && self.table.map();
        debug_assert!(!has_new_segment || self.used() <= self.budget.bytes(), "the budget covers a new segment");
        has_new_segment && self.table.can_move_to(queue, len)
    }

    pub(super) fn take_initial_budget(&mut self) {
        self.budget.grow_to(self.used().min(self.budget.share()));
        self.try_reserve(2 * STEP_SEGMENTS * self.table.segments().size());
    }

    /// Returns whether `bytes` more fit into the budget, which it grows from the account's free memory if necessary.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let needed = self.used() + bytes;
        if needed > self.budget.bytes() && needed <= self.budget.share() + self.table.larges().weights() {
            self.budget.grow_to(needed);
        }
        needed <= self.budget.bytes()
    }

    /// Unmaps free segments to pay for a list or table that has grown beyond the budget.
    pub(super) fn unmap_excess(&mut self) {
        while self.used() > self.budget.bytes() && self.table.unmap() {}
    }

    /// Returns to the account the budget that the shard will not need soon.
    pub(super) fn trim_budget(&mut self) {
        let step = STEP_SEGMENTS * self.table.segments().size();
        let kept = self.used() + self.headroom() + step;
        if self.budget.bytes() > kept + step {
            self.budget.lower_to(kept);
        }
    }

    /// Lowers the budget towards `budget`, but not below what is in use.
    pub(super) fn lower_budget(&mut self, budget: usize) {
        self.budget.lower_to(budget.max(self.used()));
    }

    /// Sets the shard's share of a new limit. Until a lower one is enforced, writes cannot grow the shard beyond its
    /// current use.
    pub(crate) fn set_share(&mut self, share: usize) {
        self.table.prepare_for(share);
        self.budget.set_share(share);
        self.lower_budget(share);
    }

    /// Changes the memory outside the store that this shard pays for. The budget follows as far as the account has
    /// free memory, also beyond the share, which large values may have exceeded already.
    pub(crate) fn charge_external(&mut self, old_bytes: usize, new_bytes: usize) {
        debug_assert!(self.fixed_bytes >= size_of::<Self>() + old_bytes, "only what was charged is returned");

        self.fixed_bytes = self.fixed_bytes + new_bytes - old_bytes;
        self.budget.grow_to(self.used());
    }

    /// Splits one table of a crowded index. Returns false if none is to be split.
    pub(crate) fn split_index(&mut self) -> bool {
        let before = self.table.index().fixed_bytes();
        if !self.table.split_index(self.budget.share()) {
            return false;
        }

        self.fixed_bytes += self.table.index().fixed_bytes() - before;
        self.try_reserve(0);
        self.unmap_excess();
        true
    }

    /// Returns whether the shard has overdrawn the memory account since the last call.
    #[inline]
    pub(crate) fn take_debt(&mut self) -> bool {
        self.budget.take_debt()
    }

    /// Frees empty segments, up to [`RELEASED_BYTES_MAX`], and returns all unused budget except the headroom.
    pub(crate) fn release_unused(&mut self) {
        let size = self.table.segments().size();
        let slack_segments = SLACK_SEGMENTS * self.unit() / size;
        let free_max = slack_segments + RELEASED_BYTES_MAX / size;

        // Skipping the garbage at a queue's tail frees the segments that hold nothing else.
        for queue in self.table.item_queues() {
            while self.table.segments().free() < free_max && matches!(self.table.tail(queue), Tail::Garbage(_)) {}
        }

        for _ in slack_segments..self.table.segments().free().min(free_max) {
            self.table.unmap();
        }

        self.lower_budget(self.used() + self.headroom());
    }

    /// Returns the large values that were removed, for the caller to drop after it has released the lock.
    #[inline]
    pub(crate) fn take_freed(&mut self) -> Option<Vec<Bytes>> {
        let freed = self.table.take_freed();
        if freed.is_some() {
            self.trim_budget();
        }
        freed
    }
}
