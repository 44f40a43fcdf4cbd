//! Raises the number of connections far beyond what three servers can serve, and measures what still gets done.
//!
//! All servers and the clients share the machine's cores. Each client sends a request, waits for all its replies, and
//! sends the next.

mod clients;
mod cluster;
mod workloads;

use std::io::Result;
use std::time::Duration;

use self::clients::Clients;
use self::cluster::{Cluster, Health, MEMORY_MIB, Setup};
use self::workloads::Workload;
use crate::bars::require;
use crate::proxy::Proxy;
use crate::report::Table;
use crate::servers::Contestant;

const STEPS: [usize; 5] = [15, 100, 500, 1500, 5000];
const QUICK_STEPS: [usize; 3] = [15, 500, 5000];

/// The servers are checked after each slice. A step has two to warm up, and then [`MEASURED_SLICES`].
const SLICE: Duration = Duration::from_millis(500);
const MEASURED_SLICES: usize = 4;

/// The share of its peak that memring must keep, relative to the share that memcached keeps.
const KEPT_MIN: f64 = 0.7;
const FAILED_MAX: f64 = 0.001;

/// The size of a container by docs/sizing.md, without socket buffers.
const RESIDENT_MIB_MAX: u64 = MEMORY_MIB + MEMORY_MIB / 20 + 160;

const CLIENT_TIMEOUT: Duration = Duration::from_millis(500);
const SURGE: Duration = Duration::from_secs(6);
const RECOVERY_MAX: Duration = Duration::from_secs(5);

/// One workload at each step.
struct Curve {
    /// Hits and acknowledged writes in a second.
    rates: Vec<f64>,
    /// The largest share of errors and false misses in a step.
    failed: f64,
    health: Health,
    socket_bytes: u64,
}

/// Runs the rows of memring whose name contains one of the texts that `|` separates in `only`, and those of memcached and
/// the proxy for the same workloads.
pub(crate) fn run(
    memring: &Contestant,
    memcached: &Contestant,
    proxy: Option<&Proxy>,
    only: &str,
    is_quick: bool,
) -> Result<()> {
    let steps: &[usize] = if is_quick { &QUICK_STEPS } else { &STEPS };
    let is_chosen =
        |setup: &Setup, workload: Workload| only.split('|').any(|text| row_name(setup, workload).contains(text));
    let setups = Setup::all();

    let mut header = vec!["servers: load".to_owned()];
    header.extend(steps.iter().map(ToString::to_string));
    header
        .extend(["kept, %", "failed, %", "resident, MiB", "sockets, MiB", "peers avoided", "bars"].map(str::to_owned));
    let mut table = Table::new(header);

    let mut yardsticks = Vec::new();
    let cluster = Cluster::start(memcached, &Setup::MEMCACHED)?;
    for workload in Workload::RISING.into_iter().filter(|it| setups.iter().any(|setup| is_chosen(setup, *it))) {
        let curve = measure(&cluster, workload, steps)?;
        table.row(curve.row(&row_name(&Setup::MEMCACHED, workload), ""));
        yardsticks.push((workload, curve.kept()));
    }
    drop(cluster);

    if let Some(proxy) = proxy {
        for (workload, _) in &yardsticks {
            let cluster = Cluster::start_proxied(proxy, memcached, *workload)?;
            let curve = measure(&cluster, *workload, steps)?;
            table.row(curve.row(&format!("twemproxy: {}", workload.name()), ""));
        }
    }

    let mut recoveries = Table::new(["servers", "normal again after, s", "bar"].map(str::to_owned).into());
    for setup in &setups {
        let chosen: Vec<_> = yardsticks.iter().filter(|(workload, _)| is_chosen(setup, *workload)).collect();
        if chosen.is_empty() && !is_chosen(setup, Workload::Surge) {
            continue;
        }

        let cluster = Cluster::start(memring, setup)?;
        for (workload, yardstick) in chosen {
            let name = row_name(setup, *workload);
            let curve = measure(&cluster, *workload, steps)?;
            table.row(curve.row(&name, require(&format!("overload, {name}"), curve.reaches_bars(*yardstick))));
        }
        if is_chosen(setup, Workload::Surge) {
            let took = measure_recovery(&cluster)?;
            let verdict = require(&format!("overload, {}", row_name(setup, Workload::Surge)), took <= RECOVERY_MAX);
            recoveries.row(vec![setup.name(), format!("{:.1}", took.as_secs_f64()), verdict.to_owned()]);
        }
    }

    println!("Thousands of hits and acknowledged writes a second, by connections\n\n{table}");
    println!("After a surge of clients that give up and reconnect\n\n{recoveries}");
    Ok(())
}

fn row_name(setup: &Setup, workload: Workload) -> String {
    format!("{}: {}", setup.name(), workload.name())
}

fn measure(cluster: &Cluster, workload: Workload, steps: &[usize]) -> Result<Curve> {
    let requests = cluster.prepare(workload)?;
    let mut clients = Clients::new(cluster.addresses(), &requests, None)?;
    let mut health = cluster.begin_checks()?;
    let mut rates = Vec::new();
    let mut outcomes = Vec::new();

    for &connections in steps {
        clients.resize(connections)?;
        clients.run(2 * SLICE)?;

        let mut sum = 0.0;
        for _ in 0..MEASURED_SLICES {
            sum += clients.run(SLICE)?;
            cluster.check(&mut health)?;
        }
        rates.push(sum / MEASURED_SLICES as f64);
        outcomes.push(clients.take_outcomes());
    }

    let socket_bytes = cluster.socket_bytes()?;
    clients.drain()?;
    outcomes.push(clients.take_outcomes());
    cluster.check(&mut health)?;

    // No key that is read is stored again, so a miss was false if the key is there now.
    let calm_hits = cluster.send_each(&requests.reads)?;
    let failed = outcomes.iter().map(|step| step.failed_share(&calm_hits)).fold(0.0, f64::max);
    Ok(Curve { rates, failed, health, socket_bytes })
}

/// Returns how long after a surge the remaining clients have [`KEPT_MIN`] of their rate again, without a timeout, an
/// error or a false miss.
fn measure_recovery(cluster: &Cluster) -> Result<Duration> {
    let requests = cluster.prepare(Workload::Surge)?;
    let mut clients = Clients::new(cluster.addresses(), &requests, Some(CLIENT_TIMEOUT))?;
    let [few, .., many] = STEPS;

    clients.resize(few)?;
    clients.run(SLICE)?;
    let normal = clients.run(4 * SLICE)?;

    clients.resize(many)?;
    clients.run(SURGE)?;
    clients.resize(few)?;
    clients.take_outcomes();

    let mut slices = Vec::new();
    while SLICE * slices.len() as u32 <= RECOVERY_MAX {
        slices.push((clients.run(SLICE)?, clients.take_outcomes()));
    }
    clients.drain()?;

    let calm_hits = cluster.send_each(&requests.reads)?;
    let is_normal = |(rate, outcomes): &(f64, clients::Outcomes)| {
        *rate >= KEPT_MIN * normal && outcomes.failed_share(&calm_hits) < FAILED_MAX
    };
    let abnormal = slices.iter().position(is_normal).unwrap_or(slices.len());
    Ok(SLICE * (abnormal as u32 + 1))
}

impl Curve {
    /// Returns the lowest rate beyond the peak, as a share of the peak.
    fn kept(&self) -> f64 {
        let peak = self.rates.iter().copied().fold(0.0, f64::max);
        let beyond = self.rates.iter().copied().skip_while(|rate| *rate < peak);
        beyond.fold(peak, f64::min) / peak
    }

    fn reaches_bars(&self, kept_by_memcached: f64) -> bool {
        self.kept() >= KEPT_MIN * kept_by_memcached
            && self.failed < FAILED_MAX
            && !self.health.was_reported_down
            && self.health.resident_bytes >> 20 <= RESIDENT_MIB_MAX
    }

    /// Returns the cells of a row, and shows them as progress.
    fn row(&self, name: &str, verdict: &str) -> Vec<String> {
        let mut cells = vec![name.to_owned()];
        cells.extend(self.rates.iter().map(|rate| format!("{:.1}", rate / 1000.0)));
        cells.extend([
            format!("{:.0}", 100.0 * self.kept()),
            format!("{:.2}", 100.0 * self.failed),
            (self.health.resident_bytes >> 20).to_string(),
            (self.socket_bytes >> 20).to_string(),
            format!("{}{}", self.health.peer_trips, if self.health.was_reported_down { ", one down" } else { "" }),
            verdict.to_owned(),
        ]);

        eprintln!("{}", cells.join("  "));
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_beyond_the_peak_count_and_a_fall_of_memcached_lowers_the_bar() {
        let curve = Curve { rates: vec![1.0, 10.0, 6.0, 8.0], failed: 0.0, health: Health::default(), socket_bytes: 0 };

        assert_eq!(curve.kept(), 0.6);
        assert!(!curve.reaches_bars(1.0) && curve.reaches_bars(0.8));
        assert!(!Curve { failed: 0.002, ..curve }.reaches_bars(0.8));
    }
}
