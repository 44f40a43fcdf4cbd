//! What nodes say to each other over a link, as plain values.
//!
//! Must not know bytes: `frame` and `codec` turn these into frames and back. A link is one TCP connection from a
//! worker (or the control thread) of one node to another node; the side that dialled sends requests and one-way
//! messages, the other side sends replies.

mod anti_entropy;
mod compare;
mod eviction;
mod fetch;
mod mutation;
mod prefixes;
mod recovery;
mod valueless;

use serde::{Deserialize, Serialize};

pub use self::anti_entropy::{
    AntiEntropyQuery, AntiEntropyReply, AntiEntropyRequest, AntiEntropyResult, CopyDifference, CopyDigest, VersionList,
    Watermark,
};
pub use self::compare::{CompareRequest, KeyVersion, KeyVersions};
pub use self::eviction::Resend;
pub use self::fetch::{FetchRange, FetchReply, FetchRequest, FetchedPartition, PartitionState};
pub use self::mutation::{
    ArithmeticMutation, ArithmeticResult, ArithmeticStep, GetMutation, Invalidate, ItemResult, Mutation,
    MutationOutcome, NewValue, RemoveMutation, StoreMode, StoreMutation,
};
pub use self::prefixes::{PrefixReply, PrefixRequest};
pub use self::recovery::{
    Delta, DeltaQuery, DeltaRequest, DeltaResult, HeldEntries, LastStop, Provenance, RecoveryRequest,
};
pub use self::valueless::{RefetchRequest, TouchRequest};

use crate::entry::{AccessInfo, Entry, EntryRef, UnixMillis};
use crate::flush::FlushState;
use crate::key::{Key, KeyRef, Partition};
use crate::key_report::KeyReport;
use crate::popularity::PopularItems;
use crate::ring::{Epoch, NodeName};
use crate::version::{Ballot, EvictionMark, Slot, Stamp, Version};

/// Pairs a reply with its request; unique on the node that asked, and its own business. Acknowledgements are short where the
/// upper 44 bits of ids go up and the lower 20 stay near each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// Anything that travels on a link.
#[derive(Clone, PartialEq, Debug)]
pub enum Message {
    /// From the side that dialled; answered by exactly one reply, or by the link's end.
    Request(RequestId, Request),
    /// To the side that dialled.
    Reply(RequestId, Reply),
}

/// A request to a peer. Names the epoch of the sender's ring config where placement matters.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// What do you hold for these keys?
    Read(ReadRequest),
    /// Do you hold the same of these keys?
    Compare(CompareRequest),
    /// Order this write: sent by a coordinator to a leader.
    Write(WriteRequest),
    /// Keep this entry: sent by a leader to the other homes, by a hint holder, by read repair.
    Replicate(Replicate),
    /// Send the entries of these partitions: sent by a recovering or joining home.
    Fetch(FetchRequest),
    /// The same, without the values that I have. Answered as a fetch is.
    Refetch(Box<RefetchRequest>),
    /// What a recovering replica asks of nodes that know more than fetches.
    Recovery(Box<RecoveryRequest>),
    /// Give this item another expiry: sent by a leader that has its value on disk. Answered as a replicate is.
    Touch(Box<TouchRequest>),
    /// Where do our copies differ?
    AntiEntropy(AntiEntropyRequest),
    /// These items are read here: do not evict them as unread. Answered by [`ControlReply::Done`].
    Popular(PopularItems),
    /// What do you know about this key? It changes nothing.
    Explain(Key),
    /// Merge these prefix flushes, and tell me yours.
    Prefixes(Box<PrefixRequest>),
    /// Everything rare.
    Control(ControlRequest),
}

/// The answer to a [`Request`] of the same name.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// One result a key, in the order asked.
    Read(Vec<ReadResult>),
    /// Whether the same versions of all keys are held. False also where the home may not say.
    Compare(bool),
    /// What became of the write.
    Write(WriteReply),
    /// Whether the entry is kept.
    Replicate(Acknowledgement),
    /// A page of entries.
    Fetch(FetchReply),
    /// Where copies differ.
    AntiEntropy(AntiEntropyReply),
    /// What is known about the key.
    Explain(Box<KeyReport>),
    /// The node's prefix flushes.
    Prefixes(Box<PrefixReply>),
    /// Everything rare.
    Control(ControlReply),
}

/// How much of an entry a reader wants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReadMode {
    /// Version and value.
    Value,
    /// The version alone: a digest read (Cassandra's term).
    Digest,
    /// Version and value, after promising this ballot: a leader's look at a key that its term has not seen yet. What
    /// an earlier term still has in flight is refused from then on, so it cannot slip in behind the look.
    Lookup(Ballot),
}

/// [`Request::Read`].
#[derive(Clone, PartialEq, Debug)]
pub struct ReadRequest {
    /// The sender's ring config.
    pub epoch: Epoch,
    /// How much of each.
    pub mode: ReadMode,
    /// Whether a client reads: the copies take note of it, for eviction and for what meta commands tell.
    pub is_access: bool,
    /// 1 to [`crate::limits::READ_KEYS_MAX`] keys.
    pub keys: Vec<Key>,
}

/// What a home holds for one key.
#[derive(Clone, PartialEq, Debug)]
pub enum ReadResult {
    /// Nothing: never written, evicted, expired, or a tombstone already dropped.
    Absent,
    /// Nothing, but it has evicted entries of the partition up to this mark. Only the answer to a [`Want::Look`].
    MaybeEvicted(EvictionMark),
    /// This version of it; the answer to a digest read.
    Digest(Version),
    /// This entry (an item or a tombstone) and how this copy had been read; the answer to a value read.
    Found(Entry, AccessInfo),
    /// It cannot say.
    Refused(Refusal),
    /// The reply was full, or is not to wait for a disk: ask again. Never all of its results.
    Later,
}

/// Why a home does not answer as one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// Its copy of the partition is not complete yet.
    Recovering,
    /// Its ring config places the partition differently; this is its epoch.
    Epoch(Epoch),
    /// It is not a home of the partition.
    NotReplica,
    /// Its queues are full.
    Busy,
    /// It has promised this higher ballot.
    Fenced(Ballot),
}

/// All home replicas, however many there are when a write is ordered: in a ring that grows there may be more than when it
/// was asked for.
pub const COPIES_ALL: u8 = u8::MAX;

/// [`Request::Write`].
#[derive(Clone, PartialEq, Debug)]
pub struct WriteRequest {
    /// The sender's ring config.
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// What to do to it.
    pub mutation: Mutation,
    /// How many home replicas must hold the result, or [`COPIES_ALL`]; the leader raises it to a majority.
    pub copies: u8,
    /// Take the partition over even if another home holds its ballot: the sender cannot reach that one.
    pub takeover: bool,
    /// To be ordered in a term above this one only: an earlier attempt may have been ordered up to it.
    pub above: Ballot,
    /// To be ordered in a term up to this one only: a later attempt goes above it, so that this one comes to nothing when
    /// it arrives after that.
    pub upto: Ballot,
    /// How long, in milliseconds, the sender will wait: the leader gives up then.
    pub timeout_ms: u32,
    /// Whether it is for an export or a replay. The leader then restores no evicted copy, which would evict other items.
    pub is_background: bool,
}

/// The answer to a [`WriteRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum WriteReply {
    /// Ordered, and held by as many homes as asked.
    Done(MutationOutcome),
    /// Nothing was done: ask this home, which holds the ballot.
    Redirect(Slot),
    /// Ordered in a term that ended before enough homes held it: ask this home, which holds the ballot, to do it again. It
    /// may find that it is done.
    Deposed(Slot),
    /// Nothing was done.
    Refused(Refusal),
    /// Perhaps done: so many homes are known to hold it, of so many needed.
    InDoubt {
        /// Acknowledgements that came.
        acknowledged: u8,
        /// Acknowledgements needed.
        needed: u8,
    },
}

/// [`Request::Replicate`].
#[derive(Clone, PartialEq, Debug)]
pub struct Replicate {
    /// The sender's ring config.
    pub epoch: Epoch,
    /// The term that must not be over at the receiver. `None`: keep by version alone (level `one`).
    pub fence: Option<Ballot>,
    /// The key.
    pub key: Key,
    /// What to keep. `None`: only say whether the term still stands (for answers that change nothing).
    pub entry: Option<Entry>,
    /// Set if the entry is not a new write.
    pub resend: Option<Resend>,
}

/// A [`Replicate`] whose key and value lie elsewhere: in the bytes that it came in, or where they are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicateRef<'a> {
    /// The sender's ring config.
    pub epoch: Epoch,
    /// As [`Replicate::fence`].
    pub fence: Option<Ballot>,
    /// The key.
    pub key: KeyRef<'a>,
    /// As [`Replicate::entry`].
    pub entry: Option<EntryRef<'a>>,
    /// As [`Replicate::resend`].
    pub resend: Option<Resend>,
}

impl ReplicateRef<'_> {
    /// To be kept: key and value are copied, unless the value need not be.
    pub fn to_replicate(&self) -> Replicate {
        let entry = self.entry.as_ref().map(EntryRef::to_entry);
        Replicate { epoch: self.epoch, fence: self.fence, key: self.key.to_key(), entry, resend: self.resend }
    }
}

impl<'a> From<&'a Replicate> for ReplicateRef<'a> {
    fn from(replicate: &'a Replicate) -> Self {
        let Replicate { epoch, fence, key, entry, resend } = replicate;
        Self {
            epoch: *epoch,
            fence: *fence,
            key: key.into(),
            entry: entry.as_ref().map(EntryRef::from),
            resend: *resend,
        }
    }
}

/// The answer to a [`Replicate`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acknowledgement {
    /// It, or something newer, is held.
    Held {
        /// Whether the home's copy of the partition is complete, so that it counts in the current home set.
        synced: bool,
    },
    /// The home has promised this higher ballot; nothing was kept.
    Fenced(Ballot),
    /// The home's config places the partition differently, or it is no home.
    Refused(Refusal),
}

/// Rare requests, in bincode.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ControlRequest {
    /// Are you there, and how are you? Answered by [`ControlReply::Pong`].
    Ping(NodeStatus),
    /// Will you follow me in these terms? Answered by [`ControlReply::Promises`], in the same order; at most
    /// [`crate::limits::PREPARE_PARTITIONS_MAX`].
    Prepare {
        /// The sender's ring config.
        epoch: Epoch,
        /// Partition and the ballot asked for.
        proposals: Vec<(Partition, Ballot)>,
    },
    /// First round of flush_all: the highest stamp you have made or seen. Answered by [`ControlReply::FlushStamp`].
    FlushProbe,
    /// Second round of flush_all. Answered by [`ControlReply::Done`].
    FlushCommit(FlushState),
    /// Membership of the ring: see `ring_message`. Answered by [`ControlReply::Done`] at once; what follows from it comes
    /// as requests of its own.
    Ring {
        /// Who says it.
        from: NodeName,
        /// What.
        message: crate::ring_message::RingMessage,
    },
    /// What have you counted? Answered by [`ControlReply::Stats`].
    Stats,
}

/// Rare replies, in bincode.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ControlReply {
    /// To [`ControlRequest::Ping`].
    Pong(NodeStatus),
    /// To [`ControlRequest::Prepare`].
    Promises(Vec<PromiseReply>),
    /// To [`ControlRequest::FlushProbe`].
    FlushStamp(Stamp),
    /// Done, or taken note of.
    Done,
    /// Cannot be done.
    Refused(Refusal),
    /// To [`ControlRequest::Stats`]: names and counts; at most [`crate::limits::STATS_MAX`].
    Stats(Vec<(String, u64)>),
    /// No reply yet, and not the last word to this request: what it takes is large and moves. Only where items above
    /// [`crate::limits::FRAME_BYTES_MAX`] are allowed.
    Working,
    /// To [`RecoveryRequest::LastStop`].
    LastStop(Box<LastStop>),
}

/// One partition's answer to a prepare.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PromiseReply {
    /// Lower ballots are refused from now on.
    Promised {
        /// Whether the home's copy is complete, so that its promise counts in the current home set.
        synced: bool,
        /// Digest of what it holds at this moment: equal digests spare the new leader its first look at each key.
        digest: u64,
        /// The highest stamp it has made or seen: the new leader's clock goes above it.
        stamp: Stamp,
    },
    /// It has promised this higher (or equal, not the sender's) ballot.
    Rejected(Ballot),
    /// It cannot say.
    Refused(Refusal),
}

/// What a node tells of itself in pings.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Who.
    pub name: NodeName,
    /// Its start: the wall clock's milliseconds then. A higher one at the same name is a later life.
    pub generation: u64,
    /// Its ring config.
    pub epoch: Epoch,
    /// Thousandths of its partitions whose copies are complete.
    pub synced_permille: u16,
    /// The time it goes by, when this was sent.
    pub now: UnixMillis,
    /// Whether that is the cluster's time. Until a node that starts has heard others' clocks it is just its own.
    pub is_cluster_time: bool,
    /// What its own wall clock showed then. Told only in pongs, and to nodes that know
    /// [`MILLISECONDS`](crate::frame::MILLISECONDS).
    #[serde(skip)]
    pub wall: Option<UnixMillis>,
    /// The digest of its table of prefix flushes. Told only in pongs, and between nodes that know
    /// [`PREFIX_FLUSHES`](crate::frame::PREFIX_FLUSHES).
    #[serde(skip)]
    pub prefix_digest: Option<u64>,
    /// Its flush state.
    pub flush: FlushState,
}
