//! Notices that clients lose evicted items: they miss a key of the ghost queue, and do not store it again.
//!
//! A refill takes time, so some misses are always *open*. Those that stay open for a whole *period* count as lost, and
//! a later refill takes that back. A period goes on while a large batch of misses is being refilled.
//!
//! Each loss adds to a *level*, which falls steadily. While it is high, the policy protects unused items. So losses
//! settle at the rate at which the level falls, unless LRU has them too.
//!
//! Time is measured in *turnovers*: as many new items as the small and the main queue hold.

/// The periods of a turnover.
const PERIODS: usize = 32;

/// The fewest new items in a period. Among fewer, a batch of misses could have no key from the ghost queue.
const PERIOD_ITEMS_MIN: usize = 64;

/// One loss in the fixed point of the level.
const ONE_LOSS: i64 = 1 << 16;

/// In a turnover, the level falls by one loss for this many items. A kind of key that has a twentieth of the new items
/// then loses a hundredth of them.
const ITEMS_PER_LOSS: i64 = 2048;

/// A smaller cache counts as if it had this many items more, so that its level falls at all.
const EXTRA_ITEMS: i64 = 1024;

/// Even a tiny cache ignores this many losses.
const IGNORED_LOSSES: i64 = 2;

/// The most turnovers for which the level stays high after the last loss.
const HOLD_TURNOVERS: i64 = 16;

/// Of this many misses of keys that were never stored, the ghost queue mistakes less than one for an evicted key.
const MISSES_PER_MISTAKE: i64 = 1024;

#[derive(Clone, Debug)]
pub(super) struct Losses {
    level: i64,
    /// Misses of evicted keys that are neither refilled nor counted as lost. A late refill makes it negative.
    open: i64,
    /// The losses whose keys are still in the ghost queue.
    counted: i64,
    /// How many of the open misses may have left the ghost queue unseen. They do not count as lost.
    in_doubt: i64,
    /// The lowest value of `open` in this period.
    open_min: i64,
    /// The value of `stores` when `open_min` last fell.
    stores_at_min: usize,
    /// The new items and the misses of other keys in this period.
    stores: usize,
    unknown_misses: usize,
    /// The misses since the last store, and the most of this period: the size of a batch.
    misses_in_a_row: usize,
    batch: usize,
}

impl Losses {
    pub(super) const fn new() -> Self {
        Self {
            level: 0,
            open: 0,
            counted: 0,
            in_doubt: 0,
            open_min: 0,
            stores_at_min: 0,
            stores: 0,
            unknown_misses: 0,
            misses_in_a_row: 0,
            batch: 0,
        }
    }

    pub(super) fn on_miss_of_evicted(&mut self) {
        self.open += 1;
        self.extend_batch();
    }

    pub(super) fn on_loss(&mut self) {
        self.level += ONE_LOSS;
    }

    pub(super) fn on_miss_of_unknown(&mut self) {
        self.unknown_misses += 1;
        self.extend_batch();
    }

    fn extend_batch(&mut self) {
        self.misses_in_a_row += 1;
        self.batch = self.batch.max(self.misses_in_a_row);
    }

    pub(super) fn on_refill(&mut self) {
        self.open -= 1;
        if self.open < self.open_min {
            self.open_min = self.open;
            self.stores_at_min = self.stores;
        }
    }

    /// The ghost queue has dropped a missed key. Lost ones are the oldest. Any other was pushed out by the refills of a
    /// large batch, and is probably about to be stored too.
    pub(super) fn on_forgotten(&mut self) {
        if self.counted > 0 {
            self.counted -= 1;
        } else {
            self.on_refill();
        }
    }

    pub(super) fn doubt_open_misses(&mut self) {
        // A resize also duplicates keys. Their surplus refills push `open` below zero, and must not hide later misses.
        self.in_doubt = self.open - self.open_min.min(0);
    }

    pub(super) fn remembered(&self) -> i64 {
        self.open + self.counted
    }

    pub(super) fn open(&self) -> i64 {
        self.open
    }

    /// Counts a new item that takes next to no time of the others.
    pub(super) fn on_light_store(&mut self) {
        self.unknown_misses = self.unknown_misses.saturating_sub(1);
        self.misses_in_a_row = 0;
        self.batch = self.batch.saturating_sub(1);
    }

    /// Counts any other new item. Returns whether the period is over.
    #[inline(always)]
    pub(super) fn on_store(&mut self, items: usize) -> bool {
        self.stores += 1;
        self.misses_in_a_row = 0;

        let stores = self.stores - self.stores_at_min;
        stores > (items / PERIODS).max(PERIOD_ITEMS_MIN) && stores > self.batch.min(items)
    }

    /// Starts the next period. Returns whether the level is high.
    pub(super) fn end_period(&mut self, items: usize, counts_missing_refills: bool) -> bool {
        let excused = self.open_min.clamp(0, self.in_doubt);
        let lost = self.open_min - excused;
        let never_stored = self.unknown_misses.saturating_sub(self.stores) as i64;
        let mistakes = never_stored * ONE_LOSS / MISSES_PER_MISTAKE;

        let fall_per_turnover = (items as i64 + EXTRA_ITEMS) * ONE_LOSS / ITEMS_PER_LOSS;
        let threshold = IGNORED_LOSSES * ONE_LOSS + fall_per_turnover;
        let level_max = threshold + HOLD_TURNOVERS * fall_per_turnover;

        let fall = fall_per_turnover * self.stores as i64 / items.max(1) as i64;
        let missing_refills = if counts_missing_refills { lost * ONE_LOSS } else { 0 };
        let change = missing_refills - mistakes - fall;
        let level = (self.level + change).clamp(0, level_max);
        let open = self.open - self.open_min;
        let in_doubt = (self.in_doubt - excused).min(open);
        // A resize may drop the keys of losses unseen, so the count must not outlast the level.
        let counted = if level > 0 { (self.counted + lost).max(0) } else { 0 };
        *self = Self { level, open, counted, in_doubt, open_min: open, ..Self::new() };

        level > threshold
    }
}
