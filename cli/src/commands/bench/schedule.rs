//! When requests are due, and which part of a load is measured. Times are in nanoseconds since its start.

use std::time::Duration;

const NANOS: u64 = 1_000_000_000;

/// The maximum number of seconds in the series. Later responses are added to the last one.
pub(super) const SERIES_MAX: u32 = 24 * 60 * 60;

/// The time resolution of the heat map.
pub(super) const SLICE_MS: u64 = 20;

/// The due times of one thread's requests. Those of all threads together are evenly spaced.
#[derive(Clone, Debug)]
pub(super) struct Arrivals {
    /// Requests per second, over all threads.
    rate: u64,
    step: u64,
    /// The next request's number among those of all threads. `step`, the number of threads, leads to the one after it.
    next: u64,
}

impl Arrivals {
    pub(super) fn new(rate: u64, thread: u64, threads: u64) -> Self {
        Self { rate, step: threads, next: thread }
    }

    pub(super) fn due(&self) -> u64 {
        (u128::from(self.next) * u128::from(NANOS) / u128::from(self.rate)) as u64
    }

    pub(super) fn advance(&mut self) {
        self.next += self.step;
    }
}

/// The measured period of a load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Timeline {
    /// The end of the warm-up. Requests that are due earlier are not measured.
    pub(super) measured_from: u64,
    /// The time from which nothing is sent, if it is known.
    pub(super) ends_at: Option<u64>,
}

impl Timeline {
    pub(super) fn new(warm_up: Duration, length: Option<Duration>) -> Self {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let measured_from = nanos(warm_up);
        Self { measured_from, ends_at: length.map(|length| measured_from.saturating_add(nanos(length))) }
    }

    pub(super) fn is_measured(&self, due: u64) -> bool {
        due >= self.measured_from
    }

    pub(super) fn is_over(&self, now: u64) -> bool {
        self.ends_at.is_some_and(|end| now >= end)
    }

    /// Returns the second of the series for a response at this time. Responses after the end belong to the last second.
    pub(super) fn second(&self, now: u64) -> u32 {
        (self.elapsed(now) / NANOS) as u32
    }

    /// Like `second`, in slices of [`SLICE_MS`].
    pub(super) fn slice(&self, now: u64) -> u32 {
        (self.elapsed(now) / (SLICE_MS * 1_000_000)) as u32
    }

    /// Returns the time since the warm-up ended, clamped to the end of the load.
    fn elapsed(&self, now: u64) -> u64 {
        let now = self.ends_at.map_or(now, |end| now.min(end.saturating_sub(1)));
        now.saturating_sub(self.measured_from).min(u64::from(SERIES_MAX) * NANOS - 1)
    }
}

/// Returns share number `part` when `total` is divided as evenly as possible into `parts`.
pub(super) fn share(total: u64, part: u64, parts: u64) -> u64 {
    total / parts + u64::from(part < total % parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_threads_together_keep_the_rate() {
        let mut due = Vec::new();
        for thread in 0..3 {
            let mut arrivals = Arrivals::new(20_000, thread, 3);
            while arrivals.due() < NANOS {
                due.push(arrivals.due());
                arrivals.advance();
            }
        }
        due.sort_unstable();
        assert_eq!(due.len(), 20_000);
        assert!(due.windows(2).all(|pair| pair[1] - pair[0] == 50_000));
    }

    #[test]
    fn a_rate_that_does_not_divide_a_second_does_not_drift() {
        let mut arrivals = Arrivals::new(3, 0, 1);
        let mut due = || {
            arrivals.advance();
            arrivals.due()
        };
        assert_eq!([due(), due(), due()], [333_333_333, 666_666_666, NANOS]);
        // After thirty years at a million a second.
        let far = Arrivals { rate: 1_000_000, step: 1, next: 1_000_000 * 1_000_000_000 };
        assert_eq!(far.due(), 1_000_000_000 * NANOS);
    }

    #[test]
    fn only_what_is_due_after_the_warm_up_counts() {
        let timeline = Timeline::new(Duration::from_secs(1), Some(Duration::from_millis(2500)));
        assert!(!timeline.is_measured(NANOS - 1) && timeline.is_measured(NANOS));
        assert!(!timeline.is_over(3 * NANOS) && timeline.is_over(3 * NANOS + NANOS / 2));
        let seconds = [0, NANOS, 2 * NANOS - 1, 2 * NANOS, 3 * NANOS, 9 * NANOS].map(|now| timeline.second(now));
        assert_eq!(seconds, [0, 0, 0, 1, 2, 2]);
        assert_eq!(
            [0, NANOS + 19_999_999, NANOS + 20_000_000, 9 * NANOS].map(|now| timeline.slice(now)),
            [0, 0, 1, 124]
        );
        let endless = Timeline::new(Duration::ZERO, None);
        assert!(!endless.is_over(u64::MAX) && endless.second(u64::MAX) == SERIES_MAX - 1);
        // A whole number of seconds has no second beyond it.
        assert_eq!(Timeline::new(Duration::ZERO, Some(Duration::from_secs(2))).second(2 * NANOS), 1);
    }

    #[test]
    fn shares_add_up() {
        assert_eq!([0, 1, 2].map(|part| share(11, part, 3)), [4, 4, 3]);
        assert_eq!([0, 1].map(|part| share(1, part, 2)), [1, 0]);
    }
}
