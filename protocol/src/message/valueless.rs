//! Requests that avoid transferring values. Nodes with disks send them.
//!
//! A node of an earlier release refuses them, and is then sent the older request.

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
    /// Token and version of entries whose values the sender has, in order; at most [`crate::limits::KNOWN_ENTRIES_MAX`].
    /// These come with empty values.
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
    /// The new version. Its term must not be over at the receiver.
    pub to: Version,
    /// The item's new expiry.
    pub expiry: Expiry,
}
