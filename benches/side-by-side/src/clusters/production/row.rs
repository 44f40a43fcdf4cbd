//! The repeated runs of one workload, and their medians.

use super::measure::Measured;
use super::outcome::Outcome;
use super::workload::Level;
use crate::clusters::Setup;
use crate::speed::rounds::median;

pub(super) struct Row {
    pub(super) name: String,
    pub(super) level: Level,
    pub(super) clients: usize,
    /// The requests a second at which latency was measured.
    pub(super) rate: u32,
    /// There is at least one.
    pub(super) runs: Vec<Measured>,
}

impl Row {
    /// Returns `None` if the setup has not run.
    pub(super) fn median(&self, setup: Setup, value: impl Fn(&Outcome) -> f64) -> Option<f64> {
        let outcomes: Vec<&Outcome> = self.runs.iter().map(|run| run.outcome(setup)).collect::<Option<_>>()?;
        Some(median(outcomes.into_iter().map(value)))
    }

    /// Compares CPU times within each round, because the machine's speed changes from second to second.
    pub(super) fn time_ratio(&self, setup: Setup, other: Setup) -> Option<f64> {
        let mut ratios = Vec::new();
        for run in &self.runs {
            let rounds = run.outcome(setup)?.turns.iter().zip(&run.outcome(other)?.turns);
            ratios.extend(rounds.map(|(ours, theirs)| ours.cpu_seconds / theirs.cpu_seconds));
        }
        Some(median(ratios.into_iter()))
    }
}

/// Returns the geometric mean over the rows that have both setups, and the level if one is given.
pub(super) fn mean_time_ratio(rows: &[Row], level: Option<Level>, setup: Setup, other: Setup) -> Option<f64> {
    let rows = rows.iter().filter(|row| level.is_none_or(|level| row.level == level));
    let logarithms: Vec<f64> = rows.filter_map(|row| row.time_ratio(setup, other)).map(f64::ln).collect();
    (!logarithms.is_empty()).then(|| (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp())
}

#[cfg(test)]
impl Row {
    /// Returns a row with the CPU times of two setups in each run, which all its rounds repeat.
    pub(super) fn of_times(name: &str, level: Level, setups: [Setup; 2], runs: &[[f64; 2]]) -> Self {
        let run = |times: &[f64; 2]| {
            let turns = |cpu_seconds| {
                vec![super::outcome::Turn { requests: 1000, seconds: 1.0, cpu_seconds, ..Default::default() }; 8]
            };
            let outcomes = times.map(|seconds| Outcome { turns: turns(seconds), ..Outcome::default() });
            Measured { node_mib: 16, outcomes: setups.into_iter().zip(outcomes).collect() }
        };
        Self { name: name.to_owned(), level, clients: 1, rate: 1, runs: runs.iter().map(run).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::{Level, Row, Setup};

    #[test]
    fn a_ratio_is_the_median_of_the_ratios_within_rounds() {
        let runs = [[9.0, 1.0], [4.0, 2.0], [15.0, 5.0]];
        let row = Row::of_times("", Level::One, [Setup::Cold, Setup::Memcached], &runs);

        assert_eq!(row.time_ratio(Setup::Cold, Setup::Memcached), Some(3.0));
        assert_eq!(row.time_ratio(Setup::Cold, Setup::Twemproxy), None);
    }
}
