//! `/api/safe-to-stop`: whether the other nodes can do without this one now.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use serde::Serialize;

use super::Admin;

#[derive(Serialize)]
struct SafeToStopResponse<'a> {
    /// The name of the node that answers.
    node: &'a str,
    /// Whether the other nodes can do without it now.
    safe: bool,
    /// Why it is not safe to stop.
    reason: Option<&'a str>,
    /// With one cold replica: the most items that have their only copy here. A stop keeps those that it saves, or that
    /// the other nodes have room for.
    #[serde(skip_serializing_if = "Option::is_none")]
    only_copies: Option<u64>,
}

/// Answers 200 or 503, so that `curl -f` can wait for it.
pub(super) async fn safe_to_stop(State(admin): State<Arc<Admin>>) -> Response {
    let (name, availability) = (&admin.shared.settings().name, admin.shared.cluster.availability());
    // A node outside of the ring holds nothing.
    let safe = admin.shared.topology().me().is_none() || availability.safe_to_stop.contains(name);
    let reason = availability.stop_blocker.as_deref().filter(|_| !safe);
    let status = if safe { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let only_copies = admin.shared.only_copies();
    (status, Json(SafeToStopResponse { node: name.as_str(), safe, reason, only_copies })).into_response()
}
