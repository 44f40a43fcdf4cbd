//! The first tables of `make bench`: hits, processor time, traffic and latency of each setup, all from the same runs.

use std::io::{Error, Result};

use super::measure::{Measured, measure};
use super::row::Row;
use super::source::Source;
use super::workload::Workload;
use super::{baseline, goals};
use crate::clock::Stopwatch;
use crate::clusters::{Comparison, Setup};
use crate::page::{self, Destination};
use crate::report::{Table, percent};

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
            let ratio = row.median(setup, |outcome| {
                outcome.total(|turn| turn.internal_bytes as f64) / outcome.total(|turn| turn.client_bytes as f64)
            })?;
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
    let mut rows: Vec<Row> = Vec::new();
    for source in &sources {
        // Once the benchmark is known to fail, repeating more rows would only double its duration.
        let confirms_regressions = !rows.iter().any(baseline::has_regression);

        match measure_row(comparison, source, runs, confirms_regressions) {
            Ok(row) => rows.push(row),
            Err(error) => eprintln!("side-by-side: {}: {error}", source.name()),
        }
    }

    let mut names = vec![comparison.memring.name.clone(), comparison.memcached.name.clone()];
    names.extend(comparison.proxy.map(|proxy| proxy.name.clone()));
    let mut for_page = page::facts(&names, &destination.command);
    println!("{for_page}");

    for quantity in &QUANTITIES {
        let table = table(quantity, &rows);
        println!("{}\n\n{table}", quantity.title);
        for_page += &format!("\n**{}**\n\n{table:#}", quantity.title);
    }

    let has_all_rows = comparison.selection.traces().is_empty() && rows.len() == sources.len();
    goals::report(&rows, has_all_rows).iter().for_each(|line| println!("{line}"));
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

fn measure_row(comparison: &Comparison, source: &Source, runs: usize, confirms_regressions: bool) -> Result<Row> {
    let workload = source.workload(comparison.plan);
    let runs = (0..runs).map(|_| measure_once(comparison, &workload)).collect::<Result<_>>()?;
    let mut row = Row { name: workload.name.clone(), level: workload.replication.level, runs };

    // Among hundreds of checks, one can fail by chance.
    if confirms_regressions && baseline::has_regression(&row) {
        eprintln!("side-by-side: {}: worse than the baseline, so it runs again with new clusters", row.name);
        row.runs.push(measure_once(comparison, &workload)?);
    }
    Ok(row)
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

#[cfg(test)]
mod tests {
    use super::super::workload::Level;
    use super::{QUANTITIES, Row, Setup, table};

    #[test]
    fn time_is_relative_to_memcached_and_an_absent_setup_has_a_dash() {
        let row = Row::of_times("loki", Level::One, [Setup::Memcached, Setup::Cold], &[[2.0, 5.0]]);

        let shown = format!("{:#}", table(&QUANTITIES[1], &[row]));
        assert!(shown.ends_with("| loki | 1.0 | - | - | - | 2.5 |\n"), "{shown}");
    }
}
