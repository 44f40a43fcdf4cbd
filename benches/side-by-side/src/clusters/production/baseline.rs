//! Compares memring with the baseline, another build of it that has taken part in the same rounds.

use super::measure::Measured;
use super::outcome::{Outcome, Turn};
use super::row::{Row, mean_time_ratio};
use super::workload::Level;
use crate::clusters::Setup;
use crate::regressions::{CPU_TIME, Change, Metric, Pair, Scale};
use crate::report::Table;

/// A metric, and its values in the rounds of one cluster.
struct Check {
    metric: Metric,
    values: fn(&Outcome) -> Vec<f64>,
}

const CHECKS: [Check; 8] = [
    Check { metric: CPU_TIME, values: |outcome| outcome.each_turn(|turn| turn.cpu_seconds) },
    Check {
        metric: Metric { name: "hit ratio", scale: Scale::Share, margin: 0.01 },
        values: |outcome| outcome.each_turn(Turn::hit_ratio),
    },
    Check {
        metric: Metric { name: "hits after a crash", scale: Scale::Share, margin: 0.03 },
        values: |outcome| outcome.after_kill_parts.iter().map(|part| part.hit_rate()).collect(),
    },
    Check {
        metric: Metric { name: "peer bytes", scale: Scale::Cost, margin: 0.1 },
        values: |outcome| outcome.each_turn(|turn| turn.peers.bytes as f64),
    },
    Check {
        metric: Metric { name: "peer messages", scale: Scale::Cost, margin: 0.1 },
        values: |outcome| outcome.each_turn(|turn| turn.peers.messages as f64),
    },
    Check {
        metric: Metric { name: "throughput", scale: Scale::Rate, margin: 0.05 },
        values: |outcome| outcome.each_turn(Turn::throughput),
    },
    Check {
        metric: Metric { name: "p50", scale: Scale::Cost, margin: 0.1 },
        values: |outcome| outcome.each_turn(|turn| turn.latency(50)),
    },
    Check {
        metric: Metric { name: "p99", scale: Scale::Cost, margin: 0.25 },
        values: |outcome| outcome.each_turn(|turn| turn.latency(99)),
    },
];

const MEANS: [(&str, Option<Level>); 3] =
    [("at quorum", Some(Level::Quorum)), ("at one", Some(Level::One)), ("of all rows", None)];

/// Whether some metric has regressed in all runs of the row.
pub(super) fn has_regression(row: &Row) -> bool {
    let changes = |(setup, baseline)| CHECKS.iter().filter_map(move |check| check.change(row, setup, baseline));
    Setup::BASELINES.into_iter().flat_map(changes).any(Change::is_regression)
}

/// Returns a table and the geometric means for each configuration that has run. A regression fails the benchmark.
pub(super) fn report(rows: &[Row]) -> String {
    let mut text = String::new();
    for (setup, baseline) in Setup::BASELINES {
        let lines: Vec<_> = rows.iter().filter_map(|row| cells(row, setup, baseline)).collect();
        if lines.is_empty() {
            continue;
        }

        let header = ["workload"].into_iter().chain(CHECKS.iter().map(|check| check.metric.name));
        let mut table = Table::new(header.map(str::to_owned).collect());
        lines.into_iter().for_each(|cells| table.row(cells));
        text += &format!("\n{}: baseline = 1, hit ratios in points above it, ± noise\n\n{table}\n", setup.title());

        for (name, level) in MEANS {
            let Some(mean) = mean_time_ratio(rows, level, setup, baseline) else { continue };
            text += &format!("CPU time, geometric mean {name}: {mean:.2}\n");
        }
    }
    text
}

fn cells(row: &Row, setup: Setup, baseline: Setup) -> Option<Vec<String>> {
    row.runs[0].outcome(baseline)?;

    let name = format!("{}, {}", row.name, setup.title());
    let cell = |check: &Check| check.change(row, setup, baseline).map_or("-".to_owned(), |change| change.judge(&name));
    Some([row.name.clone()].into_iter().chain(CHECKS.iter().map(cell)).collect())
}

impl Check {
    fn change(&self, row: &Row, setup: Setup, baseline: Setup) -> Option<Change> {
        let in_run = |run: &Measured| {
            let ours = (self.values)(run.outcome(setup)?);
            let theirs = (self.values)(run.outcome(baseline)?);
            self.metric.compare(ours.into_iter().zip(theirs).map(|(ours, baseline)| Pair { ours, baseline }))
        };
        row.runs.iter().filter_map(in_run).reduce(Change::milder)
    }
}

#[cfg(test)]
mod tests {
    use super::{Level, Row, Setup, has_regression, report};

    fn row(runs: &[[f64; 2]]) -> Row {
        Row::of_times("web", Level::Quorum, [Setup::Cold, Setup::BaselineCold], runs)
    }

    #[test]
    fn a_faster_build_is_below_one() {
        let text = report(&[row(&[[4.0, 5.0]])]);

        assert!(text.contains("| web      | 0.80 ± 0.04 |"), "{text}");
        assert!(text.ends_with("at quorum: 0.80\nCPU time, geometric mean of all rows: 0.80\n"), "{text}");
    }

    #[test]
    fn a_row_has_regressed_if_each_of_its_runs_has() {
        assert!(has_regression(&row(&[[5.0, 4.0], [5.0, 4.0]])));
        assert!(!has_regression(&row(&[[5.0, 4.0], [4.0, 4.0]])));
        assert!(report(&[row(&[[5.0, 4.0]])]).contains("1.25 ± 0.04 REGRESSION"));
    }
}
