//! The metrics of memcached_exporter, with its names, labels and types, derived from the same statistics that it reads.
//!
//! Dashboards and alerts for memcached therefore work unchanged. A metric is omitted where the exporter omits it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::families::{Families, Labels, MetricKind, MetricValue};

type StatLines = Vec<(Cow<'static, str>, String)>;

/// A statistic's name, and the name, type and help text of its metric.
type ExporterMetric = (&'static str, &'static str, MetricKind, &'static str);

use MetricKind::{BareCounter, Counter, Gauge};

/// The metrics from `stats` without arguments.
#[rustfmt::skip]
const GENERAL: &[ExporterMetric] = &[
    ("uptime", "memcached_uptime_seconds", BareCounter, "Seconds since the node started."),
    ("time", "memcached_time_seconds", Gauge, "Cluster time, in Unix seconds."),
    ("rusage_user", "memcached_process_user_cpu_seconds_total", Counter, "CPU time in user mode."),
    ("rusage_system", "memcached_process_system_cpu_seconds_total", Counter, "CPU time in the kernel."),
    ("bytes", "memcached_current_bytes", Gauge, "Bytes of the items held."),
    ("limit_maxbytes", "memcached_limit_bytes", Gauge, "Memory limit for items."),
    ("curr_items", "memcached_current_items", Gauge, "Items held."),
    ("total_items", "memcached_items_total", Counter, "Items ever stored."),
    ("bytes_read", "memcached_read_bytes_total", Counter, "Bytes read from clients."),
    ("bytes_written", "memcached_written_bytes_total", Counter, "Bytes written to clients."),
    ("curr_connections", "memcached_current_connections", Gauge, "Open client connections."),
    ("total_connections", "memcached_connections_total", Counter, "Client connections accepted."),
    ("rejected_connections", "memcached_connections_rejected_total", Counter, "Client connections refused at the limit."),
    ("conn_yields", "memcached_connections_yielded_total", Counter, "Always 0."),
    ("listen_disabled_num", "memcached_connections_listener_disabled_total", Counter, "Times a listener could not accept."),
    ("evictions", "memcached_items_evicted_total", Counter, "Live items evicted."),
    ("reclaimed", "memcached_items_reclaimed_total", Counter, "Expired or flushed items removed to free memory."),
    ("store_too_large", "memcached_item_too_large_total", Counter, "Values refused because they were too large."),
    ("store_no_memory", "memcached_item_no_memory_total", Counter, "Values refused for lack of memory."),
    ("lru_crawler_starts", "memcached_lru_crawler_starts_total", Counter, "Sweeps for expired and flushed items."),
    ("direct_reclaims", "memcached_direct_reclaims_total", Counter, "Items removed by writes that needed memory."),
    ("crawler_items_checked", "memcached_lru_crawler_items_checked_total", Counter, "Items checked by sweeps."),
    ("crawler_reclaimed", "memcached_lru_crawler_reclaimed_total", Counter, "Expired or flushed items removed by sweeps."),
    ("moves_to_cold", "memcached_lru_crawler_moves_to_cold_total", Counter, "Always 0."),
    ("moves_to_warm", "memcached_lru_crawler_moves_to_warm_total", Counter, "Items moved from the small to the main queue."),
    ("moves_within_lru", "memcached_lru_crawler_moves_within_lru_total", Counter, "Items moved within a queue."),
    ("accepting_conns", "memcached_accepting_connections", Gauge, "1 if all listeners can accept connections."),
];

/// The metrics from `stats` that exist only with disks.
#[rustfmt::skip]
const EXTSTORE: &[ExporterMetric] = &[
    ("extstore_compact_lost", "memcached_extstore_compact_lost_total", Counter, "Always 0."),
    ("extstore_compact_rescues", "memcached_extstore_compact_rescued_total", Counter, "Values moved to a new segment."),
    ("extstore_compact_skipped", "memcached_extstore_compact_skipped_total", Counter, "Always 0."),
    ("extstore_page_allocs", "memcached_extstore_pages_allocated_total", Counter, "Segments begun."),
    ("extstore_page_evictions", "memcached_extstore_pages_evicted_total", Counter, "Segments evicted."),
    ("extstore_page_reclaims", "memcached_extstore_pages_reclaimed_total", Counter, "Segments cleaned."),
    ("extstore_pages_free", "memcached_extstore_pages_free", Gauge, "Free segments."),
    ("extstore_pages_used", "memcached_extstore_pages_used", Gauge, "Segments in use."),
    ("extstore_objects_evicted", "memcached_extstore_objects_evicted_total", Counter, "Values evicted from disk."),
    ("extstore_objects_read", "memcached_extstore_objects_read_total", Counter, "Values read from disk."),
    ("extstore_objects_written", "memcached_extstore_objects_written_total", Counter, "Values written to disk."),
    ("extstore_objects_used", "memcached_extstore_objects_used", Gauge, "Values that are only on disk."),
    ("extstore_bytes_evicted", "memcached_extstore_bytes_evicted_total", Counter, "Bytes evicted from disk."),
    ("extstore_bytes_written", "memcached_extstore_bytes_written_total", Counter, "Bytes written to disk."),
    ("extstore_bytes_read", "memcached_extstore_bytes_read_total", Counter, "Bytes read from disk."),
    ("extstore_bytes_used", "memcached_extstore_bytes_used", BareCounter, "Bytes of live values on disk."),
    ("extstore_bytes_fragmented", "memcached_extstore_bytes_fragmented", Gauge, "Other bytes of segments in use."),
    ("extstore_limit_maxbytes", "memcached_extstore_bytes_limit", Gauge, "Size of the disk files."),
    ("extstore_io_queue", "memcached_extstore_io_queue_depth", Gauge, "Work that waits for the disk."),
];

/// The metrics from `stats settings`.
const SETTINGS: &[ExporterMetric] = &[("maxconns", "memcached_max_connections", Gauge, "Limit of client connections.")];

/// The metrics from `stats settings` that exist only while sweeps are enabled.
#[rustfmt::skip]
const CRAWLER: &[ExporterMetric] = &[
    ("lru_crawler", "memcached_lru_crawler_enabled", Gauge, "1 if sweeps for expired items are enabled."),
    ("lru_crawler_sleep", "memcached_lru_crawler_sleep", Gauge, "Always 0."),
    ("lru_crawler_tocrawl", "memcached_lru_crawler_to_crawl", Gauge, "Always 0."),
    ("lru_maintainer_thread", "memcached_lru_crawler_maintainer_thread", Gauge, "Always 0."),
    ("hot_lru_pct", "memcached_lru_crawler_hot_percent", Gauge, "Percentage of memory for the small queue."),
    ("warm_lru_pct", "memcached_lru_crawler_warm_percent", Gauge, "Percentage of memory for the main queue."),
    ("hot_max_factor", "memcached_lru_crawler_hot_max_factor", Gauge, "Always 0."),
    ("warm_max_factor", "memcached_lru_crawler_warm_max_factor", Gauge, "Always 0."),
];

/// The metrics from `stats slabs`, by size class.
#[rustfmt::skip]
const SLABS: &[ExporterMetric] = &[
    ("chunk_size", "memcached_slab_chunk_size_bytes", Gauge, "Largest item size of the class."),
    ("chunks_per_page", "memcached_slab_chunks_per_page", Gauge, "Items of the largest size that fit into 1 MiB."),
    ("total_pages", "memcached_slab_current_pages", Gauge, "MiB of items, rounded up."),
    ("total_chunks", "memcached_slab_current_chunks", Gauge, "Items held."),
    ("used_chunks", "memcached_slab_chunks_used", Gauge, "Items held."),
    ("free_chunks", "memcached_slab_chunks_free", Gauge, "Always 0."),
    ("free_chunks_end", "memcached_slab_chunks_free_end", Gauge, "Always 0."),
];

/// The metrics from `stats items`, by size class.
#[rustfmt::skip]
const ITEMS: &[ExporterMetric] = &[
    ("number", "memcached_slab_current_items", Gauge, "Items held."),
    ("age", "memcached_slab_items_age_seconds", Gauge, "Time since the oldest item was read."),
    ("evicted", "memcached_slab_items_evicted_total", Counter, "Live items evicted."),
    ("evicted_nonzero", "memcached_slab_items_evicted_nonzero_total", Counter, "Evicted items that had an expiry time."),
    ("evicted_time", "memcached_slab_items_evicted_time_seconds", BareCounter, "Idle time of the last evicted item."),
    ("evicted_unfetched", "memcached_slab_items_evicted_unfetched_total", Counter, "Evicted items that were never read."),
    ("expired_unfetched", "memcached_slab_items_expired_unfetched_total", Counter, "Expired items that were never read."),
    ("outofmemory", "memcached_slab_items_outofmemory_total", Counter, "Values refused for lack of memory."),
    ("reclaimed", "memcached_slab_items_reclaimed_total", Counter, "Expired or flushed items removed to free memory."),
    ("tailrepairs", "memcached_slab_items_tailrepairs_total", Counter, "Always 0."),
    ("crawler_reclaimed", "memcached_slab_items_crawler_reclaimed_total", Counter, "Expired or flushed items removed by sweeps."),
    ("mem_requested", "memcached_slab_mem_requested_bytes", BareCounter, "Bytes of the items held."),
    ("moves_to_cold", "memcached_slab_items_moves_to_cold", BareCounter, "Always 0."),
    ("moves_to_warm", "memcached_slab_items_moves_to_warm", BareCounter, "Items moved from the small to the main queue."),
    ("moves_within_lru", "memcached_slab_items_moves_within_lru", BareCounter, "Items moved within a queue."),
    ("number_hot", "memcached_slab_hot_items", Gauge, "Items in the small queue."),
    ("number_warm", "memcached_slab_warm_items", Gauge, "Items in the main queue."),
    ("number_cold", "memcached_slab_cold_items", Gauge, "Always 0."),
    ("age_hot", "memcached_slab_hot_age_seconds", Gauge, "Time since the oldest item in the small queue was read."),
    ("age_warm", "memcached_slab_warm_age_seconds", Gauge, "Time since the oldest item in the main queue was read."),
];

/// The name, type and help text of a metric that is not the value of one statistic.
type DerivedMetric = (&'static str, MetricKind, &'static str);

const UP: DerivedMetric = ("memcached_up", Gauge, "Always 1.");
const VERSION: DerivedMetric = ("memcached_version", Gauge, "Always 1. The label is the compatible memcached release.");
const COMMANDS_TOTAL: DerivedMetric = ("memcached_commands_total", Counter, "Client commands, by result.");
const MALLOCED: DerivedMetric = ("memcached_malloced_bytes", Gauge, "Memory in use within the limit.");
const SLAB_HITS_TOTAL: DerivedMetric = ("memcached_slab_lru_hits_total", Counter, "Hits, by queue.");
const SLAB_COMMANDS_TOTAL: DerivedMetric = ("memcached_slab_commands_total", Counter, "Client commands, by result.");

/// The hit statistics of `stats items`, each with its queue label.
const QUEUE_HITS: &[(&str, &str)] =
    &[("hits_to_hot", "hot"), ("hits_to_warm", "warm"), ("hits_to_cold", "cold"), ("hits_to_temp", "temporary")];

/// The command label, the status label and the statistic of each command counter.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("get", "hit", "get_hits"),
    ("get", "miss", "get_misses"),
    ("delete", "hit", "delete_hits"),
    ("delete", "miss", "delete_misses"),
    ("incr", "hit", "incr_hits"),
    ("incr", "miss", "incr_misses"),
    ("decr", "hit", "decr_hits"),
    ("decr", "miss", "decr_misses"),
    ("cas", "hit", "cas_hits"),
    ("cas", "miss", "cas_misses"),
    ("cas", "badval", "cas_badval"),
    ("touch", "hit", "touch_hits"),
    ("touch", "miss", "touch_misses"),
    ("flush", "hit", "cmd_flush"),
];

/// The command counters of one size class.
const SLAB_COMMANDS: &[(&str, &str, &str)] = &[
    ("get", "hit", "get_hits"),
    ("delete", "hit", "delete_hits"),
    ("incr", "hit", "incr_hits"),
    ("decr", "hit", "decr_hits"),
    ("cas", "hit", "cas_hits"),
    ("cas", "badval", "cas_badval"),
    ("touch", "hit", "touch_hits"),
];

/// Statistics by name.
type StatValues = BTreeMap<String, MetricValue>;

/// Adds all of the exporter's metrics to `families`. `stats` returns the reply to `stats` with the given arguments.
pub(super) fn collect(stats: impl Fn(&str) -> StatLines, families: &mut Families) {
    let lines = stats("");
    let version = lines.iter().find(|(name, _)| name == "version").map(|(_, version)| version.clone());
    families.add_one(UP, MetricValue::Integer(1));
    let version = version.map(|version| (vec![("version", Cow::Owned(version))], MetricValue::Integer(1)));
    families.add(VERSION, version);
    let general = parse_stats(lines);
    add_rows(GENERAL, &general, families);
    add_rows(EXTSTORE, &general, families);
    let commands = commands_of(&general, COMMANDS, &["cas_hits", "cas_misses", "cas_badval"], None);
    families.add(COMMANDS_TOTAL, commands);
    let settings = parse_stats(stats("settings"));
    add_rows(SETTINGS, &settings, families);
    if settings.get("lru_crawler") == Some(&MetricValue::Integer(1)) {
        add_rows(CRAWLER, &settings, families);
    }
    let (items, mut slabs) = (by_class(stats("items"), Some("items")), by_class(stats("slabs"), None));
    let malloced = slabs.remove("").and_then(|mut all| all.remove("total_malloced"));
    let malloced = malloced.map(|bytes| (Labels::new(), bytes));
    families.add(MALLOCED, malloced);
    add_classes(ITEMS, &items, families);
    add_classes(SLABS, &slabs, families);
    add_class_hits(&items, &slabs, families);
}

/// Parses the statistics whose values are numbers, `yes` or `no`.
fn parse_stats(lines: StatLines) -> StatValues {
    lines.into_iter().filter_map(|(name, value)| Some((name.into_owned(), parse_value(&value)?))).collect()
}

fn parse_value(text: &str) -> Option<MetricValue> {
    match text {
        "yes" => return Some(MetricValue::Integer(1)),
        "no" => return Some(MetricValue::Integer(0)),
        _ => {}
    }
    text.parse().map(MetricValue::Integer).or_else(|_| text.parse().map(MetricValue::Float)).ok()
}

/// Groups statistics named `[prefix:]class:name` by class. Those without a class go under the empty string.
fn by_class(lines: StatLines, prefix: Option<&str>) -> BTreeMap<String, StatValues> {
    let mut classes = BTreeMap::<String, StatValues>::new();
    for (name, value) in lines {
        let name = prefix.and_then(|prefix| name.strip_prefix(prefix)?.strip_prefix(':')).unwrap_or(&name);
        let (class, name) = name.split_once(':').unwrap_or(("", name));
        if let Some(value) = parse_value(&value) {
            classes.entry(class.to_owned()).or_default().insert(name.to_owned(), value);
        }
    }
    classes
}

fn add_rows(rows: &[ExporterMetric], stats: &StatValues, families: &mut Families) {
    for &(stat, name, kind, help) in rows {
        if let Some(value) = stats.get(stat) {
            families.add_one((name, kind, help), value.clone());
        }
    }
}

fn add_classes(rows: &[ExporterMetric], classes: &BTreeMap<String, StatValues>, families: &mut Families) {
    for &(stat, name, kind, help) in rows {
        let of_class = |(class, stats): (&String, &StatValues)| Some((slab(class), stats.get(stat)?.clone()));
        families.add((name, kind, help), classes.iter().filter_map(of_class));
    }
}

fn add_class_hits(items: &BTreeMap<String, StatValues>, slabs: &BTreeMap<String, StatValues>, families: &mut Families) {
    let mut hits = Vec::new();
    for (class, stats) in items {
        for (stat, queue) in QUEUE_HITS {
            let Some(count) = stats.get(*stat) else { continue };
            let mut labels = slab(class);
            labels.push(("lru", Cow::Borrowed(*queue)));
            hits.push((labels, count.clone()));
        }
    }
    families.add(SLAB_HITS_TOTAL, hits);
    let of_class = |(class, stats): (&String, &StatValues)| {
        commands_of(stats, SLAB_COMMANDS, &["cas_hits", "cas_badval"], Some(class))
    };
    let commands: Vec<(Labels, MetricValue)> = slabs.iter().flat_map(of_class).collect();
    families.add(SLAB_COMMANDS_TOTAL, commands);
}

fn slab(class: &str) -> Labels {
    vec![("slab", Cow::Owned(class.to_owned()))]
}

/// Returns the command counters by status. The count of sets excludes cas commands.
fn commands_of(
    stats: &StatValues,
    commands: &[(&'static str, &'static str, &str)],
    cas: &[&str],
    class: Option<&String>,
) -> Vec<(Labels, MetricValue)> {
    let count_of = |name: &str| match stats.get(name) {
        Some(MetricValue::Integer(count)) => *count,
        _ => 0,
    };
    let labels = |command: &'static str, status: &'static str| {
        let mut labels = class.map_or_else(Labels::new, |class| slab(class));
        labels.extend([("command", Cow::Borrowed(command)), ("status", Cow::Borrowed(status))]);
        labels
    };
    let sets = count_of("cmd_set").saturating_sub(cas.iter().map(|name| count_of(name)).sum());
    let series =
        commands.iter().map(|&(command, status, stat)| (labels(command, status), MetricValue::Integer(count_of(stat))));
    series.chain([(labels("set", "hit"), MetricValue::Integer(sets))]).collect()
}

#[cfg(test)]
pub(super) mod reference {
    use super::{
        COMMANDS_TOTAL, CRAWLER, DerivedMetric, EXTSTORE, GENERAL, ITEMS, MALLOCED, QUEUE_HITS, SETTINGS,
        SLAB_COMMANDS_TOTAL, SLAB_HITS_TOTAL, SLABS, UP, VERSION,
    };
    use crate::admin::reference::metrics::MetricDefinition;

    pub(in crate::admin::metrics) fn definitions() -> Vec<MetricDefinition> {
        let define = |(name, kind, help): DerivedMetric, labels| {
            let kind = kind.in_text();
            MetricDefinition { name, kind, labels, help, condition: "", stat: None }
        };
        let open = |label| (label, Vec::new());
        let mut all = vec![
            define(UP, Vec::new()),
            define(VERSION, vec![open("version")]),
            define(COMMANDS_TOTAL, vec![open("command"), ("status", vec!["hit", "miss", "badval"])]),
            define(MALLOCED, Vec::new()),
            define(SLAB_HITS_TOTAL, vec![open("slab"), ("lru", QUEUE_HITS.iter().map(|(_, queue)| *queue).collect())]),
            define(SLAB_COMMANDS_TOTAL, vec![open("slab"), open("command"), ("status", vec!["hit", "badval"])]),
        ];
        for (rows, group, label, condition) in [
            (GENERAL, "", None, ""),
            (EXTSTORE, "", None, "Only with `--disk`."),
            (SETTINGS, "settings", None, ""),
            (CRAWLER, "settings", None, ""),
            (SLABS, "slabs", Some("slab"), ""),
            (ITEMS, "items", Some("slab"), ""),
        ] {
            all.extend(rows.iter().map(|&(stat, name, kind, help)| {
                let metric = define((name, kind, help), label.map(open).into_iter().collect());
                MetricDefinition { condition, stat: Some((group, stat)), ..metric }
            }));
        }
        all
    }
}
