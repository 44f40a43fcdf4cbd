//! The reads, items and evictions of each *namespace* (the keys with one configured prefix). `stats namespaces` shows
//! this node's. For `config get status`, each node sends its own as `namespace:<statistic>:<prefix>` with a value
//! (`counts`). The requesting node combines the values of equal names (`add`), and groups them by prefix (`rows`).

use std::borrow::Cow;
use std::collections::BTreeMap;

use memring_store::MemoryShare;
use serde::Serialize;

use super::ReportLines;
use crate::state::{NamespaceReport, Shared};

/// The prefix of these statistics' names in messages between nodes.
const NAME_PREFIX: &str = "namespace:";

/// The idle seconds of the item that was evicted last. Ages do not add up, so the nodes' maximum is taken.
const EVICTED_AGE: &str = "evicted_age";

/// A namespace over all nodes that answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct NamespaceRow {
    /// The beginning of its keys, bytes other than visible ASCII escaped; empty for all other keys.
    pub prefix: String,
    /// Its counts, as in `stats namespaces`.
    #[serde(flatten)]
    pub counts: BTreeMap<String, u64>,
}

fn namespace_stats(shared: &Shared) -> Vec<NamespaceReport> {
    let sums = shared.telemetry.counters.sums();
    shared.namespace_reports((sums.get_hits.value(), sums.get_misses.value()))
}

fn prefix_of(namespace: &NamespaceReport) -> String {
    namespace.prefix.as_ref().map_or_else(String::new, |prefix| prefix.escape_ascii().to_string())
}

/// Returns a namespace's statistics. The memory limits appear only if they are configured.
fn statistics_of(namespace: &NamespaceReport) -> impl Iterator<Item = (&'static str, u64)> + use<> {
    let NamespaceReport { held, share, .. } = *namespace;
    let min = (share.min != MemoryShare::NONE.min).then_some(("memory_min", share.min as u64));
    let max = (share.max != MemoryShare::NONE.max).then_some(("memory_max", share.max as u64));

    let counts = [
        ("get_hits", namespace.hits),
        ("get_misses", namespace.misses),
        ("items", held.items),
        ("bytes", held.bytes),
        ("evictions", held.evictions),
        (EVICTED_AGE, held.evicted_age_s),
    ];
    counts.into_iter().chain(min).chain(max)
}

/// `stats namespaces`. Namespaces are numbered as `stats items` numbers its classes; 0 is for keys without one.
pub(super) fn lines(shared: &Shared) -> ReportLines {
    let mut lines = ReportLines::new();
    for (number, namespace) in namespace_stats(shared).iter().enumerate() {
        let prefix = prefix_of(namespace);
        if !prefix.is_empty() {
            lines.push((Cow::Owned(format!("{number}:prefix")), prefix));
        }

        for (statistic, count) in statistics_of(namespace) {
            lines.push((Cow::Owned(format!("{number}:{statistic}")), count.to_string()));
        }
    }
    lines
}

/// Returns this node's contribution to the cluster's sums; nothing without namespaces.
pub(crate) fn counts(shared: &Shared) -> Vec<(String, u64)> {
    if shared.settings().namespaces.is_empty() {
        return Vec::new();
    }

    let stats = namespace_stats(shared);
    let named = stats.iter().flat_map(|namespace| {
        let prefix = prefix_of(namespace);
        statistics_of(namespace).map(move |(statistic, count)| (format!("{NAME_PREFIX}{statistic}:{prefix}"), count))
    });
    named.collect()
}

/// Adds a count of another node to the sum.
pub(crate) fn add(name: &str, sum: &mut u64, count: u64) {
    let is_age = name.strip_prefix(NAME_PREFIX).is_some_and(|name| name.starts_with(EVICTED_AGE));
    *sum = if is_age { count.max(*sum) } else { sum.saturating_add(count) };
}

/// Groups the cluster's sums by namespace, and skips those that belong to none.
pub(crate) fn rows(sums: &BTreeMap<String, u64>) -> Vec<NamespaceRow> {
    let mut rows = BTreeMap::<&str, BTreeMap<String, u64>>::new();
    for (name, sum) in sums {
        if let Some((statistic, prefix)) = name.strip_prefix(NAME_PREFIX).and_then(|name| name.split_once(':')) {
            rows.entry(prefix).or_default().insert(statistic.to_owned(), *sum);
        }
    }

    rows.into_iter().map(|(prefix, counts)| NamespaceRow { prefix: prefix.to_owned(), counts }).collect()
}
