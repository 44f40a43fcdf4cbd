//! The first tables of `make bench`: hits, processor time, traffic and latency of each setup, all from the same runs.

use std::io::{Error, Result};

use super::baseline;
use super::hits::BELOW_MEMCACHED_MAX;
use super::measure::{Measured, measure};
use super::row::{Row, mean_time_ratio};
use super::source::Source;
use super::workload::{Level, Workload};
use crate::bars::{Bar, judge, judge_points};
use crate::clock::Stopwatch;
use crate::clusters::{Comparison, Setup};
use crate::page::{self, Destination};
use crate::report::{Table, percent};

/// The most processor time that memring may take, as a multiple of memcached's.
const TIME_BARS: [(&str, f64); 10] = [
    ("web", 3.2),
    ("mimir", 3.2),
    ("loki", 3.0),
    ("loki-six", 3.3),
    ("twitter-14", 5.0),
    ("twitter-19", 5.0),
    ("twitter-23", 5.0),
    ("twitter-45", 5.0),
    ("twitter-52", 3.5),
    ("twitter-53", 3.5),
];

/// memring's default must take less processor time than memcached's proxy.
const PROXY_BAR: Bar = Bar::AtMost(1f64.next_down());

/// The configurations of memring, and their names in the known misses.
const JUDGED: [(Setup, &str); 2] = [(Setup::AllCopies, "default"), (Setup::Cold, "cold")];

/// What one table shows.
struct Quantity {
    title: &'static str,
    cell: fn(&Row, Setup) -> Option<String>,
}

const QUANTITIES: [Quantity; 4] = [
    Quantity {
        title: "Hits in %: calm / after a crash",
        cell: |row, setup| {
            let calm = row.median(setup, |outcome| outcome.calm)?;
            let after_kill = row.median(setup, |outcome| outcome.after_kill)?;
            Some(format!("{} / {}", percent(calm), percent(after_kill)))
        },
    },
    Quantity {
        title: "Processor time of all servers, with memcached = 1",
        cell: |row, setup| Some(format!("{:.1}", row.time_ratio(setup, Setup::Memcached)?)),
    },
    Quantity {
        title: "Bytes between nodes, for each byte to or from the client",
        cell: |row, setup| {
            let ratio = row.median(setup, |outcome| outcome.internal_bytes as f64 / outcome.client_bytes as f64)?;
            Some(format!("{ratio:.2}"))
        },
    },
    Quantity {
        title: "99th percentile of the time for a get, in ms",
        cell: |row, setup| {
            let seconds = row.median(setup, |outcome| outcome.get_p99.as_secs_f64())?;
            (seconds > 0.0).then(|| format!("{:.2}", 1e3 * seconds))
        },
    },
];

/// Measures the built-in workloads and those of the files. A row that fails does not stop the others.
pub(crate) fn run(comparison: &Comparison, files: &[String], runs: usize, destination: &Destination) -> Result<()> {
    let sources = chosen_sources(comparison, files)?;
    let measure_source = |source: &Source| {
        let row = measure_row(comparison, source, runs);
        row.inspect_err(|error| eprintln!("side-by-side: {}: {error}", source.name())).ok()
    };
    let rows: Vec<Row> = sources.iter().filter_map(measure_source).collect();

    let mut names = vec![comparison.memring.name.clone(), comparison.memcached.name.clone()];
    names.extend(comparison.proxy.map(|proxy| proxy.name.clone()));
    let mut for_page = page::facts(&names, &destination.command);
    println!("{for_page}");

    for quantity in &QUANTITIES {
        let table = table(quantity, &rows);
        println!("{}\n\n{table}", quantity.title);
        for_page += &format!("\n**{}**\n\n{table:#}", quantity.title);
    }
    rows.iter().flat_map(verdicts).for_each(|line| println!("{line}"));

    let has_all_rows = comparison.selection.traces().is_empty() && rows.len() == sources.len();
    proxy_verdicts(&rows, has_all_rows).iter().for_each(|line| println!("{line}"));
    print!("{}", baseline::report(&rows));

    if rows.len() < sources.len() {
        return Err(Error::other(format!("failed rows: {}", sources.len() - rows.len())));
    }
    destination.write("production", &for_page)
}

fn chosen_sources(comparison: &Comparison, files: &[String]) -> Result<Vec<Source>> {
    let mut sources = Source::built_in();
    for source in Source::read_all(files, comparison.plan)? {
        sources.retain(|earlier| earlier.name() != source.name());
        sources.push(source);
    }

    let names: Vec<&str> = sources.iter().map(Source::name).collect();
    if let Some(unknown) = comparison.selection.traces().iter().find(|name| !names.contains(&name.as_str())) {
        let names = names.join(",");
        return Err(Error::other(format!("no workload `{unknown}`: choose from {names}, or name its file in TRACES")));
    }

    sources.retain(|source| comparison.selection.has_trace(source.name()));
    Ok(sources)
}

fn measure_row(comparison: &Comparison, source: &Source, runs: usize) -> Result<Row> {
    let workload = source.workload(comparison.plan);
    let runs = (0..runs).map(|_| measure_once(comparison, &workload)).collect::<Result<_>>()?;
    Ok(Row { name: workload.name.clone(), level: workload.replication.level, runs })
}

fn measure_once(comparison: &Comparison, workload: &Workload) -> Result<Measured> {
    let watch = Stopwatch::start();
    let mut others = comparison.setups();
    others.retain(|setup| *setup != Setup::Memcached);

    // twemproxy does not know the meta commands.
    others.retain(|setup| *setup != Setup::Twemproxy || !workload.has_meta_commands());
    let run = measure(comparison, workload, &others)?;

    let Workload { name, recipe, .. } = workload;
    eprintln!("side-by-side: {name}: {recipe}, -m {}, {:.0} s", run.node_mib, watch.seconds());
    for (setup, outcome) in run.outcomes.iter().filter(|(_, outcome)| outcome.refused_writes > 0) {
        eprintln!("side-by-side: {name}: {} has refused {} writes", setup.title(), outcome.refused_writes);
    }
    Ok(run)
}

fn table(quantity: &Quantity, rows: &[Row]) -> Table {
    let header = ["workload"].into_iter().chain(Setup::COLUMNS.map(Setup::title));
    let mut table = Table::new(header.map(str::to_owned).collect());

    for row in rows {
        let mut cells = vec![row.name.clone()];
        cells.extend(Setup::COLUMNS.map(|setup| (quantity.cell)(row, setup).unwrap_or_else(|| "-".to_owned())));
        table.row(cells);
    }
    table
}

/// Returns a line for the calm hits, and one for the processor time, of each configuration that has run.
fn verdicts(row: &Row) -> Vec<String> {
    let Some((_, time_bar)) = TIME_BARS.iter().find(|(name, _)| *name == row.name) else { return Vec::new() };
    let hits = |setup| row.median(setup, |outcome| outcome.calm);

    let mut lines = Vec::new();
    for (setup, setup_name) in JUDGED {
        let Some(ratio) = row.time_ratio(setup, Setup::Memcached) else { continue };

        let name = format!("production: {}, {setup_name}: hits", row.name);
        let verdict = judge_points(&name, hits(setup), hits(Setup::Memcached), -BELOW_MEMCACHED_MAX);
        lines.push(format!("{name}, in points above memcached: {verdict}"));

        let name = format!("production: {}, {setup_name}: time", row.name);
        let verdict = judge(&name, ratio, Bar::AtMost(*time_bar));
        lines.push(format!("{name}, with memcached = 1: {ratio:.2} (bar {time_bar:.1}) {verdict}"));
    }
    lines
}

/// Compares with memcached's proxy: each row at level one, and the geometric mean of the rows at quorum.
fn proxy_verdicts(rows: &[Row], has_all_rows: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (setup, setup_name) in JUDGED {
        let line = |subject: &str, ratio: f64, has_bar: bool| {
            let name = format!("production: {subject}, {setup_name}: time beside the proxy");

            // Only the default keeps as many copies as the proxy.
            if has_bar && setup == Setup::AllCopies {
                format!("{name}: {ratio:.2} (bar: below 1) {}", judge(&name, ratio, PROXY_BAR))
            } else {
                format!("{name}: {ratio:.2}")
            }
        };

        for row in rows {
            let ratio = row.time_ratio(setup, Setup::ReplicatingProxy);
            lines.extend(ratio.map(|ratio| line(&row.name, ratio, row.level == Level::One)));
        }

        let mean = mean_time_ratio(rows, Some(Level::Quorum), setup, Setup::ReplicatingProxy);
        lines.extend(mean.map(|mean| line("mean at quorum", mean, has_all_rows)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::measure::Outcome;
    use super::*;

    #[test]
    fn each_bar_names_a_built_in_workload() {
        let sources = Source::built_in();
        assert!(TIME_BARS.iter().all(|(name, _)| sources.iter().any(|source| source.name() == *name)));
    }

    #[test]
    fn the_proxy_must_be_beaten_in_each_row_at_one_and_in_the_geometric_mean_at_quorum() {
        let row =
            |level, seconds| Row::of_times("a", level, [Setup::AllCopies, Setup::ReplicatingProxy], &[[seconds, 1.0]]);
        let rows = [row(Level::Quorum, 2.0), row(Level::Quorum, 0.32), row(Level::One, 1.0)];

        let lines = proxy_verdicts(&rows, true);
        let results: Vec<&str> = lines.iter().filter_map(|line| line.split("proxy: ").nth(1)).collect();
        assert_eq!(results, ["2.00", "0.32", "1.00 (bar: below 1) MISSED", "0.80 (bar: below 1) ok"]);
        assert!(proxy_verdicts(&rows, false)[3].ends_with("0.80"));
    }

    #[test]
    fn time_is_relative_to_memcached_and_an_absent_setup_has_a_dash() {
        let row = |seconds| Row::of_times("loki", Level::One, [Setup::Memcached, Setup::Cold], &[[2.0, seconds]]);

        let shown = format!("{:#}", table(&QUANTITIES[1], &[row(5.0)]));
        assert!(shown.ends_with("| loki | 1.0 | - | - | - | 2.5 |\n"), "{shown}");
        assert!(verdicts(&row(6.0))[1].ends_with("ok"));
        assert!(verdicts(&row(6.1))[1].contains("MISSED"));
    }

    #[test]
    fn the_default_is_judged_too_and_a_known_miss_has_a_limit() {
        let outcome = |calm, cpu_seconds| Outcome { calm, cpu_seconds, ..Outcome::default() };
        let outcomes = vec![(Setup::Memcached, outcome(0.7, 1.0)), (Setup::AllCopies, outcome(0.3, 40.0))];
        let runs = vec![Measured { node_mib: 16, outcomes }];
        let lines = verdicts(&Row { name: "mimir".to_owned(), level: Level::One, runs });

        assert_eq!(
            lines.iter().filter(|line| line.contains("default") && line.contains("WORSE")).count(),
            2,
            "{lines:?}"
        );
    }
}
