//! The messages about prefix flushes, and the removal of such fields for peers of earlier releases.
//!
//! A prefix flush invalidates the keys with a prefix that were written up to a stamp (a logical time). Each node keeps
//! a table of these flushes, and one request and its reply merge the tables of two nodes.

use serde::{Deserialize, Serialize};

use super::{ControlReply, FetchReply, Message, NodeStatus, Reply};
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
    /// The members that have answered a ping of the node, and whether each supports prefix flushes.
    pub support: Vec<(Slot, bool)>,
}

impl Message {
    /// The message for a peer without [`PREFIX_FLUSHES`](crate::frame::PREFIX_FLUSHES), if that differs from this one.
    #[cold]
    pub fn without_prefix_fields(&self) -> Option<Self> {
        match self {
            Self::Reply(id, Reply::Control(ControlReply::Pong(status))) if status.prefix_digest.is_some() => {
                let status = NodeStatus { prefix_digest: None, ..status.clone() };
                Some(Self::Reply(*id, Reply::Control(ControlReply::Pong(status))))
            }
            Self::Reply(id, Reply::Fetch(page)) if page.prefixes.is_some() => {
                Some(Self::Reply(*id, Reply::Fetch(FetchReply { prefixes: None, ..page.clone() })))
            }
            Self::Request(..) | Self::Reply(..) => None,
        }
    }
}
