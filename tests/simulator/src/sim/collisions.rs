//! Clusters with `--cold-replicas 1` whose keys have tokens of a few bits, so that different keys share a token.
//!
//! Any read may miss. None may return an outdated value, or that of another key. The seeds take three workloads in
//! turn: registers and contended keys under faults, prefix flushes under faults, and planned stops with expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use memring_protocol::key::{PARTITIONS, Token};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::planned_stops::stop_and_return;
use super::prefix_flushes::run_flushes;
use super::pressure::{COLD_SEED, UNANSWERED};
use super::runs::{FinalState, MixedClients, SimReport, check_bounds, print_violations, random_cluster, read_all_keys};
use super::steps::{key_of, millis};
use super::workload::key_name;
use crate::check::evictable::Memory;
use crate::check::flushes::{FlushAction, FlushOp};
use crate::check::registers::RegisterOutcome;

/// So many consecutive seeds run each workload once.
pub const WORKLOADS: u64 = 3;

/// The case that every run must cover: hits of a key that shares its token with another key that had hits too.
pub const COLLIDING_HITS: &str = "hits of colliding keys";

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 7] =
    ["spares dropped", "evictions", "crash", "isolation", "flushes", "reads from disk", "hits after a stop of all"];

/// The lengths of tokens. Only the longest leaves enough items to fill the memory.
const TOKEN_BITS: [u32; 5] = [3, 4, 5, 6, 10];

/// The time between two requests for keys that no checker watches.
const UNWATCHED_EVERY: Duration = millis(40);

/// Returns the bits that tokens keep in a seed. Half of them choose the partition, so that a partition has several tokens.
pub fn mask_of(seed: u64) -> u64 {
    let mut random = StdRng::seed_from_u64(seed ^ 0x6d61_736b);
    let bits = TOKEN_BITS[(seed / WORKLOADS) as usize % TOKEN_BITS.len()];
    let partition_from = u64::BITS - PARTITIONS.ilog2();

    let mut mask = 0_u64;
    while mask.count_ones() < bits {
        let positions = if mask.count_ones() < bits / 2 { partition_from..u64::BITS } else { 0..partition_from };
        mask |= 1 << random.random_range(positions);
    }
    mask
}

/// Runs one seed. The caller applies [`mask_of`], because only tests have the feature that masks tokens.
pub fn run_colliding(seed: u64) -> SimReport {
    let cold_seed = seed / WORKLOADS * COLD_SEED;
    match seed % WORKLOADS {
        0 => run_registers(cold_seed),
        1 => run_prefixes(cold_seed),
        _ => stop_and_return(cold_seed),
    }
}

fn run_registers(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x0074_6f6b_656e);
    let value_segments = random.random_bool(0.25).then_some(1024);
    let (mut cluster, mut faults) = random_cluster(&mut random, seed, Memory::Full, value_segments);
    let mut clients = MixedClients::new(seed, Memory::Full);
    clients.workload.use_distinct_values();

    let mut unwatched = StdRng::seed_from_u64(random.random());
    clients.run(&mut cluster, millis(300));
    faults.run_episode(&mut cluster, &mut random, &mut |cluster, mut left| {
        while !left.is_zero() {
            let part = UNWATCHED_EVERY.min(left);
            change_unwatched_keys(cluster, &mut unwatched);
            clients.run(cluster, part);
            left -= part;
        }
    });

    let failed_reads = read_all_keys(&mut cluster, &mut clients, |_, _| false);

    let state = FinalState::of(&faults);
    let mut report = clients.check_histories(Memory::Full);
    report.violations.extend(failed_reads);
    report.violations.extend(check_bounds(&mut cluster, &state.members));
    print_violations(seed, &report.violations, &state);

    let hits = clients.workload.history.iter().filter(|read| matches!(read.outcome, RegisterOutcome::Saw(Some(_))));
    let hit_keys = hits.map(|read| key_name(read.key, clients.workload.registers()));
    report.coverage = state.coverage;
    report.coverage.insert(COLLIDING_HITS, count_colliding(hit_keys.collect()));
    report.coverage.insert("spares dropped", cluster.sum(&state.members, "spares_dropped"));
    report.coverage.insert("evictions", cluster.sum(&state.members, "evictions"));
    report
}

/// Replaces watched keys by items that then expire, are flushed or move to disk. None of that may uncover an older value.
fn change_unwatched_keys(cluster: &mut Cluster, random: &mut StdRng) {
    let node = random.random_range(0..cluster.size());
    if random.random_bool(0.3) {
        cluster.move_to_disk(node);
    }

    let line = if random.random_bool(0.03) {
        "flush_prefix other:".to_owned()
    } else {
        let ttl_s = random.random_range(-1..=1);
        format!("set other:{} 0 {ttl_s} 5\r\nother", random.random::<u16>())
    };
    cluster.request_line(node, UNANSWERED, &line);
}

fn run_prefixes(seed: u64) -> SimReport {
    let (mut report, history) = run_flushes(seed, Memory::Full);

    let is_hit = |operation: &FlushOp| matches!(&operation.action, FlushAction::Read(parts) if !parts.is_empty());
    let hit_keys = history.into_iter().filter(is_hit).map(|read| read.key);
    report.coverage.insert(COLLIDING_HITS, count_colliding(hit_keys.collect()));
    report
}

/// Counts the elements that share their token with a different key of the list.
fn count_colliding(keys: Vec<String>) -> u64 {
    let token_of = |key: &str| key_of(key).digest().token();

    let mut by_token: BTreeMap<Token, BTreeSet<&str>> = BTreeMap::new();
    for key in &keys {
        by_token.entry(token_of(key)).or_default().insert(key);
    }
    keys.iter().filter(|key| by_token[&token_of(key)].len() > 1).count() as u64
}
