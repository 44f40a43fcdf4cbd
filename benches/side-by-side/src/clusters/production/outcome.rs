//! What was measured of one cluster under one workload.

use std::time::Duration;

use crate::clusters::clients::Counts;

#[derive(Clone, Default)]
pub(super) struct Outcome {
    /// The hit ratio while all nodes run.
    pub(super) calm: f64,
    pub(super) after_kill: f64,
    /// The reads after the kill, in parts whose differences show the noise.
    pub(super) after_kill_parts: Vec<Counts>,
    pub(super) refused_writes: u64,
    /// One for each round of the calm phase.
    pub(super) turns: Vec<Turn>,
    /// Zero for single commands, which are not timed.
    pub(super) get_p99: Duration,
}

/// A cluster's part of one round.
#[derive(Clone, Default)]
pub(super) struct Turn {
    pub(super) counts: Counts,
    pub(super) cpu_seconds: f64,
    pub(super) client_bytes: u64,
    pub(super) internal_bytes: u64,
}

impl Outcome {
    pub(super) fn each_turn(&self, value: impl Fn(&Turn) -> f64) -> Vec<f64> {
        self.turns.iter().map(value).collect()
    }

    pub(super) fn total(&self, value: impl Fn(&Turn) -> f64) -> f64 {
        self.turns.iter().map(value).sum()
    }
}

impl Turn {
    /// NaN without reads.
    pub(super) fn hit_ratio(&self) -> f64 {
        self.counts.hit_rate()
    }
}
