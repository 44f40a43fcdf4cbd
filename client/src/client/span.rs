//! The `tracing` span of a call. The span must not record keys or values, nor the text of an error, which can quote
//! both.

use tracing::field::Empty;
use tracing::{Span, debug, debug_span};

use crate::error::Error;

/// The target of all spans and events, which stays the same when files move.
const TARGET: &str = "memring_client";

/// Lasts as long as its call, and is a child of the caller's span.
pub(super) struct CallSpan(Span);

impl CallSpan {
    pub(super) fn new(command: &'static str, keys: usize) -> Self {
        Self(debug_span!(target: TARGET, "memring", command, keys, server = Empty, error = Empty))
    }

    /// For a key of a batch, which has one span as a whole.
    pub(super) fn none() -> Self {
        Self(Span::none())
    }

    /// Records the server that has answered.
    pub(super) fn on_answer(&self, server: &str) {
        self.0.record("server", server);
    }

    /// Records that a server has failed. The call may go on with another one.
    pub(super) fn on_failed_attempt(&self, server: &str, error: &Error) {
        if !self.0.is_disabled() {
            debug!(target: TARGET, parent: &self.0, server, error = variant_name(error), "attempt failed");
        }
    }

    /// Records that the call has failed.
    pub(super) fn on_error(&self, error: &Error) {
        self.0.record("error", variant_name(error));
    }
}

fn variant_name(error: &Error) -> &'static str {
    match error {
        Error::InvalidKey => "InvalidKey",
        Error::InvalidRequest(_) => "InvalidRequest",
        Error::InvalidUrl(_) => "InvalidUrl",
        Error::RequestTooLarge { .. } => "RequestTooLarge",
        Error::NotSent(_) => "NotSent",
        Error::Connect(_) => "Connect",
        Error::Tls { .. } => "Tls",
        Error::OutOfStep => "OutOfStep",
        Error::Deadline(_) => "Deadline",
        Error::Broken(_) => "Broken",
        Error::Closed => "Closed",
        Error::OutOfProtocol(_) => "OutOfProtocol",
        Error::AnswerTooLarge { .. } => "AnswerTooLarge",
        Error::Refused(_) => "Refused",
        Error::Failed(_) => "Failed",
        Error::Json { .. } => "Json",
        Error::At { why, .. } => variant_name(why),
    }
}
