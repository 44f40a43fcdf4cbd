//! A count that one thread writes and all threads read.

use std::sync::atomic::{AtomicU64, Ordering};

/// One counter. Only one thread may add to it, because it adds without a locked instruction: the counts of a second
/// thread could get lost. Any thread may read it.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one.
    #[inline]
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `count`.
    #[inline]
    pub fn add(&self, count: u64) {
        self.0.store(self.value() + count, Ordering::Relaxed);
    }

    /// The count.
    #[inline]
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn subtract(&self, count: u64) {
        self.0.store(self.value() - count, Ordering::Relaxed);
    }
}
