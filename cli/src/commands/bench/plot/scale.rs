//! The axes of a chart: they map values to positions from 0 to 1, and provide the ticks.

/// The ticks of an axis: positions from 0 to 1, with their labels.
pub(super) type Ticks = Vec<(f64, String)>;

/// An axis that spans more decades has no ticks at 2 and 5, which would not fit. The fraction allows for rounding
/// errors.
const FINE_DECADES_MAX: f64 = 3.01;

/// The possible distances between two time ticks, in seconds.
const STEPS_S: [f64; 20] = [
    0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1200.0, 1800.0, 3600.0, 7200.0,
    10_800.0, 14_400.0, 21_600.0,
];

/// A logarithmic latency axis.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct LatencyAxis {
    /// Decimal logarithms of microseconds.
    from: f64,
    to: f64,
}

/// A percentile axis, on which each additional nine takes the same length.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct PercentileAxis {
    /// The length of the axis in nines: 3 if it ends at 99.9 %.
    nines: f64,
}

/// A linear axis of the time since the measurement began.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct TimeAxis {
    seconds: f64,
}

impl LatencyAxis {
    /// Creates an axis that covers these latencies in microseconds, extended to round values at both ends.
    pub(super) fn over(all: impl Iterator<Item = f64> + Clone) -> Self {
        let least = all.clone().fold(f64::INFINITY, f64::min).clamp(1.0, 1e9);
        let greatest = all.fold(least, f64::max).min(1e9);
        let from = round_latencies().take_while(|round| *round <= least).last().unwrap_or(1.0);
        let to = round_latencies().find(|round| *round >= greatest && *round > from).unwrap_or(1e9);
        Self { from: from.log10(), to: to.log10() }
    }

    pub(super) fn at(&self, us: f64) -> f64 {
        ((us.max(f64::MIN_POSITIVE).log10() - self.from) / (self.to - self.from)).clamp(0.0, 1.0)
    }

    pub(super) fn ticks(&self) -> Ticks {
        let is_fine = self.to - self.from <= FINE_DECADES_MAX;
        let is_within = |us: &f64| (self.from - 1e-9..=self.to + 1e-9).contains(&us.log10());
        let is_tick = |us: &f64| is_fine || (us.log10() - us.log10().round()).abs() < 1e-9;
        round_latencies().filter(is_within).filter(is_tick).map(|us| (self.at(us), latency(us))).collect()
    }
}

impl PercentileAxis {
    /// Creates an axis that ends at the slowest of this many requests.
    pub(super) fn new(requests: u64) -> Self {
        Self { nines: (requests.max(10) as f64).log10() }
    }

    /// Returns the position of a percentile. 100 % is at the slowest of this many requests.
    pub(super) fn at(&self, percent: f64, requests: u64) -> f64 {
        // The share of slower requests. Its negative logarithm is the number of nines: 0.01 gives 2.
        let left = (1.0 - percent / 100.0).max(1.0 / requests.max(1) as f64);
        (-left.log10() / self.nines).clamp(0.0, 1.0)
    }

    pub(super) fn ticks(&self) -> Ticks {
        let half = (2f64.log10() / self.nines, "50 %".to_owned());
        let nines = (0..=(self.nines + 1e-9) as usize).map(|nines| {
            let percent = 100.0 - 10f64.powi(2 - nines as i32);
            (nines as f64 / self.nines, format!("{percent:.*} %", nines.saturating_sub(2)))
        });
        let mut ticks: Ticks = nines.collect();
        ticks.insert(1, half);
        ticks
    }
}

impl TimeAxis {
    pub(super) fn new(seconds: f64) -> Self {
        Self { seconds: seconds.max(0.001) }
    }

    pub(super) fn at(&self, seconds: f64) -> f64 {
        (seconds / self.seconds).clamp(0.0, 1.0)
    }

    /// Returns a tick at zero, and at most `ticks_max` further ones.
    pub(super) fn ticks(&self, ticks_max: usize) -> Ticks {
        // Late responses make a load slightly longer than planned.
        let is_wide = |step: &f64| self.seconds / step <= ticks_max as f64 + 0.1;
        let step = STEPS_S.into_iter().find(is_wide).unwrap_or(STEPS_S[19]);
        let (unit_s, unit) = match step {
            step if step < 60.0 => (1.0, "s"),
            step if step < 3600.0 => (60.0, "min"),
            _ => (3600.0, "h"),
        };
        let mut ticks = Ticks::new();
        while let at = ticks.len() as f64 * step
            && at <= self.seconds * 1.000_001
        {
            // Round away the floating-point error of steps such as 0.1.
            let count = (at / unit_s * 10.0).round() / 10.0;
            ticks.push((self.at(at), format!("{count} {unit}")));
        }
        ticks
    }
}

/// 1, 2, 5, 10, 20, …: microseconds up to more than an hour.
fn round_latencies() -> impl Iterator<Item = f64> + Clone {
    (0..=9).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(power)))
}

/// Formats a latency with up to three significant digits.
pub(super) fn latency(us: f64) -> String {
    let (value, unit) = match us {
        us if us < 999.5 => (us, "µs"),
        us if us < 999_500.0 => (us / 1e3, "ms"),
        us => (us / 1e6, "s"),
    };
    let digits = if value >= 99.95 { 0 } else { 1 };
    let text = format!("{value:.digits$}");
    format!("{} {unit}", text.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(ticks: &Ticks) -> Vec<&str> {
        ticks.iter().map(|(_, text)| text.as_str()).collect()
    }

    #[test]
    fn latencies_lie_between_round_values() {
        let scale = LatencyAxis::over([61.0, 1900.0].into_iter());
        assert_eq!(texts(&scale.ticks()), ["50 µs", "100 µs", "200 µs", "500 µs", "1 ms", "2 ms"]);
        assert_eq!((scale.at(50.0), scale.at(2000.0), scale.at(0.0), scale.at(1e12)), (0.0, 1.0, 0.0, 1.0));
        let wide = LatencyAxis::over([12.0, 6e7].into_iter());
        assert_eq!(texts(&wide.ticks()), ["10 µs", "100 µs", "1 ms", "10 ms", "100 ms", "1 s", "10 s", "100 s"]);
        for odd in [&[][..], &[0.0], &[100.0], &[f64::MAX], &[f64::NAN]] {
            assert!(LatencyAxis::over(odd.iter().copied()).ticks().len() >= 2, "{odd:?}");
        }
    }

    #[test]
    fn each_nine_has_the_same_length() {
        let scale = PercentileAxis::new(100_000);
        assert_eq!(texts(&scale.ticks()), ["0 %", "50 %", "90 %", "99 %", "99.9 %", "99.99 %", "99.999 %"]);
        let near = |percent, requests, expected: f64| (scale.at(percent, requests) - expected).abs() < 1e-9;
        assert!(near(90.0, 100_000, 0.2) && near(99.0, 100_000, 0.4) && near(100.0, 100_000, 1.0));
        assert!(near(100.0, 1000, 0.6), "the slowest of a thousand is their 99.9 %");
        assert_eq!(texts(&PercentileAxis::new(1).ticks()), ["0 %", "50 %", "90 %"]);
    }

    #[test]
    fn time_is_counted_as_people_do() {
        assert_eq!(
            texts(&TimeAxis::new(10.0).ticks(10)),
            ["0 s", "1 s", "2 s", "3 s", "4 s", "5 s", "6 s", "7 s", "8 s", "9 s", "10 s"]
        );
        assert_eq!(texts(&TimeAxis::new(0.35).ticks(4)), ["0 s", "0.1 s", "0.2 s", "0.3 s"]);
        assert_eq!(texts(&TimeAxis::new(300.0).ticks(6)), ["0 min", "1 min", "2 min", "3 min", "4 min", "5 min"]);
        assert_eq!(texts(&TimeAxis::new(86_400.0).ticks(5)), ["0 h", "6 h", "12 h", "18 h", "24 h"]);
        assert_eq!(texts(&TimeAxis::new(10.02).ticks(5)), ["0 s", "2 s", "4 s", "6 s", "8 s", "10 s"]);
        assert_eq!(texts(&TimeAxis::new(0.0).ticks(5)), ["0 s"]);
    }

    #[test]
    fn latencies_are_short() {
        let shown = [61.44, 150.4, 999.6, 12_340.0, 59_999_000.0, 0.0].map(latency);
        assert_eq!(shown, ["61.4 µs", "150 µs", "1 ms", "12.3 ms", "60 s", "0 µs"]);
    }
}
