//! The parts of messages that concern witness records: items of which a replica has kept all but the value.
//!
//! Earlier releases have no such records. To them an item with a witness record is reported as evicted.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::entry::{Body, Entry};
use crate::key::Key;
use crate::version::Version;

/// Marks an entry of a [`super::FetchReply`] as a witness record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WitnessedValue {
    /// The token of the entry's key.
    pub token: u64,
    /// The length of the value, which the entry lacks.
    pub value_len: u32,
}

impl WitnessedValue {
    /// Returns the mark of an entry in a list that is sorted by token, if the entry is a witness record.
    pub fn find(sorted: &[Self], key: &Key, entry: &Entry) -> Option<Self> {
        let index = sorted.binary_search_by_key(&key.digest().token().0, |witnessed| witnessed.token).ok()?;
        matches!(&entry.body, Body::Item(item) if item.value.is_empty()).then_some(sorted[index])
    }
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
