//! The messages by which a replica copies partitions from another.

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

/// [`super::Request::Fetch`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The sender's ring config.
    pub epoch: Epoch,
    /// Partitions, each from a place on; at most [`crate::limits::FETCH_PARTITIONS_MAX`].
    pub ranges: Vec<FetchRange>,
}

/// One partition of a fetch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchRange {
    /// Which.
    pub partition: Partition,
    /// The digest of what the sender holds of it; when equal there is nothing to send.
    pub digest: u64,
    /// Where to go on: [`FetchedPartition::cursor`] of the page before, 0 at first.
    pub cursor: u64,
}

/// The answer to a [`FetchRequest`]: bounded in bytes, so it may cover fewer partitions than asked.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchReply {
    /// What was covered, in the order asked.
    pub partitions: Vec<FetchedPartition>,
    /// Their entries, tombstones included.
    pub entries: Vec<(Key, Entry)>,
    /// The flush floor of the answering node.
    pub flush: FlushState,
    /// Those of the entries that are read.
    pub popular: PopularItems,
    /// The prefix flushes of the answering node, if any is pending.
    pub prefixes: Option<Arc<PrefixTable>>,
    /// Only in the answer to a [`super::DeltaRequest`].
    pub delta: Option<Box<Delta>>,
}

/// How much of one partition a page covered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FetchedPartition {
    /// Which.
    pub partition: Partition,
    /// Whether it can be given, and if so, what goes with it.
    pub state: Result<PartitionState, Refusal>,
    /// Where to go on; `None` when the partition is complete.
    pub cursor: Option<u64>,
}

/// What goes with a partition beside its entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionState {
    /// The highest ballot this home has promised or seen.
    pub promised: Ballot,
    /// Digest of the entries it holds.
    pub digest: u64,
    /// Tombstones up to this stamp have gone here before all homes were known to have them: who was away must not count with
    /// anything older than this answer.
    pub dropped: Stamp,
    /// What this replica has evicted from the partition.
    #[serde(skip)]
    pub eviction_mark: EvictionMark,
}
