//! The metadata of items, for dumps and for watchers of evictions.

use bytes::Bytes;
use memring_protocol::entry::{Expiry, ItemMarks};

use super::size_class::{class_of, item_size};

/// An item's key and metadata, without its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ItemMetadata {
    /// Its key, 1 to 250 bytes.
    pub key: Bytes,
    /// When it expires.
    pub expiry: Expiry,
    /// When this copy was last read by a client or stored, in unix seconds.
    pub accessed_s: u32,
    /// Its cas token.
    pub cas: u64,
    /// Whether a client has read this copy since it was stored.
    pub fetched: bool,
    /// The client's flags.
    pub flags: u32,
    /// The marks that meta commands set on it.
    pub marks: ItemMarks,
    /// Bytes of its value.
    pub value_bytes: usize,
}

impl ItemMetadata {
    /// Returns its size in bytes, as `stats` reports it.
    pub fn size(&self) -> usize {
        item_size(self.key.len(), self.value_bytes)
    }

    /// Its size class.
    pub fn class(&self) -> u32 {
        class_of(self.size())
    }
}

/// Why a key has no live item.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MissReason {
    /// It was never stored, was deleted, or was already reclaimed.
    #[default]
    Absent,
    /// It has expired and is not reclaimed yet.
    Expired,
    /// It was flushed and is not reclaimed yet.
    Flushed,
}
