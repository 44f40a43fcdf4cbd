//! Compares the hits of `--cold-replicas 1` with memcached's on many workloads, and judges them together.

use std::io::{Error, Result};

use parking_lot::Mutex;

use super::measure::{Run, measure};
use super::outcome::Outcome;
use super::source::Source;
use crate::bars::{Bar, judge};
use crate::clock::Stopwatch;
use crate::clusters::{Comparison, Setup};
use crate::report::percent;

/// A row waits for its ring to form and to notice the kill. The other rows use the processors meanwhile.
const CONCURRENT_ROWS: usize = 3;

/// Points that a row may be below memcached while all nodes run.
pub(super) const BELOW_MEMCACHED_MAX: f64 = 3.0;

/// The share of the rows that must stay within [`BELOW_MEMCACHED_MAX`].
const ROWS_PERCENT_MIN: usize = 90;

/// Points that memring must be above memcached after a kill, on average.
const ABOVE_AFTER_KILL_MIN: f64 = 8.0;

const HEADER: [&str; 9] =
    ["workload", "items", "MiB", "memcached", "memring", "above, calm", "above, kill", "refused", "seconds"];

/// The widths are fixed, because a row is printed before the later ones are known.
const WIDTHS: [usize; 9] = [10, 36, 3, 13, 13, 11, 11, 7, 7];

/// Prints each row when it is measured, and then the verdicts. A row that fails does not stop the others.
pub(crate) fn run(comparison: &Comparison, files: &[String]) -> Result<()> {
    let mut sources = Source::read_all(files, comparison.plan)?;
    let available = sources.len();
    sources.retain(|source| comparison.selection.has_trace(source.name()));
    if sources.is_empty() {
        let reason = "the production table has no row: name its files in TRACES or by --production, and check --traces";
        if comparison.selection.has_chosen_parts() {
            return Err(Error::other(reason));
        }
        eprintln!("side-by-side: {reason}");
        return Ok(());
    }

    print_header(&comparison.memring.name, &comparison.memcached.name);
    let rows = measure_all(comparison, &sources);
    if rows.len() < sources.len() {
        return Err(Error::other(format!("failed rows of the production table: {}", sources.len() - rows.len())));
    }

    println!("\n{}", verdicts(&rows, available));
    Ok(())
}

fn measure_all(comparison: &Comparison, sources: &[Source]) -> Vec<Row> {
    let queue = Mutex::new(sources.iter());
    let next_source = || queue.lock().next();
    let rows = Mutex::new(Vec::new());

    let work = || {
        while let Some(source) = next_source() {
            match measure_row(comparison, source) {
                Ok(row) => {
                    println!("{}", row.line());
                    rows.lock().push(row);
                }
                Err(error) => eprintln!("side-by-side: {}: {error}", source.name()),
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_ROWS {
            scope.spawn(work);
        }
    });
    rows.into_inner()
}

fn measure_row(comparison: &Comparison, source: &Source) -> Result<Row> {
    let watch = Stopwatch::start();
    let workload = source.workload(comparison.plan);
    let measured =
        measure(comparison, &workload, &[Setup::Cold], |runs| runs.iter_mut().try_for_each(Run::replay_calm_phase))?;
    let outcome = |setup| measured.outcome(setup).expect("both setups are measured").clone();

    Ok(Row {
        name: workload.name.clone(),
        recipe: workload.recipe.clone(),
        node_mib: measured.node_mib,
        memcached: outcome(Setup::Memcached),
        memring: outcome(Setup::Cold),
        seconds: watch.seconds(),
    })
}

#[derive(Default)]
struct Row {
    name: String,
    recipe: String,
    node_mib: u64,
    memcached: Outcome,
    memring: Outcome,
    seconds: f64,
}

impl Row {
    fn line(&self) -> String {
        let both = |rates: &Outcome| format!("{} / {}", percent(rates.calm), percent(rates.after_kill));
        let mark = if self.is_low() { " low" } else { "" };

        line([
            self.name.clone(),
            self.recipe.clone(),
            self.node_mib.to_string(),
            both(&self.memcached),
            both(&self.memring),
            format!("{:+.2}{mark}", self.calm_points()),
            format!("{:+.2}", self.points_after_kill()),
            format!("{} / {}", self.memcached.refused_writes, self.memring.refused_writes),
            format!("{:.0}", self.seconds),
        ])
    }

    fn is_low(&self) -> bool {
        self.calm_points() < -BELOW_MEMCACHED_MAX
    }

    fn calm_points(&self) -> f64 {
        100.0 * (self.memring.calm - self.memcached.calm)
    }

    fn points_after_kill(&self) -> f64 {
        100.0 * (self.memring.after_kill - self.memcached.after_kill)
    }
}

fn print_header(memring: &str, memcached: &str) {
    println!(
        "\nHit ratios of three full nodes that hold half of the data, in % of the reads: steady state / after one node is killed.\n\
         \"MiB\" is what a node of {memcached} took for items and hash table. It is the -m of {memring},\n\
         which has --cold-replicas 1. The keys of a dead memcached miss; its rate is computed as the mean of the three possible\n\
         kills. \"Above\" is memring less memcached, in points. \"Refused\" counts the writes that failed: memcached / memring.\n"
    );
    println!("{}", line(HEADER.map(str::to_owned)));
    println!("{}", line(WIDTHS.map(|width| "-".repeat(width))));
}

/// The bars apply to the whole table, so fewer than the `available` rows are not judged.
fn verdicts(rows: &[Row], available: usize) -> String {
    let count = rows.len();
    let verdict = |name, value, bar| {
        if count == available { judge(name, value, Bar::AtLeast(bar)) } else { "not judged".to_owned() }
    };

    let close = rows.iter().filter(|row| !row.is_low()).count();
    let needed = (count * ROWS_PERCENT_MIN).div_ceil(100);
    let calm = verdict("hits: production, calm", close as f64, needed as f64);

    let gain = rows.iter().map(Row::points_after_kill).sum::<f64>() / count as f64;
    let after_kill = verdict("hits: production, after a kill", gain, ABOVE_AFTER_KILL_MIN);

    format!(
        "calm, at most {BELOW_MEMCACHED_MAX} points below memcached: {close} of {count} rows (bar {needed}) {calm}\n\
         after a kill, on average: {gain:+.2} (bar {ABOVE_AFTER_KILL_MIN:+.1}) {after_kill}"
    )
}

fn line(cells: [String; 9]) -> String {
    let padded: Vec<String> = cells.iter().zip(WIDTHS).map(|(cell, width)| format!("{cell:width$}")).collect();
    format!("| {} |", padded.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::{Outcome, Row, verdicts};

    #[test]
    fn one_row_of_ten_may_be_low_and_a_selection_is_not_judged() {
        let row = |calm, after_kill| Row {
            memcached: Outcome { calm: 0.8, after_kill: 0.5, ..Outcome::default() },
            memring: Outcome { calm, after_kill, ..Outcome::default() },
            ..Row::default()
        };
        let mut rows: Vec<Row> = (0..9).map(|_| row(0.771, 0.6)).collect();
        rows.push(row(0.769, 0.5));
        assert_eq!(verdicts(&rows, 10).matches(") ok").count(), 2);

        rows[0] = row(0.769, 0.49);
        assert_eq!(verdicts(&rows, 10).matches("MISSED").count(), 2);
        assert_eq!(verdicts(&rows, 11).matches("not judged").count(), 2);
    }
}
