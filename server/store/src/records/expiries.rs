//! A small histogram of when the bytes of one segment expire, so that background work scans only the segments with many
//! expired items. Seconds are cluster time.
//!
//! ```text
//! bucket      0      1      2      3      4       5        …  31               32
//! seconds     0…2    3      4…5    6…7    8…11    12…15    …  98,304…131,071   131,072… (beyond)
//! ```
//!
//! There are two buckets per *octave* (a doubling of the time), counted from the *base*: the time of the last
//! [`ExpiryHistogram::clear`]. Bytes are assumed to expire evenly within a bucket, so the error of
//! [`ExpiryHistogram::due`] is at most the bytes of the bucket that `now` is in, plus 64 for each non-empty bucket.
//! That is coarse when the base is long ago. After scanning a segment, the caller should therefore clear the histogram
//! and add the remaining records again, and must do so if [`ExpiryHistogram::needs_rebuild`].

/// Octaves from 2 seconds on, up to 2^17: a day and a half.
const OCTAVES: u32 = 16;

/// Two per octave, and one for everything that expires later.
const BUCKETS: usize = OCTAVES as usize * 2 + 1;

/// The last bucket: never due.
const BEYOND: usize = BUCKETS - 1;

/// Bytes per count. A count of 16 bits then covers 4 MiB, which is more than a segment holds.
const UNIT: i32 = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ExpiryHistogram {
    base_s: u32,
    /// The rounding remainder: bytes added but not counted yet. Negative if the counts were rounded up.
    rest: i16,
    /// The bytes of each bucket, in units of [`UNIT`]. Counts saturate.
    counts: [u16; BUCKETS],
}

impl ExpiryHistogram {
    pub(super) fn new(now_s: u32) -> Self {
        Self { base_s: now_s, rest: 0, counts: [0; BUCKETS] }
    }

    /// Empties the histogram and makes `now_s` its base.
    pub(super) fn clear(&mut self, now_s: u32) {
        *self = Self::new(now_s);
    }

    /// Adds bytes that expire at `at_s`, or at the base if that is later. Items without an expiry are not added.
    pub(super) fn add(&mut self, at_s: u32, bytes: u32) {
        let count = &mut self.counts[bucket_of(at_s.saturating_sub(self.base_s))];

        // The remainder carries over to the next item, whatever its bucket, so the sum stays right. But a non-empty
        // bucket never has a count of 0.
        let total = i32::from(self.rest).saturating_add_unsigned(bytes);
        let units_min = i32::from(*count == 0 && bytes > 0);
        let units = (total / UNIT).max(units_min);

        self.rest = (total - units * UNIT) as i16;
        *count = count.saturating_add(u16::try_from(units).unwrap_or(u16::MAX));
    }

    /// Estimates the bytes that have expired by now. The result is 0 before [`ExpiryHistogram::next`], and positive
    /// once a non-empty bucket has fully passed.
    pub(crate) fn due(&self, now_s: u32) -> u32 {
        let Some(age_s) = now_s.checked_sub(self.base_s) else { return 0 };
        let current = bucket_of(age_s);

        let passed_units: u32 = self.counts[..current].iter().map(|&count| u32::from(count)).sum();
        let passed_bytes = passed_units * UNIT as u32;
        if current == BEYOND {
            return passed_bytes;
        }

        let start_s = start_of(current);
        let width_s = u64::from(start_of(current + 1) - start_s);
        // An item that expires at a second is expired from the start of that second.
        let elapsed_s = u64::from(age_s - start_s + 1);
        let current_bytes = u64::from(self.counts[current]) * UNIT as u64;
        passed_bytes + (current_bytes * elapsed_s / width_s) as u32
    }

    /// Returns a second before which nothing expires, or `None` if the histogram is empty. Expired bytes stay in it
    /// until [`ExpiryHistogram::clear`].
    pub(crate) fn next(&self) -> Option<u32> {
        let first = self.counts.iter().position(|&count| count > 0)?;
        Some(self.base_s.saturating_add(start_of(first)))
    }

    /// Returns whether bytes beyond the last octave may have expired, which [`ExpiryHistogram::due`] does not report.
    /// The segment must then be scanned and the histogram rebuilt.
    pub(crate) fn needs_rebuild(&self, now_s: u32) -> bool {
        self.counts[BEYOND] > 0 && now_s.saturating_sub(self.base_s) >= start_of(BEYOND)
    }
}

/// The bucket of a second after the base.
fn bucket_of(after_s: u32) -> usize {
    let after_s = after_s.max(2);
    let octave = after_s.ilog2();
    let half = (after_s >> (octave - 1)) & 1;
    ((octave - 1) * 2 + half).min(BEYOND as u32) as usize
}

/// The first second of a bucket after the base.
fn start_of(bucket: usize) -> u32 {
    if bucket == 0 {
        return 0;
    }

    let octave = bucket as u32 / 2 + 1;
    let half = bucket as u32 % 2;
    (2 + half) << (octave - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BASE_S: u32 = 1_800_000_000;

    #[test]
    fn it_is_small_and_its_buckets_have_no_gaps() {
        assert!(size_of::<ExpiryHistogram>() <= 72);
        for bucket in 0..BUCKETS {
            let start_s = start_of(bucket);
            assert_eq!(bucket_of(start_s), bucket);
            if bucket > 0 {
                assert_eq!(bucket_of(start_s - 1), bucket - 1);
            }
        }
        assert_eq!((start_of(BEYOND), bucket_of(u32::MAX)), (1 << 17, BEYOND));
    }

    #[test]
    fn a_single_small_item_is_due_when_its_bucket_has_passed_and_not_before_it() {
        for after_s in [0, 1, 2, 3, 5, 10, 59, 600, 3600, 86_400, 131_071] {
            let mut expiries = ExpiryHistogram::new(BASE_S);
            assert_eq!((expiries.next(), expiries.due(u32::MAX)), (None, 0));
            expiries.add(BASE_S + after_s, 1);
            let bucket = bucket_of(after_s);
            let (start_s, end_s) = (BASE_S + start_of(bucket), BASE_S + start_of(bucket + 1));
            assert_eq!(expiries.next(), Some(start_s));
            assert!(start_s <= BASE_S + after_s);
            assert_eq!(expiries.due(start_s - 1), 0, "{after_s} s");
            assert!(expiries.due(end_s) > 0 && expiries.due(end_s - 1) > 0, "{after_s} s");
        }
    }

    #[test]
    fn what_ends_beyond_the_last_octave_is_never_due_but_outlived() {
        let mut expiries = ExpiryHistogram::new(BASE_S);
        expiries.add(BASE_S + (1 << 17) - 1, 1000);
        assert!(!expiries.needs_rebuild(u32::MAX));
        expiries.clear(BASE_S);
        expiries.add(u32::MAX, 1000);
        assert_eq!((expiries.due(u32::MAX), expiries.next()), (0, Some(BASE_S + (1 << 17))));
        assert!(!expiries.needs_rebuild(BASE_S + (1 << 17) - 1) && expiries.needs_rebuild(BASE_S + (1 << 17)));
    }

    #[test]
    fn a_bucket_that_is_full_stays_full() {
        let mut expiries = ExpiryHistogram::new(BASE_S);
        for _ in 0..10 {
            expiries.add(BASE_S + 5, 1 << 20);
        }
        assert_eq!(expiries.due(BASE_S + 6), u32::from(u16::MAX) * 64);
        expiries.add(BASE_S + 5, u32::MAX);
        assert_eq!(expiries.due(BASE_S + 6), u32::from(u16::MAX) * 64);
    }

    fn added(items: &[(u32, u32)]) -> ExpiryHistogram {
        let mut expiries = ExpiryHistogram::new(BASE_S);
        for &(after_s, bytes) in items {
            expiries.add(BASE_S + after_s, bytes);
        }
        expiries
    }

    fn truth(items: &[(u32, u32)], now_after_s: u32) -> u32 {
        items.iter().filter(|&&(after_s, _)| after_s <= now_after_s).map(|&(_, bytes)| bytes).sum()
    }

    proptest! {
        #[test]
        fn the_estimate_is_off_by_no_more_than_the_bucket_of_now_and_64_bytes_for_each(
            items in prop::collection::vec(
                (prop_oneof![10..=600u32, 0..=100_000u32, Just(300u32)], prop_oneof![1..=200u32, 1..=10_240u32]),
                0..200,
            ),
            now_after_s in prop_oneof![0..700u32, 0..140_000u32],
        ) {
            let (expiries, truth) = (added(&items), truth(&items, now_after_s));
            let due = expiries.due(BASE_S + now_after_s);
            let in_bucket = |&&(after_s, _): &&(u32, u32)| bucket_of(after_s) == bucket_of(now_after_s);
            let of_now: u32 = items.iter().filter(in_bucket).map(|&(_, bytes)| bytes).sum();
            let used = expiries.counts.iter().filter(|&&count| count > 0).count() as u32;
            let allowed = of_now + 64 * (used + 1);
            prop_assert!(due.abs_diff(truth) <= allowed, "{due} for {truth}, allowed {allowed}");
            let next = expiries.next();
            prop_assert_eq!(next.is_none(), items.is_empty());
            if let Some(next) = next {
                prop_assert!(items.iter().all(|&(after_s, _)| BASE_S + after_s >= next));
            }
        }

        /// A full segment of items with usual TTLs: what the interpolation is for.
        #[test]
        fn of_many_items_of_10_to_600_s_the_estimate_is_within_a_twentieth_of_all_bytes(
            items in prop::collection::vec((10..=600u32, 40..=2_000u32), 500..1_000),
            now_after_s in 0..700u32,
        ) {
            let (expiries, truth) = (added(&items), truth(&items, now_after_s));
            let all: u32 = items.iter().map(|&(_, bytes)| bytes).sum();
            let due = expiries.due(BASE_S + now_after_s);
            // The last bucket runs to 767 s, though nothing ends after 600: its own part is taken to end more slowly.
            let off = if now_after_s >= 512 { all / 6 } else { all / 20 };
            prop_assert!(due.abs_diff(truth) <= off, "{due} for {truth} of {all} at {now_after_s}");
        }
    }
}
