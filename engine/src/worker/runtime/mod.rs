//! What every operation of a worker needs: turns, timers, calls to peers, counts.
//!
//! Must not know what an operation does.

pub(crate) mod block;
pub(crate) mod calls;
pub(crate) mod context;
pub(crate) mod loads;
pub(crate) mod ops;
pub(crate) mod purpose;
pub(crate) mod reply_buffers;
mod slab;
pub(crate) mod tally;
pub(crate) mod timers;
pub(crate) mod watch;
