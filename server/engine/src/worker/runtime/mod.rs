//! The infrastructure of a worker's operations: the step's context, timers, calls to peers, disk reads and counters.
//!
//! This layer must not know what an operation does.

pub(crate) mod block;
pub(crate) mod calls;
pub(crate) mod context;
pub(crate) mod late_clock;
pub(crate) mod loads;
pub(crate) mod ops;
pub(crate) mod purpose;
pub(crate) mod reply_buffers;
pub(crate) mod retry_budget;
mod slab;
pub(crate) mod tally;
pub(crate) mod timers;
pub(crate) mod watch;
