//! Tells a leader's threads whether another thread has a change in flight, without a lock.

use std::sync::atomic::{AtomicU32, Ordering};

/// How many changes this node has ordered, and how many of them it has answered. While the two differ, a change is in
/// flight. Both wrap around.
#[derive(Debug, Default)]
pub(super) struct ChangeCounter {
    begun: AtomicU32,
    ended: AtomicU32,
}

impl ChangeCounter {
    #[inline]
    pub(super) fn begin(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
    }

    #[inline]
    pub(super) fn end(&self) {
        let ended_before = self.ended.fetch_add(1, Ordering::SeqCst);

        // The begun changes are read last, so other threads can only raise the difference.
        debug_assert!(
            self.begun.load(Ordering::SeqCst).wrapping_sub(ended_before) as i32 > 0,
            "a change ends only after it has begun"
        );
    }

    #[inline]
    pub(super) fn ended(&self) -> u32 {
        self.ended.load(Ordering::SeqCst)
    }

    /// Whether no change has been in flight since [`Self::ended`] returned this count.
    #[inline]
    pub(super) fn is_idle_since(&self, ended: u32) -> bool {
        self.begun.load(Ordering::SeqCst) == ended
    }
}
