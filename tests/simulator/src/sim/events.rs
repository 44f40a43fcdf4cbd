//! Operational events in rings that are too large for the swarm: nodes are killed, paused, restarted one by one, added,
//! drained, down for a minute or lost. Each event overlaps with another fault, and clients run throughout.
//!
//! The faults stay within the cluster's guarantees: fewer than a majority of any key's replicas lose their memory
//! before all copies are complete again.

use std::collections::BTreeSet;
use std::time::Duration;

use memring_engine::state::Settings;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::network::{Coverage, NetConditions};
use super::pressure::{MemoryPressure, memory_of};
use super::removals::are_the_ring;
use super::runs::{FinalState, MixedClients, SimReport, verify};

/// A large cluster.
const THIRTY: usize = 30;

/// A cluster size at which each node uses only a few others.
const HUNDRED: usize = 100;

/// `--remove-after` in the scenarios that lose a node for good.
const REMOVE_AFTER: Duration = Duration::from_secs(20);

/// How long the side fault lasts: well below the 30 s after which a missing replica is given up.
const LASTS_MS: std::ops::Range<u64> = 300..9_000;

/// The side fault begins within this time of the event.
const BEGINS_MAX_MS: u64 = 4_000;

/// The longest that a stopping node waits for other copies.
const STOP_WAIT: Duration = Duration::from_secs(60);

/// How often the scenario checks whether a node has stopped.
const STOP_POLL: Duration = Duration::from_millis(50);

/// How long an orchestrator needs to start a node's process again.
const STARTS_WITHIN_MS: std::ops::Range<u64> = 100..3_000;

/// How long after any event the ring may take to become healthy.
const HEALTHY_WITHIN: Duration = Duration::from_secs(120);

/// The most nodes in a rolling restart.
const ROLLED_MAX: usize = 6;

/// How long an outage lasts.
const OUTAGE: Duration = Duration::from_secs(60);

/// During an outage, clients idle this many seconds for each second that they run. They still overwrite every key many
/// times.
const OUTAGE_IDLE_PARTS: u32 = 20;

/// The event that a scenario simulates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OperationalEvent {
    /// A node is killed, and starts again empty.
    Kill,
    /// A node is paused for up to half a minute.
    Pause,
    /// One node after another gets SIGTERM, waits until its copies are safe, and restarts empty.
    Roll,
    /// Nodes join, one after the other or at once.
    ScaleOut,
    /// Nodes leave, one after the other.
    ScaleIn,
    /// A node is frozen for a minute and returns with its memory.
    Outage,
    /// A node is killed and never returns.
    Loss,
}

const EVENTS: [OperationalEvent; 7] = [
    OperationalEvent::Kill,
    OperationalEvent::Pause,
    OperationalEvent::Roll,
    OperationalEvent::ScaleOut,
    OperationalEvent::ScaleIn,
    OperationalEvent::Outage,
    OperationalEvent::Loss,
];

impl OperationalEvent {
    fn kind(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Roll => "rolling restart",
            Self::ScaleOut => "scale-out",
            Self::ScaleIn => "scale-in",
            Self::Outage => "outage",
            Self::Loss => "gone for good",
        }
    }
}

/// A fault that overlaps with an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SideFault {
    NoFault,
    Storm,
    Slow(usize, u64),
    Isolated(usize),
    Bridge(usize, usize),
    OneWay(usize, usize),
    Frozen(usize),
}

impl SideFault {
    fn kind(self) -> &'static str {
        match self {
            Self::NoFault => "nothing else",
            Self::Storm => "storm",
            Self::Slow(..) => "slow node",
            Self::Isolated(_) => "isolation",
            Self::Bridge(..) => "bridge",
            Self::OneWay(..) => "one way",
            Self::Frozen(_) => "freeze",
        }
    }
}

/// The cases that a long run of seeds must cover, each at least once.
pub const COVERAGE: [&str; 14] = [
    "kill",
    "pause",
    "rolling restart",
    "scale-out",
    "scale-in",
    "outage",
    "gone for good",
    "nothing else",
    "storm",
    "slow node",
    "isolation",
    "bridge",
    "one way",
    "freeze",
];

/// Runs thirty nodes through one event.
pub fn thirty_nodes(seed: u64) -> SimReport {
    run_one_event(THIRTY, seed)
}

/// Runs a hundred nodes through one event.
pub fn hundred_nodes(seed: u64) -> SimReport {
    run_one_event(HUNDRED, seed)
}

fn run_one_event(nodes: usize, seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x6576_656e_7473);
    let event = EVENTS[random.random_range(0..EVENTS.len())];

    let mut run = EventRun::new(nodes, event, random, seed);
    run.run_for(Duration::from_millis(500));
    run.plan_fault();
    run.run_event(event);
    run.until_healthy();
    run.end_fault();

    // Each replica drops its tombstones independently.
    run.verify(seed, event != OperationalEvent::Outage)
}

fn removed_soon(settings: &mut Settings) {
    settings.remove_after = Some(REMOVE_AFTER);
}

/// One run of a scenario: the cluster, its clients, and the planned side fault.
pub(super) struct EventRun {
    pub(super) cluster: Cluster,
    clients: MixedClients,
    pub(super) random: StdRng,
    pub(super) members: BTreeSet<usize>,
    /// The start and end of the side fault in microseconds, and the fault.
    fault: Option<(u64, u64, SideFault)>,
    fault_is_active: bool,
    pub(super) log: Vec<(u64, String)>,
    coverage: Coverage,
}

impl EventRun {
    /// Starts a healthy ring with clients. Hosts for nodes that will join stay idle.
    fn new(nodes: usize, event: OperationalEvent, random: StdRng, seed: u64) -> Self {
        let joiners = if event == OperationalEvent::ScaleOut { 1 + nodes / 15 } else { 0 };
        let adjust: fn(&mut Settings) = if event == OperationalEvent::Loss { removed_soon } else { |_| {} };
        let members: BTreeSet<usize> = (0..nodes - joiners).collect();
        let options = ClusterOptions {
            nodes,
            expect: Some(members.len()),
            hint_disk_bytes: 1 << 20,
            adjust,
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::new(options, seed);
        MemoryPressure::prepare(&mut cluster, memory_of(seed), seed);
        // Every other node has a disk.
        cluster.disks.iter_mut().skip(seed as usize % 2).step_by(2).for_each(|disk| *disk = None);
        Self::started(cluster, members, random, seed)
    }

    /// Starts these members of a cluster, and its clients.
    pub(super) fn started(mut cluster: Cluster, members: BTreeSet<usize>, random: StdRng, seed: u64) -> Self {
        members.iter().for_each(|node| cluster.start(*node));
        let mut run = Self {
            cluster,
            clients: MixedClients::new(seed, memory_of(seed)),
            random,
            members,
            fault: None,
            fault_is_active: false,
            log: Vec::new(),
            coverage: Coverage::new(),
        };
        let all = run.all();
        run.cluster.await_healthy(&all, HEALTHY_WITHIN);
        MemoryPressure::begin(&mut run.cluster);
        run.clients.workload.create_counters(&mut run.cluster);
        run
    }

    /// Checks the clients' histories and the nodes' copies.
    pub(super) fn verify(self, seed: u64, with_tombstones: bool) -> SimReport {
        let Self { mut cluster, mut clients, members, log, coverage, .. } = self;
        let state =
            FinalState { members: members.into_iter().collect(), with_tombstones, log: format!("{log:?}"), coverage };
        verify(seed, &mut cluster, &state, &mut clients)
    }

    pub(super) fn all(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    fn any_member(&mut self) -> usize {
        let all = self.all();
        all[self.random.random_range(0..all.len())]
    }

    pub(super) fn record(&mut self, what: &'static str, text: String) {
        *self.coverage.entry(what).or_default() += 1;
        self.log.push((self.cluster.now_us() / 1000, text));
    }

    /// Chooses the side fault and its time.
    pub(super) fn plan_fault(&mut self) {
        let node = self.any_member();
        let others: Vec<usize> = self.all().into_iter().filter(|other| *other != node).collect();
        let other = others[self.random.random_range(0..others.len())];
        let fault = match self.random.random_range(0..8) {
            0 => SideFault::NoFault,
            1 | 2 => SideFault::Storm,
            3 => SideFault::Slow(node, self.random.random_range(1_000..300_000)),
            4 => SideFault::Isolated(node),
            5 => SideFault::Bridge(node, other),
            6 => SideFault::OneWay(node, other),
            _ => SideFault::Frozen(node),
        };
        let begins = self.cluster.now_us() + self.random.random_range(0..BEGINS_MAX_MS) * 1000;
        let ends = begins + self.random.random_range(LASTS_MS) * 1000;
        self.fault = Some((begins, ends, fault));
    }

    /// Runs the clients for this time, and begins and ends the side fault when it is due.
    pub(super) fn run_for(&mut self, time: Duration) {
        let until = self.cluster.now_us() + time.as_micros() as u64;
        while self.cluster.now_us() < until {
            let now = self.cluster.now_us();
            let next = match self.fault {
                Some((begins, ..)) if !self.fault_is_active => begins,
                Some((_, ends, _)) => ends,
                None => until,
            };
            if next > now {
                self.clients.run(&mut self.cluster, Duration::from_micros(next.min(until) - now));
            } else if self.fault_is_active {
                self.end_fault();
            } else {
                self.begin_fault();
            }
        }
    }

    fn begin_fault(&mut self) {
        let Some((_, _, fault)) = self.fault else { return };
        self.fault_is_active = true;
        let network = &mut self.cluster.network;
        match fault {
            SideFault::NoFault => {}
            SideFault::Storm => network.conditions = NetConditions::degraded(),
            SideFault::Slow(node, extra_us) => network.slow_down(node, extra_us),
            SideFault::Isolated(node) => {
                self.cluster.isolate(node);
            }
            SideFault::Bridge(node, other) => network.split(&[node], &[other]),
            SideFault::OneWay(node, other) => network.cut(other, node),
            // If the node is already down, the event has no side fault.
            SideFault::Frozen(node) if self.cluster.is_up(node) => self.cluster.freeze(node),
            SideFault::Frozen(_) => self.fault = None,
        }
        if let Some((_, _, fault)) = self.fault {
            self.record(fault.kind(), format!("{fault:?}"));
        } else {
            self.fault_is_active = false;
        }
    }

    pub(super) fn end_fault(&mut self) {
        let Some((_, _, fault)) = self.fault.take() else { return };
        if !std::mem::take(&mut self.fault_is_active) {
            return;
        }
        self.cluster.network.heal();
        self.cluster.network.conditions = NetConditions::good();
        if let SideFault::Frozen(node) = fault
            && self.cluster.is_running(node)
        {
            self.cluster.thaw(node);
        }
        self.log.push((self.cluster.now_us() / 1000, format!("{fault:?} ends")));
    }

    /// Whether the active or planned side fault freezes this node.
    pub(super) fn is_fault_target(&self, node: usize) -> bool {
        matches!(self.fault, Some((_, _, SideFault::Frozen(frozen))) if frozen == node)
    }

    /// Chooses a member that the side fault does not freeze.
    fn victim(&mut self) -> usize {
        loop {
            let node = self.any_member();
            if !self.is_fault_target(node) {
                return node;
            }
        }
    }

    fn run_event(&mut self, event: OperationalEvent) {
        self.record(event.kind(), format!("{event:?}"));
        match event {
            OperationalEvent::Kill => self.kill(),
            OperationalEvent::Pause => self.pause(),
            OperationalEvent::Roll => self.roll(),
            OperationalEvent::ScaleOut => self.scale_out(),
            OperationalEvent::ScaleIn => self.scale_in(),
            OperationalEvent::Outage => self.outage(),
            OperationalEvent::Loss => self.lose(),
        }
    }

    pub(super) fn log_step(&mut self, what: &str, node: usize) {
        self.log.push((self.cluster.now_us() / 1000, format!("{what} {node}")));
    }

    fn kill(&mut self) {
        let node = self.victim();
        self.log_step("kill", node);
        self.cluster.crash(node);
        let downtime = self.random.random_range(300..9_000);
        self.run_for(Duration::from_millis(downtime));
        self.start(node);
    }

    pub(super) fn start(&mut self, node: usize) {
        self.log_step("start", node);
        self.cluster.start(node);
        self.run_for(Duration::from_millis(200));
    }

    fn pause(&mut self) {
        let node = self.victim();
        let downtime = self.random.random_range(1_000..30_000);
        self.log_step("pause", node);
        self.cluster.pause(node);
        self.run_for(Duration::from_millis(downtime));
        self.cluster.resume(node);
    }

    fn roll(&mut self) {
        for node in self.all().into_iter().take(ROLLED_MAX) {
            self.until_healthy();
            if self.is_fault_target(node) && self.fault_is_active {
                self.end_fault();
            }
            self.log_step("stop", node);
            self.cluster.terminate(node, STOP_WAIT);
            let until = self.cluster.now_us() + (2 * STOP_WAIT).as_micros() as u64;
            while self.cluster.is_running(node) {
                assert!(self.cluster.now_us() < until, "node {node} does not stop after {:?}", self.log);
                self.run_for(STOP_POLL);
            }
            let downtime = self.random.random_range(STARTS_WITHIN_MS);
            self.run_for(Duration::from_millis(downtime));
            self.start(node);
        }
    }

    fn scale_out(&mut self) {
        let together = self.random.random_bool(0.5);
        let absent: Vec<usize> = (0..self.cluster.size()).filter(|node| !self.members.contains(node)).collect();
        for node in absent.into_iter().filter(|node| !self.cluster.is_running(*node)).collect::<Vec<_>>() {
            self.members.insert(node);
            self.start(node);
            if !together {
                self.until_healthy();
            }
        }
    }

    fn scale_in(&mut self) {
        for _ in 0..1 + self.members.len() / 15 {
            if self.members.len() <= usize::from(self.cluster.options().replicas) {
                return;
            }
            let node = self.victim();
            self.log_step("drain", node);
            self.members.remove(&node);
            self.cluster.drain(node);
            // It keeps serving until it has left the ring.
            self.until_healthy();
            self.cluster.crash(node);
        }
    }

    fn outage(&mut self) {
        let node = self.victim();
        self.log_step("outage", node);
        self.cluster.freeze(node);
        let until = self.cluster.now_us() + OUTAGE.as_micros() as u64;
        // The whole side fault falls into this time.
        self.run_for(Duration::from_secs(15));
        while self.cluster.now_us() < until {
            self.run_for(Duration::from_secs(1));
            self.cluster.run_for(Duration::from_secs(1) * OUTAGE_IDLE_PARTS);
        }
        self.log_step("outage ends", node);
        self.cluster.thaw(node);
    }

    fn lose(&mut self) {
        if self.members.len() <= usize::from(self.cluster.options().replicas) {
            return;
        }
        let node = self.victim();
        self.log_step("lose", node);
        self.cluster.crash(node);
        self.members.remove(&node);
    }

    /// Runs the clients until all members form one healthy ring.
    pub(super) fn until_healthy(&mut self) {
        let members = self.all();
        let until = self.cluster.now_us() + HEALTHY_WITHIN.as_micros() as u64;
        while !are_the_ring(&self.cluster, &members) {
            self.run_for(Duration::from_millis(100));
            let views: Vec<_> = members.iter().map(|node| self.cluster.view(*node)).collect();
            assert!(self.cluster.now_us() < until, "not healthy in time after {:?}: {views:#?}", self.log);
        }
    }
}
