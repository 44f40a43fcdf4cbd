//! Runs a ring through faults while some of its nodes have only the features of a release.
//!
//! Each key has one writer, or is a counter: until the last node is upgraded, a retried set or delete can undo another
//! client's write ("From 0.3.0" in CHANGELOG.md).

use std::time::Duration;

use memring_messages::{Features, RELEASES};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::pressure::memory_of;
use super::runs::{FinalState, MixedClients, SimReport, random_cluster_of, run_episodes, verify};
use crate::check::evictable::Memory;

const REQUEST_INTERVAL: Duration = Duration::from_millis(4);

/// How long the last attempt of a write can be on a slow link after its client has got an error.
const LATE_ATTEMPT_MAX: Duration = Duration::from_secs(1);

/// Consecutive seeds take turns with the releases.
pub fn run_mixed(seed: u64) -> SimReport {
    let (commit, features) = RELEASES[RELEASES.len() - 1 - seed as usize % RELEASES.len()];
    let mut random = StdRng::seed_from_u64(seed ^ 0x006d_6978_6564);

    // Without eviction marks, a full cache can return outdated values.
    let memory = if features.supports(Features::EVICTIONS) { memory_of(seed) } else { Memory::Free };
    let older = vec![features; random.random_range(1..=2)];
    let (mut cluster, mut faults) = random_cluster_of(&older, &mut random, seed, memory, None);

    let mut clients = MixedClients::new(seed, memory);
    // Without write ids, that attempt can take effect a second time, and undo the same writer's next write.
    if !features.supports(Features::WRITE_IDS) {
        clients.workload.pause_after_doubt = LATE_ATTEMPT_MAX;
    }
    clients.workload.create_counters(&mut cluster);
    run_episodes(&mut cluster, &mut faults, &mut random, &mut |cluster: &mut Cluster, time: Duration| {
        for _ in 0..time.as_micros().div_ceil(REQUEST_INTERVAL.as_micros()) {
            clients.workload.issue(cluster);
            cluster.run_for(REQUEST_INTERVAL);
            clients.workload.collect(cluster);
        }
    });

    let mut report = verify(seed, &mut cluster, &FinalState::of(&faults), &mut clients);
    report.coverage.insert(commit, 1);
    report
}
