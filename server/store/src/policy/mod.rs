//! The eviction policy: which queue an item enters, what a use earns it, and which queue gives up its oldest item.
//!
//! It owns these decisions and what it has learned for them. It must not know segments, replicas, disks or keys. The
//! store and the estimate of the hit ratio each keep the queues and the ghost queue, and ask a [`Policy`].
//!
//! Items wait in FIFO queues, each with a *frequency* of two bits. At the tail of its queue, an item without frequency
//! is evicted, and any other is reinserted. The *ghost queue* remembers evicted keys. The same queues serve two modes:
//!
//! | | `Frequency` | `Recency` |
//! |---|---|---|
//! | for | items that clients store again after a miss | sessions, counters, locks: a miss is a loss |
//! | resembles | S3-FIFO | memcached's segmented LRU |
//! | small queue | a short probation, sized by `balance` and `demand` | the whole *lifetime* of an unused item |
//! | main queue | items that were used repeatedly | the time that uses have earned, in rounds (`pace`) |
//! | frequency | counts uses | the rounds that the last use has earned (`lifetime`) |
//!
//! S3-FIFO (Yang et al., "FIFO queues are all you need for cache eviction", SOSP'23) gains its hits by evicting new
//! items early, so that scans and one-time keys pass through a small part of the memory. That is right only if an early
//! eviction costs one refill, and a cache cannot tell: an application that has lost a session stores an empty one. So
//! [`Eviction::Lru`] keeps every item for about as long after its last use as memcached would. [`Eviction::Adaptive`]
//! counts uses, except while `losses` finds that clients lose evicted items.
//!
//! Three things are not in the paper. An item that was used once is reinserted in the small queue, which may therefore
//! be smaller. The ghost queue also remembers keys evicted from the main queue, which stay longer if they return. And
//! uses right after a write do not count. In both modes, `size_mix` gives tiny items a small queue of their own.

mod balance;
mod choice;
mod demand;
mod first_reads;
mod lifetime;
mod losses;
mod pace;
mod size_mix;
#[cfg(test)]
mod tests;

use self::balance::QueueBalance;
pub use self::balance::SMALL_QUEUE_DIVISOR;
pub use self::choice::Eviction;
pub use self::choice::PoolLayout;
use self::demand::QueueDemand;
use self::first_reads::FirstReads;
use self::lifetime::Lifetimes;
pub use self::lifetime::UseKind;
use self::losses::Losses;
use self::pace::Pace;
use self::size_mix::SizeMix;

/// The highest frequency: two bits, as in S3-FIFO.
pub const FREQUENCY_MAX: u8 = 3;

/// What a recovered item gets if it is among the newest: about a lifetime.
const RECOVERED_FREQUENCY: u8 = 2;

/// The unit of the copies that an item stands for. In a sample, it can stand for a fraction.
pub const ONE_COPY: u32 = 1 << 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Frequency,
    Recency,
}

/// One of the queues that a [`Policy`] manages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueueKind {
    /// The queue that new items enter.
    Small,
    /// The queue of items that have been used.
    Main,
    /// The small queue of items that are far smaller than the others.
    Light,
}

/// The queue that an item enters, and the frequency that it starts with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Destination {
    /// The queue that the item enters.
    pub queue: QueueKind,
    /// At most [`FREQUENCY_MAX`].
    pub frequency: u8,
}

/// What the ghost queue remembers of an evicted key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ghost {
    /// Whether the key was evicted from the main queue.
    pub was_in_main: bool,
    /// Whether [`Policy::on_miss_of_evicted`] was called for it.
    pub was_missed: bool,
}

/// An item that was not in memory before its write.
#[derive(Clone, Copy)]
pub struct NewItem {
    /// Its bytes in memory.
    pub size: usize,
    /// In units of [`ONE_COPY`].
    pub copies: u32,
    /// Set if its key was evicted recently.
    pub ghost: Option<Ghost>,
}

/// Where an item is in its queue, in any one unit.
#[derive(Clone, Copy)]
pub struct QueuePosition {
    /// Its distance from the head.
    pub age: usize,
    /// The tail's distance from the head.
    pub len: usize,
    /// Uses up to this age belong to the same job as the write, and predict little: the "correlated references" of
    /// LRU-K and 2Q. `None` if the queue is too short to tell, as with large values, whose bytes lie outside it.
    pub fresh_len: Option<usize>,
}

/// A read or a write of an item that is in a queue.
#[derive(Clone, Copy)]
pub struct ItemUse {
    /// The queue that the item is in.
    pub queue: QueueKind,
    /// Its frequency before this use.
    pub frequency: u8,
    /// Its place in the queue.
    pub position: QueuePosition,
    /// What the client has done.
    pub kind: UseKind,
}

/// The bytes in the queues.
#[derive(Clone, Copy)]
pub struct QueueSizes {
    /// The bytes in the small queue.
    pub small: usize,
    /// The bytes in the main queue.
    pub main: usize,
    /// The bytes in the light queue.
    pub light: usize,
    /// What all three may take.
    pub capacity: usize,
}

/// The policy of one set of queues.
#[derive(Clone, Debug)]
pub struct Policy {
    eviction: Eviction,
    mode: Mode,
    balance: QueueBalance,
    demand: QueueDemand,
    sizes: SizeMix,
    losses: Losses,
    lifetimes: Lifetimes,
    pace: Pace,
    first_reads: FirstReads,
}

impl Policy {
    /// Creates a policy that has learned nothing yet.
    pub const fn new(eviction: Eviction) -> Self {
        let mode = if eviction.is_adaptive() { Mode::Frequency } else { Mode::Recency };

        Self {
            eviction,
            mode,
            balance: QueueBalance::new(),
            demand: QueueDemand::new(),
            sizes: SizeMix::new(),
            losses: Losses::new(),
            lifetimes: Lifetimes::new(eviction),
            pace: Pace::new(mode),
            first_reads: FirstReads::new(),
        }
    }

    /// Whether misses can change its mode. Otherwise it need not be told of them.
    #[inline(always)]
    pub(crate) fn is_adaptive(&self) -> bool {
        self.eviction.is_adaptive()
    }

    /// Whether it evicts like LRU at the moment, because clients have lost items.
    pub(crate) fn protects_unused(&self) -> bool {
        self.is_adaptive() && self.mode == Mode::Recency
    }

    /// Counts a new item, and places it. The small and the main queue hold `items`, in a cache of `memory` bytes.
    #[inline(always)]
    pub fn admit(&mut self, item: NewItem, items: usize, memory: usize) -> Destination {
        if item.ghost.is_some_and(|ghost| ghost.was_missed) {
            self.losses.on_refill();
        }
        if self.sizes.admit(item, memory, self.mode) {
            self.losses.on_light_store();
            return Destination { queue: QueueKind::Light, frequency: 0 };
        }

        if self.is_adaptive() && self.losses.on_store(items) {
            self.choose_mode(items);
        }
        if let Some(ghost) = item.ghost
            && self.mode == Mode::Frequency
        {
            self.balance.on_return(ghost.was_in_main, items);
        }
        self.place(item.ghost)
    }

    /// Places an item that is not light, without counting it.
    #[inline(always)]
    pub(crate) fn place(&self, ghost: Option<Ghost>) -> Destination {
        match (self.mode, ghost) {
            // A key that was evicted from the main queue too early now survives one more round of that queue.
            (Mode::Frequency, Some(ghost)) => {
                Destination { queue: QueueKind::Main, frequency: ghost.was_in_main.into() }
            }
            (Mode::Frequency, None) | (Mode::Recency, _) => Destination { queue: QueueKind::Small, frequency: 0 },
        }
    }

    /// Whether a new item of this size would enter the light queue.
    pub(crate) fn is_light(&self, size: usize, memory: usize) -> bool {
        self.sizes.is_light(size, memory, self.mode)
    }

    /// Whether an item of this size is small enough for the light queue.
    pub(crate) fn has_light_size(&self, size: usize) -> bool {
        self.sizes.is_far_below_typical(size)
    }

    /// Lets the next light item in, because the light items before it were no scan.
    pub(crate) fn forgive_light_items(&mut self) {
        self.sizes.clear_debt();
    }

    /// Records a use, and returns the item's new frequency. It never falls.
    #[inline(always)]
    pub(crate) fn on_use(&mut self, item_use: ItemUse) -> u8 {
        if self.mode == Mode::Frequency {
            self.count_demand(item_use);
            return self.frequency_after_use(item_use);
        }

        let earned = self.frequency_after_use(item_use);
        let is_in_vain =
            earned > item_use.frequency && self.first_reads.is_last_use(item_use.kind == UseKind::FirstRead);
        if is_in_vain { item_use.frequency } else { earned }
    }

    /// Counts a use for the sizes of the queues.
    #[inline(always)]
    pub fn count_demand(&mut self, item_use: ItemUse) {
        let QueuePosition { age, fresh_len, .. } = item_use.position;
        if self.mode == Mode::Frequency && fresh_len.is_none_or(|fresh_len| age >= fresh_len) {
            self.demand.on_use(item_use.queue, item_use.position);
        }
    }

    /// Returns what a use earns, without learning from it.
    #[inline(always)]
    pub fn frequency_after_use(&self, item_use: ItemUse) -> u8 {
        let ItemUse { queue, frequency, position, kind } = item_use;
        let QueuePosition { age, len, fresh_len } = position;

        let earned = match (self.mode, queue) {
            (Mode::Recency, QueueKind::Light) => frequency + 1,
            (Mode::Recency, _) => self.lifetimes.rounds_earned(kind, queue, position),
            (Mode::Frequency, _) => {
                let grown = if queue == QueueKind::Small { self.balance.uncounted(len) } else { 0 };
                frequency + u8::from(age >= fresh_len.unwrap_or(0) + grown)
            }
        };
        earned.min(FREQUENCY_MAX).max(frequency)
    }

    /// Returns the frequency of an item that a client has touched, which memcached protects like one that was read.
    pub(crate) fn frequency_after_touch(&self, frequency: u8) -> u8 {
        if self.is_adaptive() { frequency } else { FREQUENCY_MAX }
    }

    /// Returns the frequency of an item that has lost its place in a recovery, and may now be next to the tail. It had
    /// this `frequency` at its source, and `newer_quarters` of the other items were written after it.
    pub(crate) fn frequency_after_recovery(&self, frequency: u8, newer_quarters: u8) -> u8 {
        if self.is_adaptive() {
            return frequency;
        }

        // If older items earned anything too, the order would be lost again at the next node's recovery.
        frequency.max(RECOVERED_FREQUENCY.saturating_sub(newer_quarters))
    }

    /// Returns the frequency that an item keeps when a write moves it to the head of its queue.
    pub(crate) fn frequency_after_rewrite(&self, queue: QueueKind, frequency: u8) -> u8 {
        // A whole lifetime lies ahead of it again.
        if self.mode == Mode::Recency && queue == QueueKind::Small { 0 } else { frequency }
    }

    /// Records a miss of a key that is in the ghost queue. It is a loss, unless the key is stored again soon.
    pub fn on_miss_of_evicted(&mut self) {
        self.losses.on_miss_of_evicted();
    }

    /// Records a miss of an evicted key that no store can make good, such as that of a counter.
    pub(crate) fn on_loss(&mut self) {
        self.losses.on_loss();
    }

    /// Takes back a miss of an evicted key that was no loss, although the key is not stored again.
    pub(crate) fn on_miss_made_good(&mut self) {
        self.losses.on_refill();
    }

    /// Returns the misses of evicted keys that may still be refilled.
    pub(crate) fn open_misses(&self) -> i64 {
        self.losses.open()
    }

    /// Records that the ghost queue has dropped a key that was missed, so that its refill would go unnoticed.
    pub(crate) fn on_miss_forgotten(&mut self) {
        self.losses.on_forgotten();
    }

    /// Records that the ghost queue may have dropped any of its keys, missed ones too.
    pub(crate) fn on_ghosts_dropped(&mut self) {
        self.losses.doubt_open_misses();
    }

    /// Returns about how many missed keys the ghost queue has.
    pub(crate) fn remembered_misses(&self) -> i64 {
        self.losses.remembered()
    }

    /// Records a miss of any other key.
    pub(crate) fn on_miss_of_unknown(&mut self) {
        self.losses.on_miss_of_unknown();
    }

    /// Returns the queue whose oldest item is next. It is empty only if all are.
    #[inline(always)]
    pub fn next_queue(&self, sizes: QueueSizes) -> QueueKind {
        let QueueSizes { small, main, light, capacity } = sizes;
        if light > 0 && (small + main == 0 || light > self.sizes.light_limit(small + main + light, self.mode)) {
            return QueueKind::Light;
        }

        let is_small_within_share = match self.mode {
            Mode::Frequency => small <= self.balance.small_bytes(capacity.saturating_sub(light)),
            Mode::Recency => small == 0,
        };
        if main > 0 && (is_small_within_share || self.pace.is_main_due()) { QueueKind::Main } else { QueueKind::Small }
    }

    /// Returns where the oldest item of a queue lives on, or `None` to evict it.
    #[inline(always)]
    pub fn reinsertion(&self, queue: QueueKind, frequency: u8) -> Option<Destination> {
        let again = Destination { queue, frequency: 0 };

        match (self.mode, queue, frequency) {
            (_, _, 0) => None,
            (Mode::Recency, QueueKind::Light, _) => Some(again),
            (Mode::Recency, QueueKind::Small, FREQUENCY_MAX) if self.is_adaptive() => Some(again),
            (Mode::Recency, _, _) | (_, QueueKind::Main, _) => {
                Some(Destination { queue: QueueKind::Main, frequency: frequency - 1 })
            }
            (Mode::Frequency, _, 1) => Some(again),
            (Mode::Frequency, _, _) => Some(Destination { queue: QueueKind::Main, frequency: 0 }),
        }
    }

    /// Records that the oldest `bytes` have left a queue, for whatever reason. `sizes` still include them.
    #[inline(always)]
    pub fn on_advance(&mut self, queue: QueueKind, bytes: usize, sizes: QueueSizes) {
        if !self.is_adaptive() {
            self.lifetimes.limit_protection(sizes);
        } else if self.demand.on_advance(bytes, sizes)
            && let Some(reserved) = self.demand.end_period(sizes)
        {
            self.balance.reserve(reserved, sizes.capacity.saturating_sub(sizes.light));
        }
        self.pace.on_advance(self.mode, queue, bytes, sizes, &self.lifetimes);
    }

    /// Records that an item of this size was evicted from a queue.
    #[inline(always)]
    pub fn on_eviction(&mut self, queue: QueueKind, size: usize) {
        // Returns of light items are not counted. If their evictions were, the main queue would seem to lose nothing
        // that returns, and would shrink to nothing.
        match queue {
            QueueKind::Small => self.balance.on_eviction(false),
            QueueKind::Main if !self.sizes.is_far_below_typical(size) => self.balance.on_eviction(true),
            QueueKind::Main | QueueKind::Light => {}
        }
    }

    /// Returns the bytes that the small queue may take of `total` while uses are counted.
    #[cfg(test)]
    pub(crate) fn small_bytes(&self, total: usize) -> usize {
        self.balance.small_bytes(total)
    }

    #[cold]
    fn choose_mode(&mut self, items: usize) {
        // Query tiers drop refills when their queue is full.
        let counts_missing_refills = self.eviction == Eviction::ImpliedAdaptive;
        let mode = if self.losses.end_period(items, counts_missing_refills) { Mode::Recency } else { Mode::Frequency };
        if mode != self.mode {
            self.mode = mode;
            self.pace = Pace::new(mode);
            self.first_reads = FirstReads::new();
        }
    }
}
