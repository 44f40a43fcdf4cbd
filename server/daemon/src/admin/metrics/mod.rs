//! The `/metrics` endpoint: the metrics of memcached_exporter, and memring's own.
//!
//! Metrics are gathered on each scrape, and nothing is kept in between. Only the configuration and the ring's members
//! add series, never what clients send. This module must not count anything itself.

mod exporter;
mod families;
mod own;
mod zones;

use std::sync::Arc;

use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use memring_cluster::now::Now;
use memring_engine::report;
use memring_protocol::entry::UnixMillis;
use memring_server::node::context::ServerContext;
use memring_server::telemetry::inspect::{HistoryTotals, MemoryUse};
use memring_server::telemetry::latency::Latencies;

use self::families::Families;

/// The media type by which Prometheus requests OpenMetrics.
const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) struct Metrics {
    pub(crate) context: Arc<ServerContext>,
    /// The latency histograms of each worker; empty if requests are not timed.
    pub(crate) latencies: Vec<Arc<Latencies>>,
}

impl Metrics {
    pub(crate) fn respond(&self, now: Now, headers: &HeaderMap) -> Response {
        let families = self.gather(now);
        let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
        let wants_open_metrics =
            accepted.flat_map(|value| value.split(',')).any(|kind| kind.trim().starts_with(OPEN_METRICS));
        let (encoded, kind) = if wants_open_metrics {
            (families.open_metrics(), OPEN_METRICS_TYPE)
        } else {
            (families.text(), TEXT_TYPE)
        };
        match encoded {
            Ok(text) => ([(CONTENT_TYPE, kind)], text).into_response(),
            // Writing to a string does not fail.
            Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }

    /// Closes the current interval of the dashboard's history.
    pub(crate) fn end_interval(&self, now: UnixMillis) {
        let mut totals = HistoryTotals::default();
        for sum in Latencies::sums(&self.latencies) {
            totals.waits.iter_mut().zip(sum.counts).for_each(|(total, count)| *total += count);
        }
        let (hits, misses, store) = report::reads_and_store_stats(&self.context.shared);
        (totals.hits, totals.misses, totals.evictions) = (hits, misses, store.evictions);

        let stats = report::stat_lines(&self.context.shared, now, "");
        let operations = stats.iter().filter(|(name, _)| report::OPERATIONS.contains(&name.as_ref()));
        totals.operations = operations.filter_map(|(_, count)| count.parse::<u64>().ok()).sum();

        let memory = MemoryUse {
            memory_bytes: store.used_bytes,
            item_bytes: store.bytes,
            memory_limit_bytes: store.limit_maxbytes,
        };
        self.context.history.end_interval(now, totals, memory);
    }

    fn gather(&self, now: Now) -> Families {
        let shared = &self.context.shared;
        self.context.resources.publish_stats(shared);
        let mut families = Families::default();
        exporter::collect(|arguments| report::stat_lines(shared, now.cluster, arguments), &mut families);
        own::collect(&self.context, Latencies::sums(&self.latencies), now.cluster, &mut families);
        families
    }
}

/// Returns the definitions of all metrics, for the reference pages.
#[cfg(test)]
pub(super) fn definitions() -> Vec<super::reference::metrics::MetricDefinition> {
    own::reference::definitions().into_iter().chain(exporter::reference::definitions()).collect()
}
