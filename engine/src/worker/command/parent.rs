//! Who waits for a write.

use super::call::MetaCall;
use crate::effect::Ticket;
use crate::worker::runtime::purpose::{KeyReadId, MissedWrite};
use crate::worker::runtime::watch::PriorState;

/// Why a value was not received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RejectReason {
    /// It exceeds the item limit.
    TooLarge,
    /// Too many large values are being received.
    NoMemory,
}

/// Who waits, and what the key held when the write came, if somebody watches.
#[derive(Debug)]
pub(crate) struct WriteParent {
    pub(crate) requester: Requester,
    pub(crate) before: PriorState,
}

/// Who waits for a write.
#[derive(Clone, Debug)]
pub(crate) enum Requester {
    /// A client's command.
    Client(Ticket),
    /// A client's meta command.
    Meta(MetaCall),
    /// A client's value that was not received: the old value goes, and the answer gives the reason.
    Refused(Ticket, RejectReason),
    /// One key of a gat.
    Gather(KeyReadId),
    /// A key of a read whose homes differ.
    Read(KeyReadId),
    /// An entry that a home has missed, in a partition with a later term.
    Replay(Box<MissedWrite>),
}

impl Requester {
    /// The client's request; `None` if the write is only a part or a result of one.
    pub(crate) fn ticket(&self) -> Option<Ticket> {
        match self {
            Self::Client(ticket) | Self::Refused(ticket, _) => Some(*ticket),
            Self::Meta(call) => Some(call.ticket()),
            Self::Gather(_) | Self::Read(_) | Self::Replay(_) => None,
        }
    }
}
