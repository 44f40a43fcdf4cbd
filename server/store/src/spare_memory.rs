//! Limits the memory in the idle buffers of all threads together.
//!
//! Each thread has several pools of buffers. With only a limit for each pool, their sum would grow with the number of
//! threads, and an equal part for each would be too small for the few threads that are busy. So a pool keeps a little
//! on its own account, and claims a [`SpareQuota`] for more from one budget. It claims in steps, so most buffers
//! return to their pool without an atomic operation.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What each pool may keep without a claim: enough for the buffer of an ordinary request or reply.
const UNCLAIMED_BYTES: usize = 32 << 10;

/// A quota grows by multiples of this.
const STEP_BYTES: usize = 64 << 10;

/// It has no limit in a process that runs no node.
static BUDGET: Budget = Budget::new(usize::MAX);

/// Sets the most bytes that the pools of this process claim together.
pub fn size_for_node(budget_bytes: usize) {
    BUDGET.limit_bytes.store(budget_bytes, Ordering::Relaxed);
}

#[derive(Debug)]
struct Budget {
    claimed_bytes: AtomicUsize,
    limit_bytes: AtomicUsize,
}

impl Budget {
    const fn new(limit_bytes: usize) -> Self {
        Self { claimed_bytes: AtomicUsize::new(0), limit_bytes: AtomicUsize::new(limit_bytes) }
    }

    fn try_claim(&self, bytes: usize) -> bool {
        let limit = self.limit_bytes.load(Ordering::Relaxed);
        let add = |claimed: usize| claimed.checked_add(bytes).filter(|sum| *sum <= limit);
        self.claimed_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }
}

/// The bytes that one pool may keep. Dropping it returns them to the budget.
#[derive(Debug)]
pub struct SpareQuota {
    budget: &'static Budget,
    /// What the pool may keep now: `unclaimed_bytes` and what it has claimed.
    bytes: Cell<usize>,
    unclaimed_bytes: usize,
    bytes_max: usize,
}

impl SpareQuota {
    /// Creates the quota of a pool that never keeps more than `bytes_max`.
    pub const fn new(bytes_max: usize) -> Self {
        Self::of(&BUDGET, bytes_max)
    }

    /// Creates the quota of a pool that may always keep `bytes`. A process must have few of those.
    pub(crate) const fn outside_budget(bytes: usize) -> Self {
        Self { budget: &BUDGET, bytes: Cell::new(bytes), unclaimed_bytes: bytes, bytes_max: bytes }
    }

    const fn of(budget: &'static Budget, bytes_max: usize) -> Self {
        let unclaimed_bytes = if bytes_max < UNCLAIMED_BYTES { bytes_max } else { UNCLAIMED_BYTES };
        Self { budget, bytes: Cell::new(unclaimed_bytes), unclaimed_bytes, bytes_max }
    }

    /// Whether the pool may keep `bytes` in all. The quota grows if it must, and if the budget allows.
    #[inline(always)]
    pub fn allows(&self, bytes: usize) -> bool {
        bytes <= self.bytes.get() || self.try_grow(bytes)
    }

    #[cold]
    fn try_grow(&self, bytes: usize) -> bool {
        if bytes > self.bytes_max {
            return false;
        }

        let grown = bytes.next_multiple_of(STEP_BYTES).min(self.bytes_max);
        let is_claimed = self.budget.try_claim(grown - self.bytes.get());
        if is_claimed {
            self.bytes.set(grown);
        }
        is_claimed
    }

    /// Returns to the budget what a pool that keeps `bytes` does not need.
    pub fn shrink_to(&self, bytes: usize) {
        let kept = bytes.clamp(self.unclaimed_bytes, self.bytes.get());
        let returned = self.bytes.replace(kept) - kept;
        self.budget.claimed_bytes.fetch_sub(returned, Ordering::Relaxed);
    }
}

impl Drop for SpareQuota {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn pools_share_the_budget_and_each_keeps_a_little_without_it() {
        static SHARED: Budget = Budget::new(10 * MIB);
        let quotas: Vec<SpareQuota> = (0..64).map(|_| SpareQuota::of(&SHARED, 4 * MIB)).collect();

        assert!(!quotas[0].allows(4 * MIB + 1), "a pool has a limit of its own");
        assert_eq!(quotas.iter().filter(|quota| quota.allows(4 * MIB)).count(), 2);
        assert!(quotas.iter().all(|quota| quota.allows(UNCLAIMED_BYTES)));
    }

    #[test]
    fn what_one_pool_returns_another_can_claim() {
        static SHARED: Budget = Budget::new(4 * MIB);
        let [first, second, third] = [(); 3].map(|()| SpareQuota::of(&SHARED, 4 * MIB));
        assert!(first.allows(4 * MIB) && !second.allows(2 * MIB));

        first.shrink_to(MIB);
        assert!(second.allows(2 * MIB) && !third.allows(4 * MIB));

        drop((first, second));
        assert!(third.allows(4 * MIB));
    }
}
