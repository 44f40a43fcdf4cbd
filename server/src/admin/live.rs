//! `/api/node`: how this node does, as JSON. `/api/live`: the same of all nodes, for whoever looks at one. `/api/homes`: where a
//! key belongs.
//!
//! Keys and log lines go only to those who may change things. Must not know how it is drawn.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use memring_engine::report::{self, ClusterView, cluster_view};
use memring_engine::state::DrainView;
use memring_engine::store::MemoryShare;
use memring_protocol::key::KeyRef;
use memring_protocol::text::uri_decoded;
use serde::{Deserialize, Serialize};

use super::{Admin, fan_out};
use crate::admin_door::AdminClient;
use crate::inspect::{HOT_KEYS_MAX, HistoryInterval, MemberChange, MemberSample, SAMPLE_INTERVAL};
use crate::log;
use crate::readable::readable;
use crate::stopwatch::BOUNDS_US;

/// What is wanted.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct NodeQuery {
    /// Steps that have ended after this time, in milliseconds since 1970.
    #[serde(default)]
    pub(super) since: u64,
    /// Whether keys may be told, if whoever asks may see them: a node asks for somebody else.
    #[serde(default = "default_true")]
    pub(super) keys: bool,
}

fn default_true() -> bool {
    true
}

/// A node.
#[derive(Serialize)]
struct NodeView {
    name: String,
    version: &'static str,
    /// In milliseconds since 1970.
    at_ms: u64,
    uptime_s: u64,
    is_ready: bool,
    drain: DrainView,
    /// While items from before the start are read back.
    read_back_percent: Option<u8>,
    items: u64,
    memory_bytes: u64,
    memory_limit_bytes: u64,
    connections: u64,
    /// Writes that other nodes have missed, in memory and on disk.
    hints: u64,
    hint_bytes: u64,
    oldest_hint_ms: u64,
    /// Entries on their way to replicas that lack them.
    repairs: usize,
    /// Those that this node holds completely, and the others.
    partitions: (usize, usize),
    namespaces: Vec<NamespaceView>,
    /// The upper bounds of `waits` in `steps`, but for the last one.
    bounds_us: [u64; BOUNDS_US.len()],
    steps: Vec<HistoryInterval>,
    /// When members started and changed their state, as this node saw it.
    changes: Vec<MemberChange>,
    /// What only some may see.
    #[serde(flatten)]
    sensitive: Option<SensitiveView>,
}

#[derive(Serialize)]
struct NamespaceView {
    prefix: Option<String>,
    hits: u64,
    misses: u64,
    memory_bytes: u64,
    disk_bytes: u64,
    memory_min_bytes: usize,
    memory_max_bytes: Option<usize>,
    evictions: u64,
    /// For how long the item that was evicted last had not been read.
    evicted_age_s: u64,
}

#[derive(Serialize)]
struct SensitiveView {
    hot: Vec<HotKeyView>,
    slow: Vec<SlowRequestView>,
    log: Vec<String>,
}

#[derive(Serialize)]
struct HotKeyView {
    key: String,
    reads: u64,
}

#[derive(Serialize)]
struct SlowRequestView {
    at_ms: u64,
    us: u64,
    command: &'static str,
    outcome: &'static str,
    key: String,
}

/// All nodes.
#[derive(Serialize)]
struct LiveView {
    cluster: ClusterView,
    /// Whether keys are shown to whoever asks.
    shows_keys: bool,
    /// Whether a link to a profile of this node leads to one: it shows a certificate, but no token.
    links_profile: bool,
    /// What each says of itself.
    nodes: Vec<serde_json::Value>,
    /// Names of the others, and why they say nothing.
    silent: Vec<(String, String)>,
}

pub(super) async fn node(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    Query(query): Query<NodeQuery>,
    headers: HeaderMap,
) -> Response {
    let keys = query.keys && admin.may_see_keys(visitor, &headers);
    Json(node_view(&admin, NodeQuery { keys, ..query })).into_response()
}

pub(super) async fn live(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    Query(query): Query<NodeQuery>,
    headers: HeaderMap,
) -> Response {
    let links_profile = admin.profiler.is_some() && admin.may_see_keys(visitor.clone(), &HeaderMap::new());
    let shows_keys = query.keys && admin.may_see_keys(visitor, &headers);
    let query = NodeQuery { keys: shows_keys, ..query };
    let cluster = ClusterView { waiting: admin.join_problems.waiting(&admin.shared), ..cluster_view(&admin.shared) };
    let (mut nodes, silent) = fan_out::node_views(&admin, &cluster, query, &headers).await;
    match serde_json::to_value(node_view(&admin, query)) {
        Ok(own) => nodes.insert(0, own),
        Err(_) => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
    Json(LiveView { cluster, shows_keys, links_profile, nodes, silent }).into_response()
}

/// Records failures and restarts while nobody has the page open. It never returns.
pub(super) async fn sample_members(admin: Arc<Admin>) {
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let members = cluster_view(&admin.shared).members;
        let samples: Vec<_> = members
            .iter()
            .map(|member| MemberSample { name: &member.name, state: member.state, started_at_ms: member.started_at_ms })
            .collect();
        admin.metrics.context.history.sample_members(admin.clock.now().cluster, &samples);
    }
}

fn node_view(admin: &Admin, query: NodeQuery) -> NodeView {
    let (shared, context, now) = (&admin.shared, &admin.metrics.context, admin.clock.now());
    context.resources.publish_stats(shared);
    let stats = report::node_stats(shared, now.cluster);
    let namespaces = stats.namespaces.iter().map(|namespace| NamespaceView {
        prefix: namespace.prefix.as_deref().map(readable),
        hits: namespace.hits,
        misses: namespace.misses,
        memory_bytes: namespace.held.bytes,
        disk_bytes: namespace.held.disk_bytes,
        memory_min_bytes: namespace.share.min,
        memory_max_bytes: Some(namespace.share.max).filter(|max| *max != MemoryShare::NONE.max),
        evictions: namespace.held.evictions,
        evicted_age_s: namespace.held.evicted_age_s,
    });
    let sensitive = || SensitiveView {
        hot: report::hot_keys(shared, HOT_KEYS_MAX).iter().map(HotKeyView::new).collect(),
        slow: context.slow.list().iter().map(SlowRequestView::new).collect(),
        log: log::recent(),
    };
    NodeView {
        name: shared.settings().name.to_string(),
        version: env!("CARGO_PKG_VERSION"),
        at_ms: now.cluster.0,
        uptime_s: stats.process.uptime_s,
        is_ready: stats.is_ready,
        drain: stats.drain.clone(),
        read_back_percent: admin.restore_progress.percent(),
        items: stats.store.curr_items,
        memory_bytes: stats.store.used_bytes,
        memory_limit_bytes: stats.store.limit_maxbytes,
        connections: stats.process.curr_connections,
        hints: stats.hints.count.0 + stats.hints.count.1,
        hint_bytes: stats.hints.bytes.0 + stats.hints.bytes.1,
        oldest_hint_ms: stats.hints.oldest_age_ms,
        repairs: stats.repairs.0,
        partitions: stats.partitions,
        namespaces: namespaces.collect(),
        bounds_us: BOUNDS_US,
        steps: context.history.since(query.since),
        changes: context.history.changes(),
        sensitive: query.keys.then(sensitive),
    }
}

impl HotKeyView {
    fn new(hot: &memring_engine::store::HotKey) -> Self {
        Self { key: readable(&hot.key), reads: hot.reads }
    }
}

impl SlowRequestView {
    fn new(slow: &crate::inspect::SlowRequest) -> Self {
        let crate::inspect::SlowRequest { at_ms, us, command, outcome, key } = slow;
        Self { at_ms: *at_ms, us: *us, command, outcome, key: readable(key) }
    }
}

/// The homes of a key.
#[derive(Serialize)]
struct ReplicasView {
    partition: u16,
    /// Names, in the order of the ring.
    #[serde(rename = "homes")]
    replicas: Vec<String>,
}

/// The raw query, since a key may be any bytes.
pub(super) async fn replicas(State(admin): State<Arc<Admin>>, request: axum::extract::Request) -> Response {
    let query = request.uri().query().unwrap_or_default();
    let key = query.strip_prefix("key=").and_then(|key| uri_decoded(key.as_bytes()));
    let Some(partition) = key.as_deref().and_then(|key| Some(KeyRef::new(key).ok()?.partition())) else {
        return (StatusCode::BAD_REQUEST, "key= needs 1 to 250 bytes, percent-encoded\n").into_response();
    };
    let topology = admin.shared.topology();
    let Some(layout) = topology.layout() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node has no ring yet\n").into_response();
    };
    let name =
        |slot| layout.config.members.iter().find(|member| member.slot == slot).map(|member| member.name.to_string());
    let replicas = layout.replicas(partition).iter().filter_map(|slot| name(*slot)).collect();
    Json(ReplicasView { partition: partition.number(), replicas }).into_response()
}
