//! How long a use keeps an item while the policy evicts by recency.
//!
//! An item that nobody uses lives for one *lifetime*: one pass through the small queue. A use earns the item the rounds
//! of the main queue that bring it to a target, counted from that use:
//!
//! | use | lifetimes under [`Eviction::Lru`] | memcached (`doc/new_lru.txt`) |
//! |---|---|---|
//! | the first read | 0.625 | nothing |
//! | a write | 1.0625, so that rounding seldom leaves less than 1 | the item starts as a new one |
//! | a further read | 1.56 to 3 | twice the age of the cold segment in the warm one, and then a pass through the cold |
//!
//! memcached limits its warm segment to 40 % of the memory, so that protected items do not take the time of new ones. A
//! log cannot move an item when it is read, so the limit works differently here: as the main queue grows, further reads
//! earn less, and its rounds get shorter. The numbers are fitted to memcached's survival rates in `tests/eviction`, and
//! to the hit ratios of recorded traces, which need the first read to count.
//!
//! The adaptive policy evicts by recency only after losses, with a full main queue that must make room quickly. So
//! there each use earns one lifetime.

use super::{Eviction, FREQUENCY_MAX, QueueKind, QueuePosition, QueueSizes};

/// One lifetime or one round, in fixed point.
pub(super) const UNIT: usize = 1 << 10;

/// The share of the memory at which the main queue is full: the limit of memcached's warm segment.
const MAIN_PERCENT_MAX: usize = 40;

/// What a further read earns with an empty main queue, and at least. The minimum rounds to two rounds for a new item.
const PROTECTED_MAX: usize = UNIT * 3;
const PROTECTED_MIN: usize = UNIT * 25 / 16;

/// The rounds of the main queue in a lifetime, while it is empty and once it is full. A frequency has two bits, so only
/// long rounds add up to a long protection.
const ROUNDS_MIN: usize = UNIT * 3 / 2;
const ROUNDS_MAX: usize = UNIT * FREQUENCY_MAX as usize;

/// What a client has done with an item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UseKind {
    /// The first read since the item was stored.
    FirstRead,
    /// Any later read.
    FurtherRead,
    /// A command that changes the item, or tries to.
    Write,
}

/// The present targets, in lifetimes, and the rounds of the main queue in one lifetime. All are in units of [`UNIT`].
#[derive(Clone, Debug)]
pub(super) struct Lifetimes {
    after_first_read: usize,
    after_further_read: usize,
    after_write: usize,
    rounds: usize,
}

impl Lifetimes {
    pub(super) const fn new(eviction: Eviction) -> Self {
        if eviction.is_adaptive() {
            Self { after_first_read: UNIT, after_further_read: UNIT, after_write: UNIT, rounds: ROUNDS_MAX }
        } else {
            Self {
                after_first_read: UNIT * 5 / 8,
                after_further_read: PROTECTED_MAX,
                after_write: UNIT * 17 / 16,
                rounds: ROUNDS_MIN,
            }
        }
    }

    pub(super) fn rounds(&self) -> usize {
        self.rounds
    }

    /// Adapts the protection to the size of the main queue.
    #[inline(always)]
    pub(super) fn limit_protection(&mut self, sizes: QueueSizes) {
        let main_max = (sizes.small + sizes.main) * MAIN_PERCENT_MAX / 100;
        let fullness = (sizes.main * UNIT / main_max.max(1)).min(UNIT);

        self.after_further_read = (PROTECTED_MAX - (PROTECTED_MAX - UNIT) * fullness / UNIT).max(PROTECTED_MIN);
        self.rounds = ROUNDS_MIN + (ROUNDS_MAX - ROUNDS_MIN) * fullness / UNIT;
    }

    /// Returns the rounds of the main queue that an item is owed after its present pass, to the nearest one.
    #[inline(always)]
    pub(super) fn rounds_earned(&self, kind: UseKind, queue: QueueKind, position: QueuePosition) -> u8 {
        let target = match kind {
            UseKind::FirstRead => self.after_first_read,
            UseKind::FurtherRead => self.after_further_read,
            UseKind::Write => self.after_write,
        };

        let rest_of_pass = UNIT.saturating_sub(position.age * UNIT / position.len.max(1));
        let rounds_of_pass = if queue == QueueKind::Small { self.rounds } else { UNIT };
        let owed = (target * self.rounds).saturating_sub(rest_of_pass * rounds_of_pass);
        ((owed + UNIT * UNIT / 2) / (UNIT * UNIT)) as u8
    }
}
