//! Two processes with one node name: a cloned machine, a pod that returns beside its replacement, or a confused
//! supervisor.
//!
//! Exactly one of them must survive, and clients must lose no acknowledged write, whatever the network does meanwhile.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::network::{Coverage, NetConditions};
use super::pressure::{MemoryPressure, memory_of};
use super::runs::{FinalState, MixedClients, SimReport, verify};
use crate::check::registers::Violation;

/// How long after the last fault a name may have two running processes, or none.
const SETTLED_WITHIN: Duration = Duration::from_secs(20);

/// How long the ring may take to become healthy again.
const HEALTHY_WITHIN: Duration = Duration::from_secs(90);

/// A supervisor restarts a process after this time.
const RESTARTS_AFTER: Duration = Duration::from_secs(1);

/// How a name comes to have two processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DuplicateCause {
    /// The second starts beside a healthy holder, and a supervisor restarts it whenever it exits.
    Beside,
    /// The holder is paused for longer than it takes to lose the name, and resumes.
    Woken,
    /// The holder's machine is frozen, so its links are reset when it resumes.
    Thawed,
    /// The holder is paused for about as long as it takes to lose the name.
    Dozed,
    /// The holder has crashed, and two start at the same time.
    Together,
    /// The link between the second and the holder is cut in one or both directions.
    Deaf,
    /// The holder is cut off for a while, also from clients, whose reads at level one would return its outdated copy.
    Isolated,
}

const CAUSES: [DuplicateCause; 7] = [
    DuplicateCause::Beside,
    DuplicateCause::Woken,
    DuplicateCause::Thawed,
    DuplicateCause::Dozed,
    DuplicateCause::Together,
    DuplicateCause::Deaf,
    DuplicateCause::Isolated,
];

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 9] =
    ["beside", "woken", "thawed", "dozed", "together", "deaf", "isolated", "the first survives", "the second survives"];

impl DuplicateCause {
    fn kind(self) -> &'static str {
        COVERAGE[CAUSES.iter().position(|cause| *cause == self).expect("every cause is listed")]
    }
}

/// Starts a second process with the name of a member of a healthy ring, under client load.
pub fn one_name_twice(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x6e61_6d65);
    let members = [3, 3, 4, 5][random.random_range(0..4)];
    // The last host runs the second process.
    let options = ClusterOptions { nodes: members + 1, expect: Some(members), ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options, seed);
    MemoryPressure::prepare(&mut cluster, memory_of(seed), seed);
    let (first, second) = (random.random_range(0..members), members);
    cluster.names[second] = cluster.names[first];
    (0..members).for_each(|node| cluster.start(node));
    let all: Vec<usize> = (0..members).collect();
    cluster.await_healthy(&all, HEALTHY_WITHIN);
    MemoryPressure::begin(&mut cluster);
    let mut clients = MixedClients::new(seed, memory_of(seed));
    clients.workload.create_counters(&mut cluster);
    // The clocks of cloned machines differ.
    cluster.skew_ms[second] = [0, 0, -60_000, 60_000][random.random_range(0..4)];
    let mut run = DuplicateNameRun { cluster, clients, random, first, second };
    run.run_for(500);
    let cause = CAUSES[run.random.random_range(0..CAUSES.len())];
    let fault = run.random.random_range(0..4);
    if fault == 0 {
        run.cluster.network.conditions = NetConditions::degraded();
    }
    run.start_duplicate(cause);
    run.cluster.network.heal();
    run.cluster.network.conditions = NetConditions::good();
    let mut violations = run.settle();
    let survivor = if run.cluster.is_running(first) { first } else { second };
    let survivors: Vec<usize> = all.iter().map(|node| if *node == first { survivor } else { *node }).collect();
    run.until_healthy(&survivors, cause);
    // As in the test with real nodes, pause one member at a time.
    run.pause_each(&survivors);
    run.until_healthy(&survivors, cause);
    let which = if survivor == first { "the first survives" } else { "the second survives" };
    let coverage = Coverage::from([(cause.kind(), 1), (which, 1)]);
    let log = format!("{cause:?} of {first}, fault {fault}");
    let state = FinalState { members: survivors, with_tombstones: true, log, coverage };
    let mut report = verify(seed, &mut run.cluster, &state, &mut run.clients);
    violations.iter().for_each(|violation| eprintln!("seed {seed}: {}, {}", violation.0, state.log));
    report.violations.append(&mut violations);
    report
}

struct DuplicateNameRun {
    cluster: Cluster,
    clients: MixedClients,
    random: StdRng,
    first: usize,
    second: usize,
}

impl DuplicateNameRun {
    fn run_for(&mut self, ms: u64) {
        self.clients.run(&mut self.cluster, Duration::from_millis(ms));
    }

    fn run_for_random(&mut self, ms: std::ops::Range<u64>) {
        let ms = self.random.random_range(ms);
        self.run_for(ms);
    }

    fn start_duplicate(&mut self, cause: DuplicateCause) {
        let (first, second) = (self.first, self.second);
        match cause {
            DuplicateCause::Beside => {
                for _ in 0..self.random.random_range(1..5) {
                    self.cluster.start(second);
                    self.run_for(RESTARTS_AFTER.as_millis() as u64);
                    if self.cluster.is_running(second) {
                        // It has not yet learned that its name is taken.
                        return;
                    }
                }
            }
            DuplicateCause::Woken | DuplicateCause::Thawed | DuplicateCause::Dozed => {
                let is_frozen = cause == DuplicateCause::Thawed;
                if is_frozen {
                    self.cluster.freeze(first)
                } else {
                    self.cluster.pause(first)
                }
                self.run_for_random(0..2_000);
                self.cluster.start(second);
                let asleep = if cause == DuplicateCause::Dozed { 2_500..3_500 } else { 3_500..9_000 };
                self.run_for_random(asleep);
                if is_frozen {
                    self.cluster.thaw(first)
                } else {
                    self.cluster.resume(first)
                }
                self.run_for_random(0..3_000);
            }
            DuplicateCause::Together => {
                self.cluster.crash(first);
                self.run_for_random(0..4_000);
                self.cluster.start(first);
                if self.random.random_bool(0.5) {
                    self.run_for_random(0..400);
                }
                self.cluster.start(second);
                self.run_for_random(0..5_000);
            }
            DuplicateCause::Deaf => {
                match self.random.random_range(0..3) {
                    0 => self.cluster.network.cut(first, second),
                    1 => self.cluster.network.cut(second, first),
                    _ => self.cluster.network.split(&[first], &[second]),
                }
                self.cluster.start(second);
                self.run_for_random(500..9_000);
            }
            DuplicateCause::Isolated => {
                self.cluster.isolate(first);
                self.cluster.unreachable.insert(first);
                self.run_for_random(0..3_000);
                self.cluster.start(second);
                self.run_for_random(500..9_000);
            }
        }
    }

    /// Runs until exactly one of the two processes is left.
    fn settle(&mut self) -> Vec<Violation> {
        let left = |cluster: &Cluster, pair: (usize, usize)| {
            [pair.0, pair.1].into_iter().filter(|node| cluster.is_running(*node)).count()
        };
        let (both, until) = ((self.first, self.second), self.cluster.now_us() + SETTLED_WITHIN.as_micros() as u64);
        while left(&self.cluster, both) != 1 && self.cluster.now_us() < until {
            self.run_for(100);
        }
        self.cluster.unreachable.clear();
        let left = left(&self.cluster, both);
        if left == 1 { Vec::new() } else { vec![Violation(format!("{left} processes of one name run"))] }
    }

    fn until_healthy(&mut self, members: &[usize], cause: DuplicateCause) {
        let until = self.cluster.now_us() + HEALTHY_WITHIN.as_micros() as u64;
        while !self.cluster.is_healthy(members) {
            self.run_for(100);
            let views: Vec<_> = members.iter().map(|node| self.cluster.view(*node)).collect();
            assert!(self.cluster.now_us() < until, "not healthy in time after {cause:?} of {}: {views:#?}", self.first);
        }
    }

    fn pause_each(&mut self, members: &[usize]) {
        for node in members {
            self.cluster.pause(*node);
            self.run_for_random(500..2_500);
            self.cluster.resume(*node);
            self.run_for(1_000);
        }
    }
}
