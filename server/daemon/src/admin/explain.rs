//! `/api/explain` reports what each replica holds for a key, and why a read misses. `/api/node/key` is this node's
//! part.

use std::sync::Arc;

use axum::extract::{ConnectInfo, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use memring_engine::report::{self, Explanation, MemberAnswer, cluster_view};
use memring_protocol::key::Key;
use memring_server::telemetry::escape::readable;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::Serialize;

use super::{Admin, fan_out};
use crate::admin::listener::AdminClient;

pub(super) const NODE_PATH: &str = "/api/node/key";

#[derive(Serialize)]
struct ExplainView {
    /// The key, with unprintable bytes escaped.
    key: String,
    #[serde(flatten)]
    explanation: Explanation,
}

pub(super) async fn cluster(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let key = match permitted_key(&admin, visitor, query, &headers) {
        Ok(key) => key,
        Err(refusal) => return refusal.into_response(),
    };
    let path = format!("{NODE_PATH}?key={}", percent_encode(key.as_bytes(), NON_ALPHANUMERIC));
    let answers = fan_out::fetch(&admin, &cluster_view(&admin.shared), &path, Some(&headers)).await;
    let answers = answers.into_iter().map(|(name, answer)| match answer {
        Ok(json) => (name, serde_json::from_value(json).map_or(MemberAnswer::Unsupported, MemberAnswer::Report)),
        Err(fan_out::QueryError::UnknownPath) => (name, MemberAnswer::Unsupported),
        Err(_) => (name, MemberAnswer::Silent),
    });
    let (shared, now) = (&admin.shared, admin.clock.now().cluster);
    match report::explain(shared, &shared.topology(), now, &key, answers.collect()) {
        Ok(explanation) => Json(ExplainView { key: readable(key.as_bytes()), explanation }).into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

pub(super) async fn node(
    State(admin): State<Arc<Admin>>,
    ConnectInfo(visitor): ConnectInfo<AdminClient>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let (shared, now) = (&admin.shared, admin.clock.now().cluster);
    let key = permitted_key(&admin, visitor, query, &headers);
    key.map(|key| Json(shared.key_report(&shared.topology(), now, &key))).into_response()
}

/// Extracts the key from the query string, if the client may see keys. The query is raw because a key may contain any
/// bytes.
fn permitted_key(
    admin: &Admin,
    visitor: AdminClient,
    query: Option<String>,
    headers: &HeaderMap,
) -> Result<Key, (StatusCode, String)> {
    if !admin.may_see_keys(visitor, headers) {
        return Err((StatusCode::FORBIDDEN, format!("{}\n", admin.key_access_error())));
    }
    let query = query.unwrap_or_default();
    let encoded = query.split('&').find_map(|pair| pair.strip_prefix("key=")).unwrap_or_default();
    Key::copy_from(&percent_decode_str(encoded).collect::<Vec<u8>>())
        .map_err(|_| (StatusCode::BAD_REQUEST, "key= needs 1 to 250 bytes, percent-encoded\n".to_owned()))
}
