//! The invariant of availability, under lasting failures of nodes and links.
//!
//! After [`SETTLES_WITHIN`], a request succeeds if its node reaches enough complete replicas that also reach each
//! other. Every request is answered within [`ANSWERED_WITHIN`], and takeovers cease. Contending clients run throughout,
//! and their history must be that of one memcached.

use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::contention::KeyWorkload;
use super::pressure::{MemoryPressure, key_in, memory_of};
use super::runs::{SimReport, contend};
use super::steps::{is_error, millis, seconds};
use crate::check::key_order::{KeyOutcome, check_keys};
use crate::check::registers::Violation;

/// The time to notice the faults, and to move leadership. docs/reference/guarantees.md states these three limits.
pub const SETTLES_WITHIN: Duration = seconds(10);

/// How long any request may take from then on, whether it succeeds or fails.
pub const ANSWERED_WITHIN: Duration = millis(100);

/// How soon requests succeed again once enough complete copies are back.
const RESUMES_WITHIN: Duration = seconds(1);

/// The keys that are probed through every node.
const KEYS: usize = 8;

/// How the nodes of an [`Outage`] fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeFailure {
    /// Their ports are closed.
    Crash,
    /// They keep their memory, and answer nothing.
    Hang,
}

/// Failed nodes and cut links.
#[derive(Clone, Debug)]
pub struct Outage {
    nodes: usize,
    replicas: u8,
    failed: Vec<usize>,
    failure: NodeFailure,
    cuts: Vec<(usize, usize)>,
}

impl Outage {
    /// Every outage of three nodes that leaves one running.
    pub fn all_of_three() -> Vec<Self> {
        let mut outages = Vec::new();
        for failed in subsets(&[0, 1, 2]).into_iter().filter(|failed| failed.len() < 3) {
            let failures = [NodeFailure::Hang, NodeFailure::Crash];
            for failure in failures.into_iter().take(1 + failed.len()) {
                let outage = |cuts| Self { nodes: 3, replicas: 3, failed: failed.clone(), failure, cuts };
                outages.extend(subsets(&links_without(3, &failed)).into_iter().map(outage));
            }
        }
        outages
    }

    /// A random outage of five nodes, or for every fifth seed of twelve.
    pub fn sampled(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x6f75_7461_6765);
        let nodes = if seed % 5 == 4 { 12 } else { 5 };
        let replicas = if nodes == 5 && random.random_bool(0.3) { 5 } else { 3 };

        let failure = if random.random_bool(0.5) { NodeFailure::Hang } else { NodeFailure::Crash };
        let failed: Vec<usize> = (1..nodes).filter(|_| random.random_bool(0.2)).collect();
        let cut_share = [0.05, 0.15, 0.4][random.random_range(0..3)];
        let cuts = links_without(nodes, &failed).into_iter().filter(|_| random.random_bool(cut_share)).collect();
        Self { nodes, replicas, failed, failure, cuts }
    }

    /// Runs a cluster into the outage and out of it, and checks the invariant in both states.
    pub fn check(&self, seed: u64) -> SimReport {
        let options = ClusterOptions { replicas: self.replicas, ..ClusterOptions::ring_of(self.nodes) };
        let mut run = Run {
            cluster: Cluster::started_with(options, memory_of(seed), seed),
            contention: KeyWorkload::new(seed ^ 0x6b65_7973),
            random: StdRng::seed_from_u64(seed),
            violations: Vec::new(),
        };

        let calm = Self { failed: Vec::new(), cuts: Vec::new(), ..self.clone() };
        run.probe(&calm, "before the outage");
        run.contend(&calm, millis(300));

        self.begin(&mut run.cluster);
        run.contend(self, SETTLES_WITHIN);
        MemoryPressure::end(&mut run.cluster);
        run.probe(self, "in the outage");
        run.check_takeovers(self);

        let remainder = self.end(&mut run.cluster);
        run.contend(&remainder, RESUMES_WITHIN);
        run.probe(&remainder, "after the outage");

        let report = run.finish();
        for violation in report.violations.iter().take(5) {
            eprintln!("seed {seed}, {self:?}: {}", violation.0);
        }
        report
    }

    fn begin(&self, cluster: &mut Cluster) {
        for &(one, other) in &self.cuts {
            cluster.network.split(&[one], &[other]);
        }
        for &node in &self.failed {
            match self.failure {
                NodeFailure::Crash => cluster.crash(node),
                NodeFailure::Hang => cluster.pause(node),
            }
        }
    }

    /// Heals the links and resumes the nodes that hang. Returns what is left of the outage.
    fn end(&self, cluster: &mut Cluster) -> Self {
        let mut remainder = Self { cuts: Vec::new(), ..self.clone() };
        cluster.network.heal();

        if self.failure == NodeFailure::Hang {
            remainder.failed.drain(..).for_each(|node| cluster.resume(node));
        }
        remainder
    }

    fn running(&self) -> Vec<usize> {
        (0..self.nodes).filter(|node| !self.failed.contains(node)).collect()
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        let are_up = !self.failed.contains(&one) && !self.failed.contains(&other);
        are_up && !self.cuts.contains(&(one.min(other), one.max(other)))
    }

    /// Whether a node reaches `needed` of these replicas that also reach each other.
    fn can_serve(&self, node: usize, replicas: &[usize], needed: usize) -> bool {
        subsets(replicas).into_iter().filter(|group| group.len() == needed).any(|mut group| {
            group.push(node);
            group.iter().all(|one| group.iter().all(|other| self.are_connected(*one, *other)))
        })
    }
}

struct Run {
    cluster: Cluster,
    contention: KeyWorkload,
    random: StdRng,
    violations: Vec<Violation>,
}

impl Run {
    fn contend(&mut self, outage: &Outage, time: Duration) {
        contend(&mut self.contention, &mut self.cluster, &mut self.random, &outage.running(), time);
    }

    /// Sends each kind of command through every running node.
    fn probe(&mut self, outage: &Outage, when: &str) {
        for key in (0..KEYS).map(|number| format!("probe-{number}")) {
            for node in outage.running() {
                let replicas = self.cluster.replicas_of(node, &key);

                for (line, needed) in commands(&key, replicas.len()) {
                    let (response, took) = self.cluster.timed(node, &line);
                    let has_failed = response.as_ref().is_none_or(is_error);
                    self.contention.collect(&mut self.cluster);

                    if took > ANSWERED_WITHIN || (has_failed && outage.can_serve(node, &replicas, needed)) {
                        let request = format!("{line:?} through node {node} to {replicas:?}");
                        self.violations.push(Violation(format!("{when}, {request} took {took:?}: {response:?}")));
                    }
                }
            }
        }
    }

    /// A partition gets its leader with its first write, and the preferred one soon after. Then no term may begin.
    fn check_takeovers(&mut self, outage: &Outage) {
        self.contention.finish(&mut self.cluster);
        self.cluster.run_for(seconds(2));
        self.probe(outage, "later in the outage");
        outage.running().into_iter().for_each(|node| self.write_as_successor(node));
        let before = self.cluster.sum(&outage.running(), "takeovers");

        self.cluster.run_for(seconds(1));
        self.probe(outage, "at the end of the outage");

        let after = self.cluster.sum(&outage.running(), "takeovers");
        if after > before {
            self.violations.push(Violation(format!("takeovers go on: {after} after {before}")));
        }
    }

    /// Writes to each partition that a node has been given, because its term begins only with the first write.
    fn write_as_successor(&mut self, node: usize) {
        let shared = self.cluster.shared(node).expect("it runs");
        let given: Vec<Partition> = Partition::all().filter(|partition| shared.awaits_term(*partition)).collect();

        for partition in given {
            self.cluster.call(node, &format!("touch {} 0", key_in(partition)));
        }
    }

    fn finish(self) -> SimReport {
        let Self { mut cluster, mut contention, mut violations, .. } = self;
        contention.finish(&mut cluster);

        let (non_linearizable, undecided) = check_keys(&contention.history, contention.keys(), cluster.memory());
        violations.extend(non_linearizable);

        let failed = contention.history.iter().filter(|operation| operation.outcome == KeyOutcome::InDoubt).count();
        let done = contention.history.len() - failed;
        SimReport { violations, done, failed, searched: contention.keys(), undecided, ..SimReport::default() }
    }
}

/// Commands for a key, each with the number of replicas that it needs.
fn commands(key: &str, replicas: usize) -> [(String, usize); 9] {
    let quorum = majority(replicas);
    [
        (format!("incr {key} 1"), quorum),
        (format!("get {key}"), quorum),
        (format!("delete {key}"), quorum),
        (format!("add {key} 0 0 1\r\n1"), quorum),
        (format!("touch {key} 0"), quorum),
        (format!("ms {key} 1 Lall\r\n2"), replicas),
        (format!("ms {key} 1 Lone\r\n3"), 1),
        (format!("mg {key} v Lone"), 1),
        (format!("set {key} 0 0 1\r\n4"), quorum),
    ]
}

/// The pairs of nodes that have not failed, the lower number first.
fn links_without(nodes: usize, failed: &[usize]) -> Vec<(usize, usize)> {
    let pairs = (0..nodes).flat_map(|one| (one + 1..nodes).map(move |other| (one, other)));
    pairs.filter(|(one, other)| !failed.contains(one) && !failed.contains(other)).collect()
}

fn subsets<T: Copy>(items: &[T]) -> Vec<Vec<T>> {
    let subset =
        |mask: usize| (0..items.len()).filter(|index| mask >> index & 1 == 1).map(|index| items[index]).collect();
    (0..1 << items.len()).map(subset).collect()
}
