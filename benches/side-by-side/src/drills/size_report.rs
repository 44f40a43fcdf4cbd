//! Judges the times of `make bench-size` by their medians over all runs.

use super::quantile;
use crate::bars::{Bar, judge};
use crate::report::Table;

const STEP_BAR_MS: Bar = Bar::AtMost(10.0);

/// How much more an item may cost than at a tenth of the size.
const COST_RATIO_BAR: Bar = Bar::AtMost(1.5);

/// What a phase has taken in one run.
pub(super) struct Cost {
    pub(super) phase: &'static str,
    /// The time for each item.
    pub(super) time_us: f64,
    /// The CPU time for each item.
    pub(super) cpu_us: f64,
    /// The longest step of any worker.
    pub(super) worker_step_ms: f64,
    /// The longest step of any control thread.
    pub(super) control_step_ms: f64,
}

/// Returns a row for each phase. A step counts at the size where it is longer, because no step should depend on that.
pub(super) fn table(tenth: &[Cost], full: &[Cost]) -> Table {
    let header = ["phase", "time for an item ÷ a tenth", "CPU time ÷ a tenth", "worker step, ms", "control step, ms"];
    let mut table = Table::new(header.map(str::to_owned).into());

    for phase in phases(full) {
        let medians = |value: fn(&Cost) -> f64| [tenth, full].map(|costs| median(costs, phase, value));
        let ratio = |[tenth, full]: [f64; 2]| full / tenth;
        let longer = |both: [f64; 2]| quantile(&both, 1.0);
        let cell = |what, value, bar| format!("{value:.2} {}", judge(&format!("size, {phase}: {what}"), value, bar));

        table.row(vec![
            phase.to_owned(),
            cell("time for an item", ratio(medians(|cost| cost.time_us)), COST_RATIO_BAR),
            cell("CPU time for an item", ratio(medians(|cost| cost.cpu_us)), COST_RATIO_BAR),
            cell("worker step", longer(medians(|cost| cost.worker_step_ms)), STEP_BAR_MS),
            cell("control step", longer(medians(|cost| cost.control_step_ms)), STEP_BAR_MS),
        ]);
    }
    table
}

fn phases(costs: &[Cost]) -> Vec<&'static str> {
    let mut phases = Vec::new();
    for cost in costs {
        if !phases.contains(&cost.phase) {
            phases.push(cost.phase);
        }
    }
    phases
}

fn median(costs: &[Cost], phase: &str, value: fn(&Cost) -> f64) -> f64 {
    let values: Vec<f64> = costs.iter().filter(|cost| cost.phase == phase).map(value).collect();
    quantile(&values, 0.5)
}

#[cfg(test)]
mod tests {
    use super::{Cost, table};

    fn runs(worker_steps_ms: [f64; 3]) -> [Cost; 3] {
        worker_steps_ms.map(|worker_step_ms| Cost {
            phase: "test",
            time_us: 2.0,
            cpu_us: 1.0,
            worker_step_ms,
            control_step_ms: 1.0,
        })
    }

    #[test]
    fn a_long_step_counts_if_most_runs_of_either_size_have_one() {
        let row = |tenth, full| format!("{:#}", table(&runs(tenth), &runs(full))).lines().nth(2).map(str::to_owned);

        let once = row([3.0, 50.0, 4.0], [50.0, 5.0, 3.0]);
        assert_eq!(once.expect("a row"), "| test | 1.00 ok | 1.00 ok | 5.00 ok | 1.00 ok |");

        let twice = row([3.0, 50.0, 40.0], [3.0, 5.0, 3.0]);
        assert_eq!(twice.expect("a row"), "| test | 1.00 ok | 1.00 ok | 40.00 MISSED | 1.00 ok |");
    }
}
