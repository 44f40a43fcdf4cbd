//! The first tables of `make bench`: hits, processor time, traffic and latency of each setup, all from one run.

use std::io::{Error, Result};

use super::hits::BELOW_MEMCACHED_MAX;
use super::measure::{Measured, Outcome, measure};
use super::source::Source;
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

/// The configurations of memring, and their names in the known misses.
const JUDGED: [(Setup, &str); 2] = [(Setup::AllCopies, "default"), (Setup::Cold, "cold")];

/// What one table shows.
struct Quantity {
    title: &'static str,
    cell: fn(outcome: Outcome, memcached: Outcome) -> String,
}

const QUANTITIES: [Quantity; 4] = [
    Quantity {
        title: "Hits in %: calm / after a crash",
        cell: |outcome, _| format!("{} / {}", percent(outcome.calm), percent(outcome.after_kill)),
    },
    Quantity {
        title: "Processor time of all servers, with memcached = 1",
        cell: |outcome, memcached| format!("{:.1}", outcome.cpu_seconds / memcached.cpu_seconds),
    },
    Quantity {
        title: "Bytes between nodes, for each byte to or from the client",
        cell: |outcome, _| format!("{:.2}", outcome.internal_bytes as f64 / outcome.client_bytes as f64),
    },
    Quantity {
        title: "99th percentile of the time for a get, in ms",
        cell: |outcome, _| format!("{:.2}", 1e3 * outcome.get_p99.as_secs_f64()),
    },
];

/// Measures the built-in workloads and those of the files. A row that fails does not stop the others.
pub(crate) fn run(comparison: &Comparison, files: &[String], destination: &Destination) -> Result<()> {
    let sources = chosen_sources(comparison, files)?;
    let measure_source = |source: &Source| {
        let row = measure_row(comparison, source);
        row.inspect_err(|error| eprintln!("side-by-side: {}: {error}", source.name())).ok()
    };
    let rows: Vec<Measured> = sources.iter().filter_map(measure_source).collect();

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

fn measure_row(comparison: &Comparison, source: &Source) -> Result<Measured> {
    let watch = Stopwatch::start();
    let workload = source.workload(comparison.plan);

    // twemproxy does not know the meta commands.
    let mut others = comparison.setups();
    others.retain(|setup| setup.is_memring() || *setup == Setup::Twemproxy && !workload.has_meta_commands());
    let row = measure(comparison, &workload, &others)?;

    eprintln!("side-by-side: {}: {}, -m {}, {:.0} s", row.name, workload.recipe, row.node_mib, watch.seconds());
    for (setup, outcome) in row.outcomes.iter().filter(|(_, outcome)| outcome.refused_writes > 0) {
        eprintln!("side-by-side: {}: {} has refused {} writes", row.name, setup.title(), outcome.refused_writes);
    }
    Ok(row)
}

fn table(quantity: &Quantity, rows: &[Measured]) -> Table {
    let header = ["workload"].into_iter().chain(Setup::ALL.map(Setup::title));
    let mut table = Table::new(header.map(str::to_owned).collect());

    for row in rows {
        let cell = |setup| Some((quantity.cell)(row.outcome(setup)?, row.outcome(Setup::Memcached)?));
        let mut cells = vec![row.name.clone()];
        cells.extend(Setup::ALL.map(|setup| cell(setup).unwrap_or_else(|| "-".to_owned())));
        table.row(cells);
    }
    table
}

/// Returns a line for the calm hits, and one for the processor time, of each configuration that has run.
fn verdicts(row: &Measured) -> Vec<String> {
    let Some((_, time_bar)) = TIME_BARS.iter().find(|(name, _)| *name == row.name) else { return Vec::new() };
    let memcached = row.outcome(Setup::Memcached).expect("it is always measured");

    let mut lines = Vec::new();
    for (setup, setup_name) in JUDGED {
        let Some(outcome) = row.outcome(setup) else { continue };

        let name = format!("production: {}, {setup_name}: hits", row.name);
        let verdict = judge_points(&name, Some(outcome.calm), Some(memcached.calm), -BELOW_MEMCACHED_MAX);
        lines.push(format!("{name}, in points above memcached: {verdict}"));

        let name = format!("production: {}, {setup_name}: time", row.name);
        let ratio = outcome.cpu_seconds / memcached.cpu_seconds;
        let verdict = judge(&name, ratio, Bar::AtMost(*time_bar));
        lines.push(format!("{name}, with memcached = 1: {ratio:.2} (bar {time_bar:.1}) {verdict}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_built_in_workload_has_a_bar() {
        let sources = Source::built_in();
        assert_eq!(sources.iter().map(Source::name).collect::<Vec<_>>(), TIME_BARS.map(|(name, _)| name));
    }

    #[test]
    fn time_is_relative_to_memcached_and_an_absent_setup_has_a_dash() {
        let row = |cold_seconds| {
            let taking = |cpu_seconds| Outcome { cpu_seconds, ..Outcome::default() };
            let outcomes = vec![(Setup::Memcached, taking(2.0)), (Setup::Cold, taking(cold_seconds))];
            Measured { name: "loki".to_owned(), node_mib: 16, outcomes }
        };

        let shown = format!("{:#}", table(&QUANTITIES[1], &[row(5.0)]));
        assert!(shown.ends_with("| loki | 1.0 | - | - | 2.5 |\n"), "{shown}");
        assert!(verdicts(&row(6.0))[1].ends_with("ok"));
        assert!(verdicts(&row(6.1))[1].contains("MISSED"));
    }

    #[test]
    fn the_default_is_judged_too_and_a_known_miss_has_a_limit() {
        let outcome = |calm, cpu_seconds| Outcome { calm, cpu_seconds, ..Outcome::default() };
        let outcomes = vec![(Setup::Memcached, outcome(0.7, 1.0)), (Setup::AllCopies, outcome(0.3, 40.0))];
        let lines = verdicts(&Measured { name: "mimir".to_owned(), node_mib: 16, outcomes });

        assert_eq!(
            lines.iter().filter(|line| line.contains("default") && line.contains("WORSE")).count(),
            2,
            "{lines:?}"
        );
    }
}
