//! Repeats faults under mixed load, and checks that a node which never restarts neither grows nor slows down.
//! benches/README.md has the method.

use std::io::Result;
use std::time::Duration;

use memring_launcher::Node;
use memring_launcher::clock::pause;

use super::client::{Items, LONG_TTL_S};
use super::cluster::{COPIES, Cluster};
use super::load::{Load, Workload};
use super::member::Member;
use super::{MIB, print_header, quantile};
use crate::bars::require;
use crate::clock::Stopwatch;
use crate::servers::{Contestant, ServerSettings};
use crate::speed::processes::cpu_seconds;

pub(crate) const MINUTES: u64 = 60;
pub(crate) const QUICK_MINUTES: u64 = 2;

/// Small, so that a leak is a large share of the memory and a recovery is cheap.
pub(crate) const CAP_MIB: u64 = 64;

/// The last length takes the path of large values.
const VALUE_BYTES: [usize; 20] =
    [10, 10, 50, 50, 100, 100, 100, 224, 224, 224, 224, 500, 500, 1000, 1000, 1000, 2000, 4000, 10_000, 70_000];

/// The calm after each fault is the run's time divided by this, but at least `CALM_MIN`.
const CALM_DIVISOR: u32 = 240;
const CALM_MIN: Duration = Duration::from_secs(3);

const ABANDONED_CONNECTIONS: u64 = 100;

/// The index of the *young node*. It does the same work as the first one, but starts empty in each round.
const YOUNG: usize = 1;

struct Fault {
    name: &'static str,
    inject: fn(&mut Cluster, Items) -> Result<()>,
}

/// None of them stops the first node.
const FAULTS: [Fault; 6] = [
    Fault { name: "crash", inject: |cluster, _| cluster.crash(YOUNG) },
    Fault { name: "freeze", inject: |cluster, _| cluster.freeze(2) },
    Fault { name: "restart", inject: |cluster, _| cluster.restart(2) },
    Fault { name: "join, drain", inject: |cluster, _| cluster.join(1).and_then(|()| cluster.drain()) },
    Fault { name: "lost clients", inject: abandon_connections },
    Fault { name: "flush, refill", inject: flush_and_refill },
];

/// A quantity that may reach `factor × before + slack`.
struct Quantity {
    name: &'static str,
    factor: f64,
    slack: f64,
    /// Whether other load on the machine scatters it. It has then grown only if most of its samples have.
    is_noisy: bool,
}

const QUANTITIES: [Quantity; 6] = [
    Quantity { name: "memory, MiB", factor: 1.05, slack: 0.0, is_noisy: false },
    // A client may be between two connections.
    Quantity { name: "descriptors", factor: 1.0, slack: 2.0, is_noisy: false },
    // On a busy machine a request at quorum waits for a processor more often than memcached's, so only the fastest
    // requests are comparable. They show what slows all nodes alike.
    Quantity { name: "p5 latency ÷ memcached's", factor: 1.5, slack: 0.0, is_noisy: true },
    Quantity { name: "median latency ÷ young node's", factor: 1.25, slack: 0.0, is_noisy: true },
    Quantity { name: "p99 latency ÷ young node's", factor: 2.0, slack: 0.0, is_noisy: true },
    Quantity { name: "CPU ÷ young node's", factor: 1.25, slack: 0.0, is_noisy: true },
];

type Sample = [f64; QUANTITIES.len()];

pub(crate) fn run(memring: &Contestant, memcached: &Contestant, cap_mib: u64, duration: Duration) -> Result<()> {
    let mut soak = Soak::start(memring, memcached, cap_mib)?;
    let names = QUANTITIES.map(|quantity| quantity.name);
    print_header(&[&["s", "fault", "failed in it", "failed after it", "false down"], &names[..]].concat());

    // A run has whole rounds, and at least two, so that the compared parts follow the same faults.
    while soak.watch.elapsed() < duration || soak.samples.len() < 2 * FAULTS.len() {
        // The cluster is refilled once a round. Without the same for memcached, the ratios would drift.
        soak.items.fill(soak.memcached.socket_address(), 0..soak.items.count, LONG_TTL_S)?;
        for fault in &FAULTS {
            soak.run_fault(fault, (duration / CALM_DIVISOR).max(CALM_MIN))?;
        }
    }

    soak.summarize();
    Ok(())
}

struct Soak {
    cluster: Cluster,
    items: Items,
    memcached: Node,
    memcached_load: Load,
    watch: Stopwatch,
    samples: Vec<Sample>,
    failed_in_faults: usize,
    failed_in_calm: usize,
    cpu_s: f64,
}

impl Soak {
    fn start(memring: &Contestant, memcached: &Contestant, cap_mib: u64) -> Result<Self> {
        // More items than fit, so that the nodes evict although clients delete.
        let items = Items::filling(cap_mib * 3 / 2, &VALUE_BYTES);
        let workload = Workload { items, pause: Duration::from_millis(15), is_mixed: true };
        let settings = ServerSettings::of_cap(cap_mib);

        let mut cluster = Cluster::start(memring, settings, workload)?;
        cluster.fill(0..items.count, LONG_TTL_S)?;
        cluster.join(COPIES - 1)?;

        let memcached = memcached.start(&settings, "")?;
        let memcached_load = Load::start(memcached.socket_address(), workload, 0)?;

        Ok(Self {
            cluster,
            items,
            memcached,
            memcached_load,
            watch: Stopwatch::start(),
            samples: Vec::new(),
            failed_in_faults: 0,
            failed_in_calm: 0,
            cpu_s: 0.0,
        })
    }

    fn run_fault(&mut self, fault: &Fault, calm: Duration) -> Result<()> {
        (fault.inject)(&mut self.cluster, self.items)?;

        // Hints and repairs follow a fault.
        pause(calm / 3);
        let during = self.cluster.take_observations()?;
        let sample = self.sample(calm * 2 / 3)?;
        let after = self.cluster.take_observations()?;

        println!(
            "| {:.0} | {} | {} | {} | {} | {} |",
            self.watch.seconds(),
            fault.name,
            during.outcomes.failures.len(),
            after.outcomes.failures.len(),
            during.false_reports.len() + after.false_reports.len(),
            sample.map(|value| format!("{value:.2}")).join(" | ")
        );
        during.print_examples();
        after.print_examples();

        self.samples.push(sample);
        self.failed_in_faults += during.outcomes.failures.len();
        self.failed_in_calm += after.outcomes.failures.len();
        self.cpu_s += during.cpu_s + after.cpu_s;
        Ok(())
    }

    /// Measures the first node, the young node and memcached over the same time.
    fn sample(&self, time: Duration) -> Result<Sample> {
        let old = self.cluster.first();
        let young = self.cluster.node(YOUNG);
        let cpu_s = |node: &Member| cpu_seconds(&[node.server.pid()]);
        let old_before_s = cpu_s(old)?;
        let young_before_s = cpu_s(young)?;
        self.memcached_load.take();

        pause(time);

        let [old_ms, young_ms] =
            [old, young].map(|node| node.load.as_ref().map(Load::latencies_ms).unwrap_or_default());
        let ratio = |other_ms: &[f64], share: f64| quantile(&old_ms, share) / quantile(other_ms, share);
        Ok([
            old.anonymous_bytes()? as f64 / MIB,
            old.descriptors()? as f64,
            ratio(&self.memcached_load.latencies_ms(), 0.05),
            ratio(&young_ms, 0.5),
            ratio(&young_ms, 0.99),
            (cpu_s(old)? - old_before_s) / (cpu_s(young)? - young_before_s),
        ])
    }

    fn summarize(&self) {
        let seconds = self.watch.seconds();
        let percent = 100.0 * self.cpu_s / seconds;
        println!("\nsoak: {} faults in {seconds:.0} s; the nodes took {percent:.1} % of a core", self.samples.len());

        let Self { failed_in_faults, failed_in_calm, .. } = self;
        let verdict = require("soak: failed requests", *failed_in_calm == 0);
        println!("soak: {failed_in_faults} requests failed in faults, {failed_in_calm} between them: {verdict}");

        for (index, quantity) in QUANTITIES.iter().enumerate() {
            let values: Vec<f64> = self.samples.iter().map(|sample| sample[index]).collect();
            let name = format!("soak: {}", quantity.name);
            let verdict = require(&name, quantity.is_steady(&values));
            let [early, late] = compared_parts(&values).map(|part| quantile(part, 0.5));
            println!("{name}: {early:.2} in the second quarter, {late:.2} in the last: {verdict}");
        }
    }
}

impl Quantity {
    fn is_steady(&self, values: &[f64]) -> bool {
        let [early, late] = compared_parts(values);
        let spread = if self.is_noisy { 0.25 } else { 0.0 };
        quantile(late, 0.5 - spread) <= self.factor * quantile(early, 0.5 + spread) + self.slack
    }
}

/// Returns the second and the last quarter, in whole rounds. In the first, pools and tombstones reach their size.
fn compared_parts(values: &[f64]) -> [&[f64]; 2] {
    let rounds = values.len() / FAULTS.len();
    let len = (rounds / 4).max(1) * FAULTS.len();
    let middle = rounds.div_ceil(2) * FAULTS.len();
    [&values[middle - len..middle], &values[values.len() - len..]]
}

/// Closes connections that have a reply unread and a value half sent.
fn abandon_connections(cluster: &mut Cluster, items: Items) -> Result<()> {
    (0..ABANDONED_CONNECTIONS).try_for_each(|number| {
        let set = items.store("set", number, LONG_TTL_S);
        cluster.connect()?.send(&format!("get {}\r\n{}", Items::key(number), &set[..set.len() / 2]))
    })
}

fn flush_and_refill(cluster: &mut Cluster, items: Items) -> Result<()> {
    cluster.connect()?.call("flush_all\r\n")?;
    cluster.fill(0..items.count, LONG_TTL_S)
}

#[cfg(test)]
mod tests {
    use super::QUANTITIES;

    fn series(value: impl Fn(u32) -> u32) -> Vec<f64> {
        (0..180).map(|fault| value(fault).into()).collect()
    }

    #[test]
    fn a_leak_is_growth_and_a_warm_up_is_not() {
        let [memory, descriptors, ..] = QUANTITIES;
        assert!(!memory.is_steady(&series(|fault| 70 + fault / 12)));
        assert!(!descriptors.is_steady(&series(|fault| 40 + fault / 24)));
        assert!(memory.is_steady(&series(|fault| 40 + fault.min(40))));
    }

    #[test]
    fn a_slowdown_is_growth_and_some_busy_minutes_are_not() {
        let [_, _, _, latency, ..] = QUANTITIES;
        assert!(!latency.is_steady(&series(|fault| 100 + fault)));
        assert!(latency.is_steady(&series(|fault| if fault > 155 { 900 } else { 100 })));
        assert!(!latency.is_steady(&[f64::NAN; 12]));
    }
}
