//! Collects a snapshot of a node's statistics on demand, for `/metrics`.
//!
//! A snapshot takes each lock briefly and visits every partition once, which takes some hundred microseconds.

use memring_cluster::health::Verdict;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;
use memring_protocol::version::Slot;
use memring_store::disk::DiskStats;
use memring_store::{HotKey, StoreStats};

use super::cluster_view;
use crate::state::{Counters, DrainView, NamespaceReport, ProcessStats, REPAIR_QUEUE_BYTES_MAX, Shared, Topology};

/// The states that a member can be in: those of [`MemberRow::state`](super::MemberRow::state).
const MEMBER_STATES: [&str; 6] = ["alive", "suspect", "failed", "joining", "leaving", "restarting"];

/// A snapshot of a node's statistics. Its parts may be read at slightly different times.
#[derive(Debug)]
pub struct NodeStats {
    /// The counters of client commands and cluster events, summed over all threads.
    pub counters: Counters,
    /// The store's statistics.
    pub store: StoreStats,
    /// Disks for values, if there are any.
    pub disks: Option<DiskStats>,
    /// The process, as the server last reported it.
    pub process: ProcessStats,
    /// Writes kept for replicas that have missed them.
    pub hints: HintStats,
    /// The repair queue.
    pub repairs: QueueStats,
    /// The ring config's number; 0 before there is one.
    pub epoch: u64,
    /// How many other rings `--join` leads to.
    pub other_rings: usize,
    /// The number of replicas (N); 0 before there is a ring.
    pub replica_count: u8,
    /// Whether this node is in a ring whose majority it does not see.
    pub is_in_minority: bool,
    /// Partitions with too few replicas up for this node's write consistency level; 0 before there is a ring.
    pub partitions_without_quorum: usize,
    /// How many members are in each state; every state is there.
    pub members: Vec<(&'static str, usize)>,
    /// The partitions of which this node is a replica.
    pub partitions: PartitionCounts,
    /// This node's progress in leaving the ring.
    pub drain: DrainView,
    /// Whether clients may use it.
    pub is_ready: bool,
    /// The other members, by name.
    pub peers: Vec<PeerStats>,
    /// Reads by namespace.
    pub namespaces: Vec<NamespaceReport>,
}

/// Hints, in memory and on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HintStats {
    /// The hints in memory.
    pub memory: QueueStats,
    /// The hints on disk. The limit is 0 without a disk.
    pub disk: QueueStats,
    /// The age in milliseconds of the oldest write that some member still lacks.
    pub oldest_age_ms: u64,
}

/// The size of a queue of hints or repairs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueStats {
    /// The number of its entries.
    pub count: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The limit for `bytes`.
    pub limit_bytes: u64,
}

/// The partitions of which this node is a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PartitionCounts {
    /// The partitions of which this node has a complete copy.
    pub synced: usize,
    /// The partitions of which this node has an incomplete copy.
    pub recovering: usize,
    /// The partitions whose writes this node orders.
    pub led: usize,
}

/// Another member's health, as seen in this node's own traffic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerStats {
    /// Its name.
    pub name: String,
    /// Its peer address, if gossip knows it.
    pub address: Option<std::net::SocketAddr>,
    /// The circuit breaker's state: closed, doubted or silent.
    pub breaker: &'static str,
    /// Whether it answers much later than the others.
    pub is_slow: bool,
    /// The number of its replies whose latency was measured.
    pub replies: u64,
    /// Their total time in microseconds.
    pub replies_took_us: u64,
}

impl PeerStats {
    /// The states that [`PeerStats::breaker`] can have.
    pub const BREAKERS: [&str; 3] = ["closed", "doubted", "silent"];
}

/// The keys that clients have read most of late, hottest first.
pub fn hot_keys(shared: &Shared, keys_max: usize) -> Vec<HotKey> {
    shared.store.hot_keys(keys_max)
}

/// Returns get hits, get misses and the store's statistics: a cheap subset of [`node_stats`].
pub fn reads_and_store_stats(shared: &Shared) -> (u64, u64, StoreStats) {
    let counters = shared.telemetry.counters.sums();
    (counters.get_hits.value(), counters.get_misses.value(), shared.store.stats())
}

/// Takes a snapshot of the node's statistics.
pub fn node_stats(shared: &Shared, now: UnixMillis) -> NodeStats {
    let topology = shared.topology();
    let counters = shared.telemetry.counters.sums();
    let total = (counters.get_hits.value(), counters.get_misses.value());
    let other_rings = shared.cluster.other_ring_count();
    let partitions = partition_counts(shared, &topology);
    let availability = topology.me().map(|_| shared.cluster.availability());
    let repairs = repair_stats(shared);

    NodeStats {
        namespaces: shared.namespace_reports(total),
        counters,
        store: shared.store.stats(),
        disks: shared.store.disk_values().disk_stats(),
        process: **shared.telemetry.process(),
        hints: hint_stats(shared, now),
        repairs,
        epoch: topology.epoch().0,
        other_rings,
        replica_count: topology.layout().map_or(0, |layout| layout.config.replicas),
        is_in_minority: availability.as_ref().is_some_and(|availability| !availability.has_majority),
        partitions_without_quorum: availability.map_or(0, |availability| availability.partitions_without_quorum),
        members: member_counts(shared),
        partitions,
        drain: shared.lifecycle.drain_view(),
        is_ready: shared.is_ready(),
        peers: all_peer_stats(shared, &topology),
    }
}

fn repair_stats(shared: &Shared) -> QueueStats {
    let queue = shared.repair.lock_queue();
    QueueStats {
        count: queue.unsaved_count() as u64,
        bytes: queue.bytes() as u64,
        limit_bytes: REPAIR_QUEUE_BYTES_MAX as u64,
    }
}

fn hint_stats(shared: &Shared, now: UnixMillis) -> HintStats {
    let hints = shared.repair.lock_hints();
    let (memory_limit, disk_limit) = hints.limits();

    HintStats {
        memory: QueueStats {
            count: hints.unsaved_count() as u64,
            bytes: hints.bytes() as u64,
            limit_bytes: memory_limit as u64,
        },
        disk: QueueStats { count: hints.on_disk_len(), bytes: hints.disk_bytes(), limit_bytes: disk_limit },
        oldest_age_ms: hints.oldest().map_or(0, |oldest| now.0.saturating_sub(oldest.0)),
    }
}

fn partition_counts(shared: &Shared, topology: &Topology) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    let Some(layout) = topology.layout() else { return counts };
    let Some(me) = topology.me() else { return counts };

    for partition in Partition::all().filter(|partition| layout.replicas(*partition).contains(&me)) {
        if shared.roles.is_synced(partition) {
            counts.synced += 1;
        } else {
            counts.recovering += 1;
        }
        if shared.roles.term(partition).is_some() {
            counts.led += 1;
        }
    }
    counts
}

fn member_counts(shared: &Shared) -> Vec<(&'static str, usize)> {
    let members = cluster_view(shared).members;
    let in_state = |state: &'static str| members.iter().filter(|member| member.state == state).count();
    MEMBER_STATES.iter().map(|state| (*state, in_state(state))).collect()
}

fn all_peer_stats(shared: &Shared, topology: &Topology) -> Vec<PeerStats> {
    let members = topology.layout().map_or(&[][..], |layout| &layout.config.members[..]);
    let others = members.iter().filter(|member| Some(member.slot) != topology.me());
    others.map(|member| peer_stats(shared, topology, member.name.to_string(), member.slot)).collect()
}

fn peer_stats(shared: &Shared, topology: &Topology, name: String, slot: Slot) -> PeerStats {
    let address = topology.peer(slot).map(|peer| peer.address);
    let [closed, doubted, silent] = PeerStats::BREAKERS;
    let breaker = match address.map(|address| shared.peers.verdict(address)) {
        Some(Verdict::Unstable) => doubted,
        Some(Verdict::Silent | Verdict::Unreachable) => silent,
        Some(Verdict::Healthy | Verdict::Slow) | None => closed,
    };

    let sums = shared.peers.latency_sums(slot);
    let is_slow = shared.peers.is_slow(topology, slot);
    PeerStats { name, address, breaker, is_slow, replies: sums.count, replies_took_us: sums.took_us }
}
