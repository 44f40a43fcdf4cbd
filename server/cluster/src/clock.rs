//! The hybrid logical clock of a process. Its [`Stamp`]s order writes.
//!
//! It follows Kulkarni et al., "Logical Physical Clocks" (2014): a stamp is never below cluster time or below any stamp
//! seen, and is never issued twice. Callers pass the cluster time in.

use std::sync::atomic::{AtomicU64, Ordering};

use memring_protocol::entry::UnixMillis;
use memring_protocol::version::{SLOTS_MAX, Slot, Stamp};

/// The distance between two consecutive stamps of one node, whose number is in their lowest bits.
const STAMP_STEP: u64 = SLOTS_MAX as u64;

/// Issues strictly increasing stamps.
///
/// All threads share one word, although every write changes it. Stamps distinguish nodes but not threads, so two clocks
/// could give a key the same stamp twice. A flush also needs one latest stamp, above all earlier writes and below all
/// later ones. The word has its own cache line, so only writes contend for it.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct HybridClock {
    latest: AtomicU64,
}

impl HybridClock {
    /// A new stamp for `slot`: above every stamp made or seen, above `floor`, and not before `now`.
    pub fn stamp(&self, now: UnixMillis, slot: Slot, floor: Stamp) -> Stamp {
        self.reserve(now, slot, floor, 1)
    }

    /// Reserves `count` consecutive stamps, and returns the last one. [`stamp_before`] gives the others.
    #[inline]
    pub fn reserve(&self, now: UnixMillis, slot: Slot, floor: Stamp, count: usize) -> Stamp {
        let first = |latest: u64| Stamp(latest).max(floor).next(slot).max(Stamp::at(now.0, slot));
        let last = |latest: u64| first(latest).0 + (count as u64 - 1) * STAMP_STEP;

        let previous = self.latest.try_update(Ordering::AcqRel, Ordering::Relaxed, |latest| Some(last(latest)));
        Stamp(last(previous.expect("the update always gives a value")))
    }

    /// Advances the clock to `now`, and returns it. A thread that gets a later stamp sees all that the caller has done.
    pub fn fence(&self, now: UnixMillis) -> Stamp {
        let present = Stamp::end_of(now.0.saturating_sub(1));
        Stamp(self.latest.fetch_max(present.0, Ordering::AcqRel)).max(present)
    }

    /// Advances the clock to a stamp from another node.
    pub fn observe(&self, stamp: Stamp) {
        // An old stamp must not cost a locked instruction.
        if self.latest() < stamp {
            self.latest.fetch_max(stamp.0, Ordering::Relaxed);
        }
    }

    /// Forgets all stamps above `latest`. No entry or flush with such a stamp may be left, in this node or in its ring.
    pub fn rewind_to(&self, latest: Stamp) {
        self.latest.fetch_min(latest.0, Ordering::Relaxed);
    }

    /// The highest stamp made or seen.
    pub fn latest(&self) -> Stamp {
        Stamp(self.latest.load(Ordering::Relaxed))
    }
}

/// Returns the stamp that lies `places` before `last` in a run of [`HybridClock::reserve`].
pub fn stamp_before(last: Stamp, places: usize) -> Stamp {
    Stamp(last.0.saturating_sub(places as u64 * STAMP_STEP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_rise_above_time_floor_and_what_was_seen() {
        let (clock, slot) = (HybridClock::default(), Slot::new(5).unwrap());
        let now = UnixMillis(1_800_000_000_000);
        let first = clock.stamp(now, slot, Stamp::ZERO);
        assert_eq!(first.unix_ms(), now.0);
        let second = clock.stamp(UnixMillis(0), slot, Stamp::ZERO);
        assert!(second > first && second.slot() == slot);
        clock.observe(Stamp(second.0 + 5_000_000));
        assert!(clock.stamp(now, slot, Stamp::ZERO).0 > second.0 + 5_000_000);
        let floor = Stamp(clock.latest().0 + (1 << 40));
        assert!(clock.stamp(now, slot, floor) > floor);
    }

    #[test]
    fn reserved_stamps_lie_between_their_neighbours() {
        let (clock, slot) = (HybridClock::default(), Slot::new(5).unwrap());
        let reserve = |count| clock.reserve(UnixMillis(1_800_000_000_000), slot, Stamp::ZERO, count);

        let [before, last, after] = [1, 10, 1].map(reserve);
        assert_eq!((stamp_before(last, 9), last.next(slot)), (before.next(slot), after));
    }
}
