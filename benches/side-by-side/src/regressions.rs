//! Finds *regressions*: results that are worse than the baseline's, in the same rounds, by more than their noise.
//!
//! Each round gives one difference between the two builds, and the result is the median of these differences. The noise
//! is the distance to that median's confidence bound, plus a margin. The bound is that of the sign test, which assumes
//! no distribution, so a busy machine widens it and causes no false alarms.

use std::fmt;

use crate::bars;
use crate::speed::rounds::median;

/// The probability that the true median lies beyond its confidence bound.
const FALSE_ALARM_PROBABILITY: f64 = 0.005;

/// The CPU time of all servers for a request.
pub(crate) const CPU_TIME: Metric = Metric { name: "CPU time", scale: Scale::Cost, margin: 0.04 };

/// Something that both builds are measured by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) scale: Scale,
    /// How much two starts of one binary can differ in all rounds, for example by the layout of their memory.
    pub(crate) margin: f64,
}

/// How two values of a metric are compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scale {
    /// By their ratio. Less is better.
    Cost,
    /// By their ratio. More is better.
    Rate,
    /// By their difference. More is better.
    Share,
}

/// The values of one round.
#[derive(Clone, Copy)]
pub(crate) struct Pair {
    pub(crate) ours: f64,
    pub(crate) baseline: f64,
}

/// How a metric has changed since the baseline. Ratios are kept as logarithms, so that both directions are alike.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    metric: Metric,
    /// Negative for an improvement.
    loss: f64,
    /// `None` if there were too few rounds to estimate it.
    noise: Option<f64>,
}

impl Metric {
    /// Skips the rounds in which a value is NaN. Returns `None` if none is left.
    pub(crate) fn compare(self, rounds: impl Iterator<Item = Pair>) -> Option<Change> {
        let mut losses: Vec<f64> = rounds.map(|pair| self.loss(pair)).filter(|loss| !loss.is_nan()).collect();
        if losses.is_empty() {
            return None;
        }

        losses.sort_by(f64::total_cmp);
        let loss = median(losses.iter().copied());

        // Only the bound on the side of zero decides whether the change is real.
        let bound = |rank| if loss > 0.0 { losses[rank] } else { losses[losses.len() - 1 - rank] };
        let distance = |bound: f64| if bound == loss { 0.0 } else { (loss - bound).abs() };
        let noise = bound_rank(losses.len()).map(|rank| distance(bound(rank)) + self.margin);
        Some(Change { metric: self, loss, noise })
    }

    fn loss(self, Pair { ours, baseline }: Pair) -> f64 {
        match self.scale {
            // Two zeros have no ratio.
            _ if ours == baseline => 0.0,
            Scale::Cost => (ours / baseline).ln(),
            Scale::Rate => (baseline / ours).ln(),
            Scale::Share => baseline - ours,
        }
    }
}

impl Change {
    pub(crate) fn is_regression(self) -> bool {
        self.excess() > 0.0
    }

    /// Returns the change that is further from a regression. A regression therefore counts only if it repeats.
    pub(crate) fn milder(self, other: Self) -> Self {
        if self.excess() <= other.excess() { self } else { other }
    }

    /// Fails the run if this is a regression, and returns the cell of a table. The cell also shows a slowdown that the
    /// baseline already has.
    pub(crate) fn judge(self, row: &str) -> String {
        let name = format!("{row}: {}", self.metric.name);
        if self.is_regression() {
            bars::fail(format!("{name} is worse than the baseline's: {self}"));
            return format!("{self} REGRESSION");
        }

        match bars::judge_slowdown(&name, self.loss.exp()) {
            Some(verdict) => format!("{self} {verdict}"),
            None => self.to_string(),
        }
    }

    fn excess(self) -> f64 {
        self.loss - self.noise.unwrap_or(f64::INFINITY)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.metric.scale {
            Scale::Cost => write!(out, "{:.2}", self.loss.exp())?,
            Scale::Rate => write!(out, "{:.2}", (-self.loss).exp())?,
            Scale::Share => write!(out, "{:+.1}", 0.0 - 100.0 * self.loss)?,
        }

        match self.noise {
            None => write!(out, " (too few rounds)"),
            Some(noise) if self.metric.scale == Scale::Share => write!(out, " ± {:.1}", 100.0 * noise),
            Some(noise) => write!(out, " ± {:.2}", noise.exp_m1()),
        }
    }
}

/// Returns how many of the sorted rounds lie beyond the confidence bound, or `None` if even the outermost is no bound.
fn bound_rank(rounds: usize) -> Option<usize> {
    // A round falls below the true median as often as a coin shows heads. Logarithms keep many rounds from underflowing.
    let mut log_probability = rounds as f64 * 0.5f64.ln();
    let mut cumulative = 0.0;

    let is_unlikely = |heads: &usize| {
        cumulative += log_probability.exp();
        log_probability += ((rounds - heads) as f64 / (heads + 1) as f64).ln();
        cumulative <= FALSE_ALARM_PROBABILITY
    };
    (0..rounds).take_while(is_unlikely).last()
}

#[cfg(test)]
mod tests {
    use super::{CPU_TIME, Change, Metric, Pair, Scale, bound_rank};
    use crate::random::seeded;

    /// Compares 15 rounds in which each value is off by up to `jitter` of itself.
    fn simulate(factor: f64, jitter: f64, seed: u64) -> Change {
        let mut rng = seeded(seed);
        let mut value = || 1.0 + jitter * (2.0 * rng.unit() - 1.0);

        let rounds = (0..15).map(|_| Pair { ours: factor * value(), baseline: value() });
        CPU_TIME.compare(rounds).expect("there are rounds")
    }

    fn constant(metric: Metric, ours: f64, baseline: f64, rounds: usize) -> Option<Change> {
        metric.compare(std::iter::repeat_n(Pair { ours, baseline }, rounds))
    }

    #[test]
    fn the_bound_is_that_of_the_sign_test() {
        assert_eq!([7, 8, 15, 31].map(bound_rank), [None, Some(0), Some(2), Some(7)]);
        assert!(bound_rank(2000).is_some_and(|rank| (935..945).contains(&rank)));
    }

    #[test]
    fn equal_builds_pass_however_noisy_the_rounds_are() {
        for jitter in [0.02, 0.1, 0.5] {
            let alarms = (0..2000).filter(|seed| simulate(1.0, jitter, *seed).is_regression()).count();
            assert!(alarms <= 10, "{alarms} alarms at {jitter}");
        }
    }

    #[test]
    fn a_quarter_more_cpu_time_is_a_regression_and_a_quarter_less_is_none() {
        assert!((0..200).all(|seed| simulate(1.25, 0.1, seed).is_regression()));
        assert!((0..200).all(|seed| !simulate(0.75, 0.1, seed).is_regression()));
    }

    #[test]
    fn a_regression_must_repeat() {
        let (slow, equal) = (simulate(1.25, 0.0, 0), simulate(1.0, 0.0, 0));

        assert!(slow.milder(slow).is_regression());
        assert!(!slow.milder(equal).is_regression() && !equal.milder(slow).is_regression());
    }

    #[test]
    fn each_listed_slowdown_shows_in_its_cell_and_excuses_no_regression() {
        let lines = include_str!("../../known-misses.txt").lines();

        for line in lines.filter_map(|line| line.strip_prefix("slowdown, ")) {
            let (name, _) = line.split_once(" = ").expect("a figure");
            let (row, name) = name.rsplit_once(": ").expect("a row and a metric");
            let cell = |ours| constant(Metric { name, ..CPU_TIME }, ours, 1.0, 8).expect("there are rounds").judge(row);

            assert!(cell(1.0).starts_with("1.00 ± 0.04 MISSED"), "{line}");
            assert_eq!(cell(1.05), "1.05 ± 0.04 REGRESSION", "{line}");
        }
    }

    #[test]
    fn a_share_is_compared_in_points_and_less_is_worse() {
        let hits = Metric { name: "hits", scale: Scale::Share, margin: 0.01 };
        let cell = |ours| constant(hits, ours, 0.5, 8).expect("there are rounds").judge("a row");

        assert_eq!([0.48, 0.5, 0.52].map(cell), ["-2.0 ± 1.0 REGRESSION", "+0.0 ± 1.0", "+2.0 ± 1.0"]);
    }

    #[test]
    fn a_lower_rate_is_worse() {
        let throughput = Metric { name: "throughput", scale: Scale::Rate, margin: 0.05 };
        let cell = |ours| constant(throughput, ours, 100.0, 8).expect("there are rounds").judge("a row");

        assert_eq!([80.0, 125.0].map(cell), ["0.80 ± 0.05 REGRESSION", "1.25 ± 0.05"]);
    }

    #[test]
    fn zeros_missing_values_and_few_rounds_are_handled() {
        let cell = |ours, baseline, rounds| Some(constant(CPU_TIME, ours, baseline, rounds)?.judge("a row"));

        assert_eq!(cell(0.0, 0.0, 8).as_deref(), Some("1.00 ± 0.04"));
        assert_eq!(cell(1.0, 0.0, 8).as_deref(), Some("inf ± 0.04 REGRESSION"));
        assert_eq!(cell(2.0, 1.0, 7).as_deref(), Some("2.00 (too few rounds)"));
        assert_eq!(cell(f64::NAN, f64::NAN, 8), None);
    }
}
