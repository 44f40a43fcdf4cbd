//! How shards divide the memory limit. Each takes its *budget*, the bytes that it may use, from a memory account, and
//! returns what it does not need. Its *share* is the limit divided by the number of shards.
//!
//! A budget grows with the shard's contents. Small values spread evenly over the shards. Large values are few, so one
//! shard may hold three times as much as another. A shard may therefore exceed its equal share by the size of its large
//! values while the account has free memory. It is always entitled to its share: if that is lent out, it overdraws the
//! account, and its thread then shrinks other shards until the debt is repaid.

use std::sync::Arc;

use crate::sync::{AtomicBool, AtomicUsize, Mutex, Ordering};

/// The memory that one shard may use. Every change goes through the account, so the budgets and the account's
/// balance always add up to the limit.
pub(crate) struct Budget {
    account: Arc<MemoryAccount>,
    bytes: usize,
    share: usize,
    has_debt: bool,
}

impl Budget {
    pub(crate) fn new(account: &Arc<MemoryAccount>, share: usize) -> Self {
        Self { account: Arc::clone(account), bytes: 0, share, has_debt: false }
    }

    pub(crate) fn account(&self) -> &MemoryAccount {
        &self.account
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the shard's equal share of the limit, to which the budget may always grow.
    pub(crate) fn share(&self) -> usize {
        self.share
    }

    pub(crate) fn set_share(&mut self, share: usize) {
        self.share = share;
    }

    /// Returns by how much it could grow towards `bytes` without taking what other shards have borrowed.
    pub(crate) fn free_up_to(&self, bytes: usize) -> usize {
        if bytes > self.bytes { (bytes - self.bytes).min(self.account.free()) } else { 0 }
    }

    /// Grows towards `bytes`, as far as the account has free memory.
    pub(crate) fn grow_to(&mut self, bytes: usize) {
        self.bytes += self.account.take_free(bytes.saturating_sub(self.bytes));
    }

    /// Grows to at least `bytes`, and overdraws the account if necessary.
    pub(crate) fn overdraw_to(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.has_debt |= self.account.take(bytes - self.bytes);
            self.bytes = bytes;
        }
    }

    pub(crate) fn lower_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.account.give(self.bytes - bytes);
            self.bytes = bytes;
        }
    }

    /// Returns whether the shard has overdrawn the account since the last call.
    #[inline]
    pub(crate) fn take_debt(&mut self) -> bool {
        std::mem::take(&mut self.has_debt)
    }
}

/// The memory that shards take their budgets from. Its lock is the innermost one, and is held for a few additions.
pub(crate) struct MemoryAccount {
    limit_bytes: AtomicUsize,
    balance: Mutex<Balance>,
    /// Whether a large value found too little memory since the shards last returned their unused budget.
    has_shortage: AtomicBool,
    /// The bytes of hot spare copies in all shards, as these have last reported them.
    hot_spare_bytes: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Balance {
    /// Bytes that are in no shard's budget.
    free: usize,
    /// Bytes by which the account is overdrawn.
    debt: usize,
    /// Bytes by which the budgets still exceed a lowered limit.
    excess: usize,
}

impl MemoryAccount {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let balance = Balance { free: limit_bytes, debt: 0, excess: 0 };
        Self {
            limit_bytes: AtomicUsize::new(limit_bytes),
            balance: Mutex::new(balance),
            has_shortage: AtomicBool::new(false),
            hot_spare_bytes: AtomicUsize::new(0),
        }
    }

    pub(crate) fn limit_bytes(&self) -> usize {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Changes the limit. After a reduction, returned memory pays off the excess before it can be taken again.
    pub(crate) fn set_limit(&self, limit_bytes: usize) {
        let mut balance = self.balance.lock();
        let before = self.limit_bytes.swap(limit_bytes, Ordering::Relaxed);

        if limit_bytes < before {
            let reduction = before - limit_bytes;
            let taken = balance.take_free(reduction);
            balance.excess += reduction - taken;
        } else {
            balance.give(limit_bytes - before);
        }
        debug_assert!(balance.is_valid(limit_bytes), "a new limit keeps the account balanced: {:?}", *balance);
    }

    /// Takes `bytes`, and overdraws the account if necessary. Returns whether it did.
    fn take(&self, bytes: usize) -> bool {
        let mut balance = self.balance.lock();
        let taken = balance.take_free(bytes);
        balance.debt += bytes - taken;
        taken < bytes
    }

    /// Takes up to `bytes` without overdrawing, and returns how many it took.
    fn take_free(&self, bytes: usize) -> usize {
        self.balance.lock().take_free(bytes)
    }

    /// Records that a large value found too little memory. Returns whether the flag was clear.
    pub(crate) fn flag_shortage(&self) -> bool {
        !self.has_shortage.swap(true, Ordering::Relaxed)
    }

    /// Returns whether a large value found too little memory since the last call.
    pub(crate) fn take_shortage(&self) -> bool {
        self.has_shortage.load(Ordering::Relaxed) && self.has_shortage.swap(false, Ordering::Relaxed)
    }

    /// Lets the next large value that finds too little memory flag a shortage again.
    pub(crate) fn clear_shortage(&self) {
        self.has_shortage.store(false, Ordering::Relaxed);
    }

    /// Replaces a shard's part of [`MemoryAccount::hot_spare_bytes`].
    pub(crate) fn report_hot_spares(&self, old_bytes: usize, new_bytes: usize) {
        self.hot_spare_bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
    }

    pub(crate) fn hot_spare_bytes(&self) -> usize {
        self.hot_spare_bytes.load(Ordering::Relaxed)
    }

    fn give(&self, bytes: usize) {
        let mut balance = self.balance.lock();
        balance.give(bytes);
        debug_assert!(balance.is_valid(self.limit_bytes()), "shards return only what they took: {:?}", *balance);
    }

    /// Returns the bytes that are in no shard's budget.
    pub(crate) fn free(&self) -> usize {
        self.balance.lock().free
    }

    pub(crate) fn debt(&self) -> usize {
        self.balance.lock().debt
    }

    pub(crate) fn excess(&self) -> usize {
        self.balance.lock().excess
    }
}

impl Balance {
    /// Takes up to `bytes` of the free memory, and returns how many it took.
    #[inline]
    fn take_free(&mut self, bytes: usize) -> usize {
        let taken = bytes.min(self.free);
        self.free -= taken;
        taken
    }

    /// Pays off the debt first and then the excess. The rest becomes free.
    fn give(&mut self, bytes: usize) {
        let for_debt = bytes.min(self.debt);
        self.debt -= for_debt;

        let for_excess = (bytes - for_debt).min(self.excess);
        self.excess -= for_excess;

        self.free += bytes - for_debt - for_excess;
    }

    /// Memory is free only when nothing is owed, and never more than the limit.
    fn is_valid(&self, limit_bytes: usize) -> bool {
        let owed = self.debt + self.excess;
        self.free <= limit_bytes && (self.free == 0 || owed == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_given_back_pays_what_is_owed_then_what_exceeds_the_limit() {
        let account = MemoryAccount::new(100);
        assert!(!account.take(70));
        assert_eq!((account.take_free(40), account.take_free(1)), (30, 0));
        assert!(account.take(20));
        account.set_limit(90);
        assert_eq!((account.debt(), account.excess()), (20, 10));
        account.give(25);
        assert_eq!((account.debt(), account.excess()), (0, 5));
        account.set_limit(100);
        assert_eq!((account.excess(), account.take_free(100), account.limit_bytes()), (0, 5, 100));
        account.give(100);
        account.set_limit(40);
        assert_eq!((account.excess(), account.take_free(100)), (0, 40));
    }
}
