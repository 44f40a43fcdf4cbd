//! Metrics by configured key prefix.

use std::borrow::Cow;

use MetricKind::{Counter, Gauge};
use memring_engine::state::NamespaceReport;
use memring_engine::store::MemoryShare;

use super::families::{Families, MetricKind};
use super::own::{integer, label};

/// The label value for keys outside all namespaces. The label is called `prefix`, because Kubernetes gives each target
/// a label `namespace`.
const NO_NAMESPACE: &str = "default";

/// Adds the namespace metrics to `families`.
pub(super) fn collect(namespaces: &[NamespaceReport], families: &mut Families) {
    let gets = namespaces.iter().flat_map(|namespace| {
        let name = prefix(namespace);
        [("hit", namespace.hits), ("miss", namespace.misses)].map(|(outcome, count)| {
            let mut labels = label("prefix", name.clone());
            labels.push(("outcome", Cow::Borrowed(outcome)));
            (labels, integer(count))
        })
    });
    families.add(("memring_namespace_gets_total", Counter, "Keys read, by configured key prefix."), gets);
    let of = |value: fn(&NamespaceReport) -> u64| {
        namespaces.iter().map(move |namespace| (label("prefix", prefix(namespace)), integer(value(namespace))))
    };
    families.add(
        ("memring_namespace_bytes", Gauge, "Bytes of the items held, by configured key prefix."),
        of(|namespace| namespace.held.bytes),
    );
    families.add(
        ("memring_namespace_disk_bytes", Gauge, "Bytes of values on disk, by configured key prefix."),
        of(|namespace| namespace.held.disk_bytes),
    );
    families.add(
        ("memring_namespace_items", Gauge, "Items held, by configured key prefix."),
        of(|namespace| namespace.held.items),
    );
    families.add(
        ("memring_namespace_evictions_total", Counter, "Items evicted, by configured key prefix."),
        of(|namespace| namespace.held.evictions),
    );
    families.add(
        (
            "memring_namespace_evicted_age_seconds",
            Gauge,
            "Time for which the last evicted item had not been read, by configured key prefix.",
        ),
        of(|namespace| namespace.held.evicted_age_s),
    );
    let shares = namespaces.iter().flat_map(|namespace| {
        let bounds =
            [("min", namespace.share.min, MemoryShare::NONE.min), ("max", namespace.share.max, MemoryShare::NONE.max)];
        let given = bounds.into_iter().filter(|(_, bytes, none)| bytes != none);
        given.map(|(bound, bytes, _)| {
            let mut labels = label("prefix", prefix(namespace));
            labels.push(("bound", Cow::Borrowed(bound)));
            (labels, integer(bytes as u64))
        })
    });
    families.add(
        ("memring_namespace_share_bytes", Gauge, "Configured share of the memory, by key prefix and bound."),
        shares,
    );
}

/// Returns the label value of a namespace.
fn prefix(namespace: &NamespaceReport) -> String {
    let name = namespace.prefix.as_ref().map(|prefix| format!("{}*", prefix.escape_ascii()));
    name.unwrap_or_else(|| NO_NAMESPACE.to_owned())
}
