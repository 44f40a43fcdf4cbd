//! How shards share the whole of the memory limit: what each takes of it, gives back, and has others give back.
//!
//! A shard's budget grows with what it holds. As far as its equal share it may always grow; beyond that, with large values,
//! while there is memory that nobody holds. Must not know what is evicted, or why: `evict` does.

use std::sync::Arc;

use bytes::Bytes;

use super::config::StoreConfig;
use super::log::Tail;
use super::reserve::{SLACK_SEGMENTS, SpaceRequest};
use super::shard::Shard;
use super::shared_pool::SharedPool;

/// Segments, beside those that are kept free, that a budget grows and shrinks by: so that it seldom does.
const STEP_SEGMENTS: usize = 4;

impl Shard {
    /// One of `shards` equal shards of a store whose limit is that of its commons, with some room to begin with.
    pub(super) fn with_initial_budget(config: &StoreConfig, shared_pool: &Arc<SharedPool>, shards: usize) -> Self {
        let mut shard = Self::new(config, shared_pool, shards);
        shard.budget = shard.shared_pool.take_free(shard.used().min(shard.share));
        shard.try_reserve(2 * STEP_SEGMENTS * shard.segments.size());
        shard
    }

    /// Takes what a write needs, with `extra` bytes beside the log, and some room to work in, if the budget does not cover it
    /// and more can be had.
    #[inline]
    pub(super) fn grow_budget_for(&mut self, need: &SpaceRequest, extra: usize) {
        // A full store of small values has its share, and need not look further.
        if self.budget < self.share + self.large_bytes() + need.large {
            let needed = self.used() + extra + need.len + self.headroom();
            if needed > self.budget {
                self.claim_budget(needed, need);
            }
        }
    }

    /// Whether so many more bytes may be used, without anybody else giving way.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let needed = self.used() + bytes;
        if needed > self.budget && needed <= self.share + self.large_bytes() {
            self.budget += self.shared_pool.take_free(needed - self.budget);
        }
        needed <= self.budget
    }

    /// Large values that were removed, to be dropped when no lock is held.
    #[inline]
    pub(super) fn take_freed(&mut self) -> Option<Vec<Bytes>> {
        let freed = self.larges.take_freed();
        if freed.is_some() {
            self.trim_budget();
        }
        freed
    }

    /// Gives back what it will not need soon.
    pub(super) fn trim_budget(&mut self) {
        let step = STEP_SEGMENTS * self.segments.size();
        let kept = self.used() + self.headroom() + step;
        if self.budget > kept + step {
            self.shared_pool.give(self.budget - kept);
            self.budget = kept;
        }
    }

    /// Keeps to a lower budget, or to what is used, if that is more.
    pub(super) fn lower_budget(&mut self, budget: usize) {
        let budget = budget.max(self.used());
        if budget < self.budget {
            self.shared_pool.give(self.budget - budget);
            self.budget = budget;
        }
    }

    /// Bytes that are always to be had, beside those that are used, for records to be moved to.
    fn headroom(&self) -> usize {
        SLACK_SEGMENTS * self.unit() + self.segments.size()
    }

    /// Bytes of large values: by so much it may be above its share, if there is memory.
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
            // Before anything here goes for it, all are asked for what they do not use.
            limit_here
        } else {
            // A share may have become smaller than a large value, which has its room nevertheless.
            self.share.max(minimum)
        };
        let entitled = limit_here.min(own);
        if entitled > self.budget {
            self.has_debt |= self.shared_pool.take(entitled - self.budget);
            self.budget = entitled;
        }
    }

    /// Gives back all that holds nothing, but for room to work in.
    pub(super) fn release_unused(&mut self) {
        for log in self.logs.of_items() {
            while matches!(log.tail(&mut self.segments), Tail::Garbage(_)) {}
        }
        while self.segments.free() * self.segments.size() > SLACK_SEGMENTS * self.unit() && self.segments.unmap() {}
        self.lower_budget(self.used() + self.headroom());
    }
}
