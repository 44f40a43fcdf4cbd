//! How shards divide the memory limit: each takes its budget from the shared pool, and returns what it does not need.
//!
//! A shard's budget grows with its contents. It may always grow to the shard's equal share. It may exceed that by the
//! size of its large values while the pool has free memory.

use std::sync::Arc;

use bytes::Bytes;

use super::config::StoreConfig;
use super::log::Tail;
use super::reserve::{SLACK_SEGMENTS, SpaceRequest};
use super::shard::Shard;
use super::shared_pool::SharedPool;

/// The step by which a budget grows and shrinks, in segments beyond the headroom, so that it rarely changes.
const STEP_SEGMENTS: usize = 4;

impl Shard {
    /// Creates one of `shards` equal shards, with a small initial budget from the pool.
    pub(super) fn with_initial_budget(config: &StoreConfig, shared_pool: &Arc<SharedPool>, shards: usize) -> Self {
        let mut shard = Self::new(config, shared_pool, shards);
        shard.budget = shard.shared_pool.take_free(shard.used().min(shard.share));
        shard.try_reserve(2 * STEP_SEGMENTS * shard.segments.size());
        shard
    }

    /// Grows the budget, as far as possible, to cover a write, `extra` bytes outside the log, and the headroom.
    #[inline]
    pub(super) fn grow_budget_for(&mut self, need: &SpaceRequest, extra: usize) {
        // A full store of small values already has its share, and stops at this check.
        if self.budget < self.share + self.large_bytes() + need.large {
            let needed = self.used() + extra + need.len + self.headroom();
            if needed > self.budget {
                self.claim_budget(needed, need);
            }
        }
    }

    /// Returns whether `bytes` more fit into the budget, which it grows from the pool's free memory if necessary.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let needed = self.used() + bytes;
        if needed > self.budget && needed <= self.share + self.large_bytes() {
            self.budget += self.shared_pool.take_free(needed - self.budget);
        }
        needed <= self.budget
    }

    /// Returns the large values that were removed, for the caller to drop after it has released the lock.
    #[inline]
    pub(super) fn take_freed(&mut self) -> Option<Vec<Bytes>> {
        let freed = self.larges.take_freed();
        if freed.is_some() {
            self.trim_budget();
        }
        freed
    }

    /// Returns to the pool the budget that the shard will not need soon.
    pub(super) fn trim_budget(&mut self) {
        let step = STEP_SEGMENTS * self.segments.size();
        let kept = self.used() + self.headroom() + step;
        if self.budget > kept + step {
            self.shared_pool.give(self.budget - kept);
            self.budget = kept;
        }
    }

    /// Lowers the budget, but not below what is in use.
    pub(super) fn lower_budget(&mut self, budget: usize) {
        let budget = budget.max(self.used());
        if budget < self.budget {
            self.shared_pool.give(self.budget - budget);
            self.budget = budget;
        }
    }

    /// Returns the bytes that are kept available for moving records.
    fn headroom(&self) -> usize {
        SLACK_SEGMENTS * self.unit() + self.segments.size()
    }

    /// Returns the bytes of large values, by which the budget may exceed the share if the pool has free memory.
    pub(super) fn large_bytes(&self) -> usize {
        self.larges.weights()
    }

    #[cold]
    fn claim_budget(&mut self, needed: usize, need: &SpaceRequest) {
        let needed = needed + STEP_SEGMENTS * self.segments.size();
        let limit_here = needed.min(self.share + self.large_bytes() + need.large);
        self.budget += self.shared_pool.take_free(limit_here.saturating_sub(self.budget));
        if !self.evicts || self.budget >= limit_here {
            return;
        }
        let minimum = self.overhead() + need.extra + need.large + need.len + self.headroom();
        let limit = self.shared_pool.limit_bytes();
        let own = if self.share == limit || minimum > limit / 2 {
            self.share
        } else if need.large > 0 && self.shared_pool.flag_shortage() {
            // Overdraw once, which makes all shards return their unused budget before this one evicts.
            limit_here
        } else {
            // A large value is stored even if the share has become smaller than it.
            self.share.max(minimum)
        };
        let entitled = limit_here.min(own);
        if entitled > self.budget {
            self.has_debt |= self.shared_pool.take(entitled - self.budget);
            self.budget = entitled;
        }
    }

    /// Frees empty segments and returns all unused budget except the headroom.
    pub(super) fn release_unused(&mut self) {
        for log in self.logs.of_items() {
            while matches!(log.tail(&mut self.segments), Tail::Garbage(_)) {}
        }
        while self.segments.free() * self.segments.size() > SLACK_SEGMENTS * self.unit() && self.segments.unmap() {}
        self.lower_budget(self.used() + self.headroom());
    }
}
