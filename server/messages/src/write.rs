//! The requests of a write: from its coordinator to the leader, and from there to the other replicas.

use std::slice;
use std::sync::Arc;

use memring_protocol::entry::{Entry, EntryRef, Expiry};
use memring_protocol::feed::ChangeKind;
use memring_protocol::key::{Key, KeyRef};
use memring_protocol::message::{Mutation, RequestId, Resend};
use memring_protocol::partial::PartialValue;
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Ballot, Slot, Stamp, Version};

use crate::lineage::{Lineage, Retry, WriteId};

/// The most mutations in a batch.
pub const BATCH_MUTATIONS_MAX: usize = 128;

/// One attempt of a write.
#[derive(Clone, PartialEq, Debug)]
pub struct WriteRequest {
    /// The same in all attempts.
    pub id: WriteId,
    /// Set if the leader must first find out whether an earlier attempt has taken effect.
    pub retry: Option<Retry>,
    /// Set for a set or delete at level one that another node coordinates. Such a write has no id.
    pub stamp: Option<AttemptStamp>,
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The key to write.
    pub key: Key,
    /// The changes to apply.
    pub mutations: Mutations,
    /// How many replicas must hold the result, or [`COPIES_ALL`](memring_protocol::message::COPIES_ALL).
    pub copies: u8,
    /// Whether to relay the write or take the partition over, because the sender cannot reach its leader.
    pub takeover: bool,
    /// The terms in which a leader may order the attempt.
    pub terms: TermRange,
    /// How long the sender will wait.
    pub timeout_ms: u32,
    /// Who has asked for the write.
    pub source: WriteSource,
    /// The sender, if it is a replica that offers to store the entry itself.
    pub offered_by: Option<Slot>,
    /// Whether the sender needs the value of an item in the reply.
    pub wants_value: bool,
    /// Whether to redirect a set or delete at level one, if another replica leads, and to refuse it if the copy is isolated.
    pub prefers_leader: bool,
}

/// The terms in which a leader may order one attempt of a write.
///
/// A lost attempt may still arrive, and must not overwrite a newer write. So its retry gets a range of later terms.
/// Ordering the retry takes a new term, which ends all terms in which the lost attempt could be ordered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TermRange {
    /// The last ballot before the range. An earlier attempt may be ordered up to this one.
    pub after: Ballot,
    /// The last ballot in the range.
    pub last: Ballot,
}

impl TermRange {
    /// The range of a write before its first attempt.
    pub const EMPTY: Self = Self { after: Ballot::NONE, last: Ballot::NONE };

    /// Whether the term of this ballot is too early to order the attempt.
    #[inline]
    pub fn starts_after(self, ballot: Ballot) -> bool {
        ballot <= self.after
    }

    /// Whether the term of this ballot is too late to order the attempt.
    #[inline]
    pub fn ends_before(self, ballot: Ballot) -> bool {
        ballot > self.last
    }

    /// Adds all terms up to this ballot.
    #[inline]
    pub fn extend_to(&mut self, ballot: Ballot) {
        self.last = self.last.max(ballot);
    }

    /// Leaves the present terms to an attempt that was lost. The range is then empty until it is extended.
    #[inline]
    pub fn skip_present_terms(&mut self) {
        self.after = self.last;
    }
}

/// The stamp of a write's version, if its coordinator chooses it. An attempt that is delayed then keeps its place in the
/// order of writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AttemptStamp {
    /// The coordinator's clock when it sent the attempt.
    pub stamp: Stamp,
    /// The latest term that the coordinator's copy has seen. That copy gets the write too, and must not rank it higher.
    pub ballot: Ballot,
    /// Whether the stamp is above that of the receiver's last [`Reply::Outdated`](crate::Reply::Outdated) for this write. A
    /// later version is then that of a concurrent write, which may overwrite this one.
    pub is_renewed: bool,
}

/// What a write does to its key.
#[derive(Clone, PartialEq, Debug)]
pub enum Mutations {
    /// One command.
    One(Mutation),
    /// Several commands of one client, which the leader applies in order and in one instant. They make at most one
    /// version. See "Batches" in docs/internals/design.md.
    Batch(Arc<[Mutation]>),
}

impl Mutations {
    /// Returns the mutation, unless this is a batch.
    #[inline]
    pub fn one(&self) -> Option<&Mutation> {
        match self {
            Self::One(mutation) => Some(mutation),
            Self::Batch(_) => None,
        }
    }

    /// Returns the mutations in their order.
    #[inline]
    pub fn all(&self) -> &[Mutation] {
        match self {
            Self::One(mutation) => slice::from_ref(mutation),
            Self::Batch(mutations) => mutations,
        }
    }

    /// Whether this is a read repair.
    #[inline]
    pub fn is_confirm(&self) -> bool {
        matches!(self, Self::One(Mutation::Confirm))
    }
}

/// Who has asked for a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteSource {
    /// A client's write, or the read repair for a client's read.
    Client,
    /// The read repair for an export or a replay.
    Repair,
    /// A mirror's delete or invalidation, which must not return to the cluster that it came from.
    Mirror,
}

impl WriteSource {
    /// Whether the leader must not restore evicted copies for the write, because that would evict other items.
    #[inline]
    pub fn is_background(self) -> bool {
        self != Self::Client
    }
}

/// An entry for another replica.
#[derive(Clone, PartialEq, Debug)]
pub struct Replicate {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The sender's ballot, which the receiver refuses if it has promised a higher one. `None` at level `one`.
    pub fence: Option<Ballot>,
    /// The key.
    pub key: Key,
    /// The entry to store. With `None`, the receiver only checks `fence`.
    pub entry: Option<Entry>,
    /// Set if the entry is not a new write. It is not sent together with `logged_as`.
    pub resend: Option<Resend>,
    /// The change that the receiver is to log in its feed. An entry does not show whether a client has caused it.
    pub logged_as: Option<ChangeKind>,
    /// Where the entry's version came from.
    pub lineage: Option<Lineage>,
}

/// A [`Replicate`] that borrows its key and value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the fields are those of `Replicate`")]
pub struct ReplicateRef<'a> {
    pub epoch: Epoch,
    pub fence: Option<Ballot>,
    pub key: KeyRef<'a>,
    pub entry: Option<EntryRef<'a>>,
    pub resend: Option<Resend>,
    pub logged_as: Option<ChangeKind>,
    pub lineage: Option<Lineage>,
}

/// A request to store a [partial entry](memring_protocol::partial).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartialReplicate<'a> {
    /// The id that the acknowledgement repeats.
    pub id: RequestId,
    /// The request. Its entry is an item with an empty value.
    pub replicate: ReplicateRef<'a>,
    /// What has arrived of the value.
    pub value: PartialValue<'a>,
}

/// A partial entry that differs from its base only in version and expiry. Neither node reads the value, so it may be on
/// disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartialEntry {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// The version that supplies the rest. A replica without it refuses, and is sent the complete entry.
    pub base: Version,
    /// The new version, whose ballot is also the sender's.
    pub version: Version,
    /// The new expiry.
    pub expiry: Expiry,
    /// Where the new version came from.
    pub lineage: Option<Lineage>,
}

impl Replicate {
    /// A request that only stores the entry.
    #[inline]
    pub fn new(epoch: Epoch, fence: Option<Ballot>, key: Key, entry: Option<Entry>) -> Self {
        Self { epoch, fence, key, entry, resend: None, logged_as: None, lineage: None }
    }
}

impl ReplicateRef<'_> {
    /// Converts to an owned request. The key is copied, and so is the value unless it is reference-counted.
    pub fn to_replicate(&self) -> Replicate {
        let Self { epoch, fence, key, entry, resend, logged_as, lineage } = *self;
        let entry = entry.as_ref().map(EntryRef::to_entry);
        Replicate { epoch, fence, key: key.to_key(), entry, resend, logged_as, lineage }
    }
}

impl<'a> From<&'a Replicate> for ReplicateRef<'a> {
    #[inline]
    fn from(replicate: &'a Replicate) -> Self {
        let Replicate { epoch, fence, ref key, ref entry, resend, logged_as, lineage } = *replicate;
        Self { epoch, fence, key: key.into(), entry: entry.as_ref().map(EntryRef::from), resend, logged_as, lineage }
    }
}
