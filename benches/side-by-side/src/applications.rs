//! The table `applications` of `hits`: workloads that are not read-through, in which a miss loses a session, a lock or a job.
//!
//! ```text
//! workloads   the rows                  turn    what an actor sees of a server
//! actors      the parts of a workload   agenda  what an actor will do later
//! run         a workload on one cache   table   hit ratios and their bars
//! ```
//!
//! Time is counted in *steps*. All servers take a step before any takes the next. They therefore see the same workload
//! at the same wall-clock times, however fast each of them is.

mod actors;
mod agenda;
#[cfg(test)]
mod model;
mod run;
mod table;
mod turn;
mod workloads;

use std::io::{Error, Result};

use memring_launcher::Node;
use memring_launcher::clock::pause;

use crate::clock::Stopwatch;
use crate::pipeline::Pipeline;
use crate::protocols::ServerProtocol;
use crate::selection::Selection;
use crate::servers::{Contestant, ServerSettings};
pub(crate) use run::Plan;
use run::{Run, Score};
use workloads::{CAP_MIB, WORKLOADS, Workload};

/// The first contestant is memring and the second the memcached that it is held against.
pub(crate) fn run(contestants: &[Contestant], plan: Plan, selection: &Selection) -> Result<()> {
    let chosen: Vec<&Workload> = WORKLOADS.iter().filter(|workload| selection.has_trace(workload.name)).collect();
    if chosen.is_empty() {
        return Ok(());
    }

    let mut table = table::empty(contestants);
    let mut failures = 0;
    for workload in &chosen {
        match compare(contestants, workload, plan) {
            Ok(columns) => table::rows(workload.name, &columns).into_iter().for_each(|row| table.row(row)),
            Err(error) => {
                eprintln!("side-by-side: {}: {error}", workload.name);
                failures += 1;
            }
        }
    }

    let Plan { warm_up_steps, measured_steps } = plan;
    println!(
        "\nHit ratios of applications at -m {CAP_MIB} with one thread, in % of the reads of {measured_steps} steps after a warm-up of\n\
         {warm_up_steps}. A step writes up to about 1 % of the memory. Unless a kind of key is refilled, only reads of items that\n\
         should exist count. \"Above\" is memring's rate less memcached's, in points, and the bar that it must reach.\n"
    );
    println!("{table}");
    chosen.iter().for_each(|workload| println!("{}: {}", workload.name, workload.recipe));

    if failures > 0 { Err(Error::other(format!("failed workloads: {failures}"))) } else { Ok(()) }
}

/// A server and its progress through a workload.
struct Column<'a> {
    name: &'a str,
    run: Run,
    client: Pipeline,
    _server: Node,
}

impl<'a> Column<'a> {
    fn start(contestant: &'a Contestant, workload: &Workload, plan: Plan) -> Result<Self> {
        let server = contestant.start(&ServerSettings { threads: 1, ..ServerSettings::of_cap(CAP_MIB) }, "")?;
        let client = Pipeline::new(server.connect()?, ServerProtocol::Memcached, 0);

        Ok(Self { name: &contestant.name, run: Run::new((workload.roles)(), plan), client, _server: server })
    }

    fn step(&mut self, step: u32) -> Result<()> {
        self.run.step(step, &mut self.client).map_err(|error| Error::other(format!("{}: {error}", self.name)))
    }
}

/// Returns the scores of each contestant.
fn compare(contestants: &[Contestant], workload: &Workload, plan: Plan) -> Result<Vec<Vec<Score>>> {
    let started = contestants.iter().map(|contestant| Column::start(contestant, workload, plan));
    let mut columns: Vec<Column> = started.collect::<Result<_>>()?;

    let watch = Stopwatch::start();
    for step in 0..plan.steps() {
        columns.iter_mut().try_for_each(|column| column.step(step))?;

        let due = workload.step_time * (step + 1);
        pause(due.saturating_sub(watch.elapsed()));
    }

    let fills = columns[1].run.written_bytes() as f64 / (CAP_MIB << 20) as f64;
    eprintln!("side-by-side: {}: {fills:.1} fills of memcached in {:.0} s", workload.name, watch.seconds());

    columns.iter().map(|column| column.run.scores()).collect()
}
