//! What is owed for a request that is under way.
//!
//! Must not know what the reply says.

use std::collections::VecDeque;

use memring_engine::now::Mono;
use memring_protocol::binary::BinaryResponder as Request;

use crate::stopwatch::CommandLabel;

/// Which part of a client's command a request is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReplyPart {
    /// All of it.
    Whole,
    /// All of it, and nobody wants the reply.
    Quiet,
    /// All of it, and nobody wants to be told of a miss.
    HidesMiss,
    /// Some keys of a long get; more follow.
    Some,
    /// The last keys of a long get.
    Last,
}

/// What is owed for a request that is under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingReply {
    /// Which part of the client's command it is.
    pub(super) part: ReplyPart,
    /// What is timed, if it is.
    pub(super) label: Option<CommandLabel>,
    /// The turn in which it was begun.
    pub(super) started: Mono,
}

/// Requests of the binary protocol: an answer repeats parts of its own.
#[derive(Debug, Default)]
pub(super) struct BinaryRequests {
    /// The next one that is begun.
    pub(super) next: Option<Request>,
    /// Those that are not answered, in their order.
    unanswered: VecDeque<Request>,
}

impl BinaryRequests {
    /// The next one is begun.
    pub(super) fn start_next(&mut self) {
        self.unanswered.extend(self.next.take());
    }

    /// The one that is answered now.
    pub(super) fn take(&mut self) -> Option<Request> {
        self.unanswered.pop_front()
    }
}
