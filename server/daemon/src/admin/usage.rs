//! `/api/usage`: the busiest client addresses, users and key prefixes of the cluster. `/api/node/usage`: those of this node.

use std::sync::Arc;

use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use memring_engine::report::cluster_view;
use memring_server::telemetry::usage::UsageReport;
use serde::Serialize;

use super::{Admin, fan_out};
use crate::admin::listener::AdminClient;

pub(super) const NODE_PATH: &str = "/api/node/usage";

#[derive(Serialize)]
struct UsageView {
    #[serde(flatten)]
    report: UsageReport,
    /// The members whose clients are not in the sums.
    missing: Vec<String>,
}

pub(super) async fn cluster(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    headers: HeaderMap,
) -> Response {
    let own = match own_report(&admin, visitor, &headers) {
        Ok(own) => own,
        Err(refusal) => return refusal.into_response(),
    };
    let (mut reports, mut missing) = (vec![own], Vec::new());
    for (name, answer) in fan_out::fetch(&admin, &cluster_view(&admin.shared), NODE_PATH, Some(&headers)).await {
        match answer.ok().and_then(|json| serde_json::from_value(json).ok()) {
            Some(report) => reports.push(report),
            None => missing.push(name),
        }
    }
    Json(UsageView { report: UsageReport::sum(reports), missing }).into_response()
}

pub(super) async fn node(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    headers: HeaderMap,
) -> Response {
    own_report(&admin, visitor, &headers).map(Json).into_response()
}

fn own_report(admin: &Admin, visitor: AdminClient, headers: &HeaderMap) -> Result<UsageReport, (StatusCode, String)> {
    if !admin.may_see_keys(visitor, headers) {
        return Err((StatusCode::FORBIDDEN, format!("{}\n", admin.key_access_error())));
    }
    Ok(admin.metrics.context.usage.report(admin.clock.mono()))
}
