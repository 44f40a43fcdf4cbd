//! Runs a cluster through an outage that lasts longer than every timer, and checks what the manual guarantees beyond it.
//!
//! ```text
//! plan               the faults
//! presence           who reaches whom, and who may be given up
//! kept               what the reachable replicas have kept at a re-founding
//! quorum_clients     keys whose histories must be linearizable apart from such losses
//! level_one_clients  keys whose later write must win
//! ```

mod kept;
mod level_one_clients;
pub mod plan;
mod presence;
mod quorum_clients;

use std::collections::BTreeSet;
use std::time::Duration;

use memring_cluster::membership::{JoinKind, JoinList};
use memring_engine::state::{Levels, Namespace, UnmetPolicy};
use memring_messages::Features;
use memring_protocol::level::Level;
use memring_protocol::ring::RingId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::level_one_clients::LevelOneClients;
use self::plan::{OutageClients, OutagePlan, TIMEOUTS_MIN};
use self::presence::Presence;
use self::quorum_clients::QuorumClients;
use super::cluster::{Cluster, ClusterOptions};
use super::network::Coverage;
use super::node_options::{AbsenceTimeouts, NodeOptions, random_eviction};
use super::pressure::{MemoryPressure, check_agreement, memory_of};
use super::removals::are_the_ring;
use super::runs::{SimReport, await_end_of_losses, random_hint_memory, start_members};
use super::steps::{millis, seconds};
use crate::check::evictable::Memory;
use crate::check::registers::Violation;

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 15] = [
    "long crash",
    "long stop",
    "long hang",
    "long freeze",
    "long isolation",
    "long split",
    "longer than --remove-after",
    "frames retransmitted",
    "replica excluded",
    "copies emptied",
    "member removed",
    "-I differs",
    "timeouts differ",
    "last release",
    "slow start",
];

/// How long the cluster may take to heal after the last fault. Two rings merge after a minute.
pub(super) const HEALS_WITHIN: Duration = seconds(180);

/// How long the copies may differ after that. A crash loses hints, so some writes wait for the regular comparison.
const CONVERGES_WITHIN: Duration = seconds(55);

/// One of so many seeds has faults that follow each other. The number is even, so that memory is free in them.
const CONSECUTIVE_EVERY: u64 = 8;

/// The values of `-I`, and the size of the values that only the larger one allows.
const ITEM_BYTES_MAX: [usize; 2] = [1024, 10 * 1024];
const LARGE_VALUE_BYTES: usize = 2000;

/// Clients are busiest for this time after a fault has begun or ended, when the nodes disagree about it.
const BUSY_US: u64 = 1_200_000;

/// The longest pause between commands in that time, and otherwise.
const BUSY_PAUSE_US: u64 = 8_000;
const QUIET_PAUSE_US: u64 = 80_000;

/// What the nodes of one run have in common.
#[derive(Clone, Copy, Debug)]
struct Variation {
    /// Whether each start draws `-I` anew.
    varies_item_size: bool,
    /// Whether the nodes differ in `--refound-after` and `--remove-after`.
    varies_timeouts: bool,
    /// Whether one node has the features of the last release.
    has_released_node: bool,
}

/// What shows that a node has given up copies.
#[derive(Clone, Copy, Default, PartialEq)]
struct LossSigns {
    epoch: u64,
    partitions_emptied: u64,
}

struct OutageRun {
    random: StdRng,
    variation: Variation,
    presence: Presence,
    quorum: QuorumClients,
    level_one: LevelOneClients,
    signs: Vec<LossSigns>,
    coverage: Coverage,
}

/// Runs the cluster and the outage that `seed` chooses.
pub fn run_outage(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x6f75_7461_6765);
    let has_consecutive_faults = seed % CONSECUTIVE_EVERY == 1;
    let variation = Variation {
        varies_item_size: random.random_bool(0.2),
        varies_timeouts: random.random_bool(0.3) || has_consecutive_faults,
        has_released_node: random.random_bool(0.15),
    };

    let mut cluster = start_cluster(&mut random, seed, variation);
    let draw_plan = if has_consecutive_faults { OutagePlan::consecutive } else { OutagePlan::random };
    let plan = draw_plan(&mut random, cluster.size());
    let mut run = OutageRun::new(&mut cluster, random, seed, variation);

    run.quorum.create_keys(&mut cluster);
    run.run(&mut cluster, millis(300));
    let began_ms = cluster.now_us() / 1000;
    plan.run(&mut cluster, &mut run);

    let mut report = run.verify(&mut cluster);
    report.coverage.extend(plan.coverage());
    if !report.violations.is_empty() || report.undecided > 0 {
        let ClusterOptions { nodes, replicas, has_data_dir, .. } = cluster.options();
        eprintln!("seed {seed}: {nodes} nodes, {replicas} replicas, --data-dir {has_data_dir}, {variation:?}");
        eprintln!("seed {seed} met, from {began_ms} ms on, {plan:?}");
    }
    report.violations.iter().for_each(|violation| eprintln!("seed {seed}: {}", violation.0));
    report
}

fn start_cluster(random: &mut StdRng, seed: u64, variation: Variation) -> Cluster {
    let (nodes, replicas) = [(3, 3), (3, 3), (3, 3), (3, 3), (3, 2), (4, 3), (5, 3), (5, 5)][random.random_range(0..8)];
    let options = ClusterOptions {
        replicas,
        workers: random.random_range(1..=2),
        hint_memory_bytes: random_hint_memory(random),
        has_data_dir: random.random_bool(0.6),
        ..ClusterOptions::ring_of(nodes)
    };

    let mut cluster = Cluster::new(options, seed);
    MemoryPressure::prepare(&mut cluster, memory_of(seed), seed);
    for node in 0..nodes {
        cluster.node_options[node] = Some(variation.draw_options(random, &cluster));
    }
    if variation.has_released_node {
        cluster.features[0] = Features::V0_6;
    }

    LevelOneClients::watch_terms(&mut cluster);
    start_members(&mut cluster, random);
    cluster
}

impl Variation {
    fn draw_options(self, random: &mut StdRng, cluster: &Cluster) -> NodeOptions {
        let fast = Namespace {
            prefix: "fast:".into(),
            read: Some(Level::One),
            write: Some(Level::One),
            ..Namespace::default()
        };
        let quorum = Some(Level::Quorum);
        let levels =
            Levels { read: quorum, write: quorum, unmet: UnmetPolicy::Error, sloppy: false, namespaces: vec![fast] };

        let mut longer = |time: Duration| if self.varies_timeouts && random.random_bool(0.5) { time * 2 } else { time };
        let timeouts = AbsenceTimeouts {
            refound_after: longer(TIMEOUTS_MIN.refound_after),
            remove_after: longer(TIMEOUTS_MIN.remove_after),
        };

        NodeOptions {
            levels,
            cold_replicas: cluster.cold_replicas,
            eviction: random_eviction(random),
            evicts: true,
            item_bytes_max: self.varies_item_size.then(|| ITEM_BYTES_MAX[usize::from(random.random_bool(0.6))]),
            timeouts: Some(timeouts),
        }
    }
}

impl OutageClients for OutageRun {
    fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let began_us = cluster.now_us();
        let until_us = began_us + time.as_micros() as u64;
        self.observe(cluster);

        while cluster.now_us() < until_us {
            self.quorum.issue(cluster);
            self.level_one.issue(cluster);

            let pause_us_max = if cluster.now_us() - began_us < BUSY_US { BUSY_PAUSE_US } else { QUIET_PAUSE_US };
            let pause_us = self.random.random_range(100..pause_us_max).min(until_us - cluster.now_us());
            self.pause(cluster, pause_us);
        }
    }

    fn before_start(&mut self, cluster: &mut Cluster, node: usize) {
        self.observe(cluster);

        // The manual allows lower timeouts only while all members are up.
        let mut options = self.variation.draw_options(&mut self.random, cluster);
        options.timeouts = cluster.node_options[node].as_ref().and_then(|before| before.timeouts);
        cluster.node_options[node] = Some(options);
    }
}

impl OutageRun {
    fn new(cluster: &mut Cluster, random: StdRng, seed: u64, variation: Variation) -> Self {
        Self {
            random,
            variation,
            presence: Presence::new(cluster),
            quorum: QuorumClients::new(cluster, seed, variation.varies_item_size),
            level_one: LevelOneClients::new(cluster, seed, variation.varies_item_size),
            signs: (0..cluster.size()).map(|node| LossSigns::of(cluster, node)).collect(),
            coverage: Coverage::new(),
        }
    }

    /// Runs the cluster without new commands. A client takes its reply at once, because its next get may overtake the
    /// replication of its write.
    fn pause(&mut self, cluster: &mut Cluster, pause_us: u64) {
        let until_us = cluster.now_us() + pause_us;

        while cluster.now_us() < until_us {
            while !cluster.has_answer_to(level_one_clients::OPERATIONS) && cluster.step(until_us) {}
            if !cluster.has_answer_to(level_one_clients::OPERATIONS) {
                cluster.run_for(Duration::from_micros(until_us.saturating_sub(cluster.now_us())));
            }
            self.observe(cluster);
        }
    }

    fn observe(&mut self, cluster: &mut Cluster) {
        self.presence.update(cluster);
        self.quorum.update(cluster, &self.presence);
        self.level_one.update(cluster, &self.presence);

        for node in (0..cluster.size()).filter(|node| cluster.is_up(*node)) {
            let signs = LossSigns::of(cluster, node);
            if std::mem::replace(&mut self.signs[node], signs) != signs {
                self.level_one.note_loss(cluster.now_us(), node);
            }
            self.note("copies emptied", signs.partitions_emptied > 0);
            self.note("member removed", signs.epoch > 1);
        }

        let rings: BTreeSet<RingId> = (0..cluster.size()).filter_map(|node| ring_of(cluster, node)).collect();
        self.note("split rings", rings.len() > 1);
    }

    fn note(&mut self, case: &'static str, has_occurred: bool) {
        if has_occurred {
            self.coverage.insert(case, 1);
        }
    }

    fn verify(mut self, cluster: &mut Cluster) -> SimReport {
        let all: Vec<usize> = (0..cluster.size()).collect();
        let mut violations = self.await_recovery(cluster, &all);
        if violations.is_empty() {
            violations = self.await_convergence(cluster, &all);
        }

        // The manual guarantees neither order across split rings, and beside the last release less than here.
        let Variation { varies_item_size, varies_timeouts, has_released_node } = self.variation;
        let is_one_ring = !self.coverage.contains_key("split rings");
        let mut undecided = 0;
        if is_one_ring {
            let (more, given_up) = self.quorum.check(cluster.memory(), has_released_node);
            violations.extend(more);
            undecided = given_up;
        }
        if is_one_ring && !has_released_node {
            violations.extend(self.level_one.check(cluster, cluster.memory() == Memory::Full));
        }

        self.note("replica excluded", self.quorum.has_met_refounding());
        self.note("-I differs", varies_item_size);
        self.note("timeouts differ", varies_timeouts);
        self.note("last release", has_released_node);
        self.coverage.extend(cluster.network.coverage.clone());

        let (done, searched) = (self.quorum.done + self.level_one.done, self.quorum.key_count());
        SimReport { violations, done, failed: self.quorum.failed, searched, undecided, coverage: self.coverage }
    }

    /// Runs the clients until the ring is healthy, and then reads every key through every node.
    fn await_recovery(&mut self, cluster: &mut Cluster, all: &[usize]) -> Vec<Violation> {
        let until_us = cluster.now_us() + HEALS_WITHIN.as_micros() as u64;
        self.run(cluster, seconds(3));

        while !are_the_ring(cluster, all) {
            if cluster.now_us() > until_us {
                let views: Vec<_> = all.iter().map(|node| cluster.view(*node)).collect();
                return vec![Violation(format!("not healthy {HEALS_WITHIN:?} after the last fault: {views:?}"))];
            }
            self.quorum.issue(cluster);
            self.pause(cluster, QUIET_PAUSE_US);
            look_up_join(cluster);
        }

        MemoryPressure::end(cluster);
        self.finish_commands(cluster);
        await_end_of_losses(cluster);

        let failed_before = self.quorum.failed;
        self.quorum.read_everything(cluster);
        self.finish_commands(cluster);

        let failed = self.quorum.failed - failed_before;
        (failed > 0).then(|| Violation(format!("a healthy cluster has failed {failed} reads"))).into_iter().collect()
    }

    fn await_convergence(&self, cluster: &mut Cluster, all: &[usize]) -> Vec<Violation> {
        let within = CONVERGES_WITHIN;
        if cluster.memory() == Memory::Free {
            cluster.run_until(within, |cluster| self.level_one.differing_key(cluster).is_none());

            if let Some(name) = self.level_one.differing_key(cluster) {
                let held: Vec<_> = all.iter().map(|node| cluster.held(*node, name)).collect();
                return vec![Violation(format!("{name} differs {within:?} after the last fault: {held:?}"))];
            }
        }
        check_agreement(cluster, all, self.level_one.names().collect(), within)
    }

    fn finish_commands(&mut self, cluster: &mut Cluster) {
        while !self.quorum.is_idle() || !self.level_one.is_idle() {
            self.pause(cluster, BUSY_PAUSE_US);
        }
    }
}

impl LossSigns {
    fn of(cluster: &Cluster, node: usize) -> Self {
        let Some(shared) = cluster.shared(node) else { return Self::default() };
        Self { epoch: shared.topology().epoch().0, partitions_emptied: shared.partitions_emptied() }
    }
}

/// Resolves each node's `--join` again, by which two rings find each other.
pub(super) fn look_up_join(cluster: &mut Cluster) {
    let addresses = (0..cluster.size()).map(|node| (cluster.address_of(node), JoinKind::Service)).collect();
    let list = JoinList { addresses, is_complete: true, digest: 0 };

    (0..cluster.size()).for_each(|node| cluster.set_join(node, &list));
}

fn ring_of(cluster: &Cluster, node: usize) -> Option<RingId> {
    Some(cluster.shared(node)?.topology().layout()?.config.ring_id)
}

/// Makes a number too large for some nodes.
fn padding() -> String {
    "~".repeat(LARGE_VALUE_BYTES)
}

fn without_padding(value: &[u8]) -> String {
    String::from_utf8_lossy(value).trim_end_matches('~').to_owned()
}
