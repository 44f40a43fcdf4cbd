//! The way of single requests over the nodes, as spans of OpenTelemetry. Off unless a receiver is named.
//!
//! Few requests are traced, and the others pay one comparison. A node tells the next one by a frame before the request which trace
//! that belongs to; each node sends what it has done itself to the receiver. Must not know how a request is answered.
//!
//! ```text
//! sampler   which requests are traced         tracer     one thread's: what is under way
//! span      what has been done                exemplars  the latest traces of each latency
//! messages  the same as the receiver reads it    export  sends it there in batches
//! transport one request by HTTP               outcome    what its response means
//! traces    puts them together
//! ```

mod exemplars;
mod export;
mod messages;
mod outcome;
mod sampler;
mod span;
mod tracer;
mod traces;
mod transport;

pub(crate) use self::exemplars::{BucketKey, Exemplar, Exemplars};
pub(crate) use self::export::SpanCounts;
pub(crate) use self::tracer::Tracer;
pub(crate) use self::traces::Traces;
