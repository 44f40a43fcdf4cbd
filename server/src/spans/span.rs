//! What one node has done for a traced request.
//!
//! Must not know where spans go.

use std::net::SocketAddr;

use memring_protocol::frame::TraceContext;

/// Something that is over.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Span {
    /// Its trace and its own number.
    pub(super) context: TraceContext,
    /// The span that it was done for; `None` for a client's request.
    pub(super) parent: Option<[u8; 8]>,
    pub(super) name: &'static str,
    pub(super) role: SpanRole,
    /// By the wall clock, in microseconds since 1970.
    pub(super) start_us: u64,
    pub(super) end_us: u64,
}

/// Who tells it, and what is to be said of it.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum SpanRole {
    /// The node that a client asked.
    Coordinator(RequestSummary),
    /// A node that asked another one.
    PeerCall(SocketAddr),
    /// The node that was asked.
    PeerHandler,
}

/// How a client's request went.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RequestSummary {
    /// What it waited for.
    pub(super) level: &'static str,
    /// As in the histograms.
    pub(super) outcome: &'static str,
    /// Of its first key: what log lines name it by.
    pub(super) token: Option<u64>,
}
