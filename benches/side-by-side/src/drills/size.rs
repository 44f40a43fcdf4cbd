//! `make bench-size`: operations on three full nodes, at one size and at a tenth of it. benches/README.md has the
//! method.

use std::io::{Error, Result};
use std::time::Duration;

use memring_launcher::clock::pause;

use super::client::{Items, LONG_TTL_S};
use super::cluster::{COPIES, Cluster, Observations};
use super::load::Workload;
use super::size_report::{self, Cost};
use super::{MIB, print_header, quantile};
use crate::bars::require;
use crate::clock::{Stopwatch, unix_time};
use crate::servers::{Contestant, ServerSettings};

pub(crate) const CAP_MIB: u64 = 3072;
pub(crate) const QUICK_CAP_MIB: u64 = 100;

/// The longest step is a maximum that moves from run to run, so the median of several runs is judged.
pub(crate) const ROUNDS: usize = 3;

/// The phases that can be chosen, in their order.
pub(crate) const PHASES: [&str; 6] = ["crash", "restart", "join", "drain", "flush", "expiry"];

/// The share of the items that an operation must keep, so that it cannot be fast by losing them.
const KEPT_MIN: f64 = 0.9;

/// Removal has ended when at most one in so many items is left over.
const REMAINDER_DIVISOR: u64 = 50;

/// The time for a refill is estimated from one in so many items.
const TRIAL_DIVISOR: u64 = 20;

/// Items expire after this multiple of the estimated time. A refill that takes longer is repeated.
const REFILL_MARGIN: f64 = 1.5;
const REFILLS_MAX: usize = 3;

const COLUMNS: [&str; 13] = [
    "MiB",
    "phase",
    "items after",
    "s",
    "CPU s",
    "µs an item",
    "CPU µs an item",
    "false down",
    "failed requests",
    "slowest, ms",
    "peak MiB",
    "worker step, ms",
    "control step, ms",
];

/// Runs these phases, or all if there are none, so many times at each size.
pub(crate) fn run(memring: &Contestant, cap_mib: u64, phases: &[String], rounds: usize) -> Result<()> {
    print_header(&COLUMNS);

    let (mut tenth, mut full) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        tenth.extend(Run::start(memring, cap_mib / 10)?.run_phases(phases)?);
        full.extend(Run::start(memring, cap_mib)?.run_phases(phases)?);
    }

    println!("\nMedians of {rounds} runs\n\n{}", size_report::table(&tenth, &full));
    Ok(())
}

/// The run at one size.
struct Run {
    cluster: Cluster,
    cap_mib: u64,
    items: Items,
    /// The items that a full node holds.
    held: u64,
    costs: Vec<Cost>,
}

impl Run {
    fn start(memring: &Contestant, cap_mib: u64) -> Result<Self> {
        let items = Items::filling(cap_mib, &[224]);
        let workload = Workload { items, pause: Duration::from_millis(4), is_mixed: false };
        let settings = ServerSettings { threads: 4, ..ServerSettings::of_cap(cap_mib) };
        let cluster = Cluster::start(memring, settings, workload)?;
        Ok(Self { cluster, cap_mib, items, held: 0, costs: Vec::new() })
    }

    fn run_phases(mut self, phases: &[String]) -> Result<Vec<Cost>> {
        let has = |phase: &str| phases.is_empty() || phases.iter().any(|chosen| chosen == phase);

        self.measure("fill", Self::fill)?;
        self.measure("grow", |run| run.cluster.join(COPIES - 1))?;
        if has("crash") {
            self.measure("crash", |run| run.cluster.crash(COPIES - 1))?;
        }
        if has("restart") {
            self.measure("restart", |run| (0..COPIES).try_for_each(|index| run.cluster.restart(index)))?;
        }

        // The drain removes the node of the join, and the expiry needs the memory that the flush frees.
        if has("join") || has("drain") {
            self.measure("join", Self::join)?;
            self.measure("drain", |run| run.cluster.drain())?;
        }
        if has("flush") || has("expiry") {
            self.measure("flush", Self::flush)?;
        }
        if has("expiry") {
            self.refill_and_expire()?;
        }
        Ok(self.costs)
    }

    fn fill(&mut self) -> Result<()> {
        self.cluster.fill(0..self.items.count, LONG_TTL_S)?;
        self.held = self.cluster.items()?;

        let is_full = self.cluster.first().server.stat("stats", "evictions")? > 0;
        if is_full { Ok(()) } else { Err(Error::other("the items do not fill the node")) }
    }

    fn join(&mut self) -> Result<()> {
        let before = self.cluster.items()?;
        self.cluster.join(1)?;
        self.wait_for_removal(before)
    }

    fn flush(&mut self) -> Result<()> {
        self.cluster.connect()?.call("flush_all\r\n")?;
        self.wait_for_removal(0)
    }

    /// Fills the cluster with items that all expire in the same second, soon after the last one is written.
    fn refill_and_expire(&mut self) -> Result<()> {
        let count = self.items.count;
        let trial = Stopwatch::start();
        self.cluster.fill(0..count / TRIAL_DIVISOR, LONG_TTL_S)?;
        let mut estimate_s = trial.seconds() * TRIAL_DIVISOR as f64;

        for _ in 0..REFILLS_MAX {
            let expiry = Duration::from_secs(unix_time().as_secs() + (REFILL_MARGIN * estimate_s) as u64 + 3);
            let watch = Stopwatch::start();
            let cpu_before_s = self.cluster.observed()?.cpu_s;
            self.cluster.fill(0..count, expiry.as_secs())?;

            estimate_s = watch.seconds();
            if unix_time() + Duration::from_secs(1) > expiry {
                eprintln!("side-by-side: the items have expired during the refill, which is repeated");
                continue;
            }

            // The sets of the steady load give items a long time to live again.
            let renewed = self.cluster.observed()?.outcomes.sets;
            self.report("refill", estimate_s, cpu_before_s)?;

            pause(expiry.saturating_sub(unix_time()));
            return self.measure("expiry", |run| run.wait_for_removal(renewed));
        }
        Err(Error::other("no refill has ended before its items expired"))
    }

    /// Waits until the nodes hold about `remaining` items, besides those that the steady load has set.
    fn wait_for_removal(&mut self, remaining: u64) -> Result<()> {
        let limit = remaining + self.held / REMAINDER_DIVISOR;
        self.cluster
            .wait("items to be removed", |cluster| Ok(cluster.items()? <= limit + cluster.observed()?.outcomes.sets))
    }

    fn measure(&mut self, phase: &'static str, operation: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let watch = Stopwatch::start();
        let cpu_before_s = self.cluster.observed()?.cpu_s;
        let outcome = operation(self);

        // The row of a phase that has failed helps to find out why.
        let reported = self.report(phase, watch.seconds(), cpu_before_s);
        outcome.and(reported).map_err(|error| Error::other(format!("{phase} at {} MiB: {error}", self.cap_mib)))
    }

    /// Judges all that was observed since the last row, and prints a row.
    fn report(&mut self, phase: &'static str, seconds: f64, cpu_before_s: f64) -> Result<()> {
        let items = self.cluster.items()?;
        let observed = self.cluster.take_observations()?;
        self.cluster.reset_stats()?;

        let cpu_s = observed.cpu_s - cpu_before_s;
        let per_item_us = |seconds: f64| 1e6 * seconds / self.held as f64;
        let longest_ms = |thread| observed.longest_step(thread).map_or(f64::NAN, |step| step.ms);
        let cost = Cost {
            phase,
            time_us: per_item_us(seconds),
            cpu_us: per_item_us(cpu_s),
            worker_step_ms: longest_ms("worker"),
            control_step_ms: longest_ms("control"),
        };
        let has_kept = ["flush", "expiry"].contains(&phase) || items as f64 >= KEPT_MIN * self.held as f64;

        let mut row = Row { name: format!("size, {} MiB, {phase}", self.cap_mib), cells: Vec::new() };
        row.cells.extend([self.cap_mib.to_string(), phase.to_owned()]);
        row.check("items kept", has_kept, items.to_string());
        row.cells.extend([seconds, cpu_s, cost.time_us, cost.cpu_us].map(|value| format!("{value:.2}")));
        row.check_observations(&observed, container_mib(self.cap_mib as f64));

        println!("| {} |", row.cells.join(" | "));
        observed.print_examples();
        self.costs.push(cost);
        Ok(())
    }
}

struct Row {
    name: String,
    cells: Vec<String>,
}

impl Row {
    fn check(&mut self, bar: &str, is_reached: bool, cell: String) {
        let verdict = require(&format!("{}: {bar}", self.name), is_reached);
        self.cells.push(if is_reached { cell } else { format!("{cell} {verdict}") });
    }

    fn check_observations(&mut self, observed: &Observations, container_mib: f64) {
        let reports = observed.false_reports.len();
        self.check("healthy nodes reported down", reports == 0, reports.to_string());

        let latencies_ms = &observed.outcomes.latencies_ms;
        let failed = observed.outcomes.failures.len();
        self.check("failed requests", failed == 0, format!("{failed} of {}", failed + latencies_ms.len()));
        self.cells.push(format!("{:.0}", quantile(latencies_ms, 1.0)));

        let peak_mib = observed.peak_bytes as f64 / MIB;
        self.check("resident memory", peak_mib <= container_mib, format!("{peak_mib:.0} of {container_mib:.0}"));

        for thread in ["worker", "control"] {
            let longest = observed.longest_step(thread);
            self.cells.push(longest.map_or("unknown".to_owned(), |step| format!("{:.1} {}", step.ms, step.work)));
        }
    }
}

/// The rule of docs/sizing.md.
fn container_mib(cap_mib: f64) -> f64 {
    (1.2 * cap_mib).max(1.05 * cap_mib + 160.0)
}
