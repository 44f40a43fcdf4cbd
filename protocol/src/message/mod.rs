//! The messages that nodes exchange over a link, as plain values. `frame` and `codec` encode them.
//!
//! A link is one TCP connection from a worker, or the control thread, of one node to another node. The side that
//! dialled sends requests, and the other side replies. On a two-way link, both sides do both.
//!
//! Keys hash into partitions, and the ring config, numbered by its *epoch*, assigns each partition to some replicas.
//! The node that a client talks to, the *coordinator*, sends a write to the replica that is the partition's *leader*. A
//! leader leads for a *term*, numbered by a *ballot*. It starts the term by having a majority of the replicas *promise*
//! to refuse lower ballots, which *fences* out earlier leaders. It gives each *entry* (an item, or the tombstone of a
//! deleted one) a *version*: its ballot and a *stamp*, a reading of its logical clock. A `Slot` is a member's number.

mod anti_entropy;
mod compare;
mod eviction;
mod feed;
mod fetch;
mod mutation;
mod prefixes;
mod recovery;
mod valueless;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::anti_entropy::{
    AntiEntropyQuery, AntiEntropyReply, AntiEntropyRequest, AntiEntropyResult, CopyDifference, CopyDigest, VersionList,
    Watermark,
};
pub use self::compare::{CompareRequest, KeyVersion, KeyVersions};
pub use self::eviction::{HandedValue, Resend};
pub use self::feed::FlushNotice;
pub use self::fetch::{FetchRange, FetchReply, FetchRequest, FetchedPartition, PartitionState};
pub use self::mutation::{
    ArithmeticMutation, ArithmeticResult, ArithmeticStep, GetMutation, Invalidate, ItemResult, Mutation,
    MutationOutcome, NewValue, RemoveMutation, StoreMutation,
};
pub use self::prefixes::{PrefixReply, PrefixRequest};
pub use self::recovery::{
    Delta, DeltaQuery, DeltaRequest, DeltaResult, HeldEntries, LastStop, Provenance, RecoveryRequest,
};
pub use self::valueless::{RefetchRequest, TouchRequest};
pub use crate::entry::StoreMode;

use crate::entry::{AccessInfo, Entry, EntryRef, UnixMillis};
use crate::estimate::EstimateMessage;
use crate::flush::FlushState;
use crate::key::{Key, KeyRef, Partition};
use crate::key_report::KeyReport;
use crate::popularity::PopularItems;
use crate::ring::{Epoch, NodeName};
use crate::version::{Ballot, EvictionMark, Slot, Stamp, Version};

/// Pairs a reply with its request. It is unique on the requesting node and opaque to the peer. Acknowledgements are
/// encoded compactly if the upper 44 bits of consecutive ids increase and the lower 20 stay close together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// A request or a reply on a link.
#[derive(Clone, PartialEq, Debug)]
pub enum Message {
    /// Sent by the side that dialled. It gets exactly one reply, unless the link closes.
    Request(RequestId, Request),
    /// Sent to the side that dialled.
    Reply(RequestId, Reply),
}

/// A request to a peer. Those that depend on placement carry the epoch of the sender's ring config.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Reads the receiver's copies of some keys.
    Read(ReadRequest),
    /// Checks whether the receiver holds the same versions of some keys.
    Compare(CompareRequest),
    /// A write that a coordinator sends to the leader, which orders it.
    Write(WriteRequest),
    /// Stores an entry. Sent by a leader to the other replicas, by hint replay, and by read repair.
    Replicate(Replicate),
    /// A recovering or joining replica requests the entries of some partitions.
    Fetch(FetchRequest),
    /// Like a fetch, but without the values that the sender already has. The reply is a fetch reply.
    Refetch(Box<RefetchRequest>),
    /// Requests the entries that a recovering replica lacks.
    Recovery(Box<RecoveryRequest>),
    /// Changes an item's expiry. Sent by a leader whose value is on disk. The reply is an acknowledgement.
    Touch(Box<TouchRequest>),
    /// Finds the differences between the sender's and the receiver's copies.
    AntiEntropy(AntiEntropyRequest),
    /// Names items that clients read on the sender, so that the receiver keeps them. Answered by
    /// [`ControlReply::Done`].
    Popular(PopularItems),
    /// Values that only the sender holds, which is about to stop. The receiver takes those for which it has a witness
    /// record of the same version. At most [`crate::limits::HANDED_VALUES_MAX`]. Answered by [`ControlReply::Done`], or
    /// refused if the receiver has no such records at all.
    Values(Vec<HandedValue>),
    /// Samples for the estimate of the hit ratio, or that estimate. Answered by [`ControlReply::Done`].
    Estimate(Box<EstimateMessage>),
    /// Requests a report on a key, and changes nothing.
    Explain(Key),
    /// Merges the sender's prefix flushes, and requests the receiver's.
    Prefixes(Box<PrefixRequest>),
    /// An infrequent request, encoded with bincode.
    Control(ControlRequest),
}

/// The answer to a [`Request`] of the same name.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// One result per key, in request order.
    Read(Vec<ReadResult>),
    /// Whether the receiver holds the same versions of all keys. Also false if it cannot answer as a replica.
    Compare(bool),
    /// Like `Compare(false)`, with the indexes of the keys that the receiver does not confirm, which are at least one.
    Differences(Vec<u16>),
    /// The result of the write.
    Write(WriteReply),
    /// Whether the entry was stored.
    Replicate(Acknowledgement),
    /// A page of entries.
    Fetch(FetchReply),
    /// The differences between the copies.
    AntiEntropy(AntiEntropyReply),
    /// The node's report on the key.
    Explain(Box<KeyReport>),
    /// The node's prefix flushes.
    Prefixes(Box<PrefixReply>),
    /// An infrequent reply, encoded with bincode.
    Control(ControlReply),
}

/// Which parts of an entry a read requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReadMode {
    /// Version and value.
    Value,
    /// The version alone: a digest read (Cassandra's term).
    Digest,
    /// Version and value, after promising this ballot. A new leader queries a majority in this way for the newest entry of
    /// a key that it has not seen yet. Because of the promise, a write of an earlier term that is still in flight is
    /// refused, and cannot change the key after the answer.
    Lookup(Ballot),
}

/// The body of [`Request::Read`].
#[derive(Clone, PartialEq, Debug)]
pub struct ReadRequest {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// Which parts of each entry to return.
    pub mode: ReadMode,
    /// Whether this is a client's read, which counts as an access for eviction and for the meta flags `h` and `l`.
    pub is_access: bool,
    /// 1 to [`crate::limits::READ_KEYS_MAX`] keys.
    pub keys: Vec<Key>,
}

/// A replica's answer for one key of a read.
#[derive(Clone, PartialEq, Debug)]
pub enum ReadResult {
    /// No entry: never written, evicted, expired, or a tombstone that was already dropped.
    Absent,
    /// No entry, but the replica may have evicted or flushed a version up to this mark. Only in answer to
    /// [`ReadMode::Lookup`].
    MaybeEvicted(EvictionMark),
    /// The entry's version, in answer to a digest read.
    Digest(Version),
    /// The version of an item whose value only other replicas hold, in answer to any read.
    Witness(Version),
    /// The item or tombstone, and this copy's access information, in answer to a value read.
    Found(Entry, AccessInfo),
    /// The replica cannot answer for this key.
    Refused(Refusal),
    /// Request this key again: the reply was full, or did not wait for the disk. At least one result of a reply is not
    /// `Later`.
    Later,
}

/// Why a node does not answer as a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// Its copy of the partition is not complete yet.
    Recovering,
    /// Its ring config places the partition differently; this is its epoch.
    Epoch(Epoch),
    /// It is not a replica of the partition.
    NotReplica,
    /// It cannot answer at the moment, for example because its queues are full. The sender may try again.
    Busy,
    /// It has promised this higher ballot.
    Fenced(Ballot),
}

/// The value of [`WriteRequest::copies`] that means all replicas at the time the write is ordered. In a growing ring
/// there may be more by then than when it was sent.
pub const COPIES_ALL: u8 = u8::MAX;

/// The body of [`Request::Write`].
#[derive(Clone, PartialEq, Debug)]
pub struct WriteRequest {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The key to write.
    pub key: Key,
    /// The change to apply.
    pub mutation: Mutation,
    /// How many replicas must hold the result, or [`COPIES_ALL`]. The leader raises it to a majority.
    pub copies: u8,
    /// Whether to take the partition over even if another replica leads it, because the sender cannot reach that one.
    pub takeover: bool,
    /// The write may be ordered only in a term above this ballot, because an earlier attempt may have been ordered up
    /// to it.
    pub above: Ballot,
    /// The write may be ordered only in a term up to this ballot. A retry uses higher terms, so this attempt has no
    /// effect if it arrives after the retry.
    pub upto: Ballot,
    /// How long the sender will wait, in milliseconds. The leader gives up after that. The top two bits are flags, so
    /// read it with [`WriteRequest::timeout`].
    pub timeout_ms: u32,
    /// Whether the write is background work: an export, a replay or a mirror's delete. The leader then restores no
    /// evicted copy, because that would evict other items.
    pub is_background: bool,
    /// The sender, if it is a replica that offers to store the entry itself. The leader may then answer with
    /// [`WriteReply::Ordered`].
    pub offered_by: Option<Slot>,
}

impl WriteRequest {
    /// The bit of `timeout_ms` that asks for an item without its value.
    pub const WITHOUT_VALUE: u32 = 1 << 31;

    /// The bit of `timeout_ms` that asks a replica to redirect a set or delete at consistency level one, if another
    /// replica leads.
    pub const PREFER_LEADER: u32 = 1 << 30;

    /// The flags in `timeout_ms`.
    pub const FLAGS: u32 = Self::WITHOUT_VALUE | Self::PREFER_LEADER;

    /// How long the sender will wait.
    #[inline]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(u64::from(self.timeout_ms & !Self::FLAGS))
    }

    /// Whether the sender needs the value of an item in the reply.
    #[inline]
    pub fn wants_value(&self) -> bool {
        self.timeout_ms & Self::WITHOUT_VALUE == 0
    }

    /// Whether the request has [`WriteRequest::PREFER_LEADER`].
    #[inline]
    pub fn prefers_leader(&self) -> bool {
        self.timeout_ms & Self::PREFER_LEADER != 0
    }
}

/// The answer to a [`WriteRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum WriteReply {
    /// The write was ordered, and the requested number of replicas hold it.
    Done(MutationOutcome),
    /// The leader holds the set under this version. It is done once the sender, which has offered that, holds it too.
    Ordered(Version),
    /// Nothing was done. Send the write to this replica, which holds the ballot.
    Redirect(Slot),
    /// The write was ordered, but the term ended before enough replicas held it. Retry at this replica, which holds the
    /// ballot and may find the write already applied.
    Deposed(Slot),
    /// Nothing was done.
    Refused(Refusal),
    /// The write may or may not take effect: too few replicas acknowledged it.
    InDoubt {
        /// The number of acknowledgements received.
        acknowledged: u8,
        /// Acknowledgements needed.
        needed: u8,
    },
}

/// The body of [`Request::Replicate`].
#[derive(Clone, PartialEq, Debug)]
pub struct Replicate {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The sender's ballot. The receiver refuses the entry if it has promised a higher one. With `None` (level `one`),
    /// only versions are compared.
    pub fence: Option<Ballot>,
    /// The key.
    pub key: Key,
    /// The entry to store. With `None`, the receiver only checks `fence`: a leader whose write changes nothing must
    /// still learn that it has not been replaced.
    pub entry: Option<Entry>,
    /// Set if the entry is not a new write.
    pub resend: Option<Resend>,
}

/// A [`Replicate`] that borrows its key and value from a receive buffer or from the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicateRef<'a> {
    /// The epoch of the sender's ring config.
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
    /// Converts to an owned request. The key is copied, and so is the value unless it is reference-counted.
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
    /// The replica holds this entry or a newer one.
    Held {
        /// Whether the replica's copy of the partition is complete, so that it counts in the current replica set.
        synced: bool,
    },
    /// The replica has promised this higher ballot, and stored nothing.
    Fenced(Ballot),
    /// The node's ring config places the partition differently, or the node is not a replica.
    Refused(Refusal),
}

/// Infrequent requests, encoded with bincode.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ControlRequest {
    /// Checks liveness and exchanges status. Answered by [`ControlReply::Pong`].
    Ping(NodeStatus),
    /// Requests promises for these ballots, at most [`crate::limits::PREPARE_PARTITIONS_MAX`]. Answered by
    /// [`ControlReply::Promises`], in the same order.
    Prepare {
        /// The epoch of the sender's ring config.
        epoch: Epoch,
        /// The proposed ballot for each partition.
        proposals: Vec<(Partition, Ballot)>,
    },
    /// First round of flush_all: requests the receiver's highest stamp. Answered by [`ControlReply::FlushStamp`].
    FlushProbe,
    /// Second round of flush_all: invalidates all entries up to the highest stamp. Answered by [`ControlReply::Done`].
    FlushCommit(FlushState),
    /// A message about ring membership (see `ring_message`). Answered at once by [`ControlReply::Done`]; any real
    /// response is a separate request.
    Ring {
        /// The sender.
        from: NodeName,
        /// The message.
        message: crate::ring_message::RingMessage,
    },
    /// Requests the receiver's counters. Answered by [`ControlReply::Stats`].
    Stats,
}

/// Infrequent replies, encoded with bincode.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ControlReply {
    /// To [`ControlRequest::Ping`].
    Pong(NodeStatus),
    /// To [`ControlRequest::Prepare`].
    Promises(Vec<PromiseReply>),
    /// To [`ControlRequest::FlushProbe`].
    FlushStamp(Stamp),
    /// The request was carried out or recorded.
    Done,
    /// The request was refused.
    Refused(Refusal),
    /// To [`ControlRequest::Stats`]: names and counts; at most [`crate::limits::STATS_MAX`].
    Stats(Vec<(String, u64)>),
    /// An interim reply: a large transfer for this request is making progress, and the final reply follows.
    Working,
}

/// One partition's answer to a prepare.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PromiseReply {
    /// Lower ballots are refused from now on.
    Promised {
        /// Whether the replica's copy is complete, so that its promise counts in the current replica set.
        synced: bool,
        /// A hash of the replica's copy. If it equals the new leader's, the leader need not look up each key.
        digest: u64,
        /// The highest stamp that the replica has issued or seen. The new leader's clock advances past it.
        stamp: Stamp,
    },
    /// The replica has promised this ballot, which is higher, or equal but not the sender's.
    Rejected(Ballot),
    /// The node cannot answer for this partition.
    Refused(Refusal),
}

/// The status that a node reports in pings and pongs.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node's name.
    pub name: NodeName,
    /// The node's start time, in wall-clock milliseconds. A higher generation with the same name is a later process.
    pub generation: u64,
    /// The epoch of its ring config.
    pub epoch: Epoch,
    /// Thousandths of its partitions whose copies are complete.
    pub synced_permille: u16,
    /// The node's current time when it sent this.
    pub now: UnixMillis,
    /// Whether `now` is cluster time. A starting node uses its own clock until it has heard from others.
    pub is_cluster_time: bool,
    /// The node's wall clock at the same moment. Sent only in pongs.
    #[serde(skip)]
    pub wall: Option<UnixMillis>,
    /// The digest of its table of prefix flushes. Sent only in pongs.
    #[serde(skip)]
    pub prefix_digest: Option<u64>,
    /// In a ping, the receiver's last answer. In a pong, the latest time that the receiver's pings have named.
    #[serde(skip)]
    pub last_answer: Option<LastAnswer>,
    /// Its flush state.
    pub flush: FlushState,
}

/// When a process has last had an answer to its pings from one peer. By this it notices that it was reverted to a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LastAnswer {
    /// The generation of the process that the message is meant for.
    pub generation: u64,
    /// The monotonic time of the process that pings, in microseconds.
    pub at: u64,
}
