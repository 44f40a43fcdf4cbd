//! The plain `stats` command.
//!
//! The statistics of features that memring lacks are 0: docs/reference/statistics.md lists them.

use memring_protocol::entry::UnixMillis;
use memring_store::StoreStats;

use super::{ReportLines, VERSION, disks, own, put, put_zeros};
use crate::state::{OWN_STATS, Shared, StatInputs, StatSource};

/// memcached's counts of buffers, all 0 here, because a connection owns its buffers.
const BUFFERS: &[&str] = &[
    "response_obj_oom",
    "response_obj_count",
    "response_obj_bytes",
    "read_buf_count",
    "read_buf_bytes",
    "read_buf_bytes_free",
    "read_buf_oom",
    "reserved_fds",
];

/// memcached's counts of pages moved between slab classes, all 0 here.
const SLAB_MOVES: &[&str] = &[
    "slab_reassign_rescues",
    "slab_reassign_chunk_rescues",
    "slab_reassign_inline_reclaim",
    "slab_reassign_busy_items",
    "slab_reassign_busy_deletes",
    "slab_reassign_busy_nomem",
];

/// memcached's counts of its background threads, all 0 here.
const THREADS: &[&str] = &[
    "lru_maintainer_juggles",
    "malloc_fails",
    "log_worker_dropped",
    "log_worker_written",
    "log_watcher_skipped",
    "log_watcher_sent",
    "log_watchers",
];

/// memcached's counts of connections that it could not give to a thread by their network queue, all 0 here.
const NETWORK_QUEUES: &[&str] = &["unexpected_napi_ids", "round_robin_fallback"];

/// The statistics that `stats cluster` does not sum: those that are not counts, and some that are always 0.
const NOT_SUMMED: &[&str] = &[
    "pid",
    "uptime",
    "time",
    "pointer_size",
    "connection_structures",
    "idle_kicks",
    "accepting_conns",
    "listen_disabled_num",
    "time_in_listen_disabled_us",
    "conn_yields",
    "hash_power_level",
    "hash_is_expanding",
    "slab_reassign_running",
    "slabs_moved",
    "lru_crawler_running",
    "lru_crawler_starts",
    "ssl_handshake_errors",
    "ssl_proto_errors",
    "time_since_server_cert_refresh",
    "slab_global_page_pool",
    "lrutail_reflocked",
    "moves_to_cold",
    "lru_bumps_dropped",
];

pub(super) fn is_summed(name: &str) -> bool {
    match OWN_STATS.iter().find(|own| own.group.is_empty() && own.stat == Some(name)) {
        Some(own) => matches!(own.source, StatSource::Summed(_) | StatSource::SinceReset(_)),
        None => ![NOT_SUMMED, BUFFERS, SLAB_MOVES, THREADS, NETWORK_QUEUES].iter().any(|names| names.contains(&name)),
    }
}

/// Which fields plain `stats` has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fields {
    All,
    OfMemcached,
}

pub(super) fn lines(shared: &Shared, now: UnixMillis, fields: Fields) -> ReportLines {
    let mut lines = ReportLines::new();
    let inputs = StatInputs::new(shared, now);

    process_lines(shared, &mut lines);
    command_lines(shared, &inputs, &mut lines);
    traffic_lines(shared, &inputs.store, &mut lines);
    background_work_lines(shared, &mut lines);
    disks::lines(shared, &mut lines);
    if fields == Fields::All {
        disks::own_lines(shared, &mut lines);
    }

    tls_lines(shared, &mut lines);
    put_zeros(&mut lines, NETWORK_QUEUES);
    item_lines(&inputs.store, &mut lines);
    if fields == Fields::All {
        own::put_group(shared, &inputs, "", &mut lines);
    }
    lines
}

fn process_lines(shared: &Shared, lines: &mut ReportLines) {
    let process = shared.telemetry.process();
    let before = shared.telemetry.process_at_reset();
    let cpu = |us: u64| format!("{}.{:06}", us / 1_000_000, us % 1_000_000);

    put(lines, "pid", process.pid);
    put(lines, "uptime", process.uptime_s);
    put(lines, "time", process.unix_s);
    put(lines, "version", VERSION);
    put(lines, "libevent", "none");
    put(lines, "pointer_size", usize::BITS);
    put(lines, "rusage_user", cpu(process.rusage_user_us));
    put(lines, "rusage_system", cpu(process.rusage_system_us));

    put(lines, "max_connections", process.max_connections);
    put(lines, "curr_connections", process.curr_connections);
    put(lines, "total_connections", process.total_connections.saturating_sub(before.total_connections));
    put(lines, "rejected_connections", process.rejected_connections.saturating_sub(before.rejected_connections));
    // A connection's structure is freed with it.
    put(lines, "connection_structures", process.curr_connections);
    put_zeros(lines, BUFFERS);
}

fn command_lines(shared: &Shared, inputs: &StatInputs<'_>, lines: &mut ReportLines) {
    let StatInputs { counters, store, .. } = inputs;
    for (name, count) in [
        ("cmd_get", counters.cmd_get.value()),
        ("cmd_set", counters.cmd_set.value()),
        ("cmd_flush", counters.cmd_flush.value()),
        ("cmd_touch", counters.cmd_touch.value()),
        ("cmd_meta", counters.cmd_meta.value()),
        ("get_hits", counters.get_hits.value()),
        ("get_misses", counters.get_misses.value()),
        ("get_expired", store.get_expired),
        ("get_flushed", store.get_flushed),
    ] {
        put(lines, name, count);
    }

    disks::get_lines(shared, lines);

    for (name, count) in [
        ("delete_misses", counters.delete_misses.value()),
        ("delete_hits", counters.delete_hits.value()),
        ("incr_misses", counters.incr_misses.value()),
        ("incr_hits", counters.incr_hits.value()),
        ("decr_misses", counters.decr_misses.value()),
        ("decr_hits", counters.decr_hits.value()),
        ("cas_misses", counters.cas_misses.value()),
        ("cas_hits", counters.cas_hits.value()),
        ("cas_badval", counters.cas_badval.value()),
        ("touch_hits", counters.touch_hits.value()),
        ("touch_misses", counters.touch_misses.value()),
        ("store_too_large", counters.store_too_large.value()),
        ("store_no_memory", counters.store_no_memory.value()),
    ] {
        put(lines, name, count);
    }
}

fn traffic_lines(shared: &Shared, store: &StoreStats, lines: &mut ReportLines) {
    let process = shared.telemetry.process();
    let before = shared.telemetry.process_at_reset();

    put(lines, "auth_cmds", process.auth_cmds.saturating_sub(before.auth_cmds));
    put(lines, "auth_errors", process.auth_errors.saturating_sub(before.auth_errors));
    if shared.settings().idle_timeout_s > 0 {
        put(lines, "idle_kicks", process.idle_kicks.saturating_sub(before.idle_kicks));
    }

    put(lines, "bytes_read", process.bytes_read.saturating_sub(before.bytes_read));
    put(lines, "bytes_written", process.bytes_written.saturating_sub(before.bytes_written));
    put(lines, "limit_maxbytes", store.limit_maxbytes);
    put(lines, "accepting_conns", u8::from(process.accepting));
    put(lines, "listen_disabled_num", process.listen_disabled_num.saturating_sub(before.listen_disabled_num));
    let disabled_us = process.listen_disabled_us.saturating_sub(before.listen_disabled_us);
    put(lines, "time_in_listen_disabled_us", disabled_us);

    put(lines, "threads", process.threads);
    put(lines, "conn_yields", 0);
    put(lines, "hash_power_level", 0);
    put(lines, "hash_bytes", store.index_bytes);
    put(lines, "hash_is_expanding", 0);
}

/// Appends the statistics of the crawler, and of memcached's background work that memring lacks.
fn background_work_lines(shared: &Shared, lines: &mut ReportLines) {
    put_zeros(lines, SLAB_MOVES);
    put(lines, "slab_reassign_last_busy_status", "none");
    put(lines, "slab_reassign_running", 0);
    put(lines, "slabs_moved", 0);

    put(lines, "lru_crawler_running", u8::from(shared.crawler.is_crawling()));
    put(lines, "lru_crawler_starts", shared.store.maintenance().laps() + shared.crawler.crawls());
    put_zeros(lines, THREADS);
}

/// As in memcached, only with TLS.
fn tls_lines(shared: &Shared, lines: &mut ReportLines) {
    if shared.settings().tls.cert.is_some() {
        let process = shared.telemetry.process();
        put(lines, "ssl_handshake_errors", process.tls_handshake_errors);
        put(lines, "ssl_proto_errors", process.tls_protocol_errors);
        put(lines, "time_since_server_cert_refresh", process.certificate_age_s);
    }
}

fn item_lines(store: &StoreStats, lines: &mut ReportLines) {
    for (name, count) in [
        ("bytes", store.bytes),
        ("curr_items", store.curr_items),
        ("total_items", store.total_items),
        ("slab_global_page_pool", 0),
        ("expired_unfetched", store.expired_unfetched),
        ("evicted_unfetched", store.evicted_unfetched),
        ("evicted_active", store.evicted_active),
        ("evictions", store.evictions),
        ("reclaimed", store.reclaimed_by_eviction),
        ("crawler_reclaimed", store.crawler_reclaimed),
        ("crawler_items_checked", store.crawler_items_checked),
        ("lrutail_reflocked", 0),
        ("moves_to_cold", 0),
        ("moves_to_warm", store.moves_to_main),
        ("moves_within_lru", store.moves - store.moves_to_main),
        // The write that needs the memory removes the items.
        ("direct_reclaims", store.evictions + store.reclaimed_by_eviction),
        ("lru_bumps_dropped", 0),
    ] {
        put(lines, name, count);
    }
}
