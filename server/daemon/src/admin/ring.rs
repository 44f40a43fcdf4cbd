//! `/api/drain` and `/api/remove`: ring changes requested by an operator. The engine decides whether they are possible.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use memring_engine::control::{RemovalError, RemovalPlan};
use memring_engine::state::{DrainState, DrainView};
use memring_protocol::ring::NodeName;
use serde::{Deserialize, Serialize};

use super::Admin;

#[derive(Deserialize)]
pub(super) struct DrainQuery {
    /// Drain although the other members would have no quorum.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
pub(super) struct RemoveQuery {
    /// Names, separated by commas.
    name: String,
    /// Continue as a new ring if there is no quorum.
    #[serde(default)]
    force: bool,
}

#[derive(Serialize)]
struct RemoveResponse {
    #[serde(flatten)]
    plan: Option<RemovalPlan>,
    /// Why the removal is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Starts draining this node. A repeated request reports the progress.
pub(super) async fn drain(State(admin): State<Arc<Admin>>, Query(DrainQuery { force }): Query<DrainQuery>) -> Response {
    let refusal = if force { admin.shared.drain_obstacle() } else { admin.shared.drain_refusal() };
    if let Some(refusal) = refusal {
        return refuse_drain(&admin, refusal);
    }
    if admin.shared.lifecycle.drain_view().state == DrainState::None {
        tracing::info!("draining, as requested on the admin port");
        admin.control.call(|control, now, effects| control.drain(now, effects)).await;
    }
    (StatusCode::ACCEPTED, Json(admin.shared.lifecycle.drain_view())).into_response()
}

pub(super) async fn drain_progress(State(admin): State<Arc<Admin>>) -> Response {
    Json(admin.shared.lifecycle.drain_view()).into_response()
}

pub(super) async fn cancel_drain(State(admin): State<Arc<Admin>>) -> Response {
    match admin.control.call(|control, now, effects| control.cancel_drain(now, effects)).await {
        Some(Ok(())) => (StatusCode::ACCEPTED, Json(admin.shared.lifecycle.drain_view())).into_response(),
        Some(Err(refusal)) => refuse_drain(&admin, refusal.to_owned()),
        None => refuse_drain(&admin, "the node is starting or stopping".to_owned()),
    }
}

fn refuse_drain(admin: &Admin, refusal: String) -> Response {
    (StatusCode::CONFLICT, Json(DrainView { error: Some(refusal), ..admin.shared.lifecycle.drain_view() }))
        .into_response()
}

/// `POST` starts a removal, and `GET` is a dry run.
pub(super) async fn remove(
    State(admin): State<Arc<Admin>>,
    method: Method,
    Query(RemoveQuery { name, force }): Query<RemoveQuery>,
) -> Response {
    let answer = |status, plan, error| (status, Json(RemoveResponse { plan, error })).into_response();
    let names = match name.split(',').map(NodeName::new).collect::<Result<Vec<_>, _>>() {
        Ok(names) => names,
        Err(error) => return answer(StatusCode::BAD_REQUEST, None, Some(error.to_string())),
    };
    let starts = method == Method::POST;
    let result = admin.control.call(move |control, now, effects| match starts {
        true => control.remove_members(now, &names, force, effects),
        false => control.plan_removal(&names),
    });
    match result.await.unwrap_or(Err(RemovalError::NoRing)) {
        Ok(plan) => answer(if starts { StatusCode::ACCEPTED } else { StatusCode::OK }, Some(plan), None),
        Err(error) => {
            let text = Some(error.to_string());
            match error {
                RemovalError::Unknown(_) => answer(StatusCode::NOT_FOUND, None, text),
                RemovalError::NoQuorum(plan) => answer(StatusCode::CONFLICT, Some(plan), text),
                RemovalError::NoRing | RemovalError::Up(_) => answer(StatusCode::CONFLICT, None, text),
            }
        }
    }
}
