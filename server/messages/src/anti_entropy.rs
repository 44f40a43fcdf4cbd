//! The queries with which two replicas of a partition compare their copies.

use memring_protocol::key::Partition;
use memring_protocol::message::VersionList;
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Slot, Stamp, Version};

/// The body of [`Request::AntiEntropy`](crate::Request::AntiEntropy).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AntiEntropyRequest {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The sender, which is a replica of every partition in the query.
    pub sender: Slot,
    /// The highest stamp that the sender has issued or seen.
    pub latest: Stamp,
    /// What to compare.
    pub query: AntiEntropyQuery,
}

/// One step of a comparison. [`memring_protocol::limits`] has the longest lists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AntiEntropyQuery {
    /// Requests one digest for each element.
    Digests(Vec<DigestQuery>),
    /// Requests the digests of these partitions' buckets.
    Buckets(Vec<Partition>),
    /// Compares entry by entry.
    Lists(Vec<VersionList>),
    /// Makes the receiver compare these partitions with the sender.
    Start(Vec<Partition>),
    /// Asks which of these copies are complete. Answered like `Lists`, with a refusal for each of the others.
    CompleteCopies(Vec<Partition>),
    /// The tokens and versions of items that their keeper has evicted. The receiver may drop their witness records.
    EvictionNotices(Vec<(u64, Version)>),
}

/// Requests a digest of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DigestQuery {
    /// The partition.
    pub partition: Partition,
    /// The stamp up to which the two replicas are known to agree.
    pub upto: Stamp,
    /// What the digest covers.
    pub kind: DigestKind,
}

/// What a digest covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DigestKind {
    /// The entries that the copy holds.
    Contents,
    /// All entries that it has ever stored. This query follows the one for the same partition's contents.
    History,
}
