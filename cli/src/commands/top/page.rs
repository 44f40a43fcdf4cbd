//! The page of one node, as lines of text: its summary, hot keys, slow requests and statistics.

use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::columns::Column;
use super::format::{age, count, micros, sanitize, spaced_micros};
use super::model::Tab;
use super::node::{NodeMonitor, NodeRow};
use super::query::StatsGroup;
use super::sample::{Stats, parse_stat};

/// The placeholder until the first response arrives.
const WAITING: &str = "…";

impl Tab {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::HotKeys => "Hot keys",
            Self::Slow => "Slow",
            Self::Statistics => "Statistics",
        }
    }

    /// Returns the tab's column header and its lines.
    pub(super) fn lines(self, node: &NodeMonitor) -> (&'static str, Vec<String>) {
        let (group, head, read): (_, _, fn(&NodeMonitor, &Stats) -> Vec<String>) = match self {
            Self::HotKeys => (StatsGroup::HotKeys, "READS KEY", |_, stats| hot_keys(stats)),
            Self::Slow => (StatsGroup::Slow, " AGO  TIME CMD    RESULT KEY", slow),
            Self::Statistics => (StatsGroup::Counts, "     VALUE PER S NAME", statistics),
        };
        if let Some(why) = node.error() {
            return ("", vec![format!("The node cannot be queried: {why}")]);
        }
        match node.answer(group) {
            None => (head, vec![WAITING.to_owned()]),
            Some(Ok(stats)) => (head, read(node, stats)),
            Some(Err(message)) => ("", vec![refused(group, message)]),
        }
    }
}

/// Explains why a node refused a group of statistics.
pub(super) fn refused(group: StatsGroup, message: &str) -> String {
    match message {
        "ERROR" => format!("This node does not know \"stats {}\".", group.argument()),
        message => format!("The node refuses \"stats {}\": {}", group.argument(), sanitize(message.as_bytes())),
    }
}

/// Returns the labels of the summary above the tabs.
pub(super) fn summary(node: &NodeMonitor, row: &NodeRow) -> Vec<String> {
    let count_of = |name| parse_stat(node.stats(StatsGroup::Counts)?, name);
    let cell = |(name, column): (&str, Column)| format!("{name} {}", column.cell(row));
    let time =
        |(shown, name)| Some(format!("{shown} {}", spaced_micros(parse_stat(node.stats(StatsGroup::Latency)?, name)?)));
    let mut pieces = Vec::new();
    pieces.extend(node.address().map(|(address, _)| sanitize(address.as_bytes())));
    if !row.zone.is_empty() {
        pieces.push(format!("zone {}", row.zone));
    }
    pieces.extend(count_of("uptime").map(|seconds| format!("up {}", age(Duration::from_secs(seconds)))));
    pieces.extend(count_of("curr_connections").map(|connections| format!("connections {connections}")));
    pieces.extend([("memory", Column::Memory), ("items", Column::Items), ("ops/s", Column::Operations)].map(cell));
    pieces.extend(row.disk_limit_bytes.map(|_| cell(("disk", Column::Disk))));
    pieces.extend([("hits", Column::HitRate), ("evictions/s", Column::Evictions)].map(cell));
    pieces.extend([("p50", "p50_us"), ("p99", "p99_us"), ("p99.9", "p999_us")].into_iter().filter_map(time));
    pieces
}

/// Returns the value of `name` in a line of `name=value` words.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn decoded(text: &str) -> String {
    sanitize(&percent_decode_str(text).collect::<Vec<u8>>())
}

/// Returns the line's key, decoded and safe to display.
fn key(line: &str) -> String {
    decoded(field(line, "key").unwrap_or_default())
}

fn or_none(lines: Vec<String>, none: &str) -> Vec<String> {
    if lines.is_empty() { vec![none.to_owned()] } else { lines }
}

fn hot_keys(stats: &Stats) -> Vec<String> {
    let reads = |line: &str| field(line, "reads").and_then(|reads| reads.parse().ok()).unwrap_or_default();
    let lines = stats.iter().map(|(_, line)| format!("{:>5} {}", count(reads(line)), key(line))).collect();
    or_none(lines, "No key is read often.")
}

fn slow(node: &NodeMonitor, stats: &Stats) -> Vec<String> {
    // Use the node's clock, because this host's may differ.
    let now = node.stats(StatsGroup::Counts).and_then(|stats| parse_stat(stats, "time"));
    let lines = stats.iter().map(|(_, line)| {
        let at = field(line, "at").and_then(|at| at.split('.').next()?.parse::<u64>().ok());
        let ago = now.zip(at).map(|(now, at)| age(Duration::from_secs(now.saturating_sub(at))));
        let time = field(line, "us").and_then(|us| us.parse().ok()).map(micros);
        let [ago, time] = [ago, time].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        let [command, outcome] =
            ["command", "outcome"].map(|name| sanitize(field(line, name).unwrap_or("-").as_bytes()));
        format!("{ago:>4} {time:>5} {command:6} {outcome:6} {}", key(line))
    });
    or_none(lines.collect(), "No slow request.")
}

fn statistics(node: &NodeMonitor, stats: &Stats) -> Vec<String> {
    let line = |(name, value): &(String, String)| {
        let growth = node.growth(name).map(count).unwrap_or_default();
        format!("{:>10} {growth:>5} {}", sanitize(value.as_bytes()), sanitize(name.as_bytes()))
    };
    stats.iter().map(line).collect()
}
