//! Operator actions: a member that is down is removed and returns, a minority is forced to continue, a drain is
//! cancelled.
//!
//! Some seeds first run the usual faults, some use a degraded network, and clients run throughout.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_engine::control::{RemovalError, RemovalPlan};
use memring_protocol::level::majority;
use memring_protocol::ring::{NodeName, RingConfig};
use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::network::{Coverage, NetConditions};
use super::pressure::{MemoryPressure, memory_of};
use super::runs::{self, FinalState, MixedClients, SimReport, verify};
use crate::check::evictable::Memory;
use crate::check::registers::Violation;

/// How long any step may take. A move waits 30 s for a member that is down.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

/// Keys that are written before a majority is lost.
const MARKERS: usize = 20;

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 7] = [
    "removed after a crash",
    "removed while cut off",
    "forced, one survivor",
    "forced, several survivors",
    "leave taken back",
    "left and joined again",
    "cancelled with a member down",
];

/// Requests the removal of these nodes from the node `through`.
pub fn remove(
    cluster: &mut Cluster,
    through: usize,
    nodes: &[usize],
    force: bool,
) -> Result<RemovalPlan, RemovalError> {
    let name = |node: &usize| NodeName::new(&format!("n{}", cluster.names[*node])).expect("a legal name");
    let names: Vec<NodeName> = nodes.iter().map(name).collect();
    let result = cluster.operate(through, |control, now, effects| control.remove_members(now, &names, force, effects));
    result.expect("the node runs")
}

/// Cancels the drain of a node.
pub fn cancel_drain(cluster: &mut Cluster, node: usize) {
    assert_eq!(cluster.operate(node, |control, now, effects| control.cancel_drain(now, effects)), Some(Ok(())));
}

/// Whether `viewer` sees `node` in this state.
pub fn is_seen(cluster: &Cluster, viewer: usize, node: usize, state: &str) -> bool {
    let name = format!("n{}", cluster.names[node]);
    cluster.view(viewer).is_some_and(|view| view.members.iter().any(|row| row.name == name && row.state == state))
}

/// Whether these nodes form a healthy ring without other members.
pub fn are_the_ring(cluster: &Cluster, nodes: &[usize]) -> bool {
    cluster.is_healthy(nodes) && cluster.view(nodes[0]).is_some_and(|view| view.members.len() == nodes.len())
}

/// Runs one seed, which performs one of the three actions.
pub fn operate_through_faults(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x7265_6d6f_7665);
    let (mut cluster, mut faults) = runs::random_cluster(&mut random, seed, memory_of(seed), None);
    let mut clients = MixedClients::new(seed, memory_of(seed));
    clients.workload.create_counters(&mut cluster);
    clients.run(&mut cluster, Duration::from_millis(300));
    if random.random_bool(0.3) {
        faults.run_episode(&mut cluster, &mut random, &mut |cluster, time| clients.run(cluster, time));
    }
    let state = FinalState::of(&faults);
    let mut nodes = state.members.clone();
    nodes.shuffle(&mut random);
    let (configs, violations) = (BTreeMap::new(), Vec::new());
    let mut run = RemovalRun { seed, cluster, clients: Some(clients), random, state, configs, violations };
    // Seeds come in pairs, with full and with free memory.
    match seed / 2 % 3 {
        0 => run.remove_one(&nodes),
        1 => run.force(&nodes),
        _ => run.cancel(&nodes),
    }
    run.cluster.network.conditions = NetConditions::good();
    run.wait("the ring is healthy", |cluster| are_the_ring(cluster, &nodes));
    run.run_for(500);
    let RemovalRun { mut cluster, clients, state, mut violations, .. } = run;
    violations.iter().for_each(|violation| eprintln!("seed {seed}: {}", violation.0));
    let mut report = match clients {
        Some(mut clients) => verify(seed, &mut cluster, &state, &mut clients),
        None => SimReport { coverage: state.coverage, ..SimReport::default() },
    };
    report.violations.append(&mut violations);
    report
}

struct RemovalRun {
    seed: u64,
    cluster: Cluster,
    /// `None` once their keys may be lost.
    clients: Option<MixedClients>,
    random: StdRng,
    state: FinalState,
    /// Every config that a node was seen with, by ring id and epoch.
    configs: BTreeMap<(u64, u64), RingConfig>,
    violations: Vec<Violation>,
}

impl RemovalRun {
    /// A member crashes or is cut off, is removed, and returns.
    fn remove_one(&mut self, nodes: &[usize]) {
        let (victim, rest) = (nodes[0], &nodes[1..]);
        let is_cut_off = self.random.random_bool(0.5);
        self.record(if is_cut_off { "removed while cut off" } else { "removed after a crash" });
        if is_cut_off {
            self.cluster.network.split(&[victim], rest);
            self.cluster.unreachable.insert(victim);
        } else {
            self.cluster.crash(victim);
        }
        self.wait("it is down", |cluster| is_seen(cluster, rest[0], victim, "failed"));
        assert!(remove(&mut self.cluster, rest[0], &[victim], false).expect("a majority is up").quorum);
        self.maybe_storm();
        self.wait("it is removed", |cluster| are_the_ring(cluster, rest));
        self.cluster.network.conditions = NetConditions::good();
        if !is_cut_off {
            return self.cluster.start(victim);
        }
        // The removed node alone holds this item, so no tombstone hides it if the node keeps its items.
        let mut keys = (0..).map(|number| format!("fast:left-behind-{number}"));
        let key = keys.find(|key| self.cluster.replicas_of(victim, key).contains(&victim)).expect("it is a replica");
        self.wait("it is alone", |cluster| rest.iter().all(|other| !is_seen(cluster, victim, *other, "alive")));
        self.cluster.unreachable.clear();
        assert_eq!(self.cluster.call(victim, &format!("set {key} 0 0 1\r\nx")), Some(Response::Stored));
        self.cluster.unreachable.insert(victim);
        // A write that is still being replicated would rightly follow the new config.
        self.cluster.run_for(Duration::from_secs(5));
        self.cluster.network.heal();
        self.wait("it has joined again", |cluster| are_the_ring(cluster, nodes));
        self.cluster.unreachable.clear();
        // In a full cache the key can get a tombstone, which does no harm.
        let holders = nodes.iter().filter(|node| self.cluster.holds(**node, &key));
        self.violations.extend(holders.map(|node| Violation(format!("node {node} holds an item of a removed node"))));
    }

    /// A majority crashes after all copies have become equal. The survivors must then keep all that they hold.
    fn force(&mut self, nodes: &[usize]) {
        let (survivors, lost) = nodes.split_at(self.random.random_range(1..=nodes.len() - majority(nodes.len())));
        self.record(if survivors.len() == 1 { "forced, one survivor" } else { "forced, several survivors" });
        let markers: Vec<String> = (0..MARKERS).map(|number| format!("all:marker-{number}")).collect();
        if let Some(clients) = &mut self.clients {
            self.violations.extend(verify(self.seed, &mut self.cluster, &self.state, clients).violations);
        }
        for key in &markers {
            assert_eq!(self.cluster.call(nodes[0], &format!("set {key} 0 0 1\r\nx")), Some(Response::Stored));
        }
        let survives =
            |key: &&String| self.cluster.replicas_of(nodes[0], key).iter().any(|node| survivors.contains(node));
        let kept: Vec<&String> = markers.iter().filter(survives).collect();
        let (through, ring) = (survivors[0], self.cluster.view(nodes[0]).map(|view| view.ring_id));
        lost.iter().for_each(|node| self.cluster.crash(*node));
        if lost.len() >= usize::from(self.cluster.options().replicas) {
            self.clients = None;
        }
        self.wait("they are down", |cluster| lost.iter().all(|node| !is_seen(cluster, through, *node, "alive")));
        self.run_for(1_500);
        // After 30 s without a majority, nodes would distrust their copies.
        if self.random.random_bool(0.3) {
            self.cluster.run_for(Duration::from_secs(31));
        }
        assert!(matches!(remove(&mut self.cluster, through, lost, false), Err(RemovalError::NoQuorum(_))));
        let plan = remove(&mut self.cluster, through, lost, true).expect("it is forced");
        assert_eq!((plan.remove.len(), plan.partitions_lost > 0), (lost.len(), self.clients.is_none()));
        self.maybe_storm();
        self.wait("the survivors are a ring", |cluster| are_the_ring(cluster, survivors));
        assert_ne!(self.cluster.view(through).map(|view| view.ring_id), ring);
        self.cluster.network.conditions = NetConditions::good();
        for key in kept {
            let holders = survivors.iter().filter_map(|node| self.cluster.held(*node, key)).count();
            let replicas = survivors.len().min(usize::from(self.cluster.options().replicas));
            if holders < replicas && self.cluster.memory() == Memory::Free {
                self.violations.push(Violation(format!("{holders} of {replicas} replicas hold {key:?} after force")));
            }
        }
        MemoryPressure::begin(&mut self.cluster);
        self.run_for(500);
        lost.iter().for_each(|node| self.cluster.start(*node));
    }

    /// A drain is cancelled before, during or after its move.
    fn cancel(&mut self, nodes: &[usize]) {
        let (node, other) = (nodes[0], nodes[1]);
        let (before, fault) = (self.cluster.epoch(node), self.random.random_range(0..3));
        if fault == 0 {
            self.record("cancelled with a member down");
            self.cluster.freeze(other);
            self.wait("it is down", |cluster| is_seen(cluster, node, other, "failed"));
        }
        self.maybe_storm();
        self.cluster.drain(node);
        let ms = if self.random.random_bool(0.7) { 0..150 } else { 150..2_000 };
        let ms = self.random.random_range(ms);
        self.run_for(ms);
        cancel_drain(&mut self.cluster, node);
        self.run_for(1_000);
        if fault == 0 {
            self.cluster.thaw(other);
        }
        self.cluster.network.conditions = NetConditions::good();
        self.wait("it is a member", |cluster| are_the_ring(cluster, nodes));
        match self.cluster.epoch(node) - before {
            2 => self.record("leave taken back"),
            4 => self.record("left and joined again"),
            _ => {}
        }
    }

    fn record(&mut self, kind: &'static str) {
        self.state.coverage.extend(Coverage::from([(kind, 1)]));
        self.state.log.push_str(&format!(", {kind}"));
    }

    fn maybe_storm(&mut self) {
        if self.random.random_bool(0.3) {
            self.cluster.network.conditions = NetConditions::degraded();
        }
    }

    /// Lets clients work, and checks that each epoch of a ring has one config.
    fn run_for(&mut self, ms: u64) {
        match &mut self.clients {
            Some(clients) => clients.run(&mut self.cluster, Duration::from_millis(ms)),
            None => self.cluster.run_for(Duration::from_millis(ms)),
        }
        for shared in (0..self.cluster.size()).filter_map(|node| self.cluster.shared(node)) {
            let Some(config) = shared.topology().layout().map(|layout| (*layout.config).clone()) else { continue };
            let known = self.configs.entry((config.ring_id.0, config.epoch.0)).or_insert_with(|| config.clone());
            assert_eq!(*known, config, "two configs of one epoch");
        }
    }

    fn wait(&mut self, what: &str, is_done: impl Fn(&Cluster) -> bool) {
        let until = self.cluster.now_us() + STEP_TIMEOUT.as_micros() as u64;
        while !is_done(&self.cluster) {
            let views = || (0..self.cluster.size()).map(|node| self.cluster.view(node)).collect::<Vec<_>>();
            assert!(self.cluster.now_us() < until, "not in time: {what}, after {}: {:#?}", self.state.log, views());
            self.run_for(100);
        }
    }
}
