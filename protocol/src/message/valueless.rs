//! Requests that avoid transferring values. Nodes that keep values on disk send them.
//!
//! A refetch copies partitions like a fetch, but leaves out the values that the sender has. A touch replicates a new
//! expiry without the item's value.

use serde::{Deserialize, Serialize};

use super::FetchRequest;
use crate::entry::Expiry;
use crate::key::Key;
use crate::ring::Epoch;
use crate::version::Version;

/// The body of [`super::Request::Refetch`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefetchRequest {
    /// The partitions to send.
    pub fetch: FetchRequest,
    /// The key hash (token) and version of each entry whose value the sender has, in order; at most
    /// [`crate::limits::KNOWN_ENTRIES_MAX`]. The reply has these entries with empty values.
    pub known: Vec<(u64, Version)>,
    /// The list leaves out this token and the rest of its partition: the page is to end before it.
    pub until: Option<u64>,
}

/// The body of [`super::Request::Touch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TouchRequest {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// The version that was touched. A replica without it refuses, and is sent the complete entry.
    pub from: Version,
    /// The new version. The receiver refuses it if it knows of a later leader than the one that made it.
    pub to: Version,
    /// The item's new expiry.
    pub expiry: Expiry,
}
