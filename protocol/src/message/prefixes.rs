//! The messages about prefix flushes.
//!
//! A prefix flush invalidates the keys with a prefix that were written up to a stamp (a logical time). Each node keeps
//! a table of these flushes, and one request and its reply merge the tables of two nodes.

use serde::{Deserialize, Serialize};

use crate::flush::FlushState;
use crate::prefix_flush::PrefixTable;
use crate::version::{Slot, Stamp};

/// The body of [`super::Request::Prefixes`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrefixRequest {
    /// Flushes to merge: the sender's whole table, a new flush, or none.
    pub table: PrefixTable,
    /// The digest of the sender's whole table.
    pub digest: u64,
}

/// The answer to a [`PrefixRequest`], after its table was merged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrefixReply {
    /// The answering node's table. It is sent empty if its digest equals the one in the request.
    pub table: PrefixTable,
    /// The node's flushes of all keys. The table leaves out the prefix flushes that these cover.
    pub flush: FlushState,
    /// The highest stamp that the node has made or seen.
    pub latest: Stamp,
    /// Every member with `true`. Release 0.6.0 refuses a prefix flush if a member that is down is not listed so.
    pub support: Vec<(Slot, bool)>,
}
