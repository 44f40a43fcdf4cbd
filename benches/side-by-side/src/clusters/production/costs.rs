//! `production`: measures each workload on all setups in the same rounds, and reports the results.

use std::io::{Error, Result};

use super::measure::{Measured, measure};
use super::row::Row;
use super::source::Source;
use super::tables::QUANTITIES;
use super::workload::Workload;
use super::{baseline, goals, rounds};
use crate::clock::Stopwatch;
use crate::clusters::{Comparison, Plan, Setup};

pub(crate) const ROUNDS: usize = 15;

/// The fewest rounds that can show a regression.
pub(crate) const QUICK_ROUNDS: usize = 8;

/// The calm phase of a [`Plan`] lasts for so many rounds, and is extended for more.
const ROUNDS_PER_PLAN: usize = 5;

/// How often a workload is measured.
#[derive(Clone, Copy)]
pub(crate) struct Repetitions {
    /// Each run has new clusters.
    pub(crate) runs: usize,
    /// In each run.
    pub(crate) rounds: usize,
}

/// Measures the built-in workloads and those of the files. A row that fails does not stop the others.
pub(crate) fn run(comparison: &Comparison, files: &[String], repetitions: Repetitions) -> Result<()> {
    let sources = chosen_sources(comparison, files)?;
    let mut rows: Vec<Row> = Vec::new();
    for source in &sources {
        // Once the benchmark is known to fail, repeating more rows would only double its duration.
        let confirms_regressions = !rows.iter().any(baseline::has_regression);

        match measure_row(comparison, source, repetitions, confirms_regressions) {
            Ok(row) => rows.push(row),
            Err(error) => eprintln!("side-by-side: {}: {error}", source.name()),
        }
    }

    let mut names = vec![comparison.memring.name.clone(), comparison.memcached.name.clone()];
    names.extend(comparison.proxy.map(|proxy| proxy.name.clone()));
    println!("Servers: {}\n", names.join(", "));

    for quantity in &QUANTITIES {
        println!("{}\n\n{}", quantity.title, quantity.table(&rows));
    }

    let has_all_rows = comparison.selection.traces().is_empty() && rows.len() == sources.len();
    goals::report(&rows, has_all_rows).iter().for_each(|line| println!("{line}"));
    if let Some(contestant) = comparison.baseline {
        print!("\nThe baseline is {}, {}.\n{}", contestant.name, contestant.binary(), baseline::report(&rows));
    }

    if rows.len() < sources.len() {
        return Err(Error::other(format!("failed rows: {}", sources.len() - rows.len())));
    }
    Ok(())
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

fn measure_row(
    comparison: &Comparison,
    source: &Source,
    repetitions: Repetitions,
    confirms_regressions: bool,
) -> Result<Row> {
    let Repetitions { runs, rounds } = repetitions;
    let workload = source.workload(Plan { calm: comparison.plan.calm * rounds / ROUNDS_PER_PLAN, ..comparison.plan });
    let Workload { clients, rate, replication, .. } = *workload;

    let runs = (0..runs).map(|_| measure_once(comparison, &workload, rounds)).collect::<Result<_>>()?;
    let mut row = Row { name: workload.name.clone(), level: replication.level, clients, rate, runs };

    // Among hundreds of checks, one can fail by chance.
    if confirms_regressions && baseline::has_regression(&row) {
        eprintln!("side-by-side: {}: worse than the baseline, so it runs again with new clusters", row.name);
        row.runs.push(measure_once(comparison, &workload, rounds)?);
    }
    Ok(row)
}

fn measure_once(comparison: &Comparison, workload: &Workload, rounds: usize) -> Result<Measured> {
    let watch = Stopwatch::start();
    let mut others = comparison.setups();
    others.retain(|setup| *setup != Setup::Memcached);

    // twemproxy does not know the meta commands.
    others.retain(|setup| *setup != Setup::Twemproxy || !workload.has_meta_commands());

    // Nodes keep all copies of cold items until they are full, so both configurations would do the same.
    if workload.fits_in_memory && others.contains(&Setup::AllCopies) {
        others.retain(|setup| !matches!(setup, Setup::Cold | Setup::BaselineCold));
    }

    let run = measure(comparison, workload, &others, |runs| rounds::run(runs, workload, rounds))?;

    let Workload { name, recipe, .. } = workload;
    eprintln!("side-by-side: {name}: {recipe}, -m {}, {:.0} s", run.node_mib, watch.seconds());
    for (setup, outcome) in run.outcomes.iter().filter(|(_, outcome)| outcome.refused_writes > 0) {
        eprintln!("side-by-side: {name}: {} has refused {} writes", setup.title(), outcome.refused_writes);
    }
    Ok(run)
}
