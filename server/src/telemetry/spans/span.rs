//! A span: the work of one node for a traced request.

use std::net::SocketAddr;

use memring_protocol::frame::TraceContext;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Span {
    /// The trace id and the span's own id.
    pub(super) context: TraceContext,
    /// The id of the parent span; `None` for a client's request.
    pub(super) parent: Option<[u8; 8]>,
    pub(super) name: &'static str,
    pub(super) role: SpanRole,
    /// The start by the wall clock, in Unix microseconds.
    pub(super) start_us: u64,
    pub(super) end_us: u64,
}

/// This node's role in a span, with the attributes of that role.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum SpanRole {
    /// The node handled a client's request.
    Coordinator(RequestSummary),
    /// The node sent a request to this peer.
    PeerCall(SocketAddr),
    /// The node handled a peer's request.
    PeerHandler,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RequestSummary {
    /// The consistency level.
    pub(super) level: &'static str,
    /// The outcome, as labelled in the latency histograms.
    pub(super) outcome: &'static str,
    /// The token of the first key, by which log lines identify it.
    pub(super) token: Option<u64>,
}
