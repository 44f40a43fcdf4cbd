//! The subset of the OTLP messages (opentelemetry-proto 1.x) that memring uses. The field numbers are the protocol's.

use std::collections::BTreeMap;

use memring_server::telemetry::spans::{RequestSummary, Span, SpanRole};
use prost::Message;

#[derive(Clone, Debug)]
pub(super) struct ServiceIdentity {
    pub(super) node: String,
    pub(super) cluster: String,
    /// What the environment adds or replaces.
    pub(super) attributes: BTreeMap<String, String>,
}

/// `opentelemetry.proto.collector.trace.v1.ExportTraceServiceRequest`.
#[derive(Clone, PartialEq, Message)]
struct Export {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<SpanMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct SpanMessage {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(enumeration = "SpanKind", tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<SpanStatus>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
enum SpanKind {
    Unspecified = 0,
    Server = 2,
    Client = 3,
}

#[derive(Clone, PartialEq, Message)]
struct SpanStatus {
    #[prost(enumeration = "StatusCode", tag = "3")]
    code: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
enum StatusCode {
    Unset = 0,
    Error = 2,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "Scalar", tags = "1, 3")]
    value: Option<Scalar>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Scalar {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

/// `opentelemetry.proto.collector.trace.v1.ExportTraceServiceResponse`.
#[derive(Clone, PartialEq, Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

/// `google.rpc.Status`, the body of a failure.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(string, tag = "2")]
    message: String,
}

/// Returns how many spans a successful response rejects, and why. A body that cannot be decoded rejects none.
pub(super) fn decode_partial_success(body: &[u8]) -> (u64, String) {
    let partial = ExportResponse::decode(body).ok().and_then(|response| response.partial_success).unwrap_or_default();
    (partial.rejected_spans.try_into().unwrap_or(0), partial.error_message)
}

/// Returns the reason from the body of an error response.
pub(super) fn decode_status(body: &[u8]) -> Option<String> {
    RpcStatus::decode(body).ok().map(|status| status.message)
}

pub(super) fn encode(service: &ServiceIdentity, spans: &[Span]) -> Vec<u8> {
    let mut attributes = BTreeMap::from([
        ("service.name", "memring"),
        ("service.namespace", &service.cluster),
        ("service.instance.id", &service.node),
        ("service.version", env!("CARGO_PKG_VERSION")),
    ]);
    attributes.extend(service.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let resource = Resource { attributes: attributes.into_iter().map(|(name, value)| text(name, value)).collect() };

    let scope = Scope { name: "memring".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
    let scope_spans = vec![ScopeSpans { scope: Some(scope), spans: spans.iter().map(message).collect() }];
    Export { resource_spans: vec![ResourceSpans { resource: Some(resource), scope_spans }] }.encode_to_vec()
}

fn message(span: &Span) -> SpanMessage {
    let (kind, attributes, has_failed) = match &span.role {
        SpanRole::Coordinator(summary) => {
            (SpanKind::Server, request_attributes(summary), ["error", "unmet"].contains(&summary.outcome))
        }
        SpanRole::PeerCall(peer) => {
            let port = KeyValue {
                key: "server.port".to_owned(),
                value: Some(AnyValue { value: Some(Scalar::Number(peer.port().into())) }),
            };
            (SpanKind::Client, vec![text("server.address", &peer.ip().to_string()), port], false)
        }
        SpanRole::PeerHandler => (SpanKind::Server, Vec::new(), false),
    };
    SpanMessage {
        trace_id: span.context.trace.to_vec(),
        span_id: span.context.span.to_vec(),
        parent_span_id: span.parent.map(|parent| parent.to_vec()).unwrap_or_default(),
        name: span.name.to_owned(),
        kind: kind.into(),
        start_time_unix_nano: span.start_us * 1000,
        end_time_unix_nano: span.end_us * 1000,
        attributes,
        status: has_failed.then(|| SpanStatus { code: StatusCode::Error.into() }),
    }
}

fn request_attributes(summary: &RequestSummary) -> Vec<KeyValue> {
    let token = summary.token.map(|token| text("memring.key.token", &format!("#{token:016x}")));
    let attributes = [text("memring.level", summary.level), text("memring.outcome", summary.outcome)];
    attributes.into_iter().chain(token).collect()
}

fn text(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(Scalar::Text(value.to_owned())) }) }
}
