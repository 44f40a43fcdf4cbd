//! The `/metrics` endpoint: the metrics of memcached_exporter, and memring's own.
//!
//! Metrics are gathered on each scrape, and nothing is kept in between. Only the configuration and the ring's members
//! add series, never what clients send. Must not count anything itself.

mod disks;
mod exporter;
mod families;
mod namespaces;
mod own;
mod security;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use memring_engine::now::Now;
use memring_engine::report::{self, NodeStats};

use self::families::Families;
use crate::limits::cgroup;
use crate::node::context::ServerContext;
use crate::runtime::process;
use crate::telemetry::inspect::{HistoryTotals, MemoryUse};
use crate::telemetry::latency::{Latencies, LatencySum};
use crate::telemetry::log;
use crate::telemetry::spans::{BucketKey, Exemplar};

/// The media type by which Prometheus requests OpenMetrics.
const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The sources from which metrics are gathered.
pub(crate) struct Metrics {
    pub(crate) context: Arc<ServerContext>,
    /// The latency histograms of each worker; empty if requests are not timed.
    pub(crate) latencies: Vec<Arc<Latencies>>,
}

/// The values that one scrape gathers for memring's own metrics.
struct ScrapeValues {
    stats: NodeStats,
    latencies: Vec<LatencySum>,
    /// Requests of clients that wait for other nodes.
    in_flight: u64,
    /// Bytes that wait to be sent to peers.
    queued: BTreeMap<SocketAddr, usize>,
    unsent_replies_bytes_max: u64,
    unfinished_requests_bytes_max: u64,
    /// The name of each rate limit, and the reads and writes that it has refused.
    limited: Vec<(String, u64, u64)>,
    resident_bytes: u64,
    /// The memory limit of the control group; 0 without one.
    cgroup_limit_bytes: u64,
    log_lines_suppressed: u64,
    exemplars: BTreeMap<BucketKey, Exemplar>,
    /// The numbers of spans sent and dropped.
    spans: (u64, u64),
    /// The numbers of connections that used the text and the binary protocol.
    protocols: (u64, u64),
}

impl Metrics {
    /// Responds to a scrape in the format that it accepts.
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
    pub(crate) fn end_interval(&self, now: Now) {
        let mut totals = HistoryTotals::default();
        for sum in Latencies::sums(&self.latencies) {
            totals.waits.iter_mut().zip(sum.counts).for_each(|(total, count)| *total += count);
        }
        let (hits, misses, store) = report::reads_and_store_stats(&self.context.shared);
        (totals.hits, totals.misses, totals.evictions) = (hits, misses, store.evictions);
        let memory = MemoryUse { memory_bytes: store.used_bytes, memory_limit_bytes: store.limit_maxbytes };
        self.context.history.end_interval(now.cluster, totals, memory);
    }

    fn gather(&self, now: Now) -> Families {
        let shared = &self.context.shared;
        self.context.resources.publish_stats(shared);
        let scrape = ScrapeValues {
            stats: report::node_stats(shared, now.cluster),
            latencies: Latencies::sums(&self.latencies),
            in_flight: self.context.resources.traffic.iter().map(|traffic| traffic.in_flight()).sum(),
            queued: self.context.resources.link_budget.queued(),
            unsent_replies_bytes_max: self.context.resources.backlog.limit_bytes() as u64,
            unfinished_requests_bytes_max: self.context.resources.partial_requests.limit_bytes() as u64,
            limited: self.context.resources.rates.refused().collect(),
            resident_bytes: process::resident_bytes(),
            cgroup_limit_bytes: cgroup::limit_bytes().unwrap_or(0),
            log_lines_suppressed: log::suppressed_lines(),
            exemplars: self.context.exemplars.all(),
            protocols: (
                self.context.resources.connections.spoke_text.value(),
                self.context.resources.connections.spoke_binary.value(),
            ),
            spans: (self.context.spans.sent.value(), self.context.spans.dropped.value()),
        };
        let mut families = Families::default();
        exporter::collect(|arguments| report::stat_lines(shared, now.cluster, arguments), &mut families);
        own::collect(&scrape, shared.settings(), &mut families);
        security::collect(&self.context.security, &mut families);
        families
    }
}
