//! The messages by which a new or restarted replica copies partitions from another replica, one page at a time.
//!
//! The replica that asks is the *requester*, and the one that answers is the *source*. Besides the entries, the
//! requester copies the state that it needs to accept or refuse later writes: the highest ballot (leader's term) that
//! the source has promised to respect, the source's eviction marks, and its flushes. A stamp is a write's logical time.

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
    /// The epoch of the requester's ring config.
    pub epoch: Epoch,
    /// The partitions to send, each with a cursor. At most [`crate::limits::FETCH_PARTITIONS_MAX`].
    pub ranges: Vec<FetchRange>,
}

/// One partition of a fetch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchRange {
    /// The partition to send.
    pub partition: Partition,
    /// The digest of the requester's copy. If the source's digest is equal, there is nothing to send.
    pub digest: u64,
    /// Where to resume: the previous page's [`FetchedPartition::cursor`], or 0 at first.
    pub cursor: u64,
}

/// One page in answer to a [`FetchRequest`]. Its size is limited, so it may cover fewer partitions than requested.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchReply {
    /// The partitions that this page covers, in request order.
    pub partitions: Vec<FetchedPartition>,
    /// The entries of those partitions, including tombstones.
    pub entries: Vec<(Key, Entry)>,
    /// The flushes of the whole cache, as opposed to those of a prefix, that the source knows of.
    pub flush: FlushState,
    /// The popularity of those entries that clients read.
    pub popular: PopularItems,
    /// Identifies the entries that are witness records, in any order. Their keys may be [placeholders](crate::witness).
    pub witnesses: Vec<WitnessedValue>,
    /// The source's prefix flushes, or `None` if there has never been a prefix flush.
    pub prefixes: Option<Arc<PrefixTable>>,
    /// This is set only in the answer to a [`super::DeltaRequest`].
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
    /// The highest ballot that the source has promised or seen.
    pub promised: Ballot,
    /// The digest of the entries that the source holds.
    pub digest: u64,
    /// Tombstones (records of deletions) up to this stamp were dropped before all replicas were known to have them. A
    /// replica that was down may still hold the deleted items, so it must not trust its entries from before this reply.
    pub dropped: Stamp,
    /// A bound on the versions that the source has evicted from the partition.
    #[serde(skip)]
    pub eviction_mark: EvictionMark,
}
