//! The main scenarios: whole clusters run through faults under client load, and the checks that end each run.

use std::time::Duration;

use memring_engine::report::node_stats;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::contention::{KeyWorkload, name_of};
use super::faults::{ClientRunner, FaultInjector};
use super::leases::LeaseWorkload;
use super::network::Coverage;
use super::pressure::{MemoryPressure, check_agreement, check_hits, memory_of};
use super::workload::{RegisterWorkload, key_name};
use crate::check::evictable::Memory;
use crate::check::key_order::{KeyOutcome, check_keys};
use crate::check::lease_order::{LeaseOp, LeaseOutcome, check_leases};
use crate::check::registers::{RegisterOutcome, Violation, check_counter_reads, check_monotonic_with, check_registers};

/// Longer than any operation stays in flight.
const QUIET: Duration = Duration::from_secs(6);

/// The longest time for which a circuit breaker waits for the reply to a request, and then for the next pong.
const LOSS_ENDS_WITHIN_US: u64 = 1_300_000;

/// The longest time between gossip's news that a peer is back, and the next ping to it.
const PINGED_WITHIN: Duration = Duration::from_millis(500);

/// How long after the last fault all copies must be equal. By then every key has been read through every node, so a
/// replica that got a write neither from its leader nor from a hint is repaired because it differs from another.
const CONVERGES_WITHIN: Duration = Duration::from_secs(10);

/// The same limit if each value must first be read from disk, one at a time. A request that finds a disk busy is
/// retried fifteen seconds later.
const CONVERGES_ON_DISKS_WITHIN: Duration = Duration::from_secs(60);

/// How much longer that takes in a full cache: if a hint is dropped and its holder evicts the value, only the regular comparison of
/// the other replicas finds the outdated copy.
pub(super) const COMPARED_WITHIN: Duration = Duration::from_secs(35);

/// A hint memory that a short fault fills.
const FEW_HINTS_BYTES: usize = 600;

/// A disk size that the overflow of such a memory fills.
const SMALL_DISK_BYTES: u64 = 2_000;

/// An `-I` that allows large values, and makes a get of more than 16 keys a long get.
pub(super) const LARGE_ITEM_BYTES_MAX: usize = 128 * 1024;

/// The largest clock drift, in parts per million.
const DRIFT_PPM_MAX: i64 = 500;

/// How long clients contend for keys in each phase of [`run_contention`]: longer than it takes to detect a split.
const PHASE: Duration = Duration::from_millis(1500);

/// How often the links between two replicas are reset, so that each takes the other for dead.
const LINK_RESETS: usize = 8;

/// The results of one seed.
#[derive(Debug, Default)]
pub struct SimReport {
    /// The violated guarantees.
    pub violations: Vec<Violation>,
    /// Operations that succeeded.
    pub done: usize,
    /// Operations that failed or are in doubt.
    pub failed: usize,
    /// Keys whose histories were searched for a valid order.
    pub searched: usize,
    /// Those of them on which the search gave up.
    pub undecided: usize,
    /// How often each kind of fault occurred.
    pub coverage: Coverage,
}

/// What the final checks must know about a run.
pub(super) struct FinalState {
    /// The nodes that should be members.
    pub members: Vec<usize>,
    /// Whether tombstones count when copies are compared. Each replica drops them independently, after ten minutes.
    pub with_tombstones: bool,
    /// A log of the faults, for debugging.
    pub log: String,
    /// How often each kind of fault occurred.
    pub coverage: Coverage,
}

impl FinalState {
    pub(super) fn of(faults: &FaultInjector) -> Self {
        let (members, log) = (faults.members(), format!("{:?}", faults.log));
        Self { members, with_tombstones: true, log, coverage: faults.coverage.clone() }
    }
}

/// Starts a cluster with a random size and random limits.
pub(super) fn random_cluster(
    random: &mut StdRng,
    seed: u64,
    memory: Memory,
    value_segments: Option<u32>,
) -> (Cluster, FaultInjector) {
    // A larger one takes longer to simulate.
    let (nodes, replicas) = [(3, 3), (3, 3), (4, 3), (5, 3), (5, 5)][random.random_range(0..5)];
    let hint_memory_bytes = random_hint_memory(random);
    // One host may be kept idle to join later.
    let members = nodes - usize::from(nodes > usize::from(replicas) && random.random_bool(0.5));
    // A separate generator, so that a seed runs the same scenario with a disk as without.
    let mut disks = StdRng::seed_from_u64(seed ^ 0x6469_736b);
    let hint_disk_bytes = random_hint_disk(&mut disks);
    let mut options = ClusterOptions {
        nodes,
        replicas,
        expect: Some(members),
        hint_memory_bytes,
        hint_disk_bytes,
        value_segments,
        ..ClusterOptions::default()
    };
    // A segment of a simulated disk is smaller than a large value.
    if !seed.is_multiple_of(3) && value_segments.is_none() {
        options.item_bytes_max = LARGE_ITEM_BYTES_MAX;
    }
    let mut cluster = Cluster::new(options, seed);
    cluster.batches_gets = true;
    MemoryPressure::prepare(&mut cluster, memory, seed);
    for disk in &mut cluster.disks {
        disk.take_if(|_| disks.random_bool(0.5));
    }
    let members = start_members(&mut cluster, random);
    let faults = FaultInjector::new(&mut cluster, members, usize::from(replicas));
    (cluster, faults)
}

/// Draws `--hint-memory`.
pub(super) fn random_hint_memory(random: &mut StdRng) -> usize {
    if random.random_bool(0.3) { FEW_HINTS_BYTES } else { 1 << 20 }
}

/// Draws `--hint-disk`.
pub(super) fn random_hint_disk(random: &mut StdRng) -> u64 {
    if random.random_bool(0.3) { SMALL_DISK_BYTES } else { 1 << 20 }
}

/// Starts the nodes that `--expect` counts, with clocks that differ, and fills their memory if it is to be full. Returns
/// those nodes.
pub(super) fn start_members(cluster: &mut Cluster, random: &mut StdRng) -> Vec<usize> {
    let members: Vec<usize> = (0..cluster.options().expect.unwrap_or(cluster.size())).collect();
    for &node in &members {
        cluster.drift_ppm[node] = random.random_range(-DRIFT_PPM_MAX..=DRIFT_PPM_MAX);
        cluster.skew_ms[node] = random.random_range(-50..=50);
        cluster.start(node);
    }

    cluster.await_healthy(&members, Duration::from_secs(60));
    MemoryPressure::begin(cluster);
    members
}

/// Runs a cluster through a handful of faults chosen by `seed`, under client load.
pub fn run_faults(seed: u64) -> SimReport {
    let memory = memory_of(seed);
    let mut random = StdRng::seed_from_u64(seed ^ 0x0066_6175_6c74);
    let (mut cluster, mut faults) = random_cluster(&mut random, seed, memory, None);
    let mut clients = MixedClients::new(seed, memory);
    clients.workload.create_counters(&mut cluster);
    run_episodes(&mut cluster, &mut faults, &mut random, &mut |cluster, time| clients.run(cluster, time));
    verify(seed, &mut cluster, &FinalState::of(&faults), &mut clients)
}

/// Clients of registers, counters and contended keys.
pub(super) struct MixedClients {
    random: StdRng,
    pub(super) workload: RegisterWorkload,
    pub(super) contention: KeyWorkload,
}

impl MixedClients {
    pub(super) fn new(seed: u64, memory: Memory) -> Self {
        // A counter that is evicted counts no further. Contended keys are incremented too.
        let (registers, counters) = if memory == Memory::Free { (6, 2) } else { (8, 0) };
        Self {
            random: StdRng::seed_from_u64(seed ^ 0x0061_736b),
            workload: RegisterWorkload::new(registers, counters, seed ^ 0x776f_726b),
            contention: KeyWorkload::new(seed ^ 0x6b65_7973),
        }
    }

    pub(super) fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let until = cluster.now_us() + time.as_micros() as u64;
        while cluster.now_us() < until {
            if self.random.random_bool(0.7) {
                self.workload.issue(cluster);
            } else {
                self.contention.issue(cluster);
            }
            let left = until - cluster.now_us();
            cluster.run_for(Duration::from_micros(self.random.random_range(500..6_000).min(left)));
            self.workload.collect(cluster);
            self.contention.collect(cluster);
        }
    }

    /// Checks the histories of the registers and the contended keys. With full memory, any read may miss.
    pub(super) fn check_histories(&self, memory: Memory) -> SimReport {
        let Self { workload, contention, .. } = self;
        let may_miss = memory == Memory::Full;
        let checked =
            workload.history.iter().filter(|operation| !may_miss || operation.outcome != RegisterOutcome::Saw(None));
        let mut violations = check_registers(&checked.cloned().collect::<Vec<_>>(), workload.registers());
        violations.extend(check_monotonic_with(memory, &workload.history, workload.read_by_quorum()));
        violations.extend(workload.counters().flat_map(|key| check_counter_reads(&workload.history, key)));
        let (non_linearizable, undecided) = check_keys(&contention.history, contention.keys(), memory);
        violations.extend(non_linearizable);

        let in_doubt =
            |outcome: RegisterOutcome| matches!(outcome, RegisterOutcome::InDoubt | RegisterOutcome::ReadFailed);
        let failed = workload.history.iter().filter(|operation| in_doubt(operation.outcome)).count()
            + contention.history.iter().filter(|operation| operation.outcome == KeyOutcome::InDoubt).count();
        let done = workload.history.len() + contention.history.len() - failed;
        SimReport { violations, done, failed, searched: contention.keys(), undecided, coverage: Coverage::new() }
    }
}

/// Like [`run_faults`], with clients of leases.
pub fn run_leases(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x006c_6561_7365);
    let (mut cluster, mut faults) = random_cluster(&mut random, seed, memory_of(seed), None);
    let mut leases = LeaseWorkload::new(seed ^ 0x776f_726b);
    run_episodes(&mut cluster, &mut faults, &mut random, &mut |cluster, time| leases.run(cluster, time));
    verify_leases(seed, &mut cluster, &FinalState::of(&faults), &mut leases)
}

/// Runs contending clients in a stable cluster, then through a split, then while several replicas at a time consider
/// themselves the leader. In a stable cluster, and on the majority's side of a settled split, no operation may be in
/// doubt.
pub fn run_contention(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x0073_706c_6974);
    let nodes = [3, 3, 5][random.random_range(0..3)];
    let options = ClusterOptions { replicas: nodes as u8, ..ClusterOptions::ring_of(nodes) };
    let mut cluster = Cluster::started_with(options, memory_of(seed), seed);
    cluster.batches_gets = true;
    let mut contention = KeyWorkload::new(seed ^ 0x6b65_7973);
    let all: Vec<usize> = (0..nodes).collect();
    let first = random.random_range(0..nodes);
    let (minority, side): (Vec<usize>, Vec<usize>) =
        all.iter().partition(|node| (**node + nodes - first) % nodes < nodes.div_ceil(2) - 1);
    contend(&mut contention, &mut cluster, &mut random, &all, PHASE);
    contention.finish(&mut cluster);
    let mut violations = unanswered_ops(&contention, 0, "a stable cluster");
    cluster.network.split(&minority, &side);
    contend(&mut contention, &mut cluster, &mut random, &all, PHASE);
    contention.finish(&mut cluster);
    let settled = contention.history.len();
    contend(&mut contention, &mut cluster, &mut random, &side, PHASE);
    contention.finish(&mut cluster);
    violations.extend(unanswered_ops(&contention, settled, "the majority's side"));
    cluster.network.heal();
    for _ in 0..LINK_RESETS {
        let one = random.random_range(0..nodes);
        let other = (one + random.random_range(1..nodes)) % nodes;
        cluster.network.heal();
        cluster.network.slow_link(one, other, random.random_range(0..50_000));
        cluster.reset_links(one, other);
        contend(&mut contention, &mut cluster, &mut random, &all, PHASE / 4);
    }
    cluster.network.heal();
    MemoryPressure::end(&mut cluster);
    contention.finish(&mut cluster);
    contention.read_everything(&mut cluster);
    let (non_linearizable, undecided) = check_keys(&contention.history, contention.keys(), cluster.memory());
    violations.extend(non_linearizable);
    violations.extend(check_bounds(&mut cluster, &all));
    violations.extend(check_hits(&mut cluster, &all).0);
    violations.iter().for_each(|violation| eprintln!("seed {seed}: {}", violation.0));
    let failed = contention.history.iter().filter(|operation| operation.outcome == KeyOutcome::InDoubt).count();
    let done = contention.history.len() - failed;
    SimReport {
        violations,
        done,
        failed,
        searched: contention.keys(),
        undecided,
        coverage: cluster.network.coverage.clone(),
    }
}

pub(super) fn contend(
    contention: &mut KeyWorkload,
    cluster: &mut Cluster,
    random: &mut StdRng,
    nodes: &[usize],
    time: Duration,
) {
    let until = cluster.now_us() + time.as_micros() as u64;
    while cluster.now_us() < until {
        contention.issue_through(cluster, nodes);
        cluster.run_for(Duration::from_micros(random.random_range(500..8_000)));
        contention.collect(cluster);
    }
}

/// Returns a violation for each operation in doubt from index `first` on.
fn unanswered_ops(contention: &KeyWorkload, first: usize, what: &str) -> Vec<Violation> {
    let in_doubt = contention.history[first..].iter().filter(|operation| operation.outcome == KeyOutcome::InDoubt);
    in_doubt.map(|operation| Violation(format!("{what} did not answer: {operation:?}"))).collect()
}

pub(super) fn run_episodes(
    cluster: &mut Cluster,
    faults: &mut FaultInjector,
    random: &mut StdRng,
    run_clients: &mut ClientRunner<'_>,
) {
    for _ in 0..random.random_range(1..4) {
        run_clients(cluster, Duration::from_millis(random.random_range(200..1500)));
        faults.run_episode(cluster, random, run_clients);
    }
}

/// Runs the final checks: the clients' histories, a read of every key, each node's limits, and the equality of copies.
pub(super) fn verify(seed: u64, cluster: &mut Cluster, state: &FinalState, clients: &mut MixedClients) -> SimReport {
    let failed_reads = read_all_keys(cluster, clients, |_, _| false);

    let mut report = clients.check_histories(cluster.memory());
    let violations = &mut report.violations;
    violations.extend(failed_reads);
    violations.extend(check_bounds(cluster, &state.members));
    violations.extend(check_convergence(cluster, state, convergence_time(cluster)));
    let (avoidable_misses, reads) = check_hits(cluster, &state.members);
    violations.extend(avoidable_misses);
    print_violations(seed, violations, state);

    report.coverage = total_coverage(cluster, state);
    report.coverage.insert("stable reads that had to hit", reads);
    report
}

/// Ends the load, and reads every key once through every node. Returns a violation for each read that fails, unless
/// its key `is_excused`.
pub(super) fn read_all_keys(
    cluster: &mut Cluster,
    clients: &mut MixedClients,
    is_excused: impl Fn(&Cluster, &str) -> bool,
) -> Vec<Violation> {
    let MixedClients { workload, contention, .. } = clients;
    MemoryPressure::end(cluster);
    workload.finish(cluster);
    contention.finish(cluster);
    await_end_of_losses(cluster);

    let (before, contention_before) = (workload.history.len(), contention.history.len());
    workload.read_everything(cluster);
    contention.read_everything(cluster);

    let registers = workload.history[before..].iter().filter(|read| read.outcome == RegisterOutcome::ReadFailed);
    let registers = registers.map(|read| (key_name(read.key, workload.registers()), read.node));
    let contended = contention.history[contention_before..].iter().filter(|read| read.outcome == KeyOutcome::InDoubt);
    let contended = contended.map(|read| (name_of(read.key), read.node));

    let failed = registers.chain(contended).filter(|(key, _)| !is_excused(cluster, key));
    failed
        .map(|(key, node)| Violation(format!("a stable cluster did not answer a read of {key} through node {node}")))
        .collect()
}

/// A lost frame is a fault until its sender has stopped waiting for the reply. The final reads wait no longer than
/// that, because repair would hide a stale copy.
pub(super) fn await_end_of_losses(cluster: &mut Cluster) {
    let end_us = cluster.last_frame_lost_us.map_or(0, |at| at + LOSS_ENDS_WITHIN_US);
    cluster.run_for(Duration::from_micros(end_us.saturating_sub(cluster.now_us())));

    // No frame is sent to a peer that gossip has as failed, so the end of such a fault is the peer's first pong.
    cluster.run_until(PINGED_WITHIN, |cluster| !(0..cluster.size()).any(|node| awaits_pong(cluster, node)));
}

/// Whether the node's circuit breaker is still open for a member that it has as alive.
fn awaits_pong(cluster: &Cluster, node: usize) -> bool {
    let (Some(shared), Some(view)) = (cluster.shared(node), cluster.view(node)) else { return false };
    let is_alive = |name: &str| view.members.iter().any(|member| member.name == name && member.state == "alive");

    let peers = node_stats(shared, cluster.cluster_time(node)).peers;
    peers.iter().any(|peer| peer.breaker == "silent" && is_alive(&peer.name))
}

fn verify_leases(seed: u64, cluster: &mut Cluster, state: &FinalState, leases: &mut LeaseWorkload) -> SimReport {
    MemoryPressure::end(cluster);
    leases.finish(cluster);
    await_end_of_losses(cluster);
    let before = leases.history.len();
    leases.read_everything(cluster);
    let (mut violations, undecided) = check_leases(&leases.history, leases.keys(), cluster.memory());
    violations.extend(check_bounds(cluster, &state.members));
    violations.extend(check_hits(cluster, &state.members).0);
    let in_doubt = |operation: &&LeaseOp| operation.outcome == LeaseOutcome::InDoubt;
    for operation in leases.history[before..].iter().filter(in_doubt) {
        violations.push(Violation(format!("a stable cluster did not answer: {operation:?}")));
    }
    print_violations(seed, &violations, state);
    let failed = leases.history.iter().filter(in_doubt).count();
    let (done, searched, coverage) = (leases.history.len() - failed, leases.keys(), total_coverage(cluster, state));
    SimReport { violations, done, failed, searched, undecided, coverage }
}

/// Adds network faults, entry points and some counters to the coverage. Nodes count only since their last start.
fn total_coverage(cluster: &mut Cluster, state: &FinalState) -> Coverage {
    let dropped = state.members.iter().filter_map(|node| cluster.stat(*node, "hints_dropped")).sum();
    let evictions = state.members.iter().filter_map(|node| cluster.stat(*node, "evictions")).sum();
    let counted = [("hints dropped", dropped), ("evictions", evictions)];
    [&state.coverage, &cluster.network.coverage, cluster.entry_points()]
        .into_iter()
        .flat_map(Coverage::clone)
        .chain(counted)
        .collect()
}

/// Returns how long after the last fault all copies must be equal, if memory is free.
pub(super) fn convergence_time(cluster: &Cluster) -> Duration {
    if cluster.options().value_segments.is_some() { CONVERGES_ON_DISKS_WITHIN } else { CONVERGES_WITHIN }
}

/// Checks that all replicas hold the same within this time.
pub(super) fn check_convergence(cluster: &mut Cluster, state: &FinalState, within: Duration) -> Vec<Violation> {
    if cluster.memory() == Memory::Full {
        let keys = MemoryPressure::checked_keys(cluster);
        return check_agreement(cluster, &state.members, keys, within + COMPARED_WITHIN);
    }
    let differing = |cluster: &Cluster| match state.with_tombstones {
        true => cluster.differing(&state.members),
        false => cluster.differing_items(&state.members),
    };
    if cluster.run_until(within, |cluster| differing(cluster) == 0) {
        return Vec::new();
    }
    let (differing, what) = (differing(cluster), if state.with_tombstones { "partitions" } else { "items" });
    vec![Violation(format!("{differing} {what} differ between their replicas {within:?} after the last fault"))]
}

/// Checks that after a quiet period no node has an operation in flight, and that each is within its limits.
pub(super) fn check_bounds(cluster: &mut Cluster, members: &[usize]) -> Vec<Violation> {
    cluster.run_for(QUIET);
    // A request that the last fault has lost can open a circuit breaker until it times out. Hints are retried until the
    // breaker has closed again, some seconds later.
    if members.iter().any(|node| cluster.operations(*node) > 0) {
        cluster.run_for(QUIET);
    }
    let left: Vec<usize> = members.iter().map(|node| cluster.operations(*node)).collect();
    let mut violations = Vec::new();
    if left.iter().any(|operations| *operations > 0) {
        violations.push(Violation(format!("operations never forgotten, by node: {left:?}")));
    }
    for node in members.iter().copied() {
        let (hints, limit_bytes) = (cluster.stat(node, "hint_bytes"), cluster.options().hint_memory_bytes as u64);
        let (disk, disk_limit) = (cluster.stat(node, "hint_disk_bytes"), cluster.options().hint_disk_bytes);
        if disk.is_none_or(|bytes| bytes > disk_limit) {
            violations.push(Violation(format!("node {node} keeps {disk:?} bytes of hints on a disk of {disk_limit}")));
        }
        let (bytes, limit) = (cluster.stat(node, "bytes"), cluster.stat(node, "limit_maxbytes"));
        if hints.is_none_or(|hints| hints > limit_bytes) || bytes.zip(limit).is_none_or(|(bytes, limit)| bytes > limit)
        {
            let text =
                format!("node {node} keeps {hints:?} bytes of hints of {limit_bytes}, {bytes:?} of items of {limit:?}");
            violations.push(Violation(text));
        }
    }
    violations
}

pub(super) fn print_violations(seed: u64, violations: &[Violation], state: &FinalState) {
    if !violations.is_empty() {
        eprintln!("seed {seed} met {}", state.log);
    }
    for violation in violations {
        eprintln!("seed {seed}: {}", violation.0);
    }
}
