//! Memory that no shard holds: what shards take as they fill, and give back when they need it no more.
//!
//! Small values come to every shard alike; large ones are few, and chance has some shards hold three times what others do.
//! So a shard may have more than its equal share for as long as nobody else wants it. To its share it is entitled at any
//! time: if that is lent already, more is taken than there is, and whoever took it has others give way
//! ([`super::Store`]'s `settle`). Must not know shards.

use super::sync::{AtomicBool, AtomicUsize, Mutex, Ordering};

/// See the top of the file. Locked last, and for a few additions.
pub(super) struct SharedPool {
    limit_bytes: AtomicUsize,
    balance: Mutex<Balance>,
    /// Whether a large value has found too little since all were last asked for what they do not use.
    has_shortage: AtomicBool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Balance {
    /// Bytes that nobody holds.
    free: usize,
    /// Bytes that were taken beyond what there is.
    debt: usize,
    /// Bytes by which a limit that was lowered is exceeded still.
    excess: usize,
}

impl SharedPool {
    pub(super) fn new(limit_bytes: usize) -> Self {
        let balance = Balance { free: limit_bytes, debt: 0, excess: 0 };
        Self {
            limit_bytes: AtomicUsize::new(limit_bytes),
            balance: Mutex::new(balance),
            has_shortage: AtomicBool::new(false),
        }
    }

    pub(super) fn limit_bytes(&self) -> usize {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Sets another limit. What is held above a lower one is given back first of all, before anybody can take it again.
    pub(super) fn set_limit(&self, limit_bytes: usize) {
        let mut balance = self.balance.lock();
        let before = self.limit_bytes.swap(limit_bytes, Ordering::Relaxed);
        if limit_bytes < before {
            let less = before - limit_bytes;
            let at_once = less.min(balance.free);
            balance.free -= at_once;
            balance.excess += less - at_once;
        } else {
            balance.give(limit_bytes - before);
        }
    }

    /// Takes so many bytes. Those beyond what there is are owed: true if there are any.
    pub(super) fn take(&self, bytes: usize) -> bool {
        let mut balance = self.balance.lock();
        let available = bytes.min(balance.free);
        balance.free -= available;
        balance.debt += bytes - available;
        available < bytes
    }

    /// Takes so many bytes, or what there is of them, and says how many.
    pub(super) fn take_free(&self, bytes: usize) -> usize {
        let mut balance = self.balance.lock();
        let available = bytes.min(balance.free);
        balance.free -= available;
        available
    }

    /// Notes that there is too little for a large value; whether that is so for the first time of late.
    pub(super) fn flag_shortage(&self) -> bool {
        !self.has_shortage.swap(true, Ordering::Relaxed)
    }

    /// Whether there was too little for a large value since the last call.
    pub(super) fn take_shortage(&self) -> bool {
        self.has_shortage.load(Ordering::Relaxed) && self.has_shortage.swap(false, Ordering::Relaxed)
    }

    pub(super) fn give(&self, bytes: usize) {
        self.balance.lock().give(bytes);
    }

    /// Bytes that were taken beyond what there is.
    pub(super) fn debt(&self) -> usize {
        self.balance.lock().debt
    }

    /// Bytes by which a limit that was lowered is exceeded still.
    pub(super) fn excess(&self) -> usize {
        self.balance.lock().excess
    }
}

impl Balance {
    fn give(&mut self, bytes: usize) {
        let debt = bytes.min(self.debt);
        let excess = (bytes - debt).min(self.excess);
        self.debt -= debt;
        self.excess -= excess;
        self.free += bytes - debt - excess;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_given_back_pays_what_is_owed_then_what_exceeds_the_limit() {
        let shared_pool = SharedPool::new(100);
        assert!(!shared_pool.take(70));
        assert_eq!((shared_pool.take_free(40), shared_pool.take_free(1)), (30, 0));
        assert!(shared_pool.take(20));
        shared_pool.set_limit(90);
        assert_eq!((shared_pool.debt(), shared_pool.excess()), (20, 10));
        shared_pool.give(25);
        assert_eq!((shared_pool.debt(), shared_pool.excess()), (0, 5));
        shared_pool.set_limit(100);
        assert_eq!((shared_pool.excess(), shared_pool.take_free(100), shared_pool.limit_bytes()), (0, 5, 100));
        shared_pool.give(100);
        shared_pool.set_limit(40);
        assert_eq!((shared_pool.excess(), shared_pool.take_free(100)), (0, 40));
    }
}
