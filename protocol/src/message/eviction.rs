//! The eviction-related parts of messages.
//!
//! A replica's eviction mark bounds the versions that it has evicted from a partition, so that others can tell
//! "evicted" from "never stored". An item's popularity says how much it is read, so that a new copy is not evicted as
//! unread.

use bytes::Bytes;

use super::FetchReply;
use crate::key::Key;
use crate::popularity::Popularity;
use crate::version::{EvictionMark, Stamp, Version};

/// Why an entry is sent that is not a new write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resend {
    /// The leader restores copies. At this stamp the entry was the newest of its key.
    Restore(Stamp),
    /// The receiver missed the write earlier, and no client waits for the entry. Sent by hint replay and by repair.
    Replay(Popularity),
}

/// An element of [`super::Request::Values`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HandedValue {
    /// The item's key.
    pub key: Key,
    /// The item's version.
    pub version: Version,
    /// The item's value.
    pub value: Bytes,
}

impl FetchReply {
    pub(crate) fn has_eviction_fields(&self) -> bool {
        let mut states = self.partitions.iter().filter_map(|fetched| fetched.state.ok());
        !self.popular.is_empty()
            || !self.witnesses.is_empty()
            || states.any(|state| state.eviction_mark != EvictionMark::NONE)
    }
}
