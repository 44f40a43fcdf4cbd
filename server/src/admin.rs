//! HTTP for operators: probes, metrics, the cluster's state, drain, and a page that shows it all.
//!
//! It runs on the control thread, so a control thread that hangs fails `/livez` by not answering. It sends no
//! cross-origin headers, because a web page of another site must not read or steer a cache. Must not know how a node
//! decides: it asks the engine.
//!
//! ```text
//! page    the page's files        live    what it asks for        others    the same of other nodes
//! profile    where processor time goes        explain    why a key is missing        usage    who uses the cache
//! findings    what is wrong with the cluster        ring    drain and remove        stop    whether this node may stop
//! ```

mod explain;
mod fan_out;
mod findings;
mod live;
mod page;
mod profile;
mod ring;
mod stop;
mod usage;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use memring_engine::now::Mono;
use memring_engine::report::{ClusterView, StatusFormatter, StatusView, cluster_view, stat_lines};
use memring_engine::state::Shared;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::acceptor::TlsAcceptor;
use crate::admin_door::{AdminClient, AdminListener};
use crate::attending::RestoreProgress;
use crate::clock::Clock;
use crate::context::ServerContext;
use crate::control::ControlHandle;
use crate::health;
use crate::inspect::HISTORY_INTERVAL;
use crate::joining::JoinProblems;
use crate::metrics::Metrics;
use crate::profile::Profiler;
use crate::security::Security;

pub(crate) use self::fan_out::fan_out_limit;

/// What may be asked without TLS where that is allowed. `/` and `*` are only probes then.
const OPEN_PATHS: [&str; 6] = ["/", "*", "/livez", "/readyz", "/startupz", "/metrics"];

/// The longest report of a preStop hook: one line, and what JSON adds.
const REPORT_BYTES_MAX: usize = 4096;

/// What the answers are made from.
pub(crate) struct Admin {
    pub(crate) shared: Arc<Shared>,
    pub(crate) join_problems: Arc<JoinProblems>,
    pub(crate) clock: Clock,
    /// When each event loop last turned, in microseconds of the monotonic clock.
    pub(crate) heartbeats: Vec<Arc<AtomicU64>>,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) restore_progress: Arc<RestoreProgress>,
    pub(crate) control: ControlHandle,
    pub(crate) metrics: Metrics,
    /// Limits how often other nodes are asked for visitors.
    pub(crate) fan_outs: Semaphore,
    /// None without `--profiling`.
    pub(crate) profiler: Option<Profiler>,
}

impl Admin {
    /// Whether a visitor may see keys and log lines: whoever may change things. Where clients log in and there is neither token nor
    /// CA, nobody may.
    fn may_see_keys(&self, visitor: AdminClient, headers: &HeaderMap) -> bool {
        let context = &self.metrics.context;
        let is_open = !context.security.has_admin_auth() && context.auth.is_none();
        is_open || visitor.has_certificate || has_token(&context.security, headers)
    }

    /// What a visitor lacks who may not.
    fn key_access_error(&self) -> &'static str {
        match self.metrics.context.security.has_admin_auth() {
            true => "this needs the token of --admin-token-file or a client certificate",
            false => "clients log in here (--auth-file), so this needs --admin-token-file, or --tls-cert and --tls-ca",
        }
    }

    /// Counts steps of the history, for ever.
    async fn record_history(&self) {
        loop {
            tokio::time::sleep(HISTORY_INTERVAL).await;
            self.metrics.end_interval(self.clock.now());
        }
    }
}

/// Serves for ever.
pub(crate) async fn serve(listener: TcpListener, admin: Admin, guard: Rc<TlsAcceptor>) {
    let (security, admin) = (Arc::clone(&guard.security), Arc::new(admin));
    let history = Arc::clone(&admin);
    tokio::task::spawn_local(async move { history.record_history().await });
    tokio::task::spawn_local(live::sample_members(Arc::clone(&admin)));
    tokio::task::spawn_local(findings::sample_counters(Arc::clone(&admin)));
    let routes = Router::new()
        .route("/", get(index).options(readyz))
        .merge(page::files())
        .route("/api/node", get(live::node))
        .route("/api/live", get(live::live))
        .route("/api/homes", get(live::replicas))
        .route("/api/explain", get(explain::cluster))
        .route(explain::NODE_PATH, get(explain::node))
        .route("/api/usage", get(usage::cluster))
        .route(usage::NODE_PATH, get(usage::node))
        .route("/debug/flamegraph", get(profile::flame_graph))
        .route("/debug/pprof/profile", get(profile::pprof_profile))
        .route("/livez", get(livez).options(livez))
        .route("/readyz", get(readyz).options(readyz))
        .route("/startupz", get(startupz).options(startupz))
        .route("/metrics", get(metrics))
        .route("/api/cluster", get(cluster))
        .route("/api/safe-to-stop", get(stop::safe_to_stop))
        .route("/api/report", get(findings::report))
        .route("/api/findings", get(findings::findings))
        .route("/api/drain", post(ring::drain).get(ring::drain_progress))
        .route("/api/drain/cancel", post(ring::cancel_drain))
        .route("/api/remove", post(ring::remove).get(ring::remove))
        .route("/api/prestop", post(prestop).layer(DefaultBodyLimit::max(REPORT_BYTES_MAX)))
        .fallback(not_found)
        .with_state(admin)
        .layer(middleware::from_fn_with_state(security, authorize));
    let admin_listener = AdminListener::open(listener, guard);
    if let Err(error) = axum::serve(admin_listener, routes.into_make_service_with_connect_info::<AdminClient>()).await {
        tracing::error!(%error, "the admin port has stopped");
    }
}

/// Whether a visitor may ask this. What changes something takes a token or a certificate, once there are any.
async fn authorize(
    State(security): State<Arc<Security>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    request: Request,
    next: Next,
) -> Response {
    if visitor.lacks_tls && !OPEN_PATHS.contains(&request.uri().path()) {
        return tls_required();
    }
    let is_read = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    if !is_read && security.has_admin_auth() && !visitor.has_certificate && !has_token(&security, request.headers()) {
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        return (
            StatusCode::UNAUTHORIZED,
            challenge,
            "this needs the token of --admin-token-file or a client certificate\n",
        )
            .into_response();
    }
    next.run(request).await
}

fn tls_required() -> Response {
    (StatusCode::FORBIDDEN, "without TLS, only probes and /metrics are answered\n").into_response()
}

fn has_token(security: &Security, headers: &HeaderMap) -> bool {
    let presented = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    presented.is_some_and(|presented| match presented.split_at_checked(BEARER.len()) {
        Some((scheme, token)) => scheme.eq_ignore_ascii_case(BEARER) && security.is_token(token.trim_ascii()),
        None => false,
    })
}

/// What stands before a token (RFC 6750, 2.1); the case does not matter.
const BEARER: &[u8] = b"bearer ";

/// The page for a browser. Load balancers ask for `/` by default, so all others get the status of `/readyz`.
async fn index(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    headers: HeaderMap,
) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|types| types.to_str().ok());
    let is_browser = accepted.is_some_and(|types| types.contains("text/html"));
    match (visitor.lacks_tls, is_browser) {
        (true, true) => tls_required(),
        (true, false) => readyz(State(admin)).await,
        (false, true) => page::index().await,
        (false, false) => (readyz(State(admin)).await.status(), page::index().await).into_response(),
    }
}

/// `OPTIONS *` is a common check of HAProxy, and no route can have that path.
async fn not_found(admin: State<Arc<Admin>>, request: Request) -> Response {
    match request.method() == Method::OPTIONS && request.uri() == "*" {
        true => readyz(admin).await,
        false => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn livez(State(admin): State<Arc<Admin>>) -> Response {
    let heartbeats = admin.heartbeats.iter().map(|heartbeat| Mono(heartbeat.load(Ordering::Relaxed)));
    probe_response(health::live(admin.clock.mono(), heartbeats))
}

async fn readyz(State(admin): State<Arc<Admin>>) -> Response {
    let is_stopping = admin.stopping.load(Ordering::Relaxed);
    let ready = || health::ready(is_stopping, admin.shared.drain_view().state, admin.shared.is_ready());
    probe_response(health::has_items(admin.restore_progress.percent()).and_then(|()| ready()))
}

async fn startupz(State(admin): State<Arc<Admin>>) -> Response {
    let waiting = admin.join_problems.waiting(&admin.shared);
    let has_ring = admin.shared.waiting().is_none_or(|waiting| waiting.knows_ring);
    let started = || health::started(admin.clock.mono(), admin.shared.is_settled(), has_ring, waiting);
    probe_response(health::has_items(admin.restore_progress.percent()).and_then(|()| started()))
}

async fn metrics(State(admin): State<Arc<Admin>>, headers: HeaderMap) -> Response {
    admin.metrics.respond(admin.clock.now(), &headers)
}

async fn cluster(State(admin): State<Arc<Admin>>) -> Response {
    let restoring = health::has_items(admin.restore_progress.percent()).err();
    let waiting = restoring.or_else(|| admin.join_problems.waiting(&admin.shared));
    Json(ClusterView { waiting, ..cluster_view(&admin.shared) }).into_response()
}

/// The JSON of `config get status`.
#[derive(Serialize)]
struct StatusJson {
    #[serde(flatten)]
    status: StatusView,
    /// The counters of refusals and disk errors that have grown in the last minutes.
    recent: BTreeMap<String, u64>,
}

/// What clients are told by `config get status`: the same, with what the engine adds.
pub(crate) fn status_text(join_problems: Arc<JoinProblems>, context: Arc<ServerContext>) -> StatusFormatter {
    Arc::new(move |shared, status| {
        let cluster = ClusterView { waiting: join_problems.waiting(shared), ..status.cluster };
        context.resources.publish_stats(shared);
        let recent = context.recent.growth(&stat_lines(shared, context.resources.clock.now().cluster, ""));
        serde_json::to_string(&StatusJson { status: StatusView { cluster, ..status }, recent }).ok()
    })
}

/// What a pod's preStop hook says. Kubernetes shows a hook's own output to nobody; a node's log is kept.
#[derive(Deserialize)]
struct HookReport {
    line: String,
    /// Whether the hook could not do its work.
    failed: bool,
}

async fn prestop(Json(HookReport { line, failed }): Json<HookReport>) -> StatusCode {
    let line: String = line.chars().filter(|letter| !letter.is_control()).collect();
    match failed {
        true => tracing::warn!("prestop: {line}"),
        false => tracing::info!("prestop: {line}"),
    }
    StatusCode::NO_CONTENT
}

fn probe_response(verdict: Result<(), String>) -> Response {
    match verdict {
        Ok(()) => (StatusCode::OK, "ok\n").into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}
