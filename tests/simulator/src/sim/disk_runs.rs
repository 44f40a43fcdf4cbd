//! Whole clusters run through faults while nodes repeatedly move all values to disk, and restore them after restarts.

use std::time::Duration;

use memring_protocol::level::majority;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::network::Coverage;
use super::pressure::memory_of;
use super::runs::{
    FinalState, MixedClients, SimReport, check_bounds, print_violations, random_cluster, read_all_keys, run_episodes,
    verify,
};
use super::value_disk::DiskFault;
use super::workload::RegisterWorkload;
use crate::check::evictable::Memory;

/// The cases that a long run of seeds on faulty disks must cover.
pub const COVERAGE: [&str; 6] = ["slow disk", "torn disk", "lost disk", "full disk", "values moved", "bytes restored"];

const FAULTS: [DiskFault; 4] = [DiskFault::Slow, DiskFault::Torn, DiskFault::Lost, DiskFault::Full];

/// Runs one seed on disks with free space and no faults. All guarantees must hold.
pub fn run_on_disks(seed: u64) -> SimReport {
    let (mut cluster, state, mut clients) =
        run_moving_to_disk(seed, 1024, MixedClients::new(seed, memory_of(seed)), |_, _| {});
    verify(seed, &mut cluster, &state, &mut clients)
}

/// Runs one seed on small, faulty disks, possibly all at once. Any read may miss, but none may return an overwritten or
/// deleted value.
pub fn run_on_bad_disks(seed: u64) -> SimReport {
    let (mut coverage, mut clients) = (Coverage::new(), MixedClients::new(seed, memory_of(seed)));
    // No counters: one that is lost counts no further.
    clients.workload = RegisterWorkload::new(12, 0, seed);
    let (mut cluster, state, mut clients) = run_moving_to_disk(seed, 5, clients, |cluster, random| {
        if let Some(kind) = inject_disk_fault(cluster, random) {
            *coverage.entry(kind).or_default() += 1;
        }
    });

    let is_excused = |cluster: &Cluster, key: &str| has_too_many_slow_disks(cluster, state.members[0], key);
    let failed_reads = read_all_keys(&mut cluster, &mut clients, is_excused);

    let mut report = clients.check_histories(Memory::Full);
    report.violations.extend(failed_reads);
    report.violations.extend(check_bounds(&mut cluster, &state.members));
    print_violations(seed, &report.violations, &state);
    for (kind, name) in COVERAGE[FAULTS.len()..].iter().zip(["extstore_compact_rescues", "disk_restored_bytes"]) {
        coverage.insert(kind, state.members.iter().filter_map(|node| cluster.stat(*node, name)).sum());
    }
    SimReport { coverage, ..report }
}

/// Whether a quorum read of the key may fail, which is a known gap: a replica whose disk read times out does not count.
fn has_too_many_slow_disks(cluster: &Cluster, viewer: usize, key: &str) -> bool {
    let replicas = cluster.replicas_of(viewer, key);
    let others = replicas.iter().filter(|node| cluster.value_files[**node].fault() != Some(DiskFault::Slow));
    others.count() < majority(replicas.len())
}

/// Now and then gives a node's disk a fault, or ends its fault. Returns the name of a fault that begins.
pub(super) fn inject_disk_fault(cluster: &Cluster, random: &mut StdRng) -> Option<&'static str> {
    if !random.random_bool(0.05) {
        return None;
    }

    let kind = Some(random.random_range(0..2 * FAULTS.len())).filter(|kind| *kind < FAULTS.len());
    cluster.value_files[random.random_range(0..cluster.size())].set_fault(kind.map(|kind| FAULTS[kind]));
    kind.map(|kind| COVERAGE[kind])
}

fn run_moving_to_disk(
    seed: u64,
    segments: u32,
    mut clients: MixedClients,
    mut inject: impl FnMut(&Cluster, &mut StdRng),
) -> (Cluster, FinalState, MixedClients) {
    let mut random = StdRng::seed_from_u64(seed ^ 0x6469_736b_7321);
    let (mut cluster, mut faults) = random_cluster(&mut random, seed, memory_of(seed), Some(segments));
    clients.workload.create_counters(&mut cluster);
    let mut disks = StdRng::seed_from_u64(seed ^ 0x6177_6179);
    run_episodes(&mut cluster, &mut faults, &mut random, &mut |cluster, time| {
        let mut left = time;
        while !left.is_zero() {
            inject(cluster, &mut disks);
            cluster.move_to_disk(disks.random_range(0..cluster.size()));
            let part = Duration::from_millis(disks.random_range(1..80)).min(left);
            clients.run(cluster, part);
            left -= part;
        }
    });
    (cluster, FinalState::of(&faults), clients)
}
