//! Clients that flush prefixes and write and read under them, while memory is full, values move to disk, and nodes are
//! down.
//!
//! The disks have space for all that memory evicts, so a miss without a flush is a lost write.

use std::time::Duration;

use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::faults::FaultInjector;
use super::pressure::MemoryPressure;
use super::runs::{FinalState, SimReport, await_end_of_losses, check_bounds, print_violations};
use crate::check::evictable::Memory;
use crate::check::flushes::{FlushAction, FlushOp, check_flushes};
use crate::check::registers::Violation;

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 6] = [
    "flushes",
    "flushes while a node was down",
    "flushes that ended during faults",
    "misses of flushed items",
    "hits after a flush",
    "reads from disk",
];

/// Short enough for flushes to expire during a run.
const RETENTION: Duration = Duration::from_secs(4);

/// Prefixes of each other and of the groups. No flush covers the last group.
const PREFIXES: [&str; 5] = ["a:", "a:x:", "a:y:", "b:", "b:x:1"];
const GROUPS: [&str; 5] = ["a:x:", "a:y:", "b:x:", "b:y:", "ab:"];
const KEYS_PER_GROUP: usize = 12;

/// How many requests after a flush read one of its keys, so that some meet the flush while it spreads.
const READS_AFTER_FLUSH: usize = 8;

/// A leader that has missed a failed flush may give later writes lower stamps, by as much as the clocks differ.
const CLOCKS_APART_US: u64 = 200_000;

/// A flush without an answer has its stamp after this time, even if its node was paused.
const UNANSWERED_US: u64 = 12_000_000;

/// Nodes that reach each other know the same flushes after this time.
const SPREADS_WITHIN_US: u64 = 1_000_000;

/// Runs a cluster through the faults that `seed` chooses.
pub fn flush_prefixes_through_faults(seed: u64) -> SimReport {
    run_flushes(seed, Memory::Free).0
}

/// Also returns the clients' history. With `Memory::Full`, replicas drop values at random, and any read may miss.
pub(super) fn run_flushes(seed: u64, memory: Memory) -> (SimReport, Vec<FlushOp>) {
    let mut random = StdRng::seed_from_u64(seed ^ 0x7072_6566_6978);
    let mut cluster = start(&mut random, seed, memory);
    let mut faults = FaultInjector::new(&mut cluster, (0..3).collect(), 3);
    let mut clients = FlushClients::new(seed, memory);
    clients.run(&mut cluster, Duration::from_millis(1000));
    faults.run_episode(&mut cluster, &mut random, &mut |cluster, time| clients.run(cluster, time));
    MemoryPressure::end(&mut cluster);

    let mut state = FinalState::of(&faults);
    await_end_of_losses(&mut cluster);
    for operation in clients.history.iter_mut().filter(|operation| operation.succeeded.is_none()) {
        operation.spreads_until = cluster.now_us() + SPREADS_WITHIN_US;
    }

    let before = clients.history.len();
    clients.read_all(&mut cluster, &state.members);
    let mut violations = check_bounds(&mut cluster, &state.members);
    // The flushed items must not reappear after the tables have dropped the flushes.
    let have_expired = |cluster: &Cluster| state.members.iter().all(|node| pending(cluster, *node) == 0);
    if !cluster.run_until(Duration::from_secs(60), have_expired) {
        violations.push(Violation("prefix flushes do not expire in a stable cluster".to_owned()));
    }
    cluster.run_for(Duration::from_secs(1));
    clients.read_all(&mut cluster, &state.members);
    let failed_reads = clients.history[before..].iter().filter(|read| read.succeeded.is_none());
    violations.extend(failed_reads.map(|read| Violation(format!("a stable cluster did not answer: {read:?}"))));

    let checked = check_flushes(&clients.history, memory);
    violations.extend(checked.violations);
    print_violations(seed, &violations, &state);
    let succeeded = || clients.history.iter().filter(|operation| operation.succeeded.is_some());
    let flushes = succeeded().filter(|operation| operation.action == FlushAction::Flush);
    // Only a flush that misses a member takes more than a second.
    let slow = flushes.clone().filter(|flush| flush.succeeded > Some(flush.began + 1_000_000));
    let from_disk = state.members.iter().filter_map(|node| cluster.stat(*node, "get_extstore")).sum();
    let (flushes, slow) = (flushes.count() as u64, slow.count() as u64);
    let counts = [flushes, slow, clients.expired, checked.flushed_misses, checked.hits_after_flush, from_disk];
    state.coverage.extend(COVERAGE.into_iter().zip(counts));
    let (done, searched) = (succeeded().count(), GROUPS.len() * KEYS_PER_GROUP);
    let report = SimReport {
        violations,
        done,
        failed: clients.history.len() - done,
        searched,
        undecided: 0,
        coverage: state.coverage,
    };
    (report, clients.history)
}

/// Three members with full memory and disks. In some seeds a fourth node may join.
fn start(random: &mut StdRng, seed: u64, memory: Memory) -> Cluster {
    let options = ClusterOptions {
        nodes: if random.random_bool(0.4) { 4 } else { 3 },
        hint_disk_bytes: 1 << 20,
        value_segments: Some(1024),
        adjust: |settings| settings.prefix_retention = RETENTION,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::new(options, seed);
    MemoryPressure::prepare(&mut cluster, Memory::Full, seed);
    if memory == Memory::Free {
        // A cold item is a miss while its keeper is away, which this checker would take for a lost write.
        cluster.cold_replicas = None;
    }

    for node in 0..3 {
        cluster.skew_ms[node] = random.random_range(-50..=50);
        cluster.start(node);
    }
    cluster.await_healthy(&[0, 1, 2], Duration::from_secs(60));
    MemoryPressure::begin(&mut cluster);
    cluster
}

fn pending(cluster: &Cluster, node: usize) -> usize {
    cluster.shared(node).map_or(0, |shared| shared.flushes().pending_prefixes().map_or(0, |table| table.len()))
}

struct FlushClients {
    random: StdRng,
    memory: Memory,
    history: Vec<FlushOp>,
    /// The probability that a request is a flush. If it is low, a flush can expire before its prefix is flushed again.
    flush_probability: f64,
    /// How often all tables of the cluster have become empty, and the last length of the largest.
    expired: u64,
    longest_table: usize,
    /// The keys of the next requests, which are reads.
    planned_reads: Vec<String>,
}

impl FlushClients {
    fn new(seed: u64, memory: Memory) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x6173_6b73);
        let flush_probability = [0.003, 0.01, 0.03][random.random_range(0..3)];
        Self {
            random,
            memory,
            history: Vec::new(),
            flush_probability,
            expired: 0,
            longest_table: 0,
            planned_reads: Vec::new(),
        }
    }

    fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let until = cluster.now_us() + time.as_micros() as u64;
        while cluster.now_us() < until {
            let node = self.random.random_range(0..cluster.size());
            let group = GROUPS[self.random.random_range(0..GROUPS.len())];
            let key = format!("{group}{}", self.random.random_range(0..KEYS_PER_GROUP));
            if self.memory == Memory::Full {
                self.drop_a_recent_value(cluster);
            }
            let (kind, key) = match self.random.random_range(0..10) {
                _ if let Some(planned) = self.planned_reads.pop() => (FlushAction::Read(Vec::new()), planned),
                _ if self.random.random_bool(self.flush_probability) => (FlushAction::Flush, self.plan_flush()),
                0..3 => (FlushAction::Set, key),
                3..5 => (FlushAction::Append, key),
                _ => (FlushAction::Read(Vec::new()), key),
            };
            self.send(cluster, node, kind, key);
            if self.random.random_bool(0.02) {
                cluster.move_to_disk(node);
            }
            let pause = self.random.random_range(1_000..20_000).min(until - cluster.now_us());
            self.wait(cluster, pause);
            let longest = (0..cluster.size()).map(|node| pending(cluster, node)).max().unwrap_or(0);
            self.expired += u64::from(longest == 0 && self.longest_table > 0);
            self.longest_table = longest;
        }
    }

    /// Returns the prefix of a flush, and plans reads of the last key that was set under it.
    fn plan_flush(&mut self) -> String {
        let prefix = PREFIXES[self.random.random_range(0..PREFIXES.len())];

        let is_covered = |set: &&FlushOp| set.action == FlushAction::Set && set.key.starts_with(prefix);
        if let Some(set) = self.history.iter().rfind(is_covered) {
            self.planned_reads = vec![set.key.clone(); READS_AFTER_FLUSH];
        }
        prefix.to_owned()
    }

    /// Leaves only a witness record of the last stored key on a random node.
    fn drop_a_recent_value(&mut self, cluster: &Cluster) {
        let is_stored = |operation: &&FlushOp| operation.action == FlushAction::Set && operation.succeeded.is_some();
        let Some(stored) = self.history.iter().rfind(is_stored) else { return };

        let node = self.random.random_range(0..cluster.size());
        if cluster.is_up(node) && self.random.random_bool(0.5) {
            cluster.drop_value(node, &stored.key);
        }
    }

    fn read_all(&mut self, cluster: &mut Cluster, members: &[usize]) {
        for (group, number) in GROUPS.iter().flat_map(|group| (0..KEYS_PER_GROUP).map(move |number| (group, number))) {
            for node in members {
                self.send(cluster, *node, FlushAction::Read(Vec::new()), format!("{group}{number}"));
            }
            self.wait(cluster, 5_000);
        }
        self.wait(cluster, 100_000);
    }

    fn send(&mut self, cluster: &mut Cluster, node: usize, kind: FlushAction, key: String) {
        let (number, began) = (self.history.len(), cluster.now_us());
        let line = match kind {
            FlushAction::Set => format!("set {key} 0 0 8\r\n{number:7},"),
            FlushAction::Append => format!("append {key} 0 0 8\r\n{number:7},"),
            FlushAction::Read(_) => format!("get {key}"),
            FlushAction::Flush => format!("flush_prefix {key}"),
        };
        if cluster.request_line(node, number as u64, &line) {
            self.history.push(FlushOp {
                action: kind,
                key,
                began,
                succeeded: None,
                covers_until: began + UNANSWERED_US,
                spreads_until: u64::MAX,
            });
        }
    }

    /// Lets time pass, and records the answers that have come.
    fn wait(&mut self, cluster: &mut Cluster, micros: u64) {
        cluster.run_for(Duration::from_micros(micros));
        let now = cluster.now_us();
        for answer in cluster.take_answers_to(0..self.history.len() as u64) {
            let operation = &mut self.history[answer.operation as usize];
            operation.covers_until = now + CLOCKS_APART_US;
            match answer.response {
                Response::Ok | Response::Stored => {
                    operation.succeeded = Some(now - 1);
                    operation.covers_until = now - 1;
                }
                Response::Values { values, .. } => {
                    let text: String = values.iter().map(|(_, item)| String::from_utf8_lossy(&item.value)).collect();
                    let parts = text.split_terminator(',').map(|part| part.trim().parse().expect("a write's number"));
                    (operation.action, operation.succeeded) = (FlushAction::Read(parts.collect()), Some(now - 1));
                }
                _ => {}
            }
        }
    }
}
