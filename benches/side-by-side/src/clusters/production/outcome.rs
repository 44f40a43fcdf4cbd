//! What was measured of one cluster under one workload.

use std::time::Duration;

use super::traffic::Traffic;
use crate::clusters::clients::Counts;

#[derive(Clone, Default)]
pub(super) struct Outcome {
    /// The hit ratio while all nodes run. NaN without reads.
    pub(super) calm: f64,
    pub(super) after_kill: f64,
    /// The reads after the kill, in parts whose differences show the noise.
    pub(super) after_kill_parts: Vec<Counts>,
    pub(super) refused_writes: u64,
    /// One for each round of the calm phase.
    pub(super) turns: Vec<Turn>,
}

/// A cluster's part of one round. All but the latencies are of the requests at full speed.
#[derive(Clone, Default)]
pub(super) struct Turn {
    /// A get with its refills is one request.
    pub(super) requests: usize,
    pub(super) counts: Counts,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    pub(super) clients: Traffic,
    /// Between nodes, or between a proxy and its servers.
    pub(super) peers: Traffic,
    /// Of the requests at the fixed rate.
    pub(super) latencies: Vec<Duration>,
}

impl Outcome {
    pub(super) fn each_turn(&self, value: impl Fn(&Turn) -> f64) -> Vec<f64> {
        self.turns.iter().map(value).collect()
    }

    pub(super) fn total(&self, value: impl Fn(&Turn) -> f64) -> f64 {
        self.turns.iter().map(value).sum()
    }

    pub(super) fn per_request(&self, value: impl Fn(&Turn) -> f64) -> f64 {
        self.total(value) / self.total(|turn| turn.requests as f64)
    }

    /// Returns a percentile of all turns together, in seconds.
    pub(super) fn latency(&self, percent: usize) -> f64 {
        percentile(self.turns.iter().flat_map(|turn| &turn.latencies), percent)
    }
}

impl Turn {
    /// NaN without reads.
    pub(super) fn hit_ratio(&self) -> f64 {
        self.counts.hit_rate()
    }

    pub(super) fn throughput(&self) -> f64 {
        self.requests as f64 / self.seconds
    }

    /// Returns a percentile in seconds.
    pub(super) fn latency(&self, percent: usize) -> f64 {
        percentile(self.latencies.iter(), percent)
    }
}

/// Returns the least latency that so many per cent of them do not exceed, or NaN if there is none.
fn percentile<'a>(latencies: impl Iterator<Item = &'a Duration>, percent: usize) -> f64 {
    let mut latencies: Vec<&Duration> = latencies.collect();
    latencies.sort_unstable();

    let above = latencies.len() * (100 - percent) / 100;
    latencies.iter().rev().nth(above).map_or(f64::NAN, |latency| latency.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::{Duration, percentile};

    #[test]
    fn one_latency_of_a_hundred_is_above_the_p99() {
        let latencies: Vec<Duration> = (1..=200).rev().map(Duration::from_secs).collect();

        assert_eq!([50, 99].map(|percent| percentile(latencies.iter(), percent)), [100.0, 198.0]);
        assert!(percentile([].iter(), 50).is_nan());
    }
}
