//! Overlapping faults in a simulated cluster, chosen by seed.
//!
//! They stay within the cluster's guarantees: fewer than a majority of a key's replicas lose their memory before all
//! copies are complete again, and no fault lasts until a missing replica is given up. Anything else may overlap: a
//! partition while a node recovers, a crash while another node is slow, a join on a degraded network. A run that
//! checks no durability can [allow losses](FaultInjector::allowing_losses). `swarm` has no such limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use memring_protocol::level::majority;
use rand::RngExt;
use rand::rngs::StdRng;

use super::cluster::Cluster;
use super::network::{Coverage, NetConditions};

/// The faults of one episode begin within this time.
const BEGINS_MAX_MS: u64 = 6_000;

/// How long a fault lasts: well below the 30 s after which a missing replica is given up.
const LASTS_MS: std::ops::Range<u64> = 300..9_000;

/// How long a node may wait after SIGTERM. Some restarts kill it sooner.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// How far a wall clock jumps: farther than tombstones are kept.
const JUMP_MS: i64 = 60 * 60_000;

/// The default weight of a node.
const USUAL_WEIGHT: u32 = 100;

/// The weights with which a node joins or restarts.
const WEIGHTS: [u32; 4] = [USUAL_WEIGHT, USUAL_WEIGHT, 40, 250];

/// A fault that begins and later ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterFault {
    /// A node is killed and restarts empty, with its wall clock off by this many milliseconds.
    Crash(usize, i64),
    /// A node is killed and restarts empty with this weight, so that its share of the ring changes.
    Reweigh(usize, u32),
    /// A node gets SIGTERM and restarts empty.
    Restart(usize),
    /// A node is paused for a while.
    Pause(usize),
    /// A node's machine is stopped for a while: it keeps its memory, and its links are reset.
    Freeze(usize),
    /// A node hears nobody and is heard by nobody.
    Isolate(usize),
    /// A node is heard by all but hears one other no more.
    OneWay(usize, usize),
    /// Two nodes do not hear each other; both hear the others.
    Bridge(usize, usize),
    /// All messages to and from a node take this many microseconds longer.
    Slow(usize, u64),
    /// The network gets worse.
    Storm,
    /// A node leaves the ring, and stops when it is out.
    Leave(usize),
    /// A node that is not in the ring starts, and joins it with this weight.
    Join(usize, u32),
}

/// The cases that a long run of seeds must cover, each at least once: these faults, network faults, and full hint logs.
pub const COVERAGE: [&str; 23] = [
    "crash",
    "crash, clock behind",
    "crash, clock ahead",
    "weight change",
    "planned restart",
    "pause",
    "freeze",
    "isolation",
    "one way",
    "bridge",
    "slow node",
    "storm",
    "leave",
    "join",
    "join, other weight",
    "frames lost",
    "links reset",
    "messages doubled",
    "frames overtaken",
    "frames retransmitted",
    "hints dropped",
    "evictions",
    "stable reads that had to hit",
];

impl ClusterFault {
    fn kind(self) -> &'static str {
        match self {
            Self::Crash(_, 0) => "crash",
            Self::Crash(_, skew_ms) if skew_ms < 0 => "crash, clock behind",
            Self::Crash(..) => "crash, clock ahead",
            Self::Reweigh(..) => "weight change",
            Self::Restart(_) => "planned restart",
            Self::Pause(_) => "pause",
            Self::Freeze(_) => "freeze",
            Self::Isolate(_) => "isolation",
            Self::OneWay(..) => "one way",
            Self::Bridge(..) => "bridge",
            Self::Slow(..) => "slow node",
            Self::Storm => "storm",
            Self::Leave(_) => "leave",
            Self::Join(_, USUAL_WEIGHT) => "join",
            Self::Join(..) => "join, other weight",
        }
    }

    /// Returns the node whose process the fault affects, if any.
    fn process(self) -> Option<usize> {
        match self {
            Self::Crash(node, _) | Self::Reweigh(node, _) | Self::Join(node, _) => Some(node),
            Self::Restart(node) | Self::Pause(node) | Self::Freeze(node) | Self::Leave(node) => Some(node),
            _ => None,
        }
    }
}

/// Runs the clients for the given time.
pub type ClientRunner<'a> = dyn FnMut(&mut Cluster, Duration) + 'a;

/// Injects faults into a cluster, and tracks which nodes should be its members.
pub struct FaultInjector {
    members: BTreeSet<usize>,
    /// The number of replicas.
    replicas: usize,
    /// Whether a node may lose its memory even if the other replicas are no majority.
    allows_losses: bool,
    active: Vec<ClusterFault>,
    /// Nodes that have lost their memory in this episode.
    emptied: BTreeSet<usize>,
    /// The partitions that each node re-founded when the ring was new and no copies existed.
    refounded_at_start: Vec<u64>,
    /// All faults so far, each with the times when it began and ended, in milliseconds.
    pub log: Vec<(u64, u64, ClusterFault)>,
    /// Counts of the faults that began. Not every planned fault can.
    pub coverage: Coverage,
}

impl FaultInjector {
    /// Creates an injector for a cluster with these members and this many replicas.
    pub fn new(cluster: &mut Cluster, members: Vec<usize>, replicas: usize) -> Self {
        let mut refounded_at_start = vec![0; cluster.size()];
        members.iter().for_each(|node| refounded_at_start[*node] = refounded(cluster, *node));
        Self {
            members: members.into_iter().collect(),
            replicas,
            allows_losses: false,
            active: Vec::new(),
            emptied: BTreeSet::new(),
            refounded_at_start,
            log: Vec::new(),
            coverage: Coverage::new(),
        }
    }

    /// Lets one node at a time lose its memory even with one or two replicas, where that loses acknowledged writes.
    pub fn allowing_losses(self) -> Self {
        Self { allows_losses: true, ..self }
    }

    /// Returns the nodes that should be members.
    pub fn members(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    /// Injects one to four faults that may overlap, then runs until all copies are complete.
    pub fn run_episode(&mut self, cluster: &mut Cluster, random: &mut StdRng, run_clients: &mut ClientRunner<'_>) {
        self.emptied.clear();
        cluster.network.retransmits = random.random_bool(0.5);
        let plan = self.plan(random, cluster.size());
        let began = cluster.now_us() / 1000;
        self.log.extend(plan.iter().map(|(begins, ends, fault)| (began + begins, began + ends, *fault)));
        let mut events: Vec<(u64, bool, ClusterFault)> = Vec::new();
        for (begins, ends, fault) in &plan {
            events.push((*begins, true, *fault));
            events.push((*ends, false, *fault));
        }
        events.sort_by_key(|(at, ..)| *at);
        let mut now = 0;
        for (at, begins, fault) in events {
            if at > now {
                run_clients(cluster, Duration::from_millis(at - now));
                now = at;
            }
            if begins { self.begin(cluster, fault) } else { self.end(cluster, fault) }
        }
        self.recover(cluster, run_clients, &plan);
    }

    fn plan(&self, random: &mut StdRng, nodes: usize) -> Vec<(u64, u64, ClusterFault)> {
        let mut victims = Vec::new();
        while victims.len() < self.emptied_max(self.replicas) {
            let node = random.random_range(0..nodes);
            if !victims.contains(&node) {
                victims.push(node);
            }
        }
        let count = random.random_range(1..5);
        let mut plan = Vec::new();
        for _ in 0..count {
            let fault = self.choose(random, nodes, &victims);
            let begins = random.random_range(0..BEGINS_MAX_MS);
            plan.push((begins, begins + random.random_range(LASTS_MS), fault));
        }
        plan
    }

    fn choose(&self, random: &mut StdRng, nodes: usize, victims: &[usize]) -> ClusterFault {
        let node = random.random_range(0..nodes);
        let other = (node + random.random_range(1..nodes)) % nodes;
        let victim = victims[random.random_range(0..victims.len())];
        let weight = WEIGHTS[random.random_range(0..WEIGHTS.len())];
        match random.random_range(0..20) {
            4 => ClusterFault::Reweigh(victim, weight),
            0..=3 => ClusterFault::Crash(victim, [0, -JUMP_MS, JUMP_MS][random.random_range(0..3)]),
            5 => ClusterFault::Restart(victim),
            6 => ClusterFault::Pause(node),
            7 | 8 => ClusterFault::Freeze(node),
            9 => ClusterFault::Isolate(node),
            10 => ClusterFault::OneWay(node, other),
            11 => ClusterFault::Bridge(node, other),
            12 | 13 => ClusterFault::Slow(node, random.random_range(1_000..300_000)),
            14 if !self.members.contains(&node) => ClusterFault::Join(node, weight),
            // Three replicas need three members.
            14..=17 if nodes > 3 => match (0..nodes).find(|node| !self.members.contains(node)) {
                Some(absent) => ClusterFault::Join(absent, weight),
                None => ClusterFault::Leave(node),
            },
            _ => ClusterFault::Storm,
        }
    }

    /// Begins a fault, unless another one affects the same process or it would exceed the guarantees.
    fn begin(&mut self, cluster: &mut Cluster, fault: ClusterFault) {
        let busy = |node: usize| self.active.iter().any(|active| active.process() == Some(node));
        if fault.process().is_some_and(busy) || self.active.contains(&fault) {
            return;
        }
        match fault {
            ClusterFault::Join(node, _) if self.members.contains(&node) => return,
            ClusterFault::Leave(_)
                if self.members.len() <= 3 || self.exceeds_guarantee(&[], self.members.len() - 1) =>
            {
                return;
            }
            ClusterFault::Crash(node, _) | ClusterFault::Reweigh(node, _) | ClusterFault::Restart(node)
                if self.exceeds_guarantee(&[node], self.members.len()) =>
            {
                return;
            }
            ClusterFault::Reweigh(node, weight) if cluster.weights[node] == weight => return,
            ClusterFault::Leave(node)
            | ClusterFault::Crash(node, _)
            | ClusterFault::Reweigh(node, _)
            | ClusterFault::Restart(node)
                if !self.members.contains(&node) =>
            {
                return;
            }
            ClusterFault::Pause(node) | ClusterFault::Freeze(node) if !cluster.is_up(node) => return,
            ClusterFault::Crash(node, _) | ClusterFault::Reweigh(node, _) => {
                self.emptied.insert(node);
                cluster.crash(node);
            }
            ClusterFault::Restart(node) => {
                self.emptied.insert(node);
                cluster.terminate(node, STOP_WAIT);
            }
            ClusterFault::Pause(node) => cluster.pause(node),
            ClusterFault::Freeze(node) => cluster.freeze(node),
            ClusterFault::Leave(node) => {
                self.members.remove(&node);
                cluster.drain(node);
            }
            ClusterFault::Join(node, weight) => {
                self.members.insert(node);
                cluster.weights[node] = weight;
                self.refounded_at_start[node] = 0;
                cluster.start(node);
            }
            _ => {}
        }
        *self.coverage.entry(fault.kind()).or_default() += 1;
        self.active.push(fault);
        self.apply(cluster);
    }

    /// Whether more than a minority of the replicas would have lost their memory if `also` were emptied too, in a ring
    /// of this many members. A ring smaller than N has one replica per member.
    fn exceeds_guarantee(&self, also: &[usize], members: usize) -> bool {
        let emptied: BTreeSet<usize> = self.emptied.iter().chain(also).copied().collect();
        emptied.len() > self.emptied_max(self.replicas.min(members))
    }

    /// How many nodes may lose their memory in an episode if each key has this many copies.
    fn emptied_max(&self, copies: usize) -> usize {
        (copies - majority(copies)).max(usize::from(self.allows_losses))
    }

    fn end(&mut self, cluster: &mut Cluster, fault: ClusterFault) {
        let Some(index) = self.active.iter().position(|active| *active == fault) else { return };
        match fault {
            // These have no end.
            ClusterFault::Leave(_) | ClusterFault::Join(..) => return,
            ClusterFault::Crash(node, skew_ms) => {
                cluster.skew_ms[node] = skew_ms;
                self.refounded_at_start[node] = 0;
                cluster.start(node);
            }
            ClusterFault::Reweigh(node, weight) => {
                cluster.weights[node] = weight;
                self.refounded_at_start[node] = 0;
                cluster.start(node);
            }
            ClusterFault::Restart(node) => {
                // A node that is still waiting is killed, as an orchestrator does after its grace period.
                if cluster.is_running(node) {
                    cluster.crash(node);
                }
                self.refounded_at_start[node] = 0;
                cluster.start(node);
            }
            ClusterFault::Pause(node) => cluster.resume(node),
            ClusterFault::Freeze(node) => cluster.thaw(node),
            _ => {}
        }
        self.active.remove(index);
        self.apply(cluster);
    }

    /// Applies the active faults to the network.
    fn apply(&self, cluster: &mut Cluster) {
        cluster.network.heal();
        cluster.network.conditions = NetConditions::good();
        for fault in &self.active {
            match *fault {
                ClusterFault::Isolate(node) => {
                    cluster.isolate(node);
                }
                ClusterFault::OneWay(node, other) => cluster.network.cut(other, node),
                ClusterFault::Bridge(node, other) => cluster.network.split(&[node], &[other]),
                ClusterFault::Slow(node, extra_us) => cluster.network.slow_down(node, extra_us),
                ClusterFault::Storm => cluster.network.conditions = NetConditions::degraded(),
                _ => {}
            }
        }
    }

    /// Runs until all copies are complete, because the next episode may empty another node.
    fn recover(
        &mut self,
        cluster: &mut Cluster,
        run_clients: &mut ClientRunner<'_>,
        plan: &[(u64, u64, ClusterFault)],
    ) {
        let members = self.members();
        let mut waited = Duration::ZERO;
        let step = Duration::from_millis(200);
        while !(cluster.is_healthy(&members) && has_expected_weights(cluster, &members)) {
            run_clients(cluster, step);
            waited += step;
            let views: BTreeMap<usize, _> = members.iter().map(|node| (*node, cluster.view(*node))).collect();
            assert!(waited < Duration::from_secs(90), "not healthy 90 s after {plan:?}: {views:#?}");
        }
        for fault in self.active.drain(..) {
            if let ClusterFault::Leave(node) = fault {
                cluster.crash(node);
            }
        }
        for node in members.into_iter().filter(|_| !self.allows_losses) {
            let more = refounded(cluster, node) - self.refounded_at_start[node];
            assert_eq!(more, 0, "node {node} gave up copies though {plan:?} is within the promise");
        }
    }
}

/// Whether the ring has these members, each with the weight that it was started with.
fn has_expected_weights(cluster: &Cluster, members: &[usize]) -> bool {
    let expected: Vec<f64> = members.iter().map(|node| f64::from(cluster.weights[*node]) / 100.0).collect();
    let view = cluster.view(members[0]);
    view.is_some_and(|view| view.members.iter().map(|member| member.weight).eq(expected))
}

/// Returns how many partitions a node has re-founded: declared complete though too few replicas had them.
fn refounded(cluster: &mut Cluster, node: usize) -> u64 {
    cluster.stat(node, "partitions_refounded").expect("a healthy cluster answers")
}
