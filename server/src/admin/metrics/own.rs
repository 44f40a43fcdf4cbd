//! memring's own metrics, for which memcached has no names.
//!
//! The only open-ended label values are the names of ring members and the prefixes of configured namespaces.

use std::borrow::Cow;
use std::collections::BTreeMap;

use MetricKind::{Counter, Gauge, Histogram};
use memring_engine::report::{NodeStats, PeerStats};
use memring_engine::state::Settings;

use super::ScrapeValues;
use super::families::{Families, Labels, MetricKind, MetricValue};
use super::{disks, namespaces};
use crate::telemetry::latency::{BOUNDS_US, LatencySum};
use crate::telemetry::spans::{BucketKey, Exemplar};

/// Adds all of memring's own metrics to `families`.
pub(super) fn collect(scrape: &ScrapeValues, settings: &Settings, families: &mut Families) {
    collect_node(scrape, settings, families);
    collect_requests(scrape, families);
    collect_counters(&scrape.stats, families);
    collect_hints(&scrape.stats, families);
    collect_ring(&scrape.stats, families);
    collect_store(&scrape.stats, families);
    collect_memory(scrape, families);
    disks::collect(scrape.stats.disks, families);
    collect_peers(scrape, families);
    collect_clients(scrape, families);
}

pub(super) fn label(name: &'static str, value: impl Into<Cow<'static, str>>) -> Labels {
    vec![(name, value.into())]
}

pub(super) fn integer(number: impl TryInto<u64>) -> MetricValue {
    MetricValue::Integer(number.try_into().unwrap_or(u64::MAX))
}

fn seconds(us: u64) -> MetricValue {
    MetricValue::Float(us as f64 / 1e6)
}

/// Returns a series for each state in `all`: 1 for the current state, and 0 for the others.
fn one_of<'a>(
    name: &'static str,
    all: &'a [&'static str],
    current: &'a str,
) -> impl Iterator<Item = (Labels, MetricValue)> + 'a {
    all.iter().map(move |state| (label(name, *state), integer(u64::from(*state == current))))
}

fn collect_node(scrape: &ScrapeValues, settings: &Settings, families: &mut Families) {
    let stats = &scrape.stats;
    let version = label("version", env!("CARGO_PKG_VERSION"));
    families.add(("memring_build_info", Gauge, "Always 1. The label is the release."), [(version, integer(1u64))]);
    let mut identity = label("name", settings.name.to_string());
    identity
        .extend([("zone", Cow::Owned(settings.zone.clone())), ("cluster_name", Cow::Owned(settings.cluster.clone()))]);
    families.add(("memring_node_info", Gauge, "Always 1. The labels identify the node."), [(identity, integer(1u64))]);
    families.add_one(
        ("memring_ready", Gauge, "1 if the node is in a ring and is not stopping."),
        integer(u64::from(stats.is_ready)),
    );
    families.add_one(
        ("memring_clock_offset_seconds", Gauge, "Cluster time minus the node's own clock."),
        MetricValue::Float(stats.clock_offset_ms as f64 / 1e3),
    );
    families.add_one(
        ("memring_log_lines_suppressed_total", Counter, "Log lines suppressed because one call site logged too many."),
        integer(scrape.log_lines_suppressed),
    );
    families.add_one(
        ("process_resident_memory_bytes", Gauge, "Resident memory of the process."),
        integer(scrape.resident_bytes),
    );
    families.add_one(
        (
            "memring_control_group_memory_limit_bytes",
            Gauge,
            "Memory limit of the process's control group. 0 means no limit.",
        ),
        integer(scrape.cgroup_limit_bytes),
    );
}

fn collect_requests(scrape: &ScrapeValues, families: &mut Families) {
    families.add(
        ("memring_request_duration_seconds", Histogram, "Duration of client commands."),
        scrape.latencies.iter().map(|sum| histogram(sum, &scrape.exemplars)),
    );
    let spans = [("sent", scrape.spans.0), ("dropped", scrape.spans.1)];
    families.add(
        ("memring_trace_spans_total", Counter, "Trace spans, by whether the receiver has accepted them."),
        spans.map(|(outcome, count)| (label("outcome", outcome), integer(count))),
    );
    families.add_one(
        ("memring_requests_in_flight", Gauge, "Client requests that wait for other nodes."),
        integer(scrape.in_flight),
    );
    namespaces::collect(&scrape.stats.namespaces, families);
}

fn histogram(sum: &LatencySum, exemplars: &BTreeMap<BucketKey, Exemplar>) -> (Labels, MetricValue) {
    let labels = vec![
        ("command", Cow::Borrowed(sum.command)),
        ("level", Cow::Borrowed(sum.level)),
        ("outcome", Cow::Borrowed(sum.outcome)),
    ];
    let bounds = BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
    let buckets: Vec<_> = bounds.zip(sum.counts).collect();
    let exemplar = |bucket| exemplars.get(&(sum.command, sum.level, sum.outcome, bucket)).copied();
    let exemplars = if exemplars.is_empty() { Vec::new() } else { (0..buckets.len()).map(exemplar).collect() };
    (labels, MetricValue::Histogram { sum: sum.sum_us as f64 / 1e6, buckets, exemplars })
}

fn collect_counters(stats: &NodeStats, families: &mut Families) {
    let counters = &stats.counters;
    let hops = [
        ("read", &counters.hops_read),
        ("compare", &counters.hops_compare),
        ("look", &counters.hops_look),
        ("forward", &counters.hops_forward),
        ("replicate", &counters.hops_replicate),
        ("promise", &counters.hops_promise),
        ("touch", &counters.hops_touch),
        ("flush", &counters.hops_flush),
        ("stats", &counters.hops_stats),
        ("replay", &counters.hops_replay),
    ];
    let hops = hops.map(|(kind, count)| (label("kind", kind), integer(count.value())));
    families.add(("memring_hops_total", Counter, "Requests to other nodes, by purpose."), hops);
    for (name, count, help) in [
        ("memring_reads_unmet_total", &counters.reads_unmet, "Reads that too few copies answered."),
        ("memring_writes_unmet_total", &counters.writes_unmet, "Writes in doubt: too few copies acknowledged them."),
        ("memring_read_repairs_total", &counters.read_repairs, "Reads that found differing copies and repaired them."),
        ("memring_hedged_reads_total", &counters.hedged_reads, "Slow reads that queried one more replica."),
        (
            "memring_hedges_refused_total",
            &counters.hedges_refused,
            "Slow reads that queried no further replica because the limit was reached.",
        ),
        (
            "memring_calls_rerouted_total",
            &counters.calls_rerouted,
            "Requests to silent peers that were sent elsewhere or given up.",
        ),
        ("memring_takeovers_total", &counters.takeovers, "Partitions that this node took over as leader."),
        (
            "memring_partitions_refounded_total",
            &counters.partitions_refounded,
            "Partitions declared complete although too few complete copies were left.",
        ),
        (
            "memring_partitions_emptied_total",
            &counters.partitions_emptied,
            "Copies emptied on return, because others had forgotten deletions.",
        ),
        (
            "memring_partitions_compared_total",
            &counters.partitions_compared,
            "Partitions compared with another replica.",
        ),
        ("memring_partitions_differing_total", &counters.partitions_differing, "Compared partitions that differed."),
        ("memring_repairs_sent_total", &counters.repairs_sent, "Entries sent to replicas that lacked them."),
        ("memring_recovery_bytes_total", &counters.recovery_bytes, "Bytes of keys and values copied from other nodes."),
        ("memring_repair_sent_bytes_total", &counters.repair_bytes, "Bytes of keys and values sent as repairs."),
        ("memring_hints_replayed_total", &counters.hints_replayed, "Hints delivered."),
    ] {
        families.add_one((name, Counter, help), integer(count.value()));
    }
    families.add_one(
        ("memring_repairs_queued", Gauge, "Entries that wait to be sent to replicas that lack them."),
        integer(stats.repairs.0),
    );
    families.add_one(
        ("memring_repairs_pending", Gauge, "Partitions that differ or may differ between replicas."),
        integer(stats.repairs_pending),
    );
}

fn collect_hints(stats: &NodeStats, families: &mut Families) {
    let hints = &stats.hints;
    let by_tier = |(memory, disk): (u64, u64)| {
        [(label("place", "memory"), integer(memory)), (label("place", "disk"), integer(disk))]
    };
    families.add(("memring_hints", Gauge, "Hints kept for other replicas."), by_tier(hints.count));
    families.add(("memring_hint_bytes", Gauge, "Bytes of hints."), by_tier(hints.bytes));
    families.add(("memring_hint_limit_bytes", Gauge, "Limit for the bytes of hints."), by_tier(hints.limit_bytes));
    families.add_one(
        ("memring_hint_oldest_age_seconds", Gauge, "Age of the oldest write that waits for a member. 0 means none."),
        MetricValue::Float(hints.oldest_age_ms as f64 / 1e3),
    );
    families.add_one(
        ("memring_hints_dropped_total", Counter, "Hints lost because the limit was reached or the disk failed."),
        integer(hints.dropped),
    );
    families.add_one(
        ("memring_hint_segments_bad_total", Counter, "Hint files with unexpected content."),
        integer(hints.bad_segments),
    );
}

fn collect_ring(stats: &NodeStats, families: &mut Families) {
    families.add_one(("memring_ring_epoch", Gauge, "Ring config version. 0 means no ring."), integer(stats.epoch));
    families.add_one(
        ("memring_other_rings", Gauge, "Other rings that --join leads to. Above 0, the cluster is split."),
        integer(stats.other_rings),
    );
    families.add_one(
        ("memring_foreign_packets_total", Counter, "Gossip packets of other rings that were ignored."),
        integer(stats.counters.foreign_packets.value()),
    );
    families
        .add_one(("memring_replicas", Gauge, "Copies of each item. 0 means no ring."), integer(stats.replica_count));
    let members = stats.members.iter().map(|(state, count)| (label("state", *state), integer(*count)));
    families.add(("memring_members", Gauge, "Ring members, as this node sees them."), members);
    families.add_one(
        ("memring_majority_lost", Gauge, "1 while this node sees no majority of the ring's members."),
        integer(u8::from(stats.is_in_minority)),
    );
    families.add_one(
        (
            "memring_partitions_without_quorum",
            Gauge,
            "Partitions with too few replicas up for this node's write level.",
        ),
        integer(stats.partitions_without_quorum),
    );
    let (synced, recovering) = stats.partitions;
    let partitions = [(label("state", "synced"), integer(synced)), (label("state", "recovering"), integer(recovering))];
    families.add(("memring_partitions", Gauge, "Partitions that this node holds a copy of."), partitions);
    families.add_one(("memring_partitions_led", Gauge, "Partitions led by this node."), integer(stats.partitions_led));
    let drain = stats.drain.state.as_str();
    let states = one_of("state", &["none", "draining", "drained"], drain);
    families.add(("memring_drain_state", Gauge, "1 for the node's current drain state."), states);
    families.add_one(
        ("memring_drain_partitions", Gauge, "Partitions that a drain hands over in total."),
        integer(stats.drain.partitions_total),
    );
    families.add_one(
        ("memring_drain_partitions_left", Gauge, "Partitions that a drain still has to hand over."),
        integer(stats.drain.partitions_left),
    );
}

fn collect_store(stats: &NodeStats, families: &mut Families) {
    let store = &stats.store;
    let main = store.evictions.saturating_sub(store.evictions_small);
    let evictions =
        [(label("queue", "small"), integer(store.evictions_small)), (label("queue", "main"), integer(main))];
    families.add(("memring_evictions_total", Counter, "Live items evicted."), evictions);
    families.add_one(
        ("memring_tombstones", Gauge, "Tombstones held: records of deleted or expired items."),
        integer(store.tombstones),
    );
    families.add_one(
        ("memring_tombstones_dropped_total", Counter, "Tombstones dropped early for lack of memory."),
        integer(store.tombstones_dropped),
    );
    families.add_one(("memring_store_index_bytes", Gauge, "Memory of the store's index."), integer(store.index_bytes));
    families.add_one(
        ("memring_store_dead_bytes", Gauge, "Memory of replaced or removed items that is not free yet."),
        integer(store.dead_bytes),
    );
}

fn collect_memory(scrape: &ScrapeValues, families: &mut Families) {
    let NodeStats { store, process, hints, repairs, .. } = &scrape.stats;
    let queued: usize = scrape.queued.values().sum();
    let parts = [
        ("store", store.used_bytes),
        ("hints", hints.bytes.0),
        ("repairs", repairs.1 as u64),
        ("unsent_replies", process.unsent_reply_bytes),
        ("unfinished_requests", process.unfinished_request_bytes),
        ("large_in", process.large_bytes_in),
        ("large_out", process.large_bytes_out),
        ("peer_queues", queued as u64),
    ];
    families.add(
        ("memring_memory_bytes", Gauge, "Accounted memory, by use."),
        parts.map(|(part, bytes)| (label("part", part), integer(bytes))),
    );
    let limits = [
        ("store", store.limit_maxbytes),
        ("hints", hints.limit_bytes.0),
        ("repairs", repairs.2 as u64),
        ("unsent_replies", scrape.unsent_replies_bytes_max),
        ("unfinished_requests", scrape.unfinished_requests_bytes_max),
    ];
    families.add(
        ("memring_memory_limit_bytes", Gauge, "Memory limits, by use."),
        limits.map(|(part, bytes)| (label("part", part), integer(bytes))),
    );
}

fn collect_peers(scrape: &ScrapeValues, families: &mut Families) {
    let peers = &scrape.stats.peers;
    let each = |value: fn(&PeerStats) -> MetricValue| {
        peers.iter().map(move |peer| (label("peer", peer.name.clone()), value(peer)))
    };
    let queued = peers.iter().map(|peer| {
        let bytes = peer.address.and_then(|address| scrape.queued.get(&address)).copied().unwrap_or(0);
        (label("peer", peer.name.clone()), integer(bytes))
    });
    families.add(("memring_peer_queue_bytes", Gauge, "Bytes that wait to be sent to a peer."), queued);
    let breakers = peers.iter().flat_map(|peer| {
        one_of("state", &PeerStats::BREAKERS, peer.breaker).map(move |(state, value)| {
            let mut labels = label("peer", peer.name.clone());
            labels.extend(state);
            (labels, value)
        })
    });
    families.add(("memring_peer_breaker_state", Gauge, "1 for the current state of the peer's breaker."), breakers);
    families.add(
        ("memring_peer_slow", Gauge, "1 if a peer answers much later than the others."),
        each(|peer| integer(u64::from(peer.is_slow))),
    );
    families
        .add(("memring_peer_replies_total", Counter, "Timed replies of a peer."), each(|peer| integer(peer.replies)));
    families.add(
        ("memring_peer_reply_seconds_total", Counter, "Total time of a peer's timed replies."),
        each(|peer| seconds(peer.replies_took_us)),
    );
    families.add_one(
        ("memring_peer_breaker_trips_total", Counter, "Times that this node began to avoid a peer."),
        integer(scrape.stats.breaker_trips),
    );
    families.add_one(
        ("memring_links_given_up_total", Counter, "Links to peers closed because too much data waited."),
        integer(scrape.stats.process.links_given_up),
    );
}

fn collect_clients(scrape: &ScrapeValues, families: &mut Families) {
    let process = &scrape.stats.process;
    let protocols = [("ascii", scrape.protocols.0), ("binary", scrape.protocols.1)];
    families.add(
        ("memring_connections_opened_total", Counter, "Client connections that have sent something, by protocol."),
        protocols.map(|(protocol, count)| (label("protocol", protocol), integer(count))),
    );
    let closed = [
        ("idle", process.idle_kicks),
        ("slow_sender", process.slow_senders_closed),
        ("slow_reader", process.slow_readers_closed),
    ];
    families.add(
        ("memring_connections_closed_total", Counter, "Client connections closed by the node."),
        closed.map(|(reason, count)| (label("reason", reason), integer(count))),
    );
    let rejected = [
        ("all", process.rejected_connections.saturating_sub(process.rejected_by_address)),
        ("address", process.rejected_by_address),
    ];
    families.add(
        ("memring_connections_rejected_total", Counter, "Client connections refused at a limit."),
        rejected.map(|(limit, count)| (label("limit", limit), integer(count))),
    );
    let (tried, failed) = (process.auth_cmds, process.auth_errors);
    let logins = [("ok", tried.saturating_sub(failed)), ("failed", failed)];
    families.add(
        ("memring_logins_total", Counter, "Client logins."),
        logins.map(|(outcome, count)| (label("outcome", outcome), integer(count))),
    );
    families.add_one(
        ("memring_logins_delayed_total", Counter, "Logins that waited, after many failed ones from the same address."),
        integer(process.logins_delayed),
    );
    families.add_one(
        ("memring_commands_denied_total", Counter, "Commands refused because of the user's role or key prefix."),
        integer(process.commands_denied),
    );
    let limited = scrape.limited.iter().flat_map(|(limit, reads, writes)| {
        [("read", reads), ("write", writes)].map(|(kind, count)| {
            let mut labels = label("limit", limit.clone());
            labels.extend(label("kind", kind));
            (labels, integer(*count))
        })
    });
    families.add(("memring_requests_limited_total", Counter, "Requests refused at a rate limit."), limited);
    families.add_one(
        (
            "memring_large_reads_missed_total",
            Counter,
            "Large values reported as misses because the send limit was reached.",
        ),
        integer(process.large_reads_missed),
    );
}
