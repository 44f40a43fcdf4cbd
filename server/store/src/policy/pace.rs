//! Keeps the main queue moving with the small one, so that its items age although nothing new enters it.

use super::lifetime::{Lifetimes, UNIT};
use super::{Mode, QueueKind, QueueSizes};

/// One round of the main queue, in the fixed point of the lag.
const ROUND: i64 = 1 << 30;

/// While uses are counted, the main queue makes at least one round for this many times the memory that passes through
/// the small queue. A long scan then leaves the hot items alone, and forgotten ones still go in the end.
const MEMORIES_PER_ROUND: usize = 16;

/// The main queue makes up for no more than this lag, so that it does not evict for long by itself.
const LAG_MAX: i64 = ROUND / 4;

/// A shorter queue counts as the memory divided by this. One of a few items would make whole rounds at once.
const QUEUE_MIN_DIVISOR: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct Pace {
    /// How far the main queue is behind. It can be one round ahead.
    lag: i64,
}

impl Pace {
    pub(super) const fn new(mode: Mode) -> Self {
        match mode {
            Mode::Frequency => Self { lag: -ROUND },
            Mode::Recency => Self { lag: 0 },
        }
    }

    #[inline(always)]
    pub(super) fn is_main_due(&self) -> bool {
        self.lag > 0
    }

    #[inline(always)]
    pub(super) fn on_advance(
        &mut self,
        mode: Mode,
        queue: QueueKind,
        bytes: usize,
        sizes: QueueSizes,
        lifetimes: &Lifetimes,
    ) {
        // An item has at most 2^30 bytes.
        let share_of =
            |total: usize| bytes as i64 * ROUND / total.max(sizes.capacity / QUEUE_MIN_DIVISOR).max(1) as i64;

        self.lag = match (queue, mode) {
            (QueueKind::Light, _) => return,
            // Its items are owed their time, however few they are.
            (QueueKind::Main, Mode::Recency) => {
                (self.lag - bytes as i64 * ROUND / sizes.main.max(1) as i64).max(-ROUND)
            }
            (QueueKind::Main, Mode::Frequency) => (self.lag - share_of(sizes.main)).max(-ROUND),
            (QueueKind::Small, _) if sizes.main == 0 => -ROUND,
            (QueueKind::Small, Mode::Frequency) => {
                (self.lag + share_of(MEMORIES_PER_ROUND * sizes.capacity)).min(LAG_MAX)
            }
            (QueueKind::Small, Mode::Recency) => {
                (self.lag + lifetimes.rounds() as i64 * share_of(sizes.small) / UNIT as i64).min(LAG_MAX)
            }
        };
    }
}
