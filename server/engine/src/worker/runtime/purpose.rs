//! Identifies the operation that waits for the reply to a call.

use memring_protocol::key::{Key, Partition};
use memring_protocol::version::{Ballot, Slot, Stamp, Version};
use smallvec::SmallVec;

use super::ops::OpId;
use crate::state::{Counter, Counters};

/// Why a peer was called.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// Reads, in the order of the keys in the message.
    Read(KeyReadIds),
    /// A check that a replica holds the same versions as this node: the operation, and its request's number.
    Compare(OpId, u32),
    /// A leader's search for a key's newest version, in the term with this ballot.
    Lookup(OpId, Ballot),
    /// A leader's query for the lineage of a key's versions.
    Lineage(OpId),
    /// A write that its coordinator has sent to the leader.
    Write(WriteAttempt),
    /// A write that a replica has sent on towards the leader.
    Relay(OpId),
    /// The question whether a replica hears a leader, for this write.
    PreVote(OpId),
    /// The coordinator's read of a key that it has just written, for its own copy.
    Fetch(OpId),
    /// A write that the leader has sent to another replica.
    Replicate(OpId),
    /// The same as a partial entry, after which the replica may ask for the complete one.
    Partial(OpId),
    /// A request to accept this node as the partition's leader.
    Prepare(Partition, Ballot),
    /// A request for a stamp lease. A replica of release 0.6.0 is asked only for its flushes, in exchange for this lease.
    FlushSync(Option<Stamp>),
    /// The first round of a flush.
    FlushProbe(OpId),
    /// The second round of a flush.
    FlushCommit(OpId),
    /// The end of the hold of a flush.
    FlushRelease(OpId),
    /// Statistics, for `stats cluster` or `config get status`.
    Sum(OpId),
    /// Statistics, for the version of the node list.
    List(OpId),
    /// A report on a key.
    Explain(OpId),
    /// A hint or repair, with the length of its value.
    Replay(Box<MissedWrite>, usize),
}

/// One attempt of a write: only the answer to the last one counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WriteAttempt {
    pub(crate) write: OpId,
    pub(crate) number: u32,
}

/// Identifies one key of a client's read: the request's operation (a *gather*), and the key's index in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyReadId {
    pub(crate) gather: OpId,
    pub(crate) index: u32,
}

/// The key reads behind one message, in the order of its keys.
pub(crate) type KeyReadIds = SmallVec<[KeyReadId; 3]>;

/// How a missed write became known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ReplayKind {
    /// The replica did not acknowledge the write.
    Hint,
    /// Comparing copies has found that the replica lacks the entry.
    Repair,
}

/// A write that a replica has missed, and that is being replayed to it.
#[derive(Clone, Debug)]
pub(crate) struct MissedWrite {
    pub(crate) kind: ReplayKind,
    pub(crate) target: Slot,
    pub(crate) key: Key,
    pub(crate) version: Version,
    /// Whether an earlier run of this node recorded the hint. The write may then have reached no replica.
    pub(crate) inherited: bool,
}

impl Purpose {
    /// Whether the peer can answer without waiting for other nodes. Only then does a late reply show that it is slow.
    pub(super) fn is_prompt(&self) -> bool {
        match self {
            Self::Read(_) | Self::Compare(..) | Self::PreVote(_) => true,
            Self::Lookup(..) | Self::Lineage(_) | Self::Fetch(_) | Self::FlushSync(_) => true,
            Self::Replicate(_) | Self::Partial(_) | Self::Prepare(..) | Self::Replay(..) => true,
            Self::Write(_) | Self::Relay(_) | Self::FlushProbe(_) | Self::FlushCommit(_) | Self::FlushRelease(_) => {
                false
            }
            Self::Sum(_) | Self::List(_) | Self::Explain(_) => false,
        }
    }

    /// Whether the operation retries elsewhere when the peer becomes silent. Queries of all members keep waiting.
    pub(super) fn is_rerouted(&self) -> bool {
        !matches!(
            self,
            Self::FlushProbe(_)
                | Self::FlushCommit(_)
                | Self::FlushRelease(_)
                | Self::Sum(_)
                | Self::List(_)
                | Self::Explain(_)
        )
    }
}

/// The counter of messages with this purpose.
#[inline]
pub(crate) fn hops_of<'a>(counters: &'a Counters, purpose: &Purpose) -> &'a Counter {
    match purpose {
        Purpose::Read(_) | Purpose::Fetch(_) => &counters.hops_read,
        Purpose::Compare(..) => &counters.hops_compare,
        Purpose::Lookup(..) | Purpose::Lineage(_) => &counters.hops_look,
        Purpose::Write(_) | Purpose::Relay(_) => &counters.hops_forward,
        Purpose::Replicate(_) | Purpose::Partial(_) => &counters.hops_replicate,
        Purpose::Prepare(..) | Purpose::PreVote(_) => &counters.hops_promise,
        Purpose::FlushSync(_) => &counters.hops_touch,
        Purpose::FlushProbe(_) | Purpose::FlushCommit(_) | Purpose::FlushRelease(_) => &counters.hops_flush,
        Purpose::Sum(_) | Purpose::List(_) | Purpose::Explain(_) => &counters.hops_stats,
        Purpose::Replay(..) => &counters.hops_replay,
    }
}
