//! Rows of two or three targets under one load, and the table that is made of them.

use std::io::Result;

use crate::bars::Bar;
use crate::goals::verdict;
use crate::regressions::{CPU_TIME, Change, Pair};
use crate::report::Table;
use crate::speed::Request;
use crate::speed::rounds::{Plan, Sample, Samples, interleaved, median, ratio};
use crate::speed::targets::Target;
use crate::speed::workloads::Workload;

/// A load, and the most that our CPU time an operation should be, as a share of the yardstick's.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) workload: Workload,
    pub(crate) goal: f64,
}

/// What was seen in a row: ours, the yardstick's, and others' where they took part.
pub(crate) struct MeasuredRow {
    pub(crate) name: String,
    pub(crate) goal: f64,
    pub(crate) columns: Vec<Samples>,
    /// Our CPU time beside the baseline's, if there is one.
    change: Option<Change>,
}

impl Request {
    /// Keeps the rows that were selected.
    pub(crate) fn wanted(&self, rows: Vec<Row>) -> Vec<Row> {
        rows.into_iter().filter(|row| row.name.contains(&self.only)).collect()
    }
}

/// Measures rows, and logs each to standard error when it is done. The baseline is configured as the first target.
pub(crate) fn measured(
    plan: &Plan,
    targets: &[Target],
    baseline: Option<&Target>,
    rows: &[Row],
) -> Result<Vec<MeasuredRow>> {
    let measure = |row: &Row| {
        let mut seen = measure_once(plan, targets, baseline, row)?;

        // Among dozens of rows, one can be worse by chance.
        if let Some(first) = seen.change.filter(|change| change.is_regression()) {
            let second = measure_once(plan, &targets[..1], baseline, row)?;
            seen.change = second.change.map(|change| change.milder(first));
        }

        log_row(&seen);
        Ok(seen)
    };
    rows.iter().map(measure).collect()
}

fn measure_once(plan: &Plan, targets: &[Target], baseline: Option<&Target>, row: &Row) -> Result<MeasuredRow> {
    // Who takes no part in some rows is the last.
    let loads: Vec<Workload> = targets.iter().map_while(|target| target.load(&row.workload)).collect();
    let pairs: Vec<_> =
        baseline.map(|target| (target, &row.workload)).into_iter().chain(targets.iter().zip(&loads)).collect();
    let mut columns = interleaved(plan, &pairs)?;

    let baseline_samples = if baseline.is_some() { columns.remove(0) } else { Samples::new() };
    let pair = |(ours, theirs): (&Sample, &Sample)| Pair { ours: ours.micros_each(), baseline: theirs.micros_each() };
    let change = CPU_TIME.compare(columns[0].iter().zip(&baseline_samples).map(pair));
    Ok(MeasuredRow { name: row.name.clone(), goal: row.goal, columns, change })
}

/// On standard error, with what an operation cost the generator.
fn log_row(seen: &MeasuredRow) {
    let load = median(seen.columns.iter().flatten().map(Sample::generator_micros_each));
    eprintln!("side-by-side: {}  (generator: {load:.2} us/op)", seen.cells(seen.columns.len()).join("  "));
}

/// The first name is ours, the second the yardstick's.
pub(crate) fn table(names: &[String], rows: &[MeasuredRow]) -> String {
    let mut header = vec!["load".to_owned()];
    header.extend(names.iter().map(|name| format!("{name}: us/op, kops/s, busy")));
    header.extend(names[2..].iter().map(|name| format!("{name}: ratio")));
    header.extend(["ratio (least-most)", "kops/s ratio", "goal", "baseline = 1, ± noise"].map(str::to_owned));
    let mut table = Table::new(header);
    rows.iter().for_each(|row| table.row(row.cells(names.len())));
    table.to_string()
}

/// The yardstick's CPU time, and the median ratio of every other target to it.
pub(crate) fn summary_table(names: &[String], rows: &[MeasuredRow]) -> String {
    let compared = || (0..names.len()).filter(|at| *at != 1);
    let mut header = vec!["load".to_owned(), format!("{}, µs", names[1])];
    header.extend(compared().map(|at| names[at].clone()));
    let mut table = Table::new(header);
    for row in rows {
        let yardstick = &row.columns[1];
        let shown = |samples: &Samples| format!("{:.2}", ratio(samples, yardstick, Sample::micros_each).median);
        let mut cells = vec![row.name.clone(), format!("{:.1}", median(yardstick.iter().map(Sample::micros_each)))];
        cells.extend(compared().map(|at| row.columns.get(at).map_or("-".to_owned(), shown)));
        table.row(cells);
    }
    format!("{table:#}")
}

impl MeasuredRow {
    /// For so many columns, of which those that took no part are dashes.
    fn cells(&self, columns: usize) -> Vec<String> {
        let (ours, yardstick) = (&self.columns[0], &self.columns[1]);
        let shown = |at: usize, text: fn(&Samples, &Samples) -> String| {
            self.columns.get(at).map_or("-".to_owned(), |samples| text(samples, yardstick))
        };
        let mut cells = vec![self.name.clone()];
        cells.extend((0..columns).map(|at| shown(at, |samples, _| summary(samples))));
        cells.extend((2..columns).map(|at| shown(at, cpu_ratio)));
        let kops = ratio(ours, yardstick, Sample::kops).median;
        let cpu = ratio(ours, yardstick, Sample::micros_each).median;
        let cpu_as_shown = (100.0 * cpu).round() / 100.0;
        cells.extend([cpu_ratio(ours, yardstick), format!("{kops:.2}")]);
        cells.push(format!("{:.2} {}", self.goal, verdict(cpu_as_shown, Bar::AtMost(self.goal))));
        cells.push(self.change.map_or("-".to_owned(), |change| change.judge(&self.name)));
        cells
    }
}

fn summary(samples: &Samples) -> String {
    let middle = |value: fn(&Sample) -> f64| median(samples.iter().map(value));
    let (micros, kops, busy) = (middle(Sample::micros_each), middle(Sample::kops), middle(Sample::busy));
    format!("{micros:.2}, {kops:.1}, {:.0} %", 100.0 * busy)
}

fn cpu_ratio(ours: &Samples, theirs: &Samples) -> String {
    let ratio = ratio(ours, theirs, Sample::micros_each);
    format!("{:.2} ({:.2}-{:.2})", ratio.median, ratio.least, ratio.most)
}

#[cfg(test)]
mod tests {
    use super::{MeasuredRow, summary_table, table};
    use crate::speed::rounds::Sample;

    #[test]
    fn a_row_shows_results_ratios_and_whether_the_goal_is_met() {
        let sample = |cpu_seconds| Sample { operations: 100_000, seconds: 1.0, cpu_seconds, generator_seconds: 0.0 };
        let columns = vec![vec![sample(0.4), sample(0.5), sample(0.6)], vec![sample(0.5); 3]];
        let row = MeasuredRow { name: "GET".to_owned(), goal: 0.95, columns, change: None };
        let ours = ["5.00, 100.0, 50 %", "5.00, 100.0, 50 %", "-", "-", "1.00 (0.80-1.20)", "1.00", "0.95 missed", "-"];
        assert_eq!(row.cells(3)[1..], ours);
        let names = ["a", "b", "c"].map(str::to_owned);
        let rows = [row];
        assert_eq!(table(&names, &rows).lines().count(), 3);
        let summary = "| load | b, µs | a | c |\n|---|---|---|---|\n| GET | 5.0 | 1.00 | - |\n";
        assert_eq!(summary_table(&names, &rows), summary);
    }
}
