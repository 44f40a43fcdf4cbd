//! Distributed tracing of requests, exported as OpenTelemetry spans. It is off unless a receiver is configured.
//!
//! Few requests are traced, and the others cost one comparison. A node propagates the trace context to a peer in a
//! frame that precedes the request, and each node exports its own spans.

mod exemplars;
mod export;
mod messages;
mod outcome;
mod sampler;
mod span;
mod tracer;
mod traces;
mod transport;

pub(crate) use self::exemplars::{Exemplar, Exemplars};
pub(crate) use self::export::SpanCounts;
pub(crate) use self::tracer::Tracer;
pub(crate) use self::traces::Traces;
