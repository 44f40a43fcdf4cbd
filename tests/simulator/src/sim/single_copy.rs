//! A ring that grows from one node and shrinks to one again, under client load. While a key has a single copy, the fast
//! path also serves its sets and misses, so it must notice when the key moves or gains a replica.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::runs::{LARGE_ITEM_BYTES_MAX, SimReport, check_bounds};
use super::steps::{millis, seconds};
use super::workload::RegisterWorkload;
use crate::check::registers::{RegisterOutcome, Violation, check_monotonic_with, check_registers};

/// The entry points that only a single copy reaches.
pub const COVERAGE: [&str; 3] = ["answer_locally, set", "answer_locally, ms", "answer_binary, set"];

/// Enough keys that some move at each change of the ring.
const REGISTERS: usize = 16;

/// The largest extra delay of a node, which makes it learn of a new ring later than the others.
const DELAY_US_MAX: u64 = 20_000;

/// Runs one seed: with `--replicas 1` if it is even, and otherwise with copies on all nodes.
pub fn grow_and_shrink(seed: u64) -> SimReport {
    let options = ClusterOptions {
        replicas: if seed.is_multiple_of(2) { 1 } else { 3 },
        expect: Some(1),
        item_bytes_max: LARGE_ITEM_BYTES_MAX,
        ..ClusterOptions::default()
    };
    let mut run = Run {
        cluster: Cluster::new(options, seed),
        workload: RegisterWorkload::new(REGISTERS, 0, seed),
        random: StdRng::seed_from_u64(seed ^ 0x006f_6e65),
        members: vec![0],
    };

    run.cluster.start(0);
    run.cluster.await_healthy(&[0], seconds(60));
    run.serve(millis(500));

    for node in 1..run.cluster.size() {
        run.cluster.start(node);
        run.members.push(node);
        run.serve_until_healthy();
    }
    while run.members.len() > 1 {
        let leaving = run.members.remove(run.random.random_range(0..run.members.len()));
        run.cluster.drain(leaving);
        run.serve_until_healthy();
        run.cluster.crash(leaving);
    }

    run.verify(seed)
}

struct Run {
    cluster: Cluster,
    workload: RegisterWorkload,
    random: StdRng,
    members: Vec<usize>,
}

impl Run {
    /// Runs the clients, with one slow node, until a moment after the ring has exactly the expected members.
    fn serve_until_healthy(&mut self) {
        let slow = self.random.random_range(0..self.cluster.size());
        self.cluster.network.heal();
        self.cluster.network.slow_down(slow, self.random.random_range(0..DELAY_US_MAX));

        let mut waited = Duration::ZERO;
        while !self.is_healthy() {
            assert!(waited < seconds(90), "nodes {:?} are not a healthy ring after {waited:?}", self.members);
            self.serve(millis(100));
            waited += millis(100);
        }
        self.serve(millis(500));
    }

    fn is_healthy(&self) -> bool {
        let view = self.cluster.view(self.members[0]);
        view.is_some_and(|view| view.members.len() == self.members.len()) && self.cluster.is_healthy(&self.members)
    }

    fn serve(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            self.workload.issue(&mut self.cluster);
            self.cluster.run_for(millis(1));
            self.workload.collect(&mut self.cluster);
        }
    }

    fn verify(mut self, seed: u64) -> SimReport {
        self.workload.finish(&mut self.cluster);
        let before = self.workload.history.len();
        self.workload.read_everything(&mut self.cluster);

        let history = &self.workload.history;
        let mut violations = check_registers(history, REGISTERS);
        violations.extend(check_monotonic_with(self.cluster.memory(), history, self.workload.read_by_quorum()));
        let failed_reads = history[before..].iter().filter(|read| read.outcome == RegisterOutcome::ReadFailed);
        violations.extend(failed_reads.map(|read| Violation(format!("a stable cluster did not answer: {read:?}"))));
        violations.extend(check_bounds(&mut self.cluster, &self.members));
        violations.iter().for_each(|violation| eprintln!("seed {seed}: {}", violation.0));

        let is_failed = |outcome| matches!(outcome, RegisterOutcome::InDoubt | RegisterOutcome::ReadFailed);
        let failed = history.iter().filter(|operation| is_failed(operation.outcome)).count();
        let coverage = self.cluster.entry_points().clone();
        SimReport { violations, done: history.len() - failed, failed, coverage, ..SimReport::default() }
    }
}
