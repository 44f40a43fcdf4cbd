//! A hierarchical timing wheel (Varghese and Lauck, "Hashed and Hierarchical Timing Wheels", 1987).
//!
//! Cancellation is lazy. A timer's owner records its time, and an entry with another time is skipped; callers pass this
//! check as `is_live`. Each bucket counts its live timers. Most timers guard against rare events, so a bucket often has
//! none left: it is then emptied at once, and causes no wakeup.

use std::collections::VecDeque;

use memring_cluster::bit_set::BitSet;
use memring_cluster::now::Mono;
use memring_protocol::key::Partition;
use memring_protocol::version::Ballot;

use super::ops::OpId;

/// The owner of a timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Timer {
    Gather(OpId),
    Compare(OpId),
    Write(OpId),
    Fetch(OpId),
    LeaderWrite(OpId),
    Flush(OpId),
    Sum(OpId),
    List(OpId),
    Explain(OpId),
    StoreTask(OpId),
    Takeover(Partition, Ballot),
    Replay,
}

/// A bucket of the lowest level is 2^10 microseconds wide, about a millisecond.
const TICK_BITS: u32 = 10;

/// Each level has 64 buckets, one for each bit of a word. Each bucket is as wide as the whole level below.
const LEVEL_BITS: u32 = 6;
const BUCKETS: usize = 1 << LEVEL_BITS;

/// Three levels reach 65 milliseconds, 4 seconds and 4 minutes. Later timers wait in one more bucket.
const LEVELS: usize = 3;

/// The number of ticks that each level covers.
const LEVEL_0_TICKS: u64 = 1 << LEVEL_BITS;
const LEVEL_1_TICKS: u64 = LEVEL_0_TICKS << LEVEL_BITS;
const LEVEL_2_TICKS: u64 = LEVEL_1_TICKS << LEVEL_BITS;

/// The initial capacity of a bucket, so that no request pays for growing it.
const BUCKET_CAPACITY: usize = 16;

/// Cancelled entries are removed from a bucket with more than this many.
const SWEPT_ABOVE: usize = 32;

/// An empty bucket keeps the memory for this many entries, because the next burst will probably need it.
const KEPT_CAPACITY_MAX: usize = 16 * SWEPT_ABOVE;

/// One timer. It is live as long as its owner has recorded exactly this time.
#[derive(Clone, Copy, Debug)]
struct TimerEntry {
    at: Mono,
    timer: Timer,
}

/// Where a bucket is in the wheel.
#[derive(Clone, Copy)]
struct BucketId {
    level: usize,
    index: usize,
}

impl BucketId {
    /// The bucket for timers beyond all levels.
    const OVERFLOW: Self = Self { level: LEVELS, index: 0 };

    /// Its position in [`Timers::buckets`].
    #[inline]
    fn flat_index(self) -> usize {
        self.level * BUCKETS + self.index
    }
}

#[derive(Debug)]
struct Bucket {
    entries: Vec<TimerEntry>,
    /// An upper bound on the entries that are not cancelled.
    live: usize,
    /// No entry is due before this.
    earliest: Mono,
}

impl Bucket {
    fn is_mostly_cancelled(&self) -> bool {
        self.entries.len() >= SWEPT_ABOVE && self.live <= self.entries.len() / 2
    }

    fn new() -> Self {
        Self { entries: Vec::with_capacity(BUCKET_CAPACITY), live: 0, earliest: Mono(u64::MAX) }
    }

    /// Drops cancelled entries and counts the rest.
    fn sweep(&mut self, mut is_live: impl FnMut(Mono, Timer) -> bool) {
        self.entries.retain(|entry| is_live(entry.at, entry.timer));
        self.live = self.entries.len();
        self.earliest = self.entries.iter().map(|entry| entry.at).min().unwrap_or(Mono(u64::MAX));
    }

    fn clear(&mut self) {
        self.entries.clear();
        if self.entries.capacity() > KEPT_CAPACITY_MAX {
            self.entries = Vec::new();
        }

        self.live = 0;
        self.earliest = Mono(u64::MAX);
    }
}

#[derive(Debug)]
pub(crate) struct Timers {
    /// All timers up to this moment have gone off.
    past: Mono,
    /// The buckets of all levels, and one for later timers.
    buckets: Vec<Bucket>,
    /// The buckets of each level that are not empty.
    occupied: [BitSet; LEVELS + 1],
    /// Due timers that the caller has not taken yet.
    due: VecDeque<TimerEntry>,
    /// Always empty: the allocation of the last bucket that was processed.
    scratch: Vec<TimerEntry>,
    is_crowded: bool,
}

impl Timers {
    pub(crate) fn new() -> Self {
        let buckets = (0..=LEVELS * BUCKETS).map(|_| Bucket::new()).collect();
        Self {
            past: Mono(0),
            buckets,
            occupied: [BitSet::EMPTY; LEVELS + 1],
            due: VecDeque::new(),
            scratch: Vec::new(),
            is_crowded: false,
        }
    }

    /// Sets a timer and returns its time. A time in the past is moved forward, so that it fires in the next step.
    pub(crate) fn insert(&mut self, at: Mono, timer: Timer) -> Mono {
        let at = at.max(Mono(self.past.0.saturating_add(1)));
        let id = self.bucket_of(at);
        let bucket = &mut self.buckets[id.flat_index()];

        let must_grow = bucket.entries.len() == bucket.entries.capacity();
        self.is_crowded |= must_grow && bucket.is_mostly_cancelled();

        bucket.entries.push(TimerEntry { at, timer });
        bucket.live += 1;
        bucket.earliest = bucket.earliest.min(at);
        self.occupied[id.level].insert(id.index);
        at
    }

    /// Whether cancelled entries have made a bucket large. If so, call [`Timers::sweep`] before the next step.
    #[inline]
    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded
    }

    /// Drops the entries that are not live from the buckets that consist mostly of them.
    #[cold]
    pub(crate) fn sweep(&mut self, mut is_live: impl FnMut(Mono, Timer) -> bool) {
        self.is_crowded = false;

        for (number, bucket) in self.buckets.iter_mut().enumerate().filter(|(_, bucket)| bucket.is_mostly_cancelled()) {
            bucket.sweep(&mut is_live);
            bucket.entries.shrink_to(SWEPT_ABOVE.max(2 * bucket.live));
            if bucket.entries.is_empty() {
                self.occupied[number / BUCKETS].remove(number % BUCKETS);
            }
        }
    }

    /// Records that a timer with this time was cancelled.
    pub(crate) fn cancel(&mut self, at: Mono) {
        if at <= self.past {
            return;
        }

        let id = self.bucket_of(at);
        let bucket = &mut self.buckets[id.flat_index()];
        bucket.live = bucket.live.saturating_sub(1);
        if bucket.live == 0 {
            bucket.clear();
            self.occupied[id.level].remove(id.index);
        }
    }

    /// The next timer that is due by `now` and still counts: in order of time, then in the order of setting.
    pub(crate) fn pop_due(&mut self, now: Mono, mut is_live: impl FnMut(Mono, Timer) -> bool) -> Option<(Mono, Timer)> {
        if self.due.is_empty() && now > self.past {
            self.advance(now, &mut is_live);
        }

        while let Some(TimerEntry { at, timer }) = self.due.pop_front() {
            if is_live(at, timer) {
                return Some((at, timer));
            }
        }
        None
    }

    /// Returns a time no later than the first live timer. It can be too early if the first timer of a bucket was
    /// cancelled and others remain; advancing past that time removes it.
    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        if !self.due.is_empty() {
            return Some(self.past);
        }
        self.first().map(|id| self.buckets[id.flat_index()].earliest)
    }

    /// Returns the bucket for a future time.
    fn bucket_of(&self, at: Mono) -> BucketId {
        debug_assert!(at >= self.past, "the wheel has no bucket for the past");
        let tick = at.0 >> TICK_BITS;
        let past_tick = self.past.0 >> TICK_BITS;

        // The highest 6-bit digit in which the two ticks differ gives the level.
        let level = match tick ^ past_tick {
            0..LEVEL_0_TICKS => 0,
            LEVEL_0_TICKS..LEVEL_1_TICKS => 1,
            LEVEL_1_TICKS..LEVEL_2_TICKS => 2,
            _ => return BucketId::OVERFLOW,
        };

        let index = (tick >> (LEVEL_BITS * level as u32)) as usize % BUCKETS;
        BucketId { level, index }
    }

    /// The first bucket in time that is not empty. All of a lower level comes before all of a higher one.
    fn first(&self) -> Option<BucketId> {
        let level = self.occupied.iter().position(|buckets| !buckets.is_empty())?;
        Some(BucketId { level, index: self.occupied[level].first()? })
    }

    /// Returns the first and the last microsecond of a bucket.
    fn span(&self, id: BucketId) -> (Mono, Mono) {
        let width_bits = TICK_BITS + LEVEL_BITS * id.level as u32;
        let begins = if id.level == LEVELS {
            // The timers beyond all levels cascade when their first one is near.
            clear_low_bits(self.buckets[BucketId::OVERFLOW.flat_index()].earliest.0, width_bits)
        } else {
            let level_begins = clear_low_bits(self.past.0, width_bits + LEVEL_BITS);
            level_begins + ((id.index as u64) << width_bits)
        };

        let ends = begins | ((1 << width_bits) - 1);
        (Mono(begins), Mono(ends))
    }

    /// Advances to `now`: due timers are queued, and buckets that have begun cascade to lower levels.
    fn advance(&mut self, now: Mono, is_live: &mut impl FnMut(Mono, Timer) -> bool) {
        while let Some(id) = self.first() {
            let (begins, ends) = self.span(id);
            let bucket = &mut self.buckets[id.flat_index()];
            if begins > now || (id.level == 0 && bucket.earliest > now) {
                break;
            }

            // Take the live entries, and leave the allocation of `scratch` in the bucket.
            debug_assert!(self.scratch.is_empty(), "a timer in the scratch buffer would be lost");
            bucket.sweep(&mut *is_live);
            let entries = std::mem::replace(&mut bucket.entries, std::mem::take(&mut self.scratch));
            bucket.clear();
            self.occupied[id.level].remove(id.index);

            // Everything before this bucket is done, and on the lowest level everything up to now.
            let reached = if id.level == 0 { ends.min(now) } else { begins };
            self.past = self.past.max(reached);
            self.cascade(now, entries);
        }

        self.past = self.past.max(now);
    }

    /// Queues those of a bucket's entries that are due, and sets the others again.
    #[inline]
    fn cascade(&mut self, now: Mono, mut entries: Vec<TimerEntry>) {
        // Usually they are sorted: timers with the same timeout were set in this order.
        if !entries.is_sorted_by_key(|entry| entry.at) {
            entries.sort_by_key(|entry| entry.at);
        }

        for entry in entries.drain(..) {
            if entry.at <= now {
                self.due.push_back(entry);
            } else {
                self.insert(entry.at, entry.timer);
            }
        }

        if entries.capacity() <= KEPT_CAPACITY_MAX {
            self.scratch = entries;
        }
    }
}

/// Rounds down to a multiple of 2^`bits`.
#[inline]
fn clear_low_bits(value: u64, bits: u32) -> u64 {
    value >> bits << bits
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    /// Timers with their holders, and a set beside them that says what they ought to do.
    #[derive(Default)]
    struct World {
        timers: Option<Timers>,
        noted: BTreeMap<u64, Mono>,
        model: BTreeSet<(Mono, u64)>,
        now: Mono,
    }

    impl World {
        fn new() -> Self {
            Self { timers: Some(Timers::new()), ..Self::default() }
        }

        fn timers(&mut self) -> &mut Timers {
            self.timers.as_mut().expect("made with the world")
        }

        fn set(&mut self, id: u64, after: u64) {
            self.clear(id);
            let timers = self.timers.as_mut().expect("made with the world");
            let at = timers.insert(Mono(self.now.0 + after), Timer::Write(id));
            self.noted.insert(id, at);
            self.model.insert((at, id));

            // As in a worker, the owner has recorded its timer before a sweep.
            if timers.is_crowded() {
                timers.sweep(|at, timer| matches!(timer, Timer::Write(id) if self.noted.get(&id) == Some(&at)));
            }
        }

        fn clear(&mut self, id: u64) {
            if let Some(at) = self.noted.remove(&id) {
                self.timers().cancel(at);
                self.model.remove(&(at, id));
            }
        }

        /// What fires by `now`, in order.
        fn fire(&mut self, now: Mono) -> Vec<(Mono, u64)> {
            self.now = now;
            let mut fired = Vec::new();
            loop {
                let noted = &self.noted;
                let is_live = |at, timer| matches!(timer, Timer::Write(id) if noted.get(&id) == Some(&at));
                let timers = self.timers.as_mut().expect("made with the world");
                let Some((at, Timer::Write(id))) = timers.pop_due(now, is_live) else { return fired };
                self.noted.remove(&id);
                fired.push((at, id));
            }
        }

        fn entries(&mut self) -> usize {
            self.timers().buckets.iter().map(|bucket| bucket.entries.len()).sum()
        }
    }

    #[test]
    fn timers_of_one_moment_fire_as_they_were_set_however_far_it_was() {
        let mut world = World::new();
        let moment = 700_000_000;
        for id in (0..50).rev() {
            world.set(id, moment - world.now.0);
            world.fire(Mono(world.now.0 + moment / 51));
        }
        let fired: Vec<u64> = world.fire(Mono(moment)).into_iter().map(|(_, id)| id).collect();
        assert_eq!(fired, (0..50).rev().collect::<Vec<u64>>());
    }

    #[test]
    fn cancelled_timers_cause_no_wakeup_and_take_no_memory() {
        let mut world = World::new();
        for id in 0..100_000 {
            world.set(id, 100_000);
            world.now.0 += 7;
            if id >= 3 {
                world.clear(id - 3);
            }
            assert!(world.entries() <= 16 * SWEPT_ABOVE, "{} for three that stand", world.entries());
        }
        (99_997..100_000).for_each(|id| world.clear(id));
        assert_eq!((world.timers().next_deadline(), world.entries()), (None, 0));
    }

    #[test]
    fn a_bucket_that_was_swept_empty_hides_no_later_one() {
        let mut world = World::new();
        (0..SWEPT_ABOVE as u64 + 1).for_each(|id| world.set(id, 100_000));
        world.set(99, 90_000_000);
        // They are gone without a word, as those of a machine that was dropped.
        world.noted.retain(|id, _| *id == 99);
        let noted = &world.noted;
        let is_live = |at, timer| matches!(timer, Timer::Write(id) if noted.get(&id) == Some(&at));
        let timers = world.timers.as_mut().expect("made with the world");
        timers.buckets.iter_mut().for_each(|bucket| bucket.live = bucket.live.min(1));
        timers.sweep(is_live);
        assert_eq!(timers.next_deadline(), Some(Mono(90_000_000)));
    }

    #[test]
    fn a_timer_in_the_past_is_due_in_the_next_step() {
        let mut world = World::new();
        world.fire(Mono(5_000_000));
        world.timers().insert(Mono(3), Timer::Replay);
        assert_eq!(world.timers().pop_due(Mono(5_000_000), |_, _| true), None);
        assert_eq!(world.timers().next_deadline(), Some(Mono(5_000_001)));
        assert_eq!(world.timers().pop_due(Mono(5_000_001), |_, _| true), Some((Mono(5_000_001), Timer::Replay)));
    }

    proptest! {
        #[test]
        fn it_fires_what_a_sorted_set_would(
            steps in proptest::collection::vec((0..8_u8, 0..12_u64, 0..34_u32, any::<u64>()), 1..400),
        ) {
            let mut world = World::new();
            for (step, id, bits, random) in steps {
                let wait = random & ((1 << bits) - 1);
                match step {
                    0..=3 => world.set(id, wait),
                    4 | 5 => world.clear(id),
                    6 => {
                        let now = Mono(world.now.0 + wait);
                        let due: Vec<_> = world.model.range(..=(now, u64::MAX)).copied().collect();
                        let mut fired = world.fire(now);
                        prop_assert!(fired.is_sorted_by_key(|(at, _)| *at), "{:?}", fired);
                        fired.sort_unstable();
                        prop_assert_eq!(&fired, &due);
                        world.model.retain(|timer| !due.contains(timer));
                    }
                    _ => if let Some(deadline) = world.timers().next_deadline() {
                        let now = deadline.max(world.now);
                        let fired = world.fire(now);
                        world.model.retain(|timer| !fired.contains(timer));
                        let next = world.timers().next_deadline();
                        prop_assert!(next.is_none_or(|next| next > now), "a server would not sleep");
                    },
                }
                let (next, first) = (world.timers().next_deadline(), world.model.first().copied());
                prop_assert!(first.is_none_or(|(at, _)| next.is_some_and(|next| next <= at)), "{:?} {:?}", next, first);
            }
            let left: Vec<_> = world.model.iter().copied().collect();
            let mut fired = world.fire(Mono(1 << 40));
            fired.sort_unstable();
            prop_assert_eq!(fired, left);
            prop_assert_eq!(world.entries(), 0);
        }
    }
}
