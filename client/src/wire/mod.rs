//! Requests as bytes, and replies as answers, in the text and the binary protocol. This module must not know how a
//! connection is opened, or to which server.

pub(crate) mod answer;
pub(crate) mod binary;
pub(crate) mod exptime;
pub(crate) mod item;
pub(crate) mod pipeline;

/// The capacity to reserve before each read: enough for a few replies with ordinary values.
pub(crate) const READ_BYTES: usize = 16 * 1024;
