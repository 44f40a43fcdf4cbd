//! Requests that spare values a journey: nodes with disks make them.
//!
//! A node of an earlier release refuses each, and is then asked in the older way. Must not know where values are.

use serde::{Deserialize, Serialize};

use super::FetchRequest;
use crate::entry::Expiry;
use crate::key::Key;
use crate::ring::Epoch;
use crate::version::Version;

/// [`super::Request::Refetch`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefetchRequest {
    /// What is wanted.
    pub fetch: FetchRequest,
    /// Token and version of entries whose values the sender has, in order; at most [`crate::limits::KNOWN_ENTRIES_MAX`].
    /// These come with empty values.
    pub known: Vec<(u64, Version)>,
    /// The list leaves out this token and the rest of its partition: the page is to end before it.
    pub until: Option<u64>,
}

/// [`super::Request::Touch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TouchRequest {
    /// The sender's ring config.
    pub epoch: Epoch,
    /// The key.
    pub key: Key,
    /// The version that was touched. A home without it refuses, and is sent the whole entry.
    pub from: Version,
    /// The new version. Its term must not be over at the receiver.
    pub to: Version,
    /// When the item ends now.
    pub expiry: Expiry,
}
