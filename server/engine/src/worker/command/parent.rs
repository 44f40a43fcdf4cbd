//! The requester that waits for a write.

use super::call::MetaCall;
use crate::effect::Ticket;
use crate::worker::runtime::purpose::{KeyReadId, MissedWrite};
use crate::worker::runtime::watch::PriorState;

/// Why the server discarded the value of a storage command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RejectReason {
    /// It exceeds the item limit.
    TooLarge,
    /// Too many large values are being received.
    NoMemory,
}

/// The requester of a write, and the key's state before it, which only `watch` needs.
#[derive(Debug)]
pub(crate) struct WriteParent {
    pub(crate) requester: Requester,
    pub(crate) before: PriorState,
}

#[derive(Clone, Debug)]
pub(crate) enum Requester {
    Client(Ticket),
    Meta(MetaCall),
    /// A client's value was discarded: the write deletes the old value, and the response gives the reason.
    Refused(Ticket, RejectReason),
    /// Deferred commands of one key, in their order.
    Batch(Box<[Ticket]>),
    /// Deferred sets and deletes of one key, of which this write is the last.
    Merged(Box<[Ticket]>),
    /// One key of a gat.
    Gather(KeyReadId),
    /// A key of a read whose replicas differ.
    Read(KeyReadId),
    /// An entry that a replica has missed, and that must go through the partition's new leader.
    Replay(Box<MissedWrite>),
}

impl Requester {
    /// Returns the client's ticket; `None` if the write is only one part of a request, or background work.
    pub(crate) fn ticket(&self) -> Option<Ticket> {
        match self {
            Self::Client(ticket) | Self::Refused(ticket, _) => Some(*ticket),
            Self::Meta(call) => Some(call.ticket()),
            Self::Batch(tickets) | Self::Merged(tickets) => tickets.first().copied(),
            Self::Gather(_) | Self::Read(_) | Self::Replay(_) => None,
        }
    }
}
