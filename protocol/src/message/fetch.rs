//! The messages by which a new or restarted replica copies partitions from another replica, one page at a time.
//!
//! Besides the entries, it takes over what it needs to judge later writes: the highest ballot (leader's term) that the
//! source has promised to respect, what the source has evicted, and the flushes. A stamp is a write's logical time.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Delta, Refusal};
use crate::entry::Entry;
use crate::flush::FlushState;
use crate::key::{Key, Partition};
use crate::popularity::PopularItems;
use crate::prefix_flush::PrefixTable;
use crate::ring::Epoch;
use crate::version::{Ballot, EvictionMark, Stamp};
use crate::witness::WitnessedValue;

/// The body of [`super::Request::Fetch`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The partitions to send, each with a cursor. At most [`crate::limits::FETCH_PARTITIONS_MAX`].
    pub ranges: Vec<FetchRange>,
}

/// One partition of a fetch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchRange {
    /// The partition to send.
    pub partition: Partition,
    /// The digest of the sender's copy. If the receiver's is equal, there is nothing to send.
    pub digest: u64,
    /// Where to resume: the previous page's [`FetchedPartition::cursor`], or 0 at first.
    pub cursor: u64,
}

/// One page in answer to a [`FetchRequest`]. Its size is limited, so it may cover fewer partitions than requested.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchReply {
    /// The partitions that this page covers, in request order.
    pub partitions: Vec<FetchedPartition>,
    /// Their entries, tombstones included.
    pub entries: Vec<(Key, Entry)>,
    /// The flushes of all keys that the answering node knows.
    pub flush: FlushState,
    /// The popularity of those entries that clients read.
    pub popular: PopularItems,
    /// Those entries that are witness records, in any order. Their keys may be [placeholders](crate::witness).
    pub witnesses: Vec<WitnessedValue>,
    /// The prefix flushes of the answering node, if there ever was one.
    pub prefixes: Option<Arc<PrefixTable>>,
    /// Only in the answer to a [`super::DeltaRequest`].
    pub delta: Option<Box<Delta>>,
}

/// How much of one partition a page covered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchedPartition {
    /// The partition.
    pub partition: Partition,
    /// The partition's metadata, or why the node refuses to send it.
    pub state: Result<PartitionState, Refusal>,
    /// Where to resume, or `None` if the partition is complete.
    pub cursor: Option<u64>,
}

/// The metadata that is sent with a partition's entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionState {
    /// The highest ballot this replica has promised or seen.
    pub promised: Ballot,
    /// Digest of the entries it holds.
    pub digest: u64,
    /// Tombstones (records of deletions) up to this stamp were dropped before all replicas were known to have them. A
    /// replica that was down may still hold the deleted items, so it must not trust its entries from before this reply.
    pub dropped: Stamp,
    /// What this replica has evicted from the partition.
    #[serde(skip)]
    pub eviction_mark: EvictionMark,
}
