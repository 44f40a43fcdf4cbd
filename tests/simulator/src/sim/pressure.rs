//! Full memory in a simulated cluster: a working set that does not fit, and evictions of the keys that the checkers
//! watch.
//!
//! The watched keys are small and hot, so the eviction policy alone would spare them. They are evicted at random
//! instead, on any subset of their replicas, and so are other keys of their partitions. Every fourth seed, and with
//! `SIM_COLD=1` each, runs with `--cold-replicas 1`. There the watched keys also lose their values on any replicas.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::level::majority;
use memring_protocol::text::Response;
use memring_protocol::version::Version;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::seeds::env_number;
use super::steps::key_of;
use crate::check::evictable::Memory;
use crate::check::registers::Violation;

/// The time between two steps, in microseconds.
pub(super) const STEP_US: u64 = 20_000;

/// The operation number of requests whose replies are discarded.
pub(super) const UNANSWERED: u64 = u64::MAX;

/// `-m` of a node, and of the larger nodes of an unequal cluster.
const MEMORY_BYTES: [usize; 2] = [2 << 20, 4 << 20];

const VALUE_BYTES: usize = 10_000;

/// Evictions choose among this many most recently used keys.
const RECENT_KEYS: usize = 8;

/// How many keys of the working set are checked at the end, in addition to all watched keys.
const CHECKED_FILLERS: usize = 100;

/// The multiples of this seed run with full memory and `--cold-replicas 1`.
pub(super) const COLD_SEED: u64 = 4;

/// A key of each partition.
static NEIGHBOURS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let (mut names, mut left) = (vec![String::new(); usize::from(PARTITIONS)], PARTITIONS);
    for name in (0_u64..).map(|number| format!("neighbour-{number}")) {
        // All threads share the names, so a thread's token mask must not apply.
        let slot = &mut names[Token::of(name.as_bytes()).partition().index()];
        left -= u16::from(slot.is_empty());
        *slot = name;
        if left == 0 {
            break;
        }
    }
    names
});

/// Another key of the same partition.
pub fn neighbour(name: &str) -> &'static str {
    key_in(key_of(name).partition())
}

/// A key of this partition that no checker watches.
pub fn key_in(partition: Partition) -> &'static str {
    &NEIGHBOURS[partition.index()]
}

/// Every other seed of a scenario runs with full memory, and with `SIM_FULL=1` every seed.
pub fn memory_of(seed: u64) -> Memory {
    if seed.is_multiple_of(2) || env_number("SIM_FULL") == Some(1) { Memory::Full } else { Memory::Free }
}

/// The load that keeps the memory of a cluster full.
pub struct MemoryPressure {
    random: StdRng,
    /// The keys of the working set.
    fillers: usize,
    /// The probability that a step evicts a watched key.
    eviction_probability: f64,
    recent: VecDeque<String>,
    /// The watched keys, and how many copies of each were evicted at random.
    watched: BTreeMap<String, u64>,
    is_on: bool,
    /// Whether its next step is in the cluster's queue.
    is_scheduled: bool,
}

impl MemoryPressure {
    /// Gives the nodes of a cluster that does not run yet little memory, in some seeds unequal amounts.
    pub fn prepare(cluster: &mut Cluster, memory: Memory, seed: u64) {
        if memory == Memory::Free {
            return;
        }
        let mut random = StdRng::seed_from_u64(seed ^ 0x6675_6c6c);
        let is_unequal = random.random_bool(0.4);
        cluster.memory_bytes.fill_with(|| MEMORY_BYTES[usize::from(is_unequal && random.random_bool(0.5))]);
        cluster.cold_replicas = (seed.is_multiple_of(COLD_SEED) || env_number("SIM_COLD") == Some(1)).then_some(1);
        let capacity = cluster.memory_bytes.iter().sum::<usize>() / usize::from(cluster.options().replicas);
        let (fillers, eviction_probability) =
            (capacity / VALUE_BYTES * random.random_range(2..=10), random.random_range(0.05..0.9));
        let (recent, watched) = (VecDeque::new(), BTreeMap::new());
        cluster.pressure =
            Some(Self { random, fillers, eviction_probability, recent, watched, is_on: false, is_scheduled: false });
    }

    /// Fills the memory of a healthy cluster, if it was prepared, and keeps it full from then on.
    pub fn begin(cluster: &mut Cluster) {
        let Some(pressure) = cluster.pressure.take() else { return };
        let capacity = cluster.memory_bytes.iter().sum::<usize>() / usize::from(cluster.options().replicas);
        for filler in 0..capacity / VALUE_BYTES {
            let running: Vec<usize> = (0..cluster.size()).filter(|node| cluster.is_up(*node)).collect();
            cluster.request_line(running[filler % running.len()], UNANSWERED, &set_filler(filler));
            cluster.run_for(Duration::from_micros(500));
        }
        cluster.pressure = Some(pressure);
        Self::resume(cluster);
    }

    /// Starts the load on a memory that is full already.
    pub(super) fn resume(cluster: &mut Cluster) {
        let Some(pressure) = &mut cluster.pressure else { return };
        pressure.is_on = true;
        if !std::mem::replace(&mut pressure.is_scheduled, true) {
            cluster.schedule_pressure();
        }
    }

    /// Ends the load. Memory stays full.
    pub fn end(cluster: &mut Cluster) {
        cluster.pressure.iter_mut().for_each(|pressure| pressure.is_on = false);
    }

    /// Records the watched key, if any, in a client's command.
    pub(super) fn on_request(&mut self, line: &str) {
        let is_watched =
            |word: &&str| ["register-", "contest-", "lease", "ordered-"].iter().any(|name| word.contains(name));
        let Some(name) = line.split_ascii_whitespace().find(is_watched) else { return };
        if !self.recent.iter().any(|recent| recent == name) {
            self.watched.entry(name.to_owned()).or_default();
            self.recent.truncate(RECENT_KEYS - 1);
            self.recent.push_front(name.to_owned());
        }
    }

    /// One request of the working set, and perhaps an eviction. False when the load has ended.
    pub(super) fn step(&mut self, cluster: &mut Cluster) -> bool {
        if !self.is_on {
            self.is_scheduled = false;
            return false;
        }
        let (node, filler) = (self.random.random_range(0..cluster.size()), self.random.random_range(0..self.fillers));
        let line = if self.random.random_bool(0.5) { set_filler(filler) } else { format!("get filler-{filler}") };
        cluster.request_line(node, UNANSWERED, &line);
        if !self.recent.is_empty() && self.random.random_bool(self.eviction_probability) {
            let mut name = self.recent[self.random.random_range(0..self.recent.len())].clone();
            if self.random.random_bool(0.4) {
                name = neighbour(&name).to_owned();
                cluster.request_line(node, UNANSWERED, &format!("set {name} 0 0 1\r\nx"));
            }
            let drops_values = cluster.cold_replicas.is_some() && self.random.random_bool(0.6);
            for node in (0..cluster.size()).filter(|node| self.random.random_bool(0.5) && can_evict(cluster, *node)) {
                self.watched.entry(name.clone()).and_modify(|evictions| *evictions += 1);
                if drops_values { cluster.drop_value(node, &name) } else { cluster.evict(node, &name) }
            }
        }
        true
    }

    /// How many copies of a watched key were evicted at random.
    pub(super) fn evictions_of(cluster: &Cluster, name: &str) -> u64 {
        cluster.pressure.as_ref().and_then(|pressure| pressure.watched.get(name)).copied().unwrap_or(0)
    }

    /// Returns the watched keys, and a sample of the working set.
    pub(super) fn checked_keys(cluster: &Cluster) -> Vec<String> {
        let Some(pressure) = &cluster.pressure else { return Vec::new() };
        let fillers = (0..pressure.fillers).step_by(pressure.fillers.div_ceil(CHECKED_FILLERS));
        pressure.watched.keys().cloned().chain(fillers.map(|filler| format!("filler-{filler}"))).collect()
    }
}

/// No replica holds an item of which another has a newer version, some time after the last fault.
pub(super) fn check_agreement(
    cluster: &mut Cluster,
    members: &[usize],
    keys: Vec<String>,
    within: Duration,
) -> Vec<Violation> {
    let differs = |cluster: &Cluster, name: &str| {
        let held = copies(cluster, members[0], name);
        held.iter().any(|(version, is_item)| *is_item && held.iter().any(|(other, _)| other > version))
    };
    let mut left = keys;
    cluster.run_until(within, |cluster| {
        left.retain(|name| differs(cluster, name));
        left.is_empty()
    });
    let describe = |name: &String| {
        format!("{name} differs {within:?} after the last fault: {:?}", copies(cluster, members[0], name))
    };
    left.iter().map(describe).map(Violation).collect()
}

/// Checks that in a stable cluster a quorum read, through any node, finds every item whose newest version a majority of
/// its replicas holds, if one of them has the value. Returns the avoidable misses, and how many reads had to hit.
pub(super) fn check_hits(cluster: &mut Cluster, members: &[usize]) -> (Vec<Violation>, u64) {
    let keys = MemoryPressure::checked_keys(cluster);
    let (mut misses, mut reads) = (Vec::new(), 0);
    for (index, name) in keys.iter().filter(|name| !name.starts_with("all:")).enumerate() {
        let replicas = cluster.replicas_of(members[0], name);
        evict(cluster, replicas[index % replicas.len()], name);
        let mut held = copies(cluster, members[0], name);
        // Witness records follow their keeper's eviction at any moment.
        if cluster.cold_replicas.is_some() && cluster.held(replicas[0], name).is_none() {
            let newest = held.iter().map(|(version, _)| *version).max();
            held.retain(|(version, is_item)| *is_item && Some(*version) == newest);
        }
        let newest = held.iter().max().filter(|(_, is_item)| *is_item).map(|(version, _)| version);
        if held.iter().filter(|(version, _)| Some(version) == newest).count() < majority(replicas.len()) {
            continue;
        }
        let node = members[index / replicas.len() % members.len()];
        let answer = cluster.call(node, &format!("get {name}"));
        if !matches!(&answer, Some(Response::Values { values, .. }) if !values.is_empty()) {
            misses
                .push(Violation(format!("an avoidable miss of {name} through node {node}: {answer:?}, with {held:?}")));
        }
        reads += 1;
        // Copies that the read restores may evict the next key.
        cluster.run_for(Duration::from_millis(10));
    }
    (misses, reads)
}

/// The versions that a key's replicas hold, and whether each is an item.
fn copies(cluster: &Cluster, viewer: usize, name: &str) -> Vec<(Version, bool)> {
    cluster.replicas_of(viewer, name).into_iter().filter_map(|node| cluster.held(node, name)).collect()
}

fn can_evict(cluster: &Cluster, node: usize) -> bool {
    cluster.is_up(node) && cluster.shared(node).is_some_and(|shared| shared.settings().store.evict)
}

fn evict(cluster: &Cluster, node: usize, name: &str) {
    if cluster.is_up(node) {
        cluster.evict(node, name);
    }
}

fn set_filler(filler: usize) -> String {
    format!("set filler-{filler} 0 0 {VALUE_BYTES}\r\n{}", "x".repeat(VALUE_BYTES))
}
