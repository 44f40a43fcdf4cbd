//! Keeps the small queue from shrinking while its memory serves far more reads than that of the main queue.
//!
//! `balance` learns from misses, so it acts only after hits were lost, and again after each start. But if popularity
//! follows age, the hits show it earlier: clients keep reading the small queue, and nobody reads the items that were
//! promoted for such reads. Letting the main queue grow would then replace useful items by useless ones.
//!
//! Only the older half of the main queue is compared, because the small queue grows at its expense. The newer half can
//! hold recent items that are still read, above all after the promotions of a cache that has just filled up.

use super::{QueueKind, QueuePosition, QueueSizes};

/// The queues are compared each time that the memory divided by this has left them.
const PERIODS_PER_MEMORY: usize = 32;

/// The small queue must have this many times the uses per byte of the main queue's older half. The store does not report
/// the uses of items with the highest frequency, so the main queue has more than are counted.
const ADVANTAGE_MIN: u128 = 8;

/// Fewer uses of a queue decide nothing.
const USES_MIN: u32 = 4;

/// A reserve outlasts this many periods in a row with too few uses, because searches of recent data can be rare.
const QUIET_PERIODS_MAX: u8 = 3;

/// The uses of each queue since the last decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueDemand {
    small_uses: u32,
    /// Only those in the older half.
    main_uses: u32,
    /// The main queue's bytes when the period began. Items that entered it later had less time to be used.
    main_bytes: usize,
    /// The bytes that have left the queues.
    advanced: usize,
    quiet_periods: u8,
}

impl QueueDemand {
    pub(super) const fn new() -> Self {
        Self { small_uses: 0, main_uses: 0, main_bytes: 0, advanced: 0, quiet_periods: 0 }
    }

    #[inline(always)]
    pub(super) fn on_use(&mut self, queue: QueueKind, position: QueuePosition) {
        match queue {
            QueueKind::Small => self.small_uses = self.small_uses.saturating_add(1),
            QueueKind::Main if position.age >= position.len / 2 => self.main_uses = self.main_uses.saturating_add(1),
            QueueKind::Main | QueueKind::Light => {}
        }
    }

    /// Records that bytes have left a queue, and returns whether that ends a period.
    #[inline(always)]
    pub(super) fn on_advance(&mut self, bytes: usize, sizes: QueueSizes) -> bool {
        self.advanced += bytes;
        self.advanced >= sizes.capacity / PERIODS_PER_MEMORY
    }

    /// Returns the bytes that the small queue is entitled to in the next period, whatever its usual share is. `None`
    /// leaves them as they are.
    #[cold]
    pub(super) fn end_period(&mut self, sizes: QueueSizes) -> Option<usize> {
        let is_quiet = self.small_uses.max(self.main_uses) < USES_MIN;
        if is_quiet && self.quiet_periods < QUIET_PERIODS_MAX {
            self.quiet_periods += 1;
            self.main_bytes = sizes.main;
            self.advanced = 0;
            return None;
        }

        let older_half_bytes = self.main_bytes / 2;
        let small_density = u128::from(self.small_uses) * older_half_bytes as u128;
        let main_density = u128::from(self.main_uses) * sizes.small as u128;
        let is_small_in_demand = self.small_uses >= USES_MIN && small_density > ADVANTAGE_MIN * main_density;

        *self = Self { main_bytes: sizes.main, ..Self::new() };

        Some(if is_small_in_demand { sizes.small + sizes.capacity / PERIODS_PER_MEMORY } else { 0 })
    }
}
