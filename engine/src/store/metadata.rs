//! The metadata of items, for dumps and for watchers of evictions.

use bytes::Bytes;
use memring_protocol::entry::{Expiry, ItemMarks};

use super::classes::{class_of, item_size};

/// The most evicted items that a shard buffers: about 40 KB. That is more than one write evicts, and the buffer is
/// drained after each loop iteration.
const EVICTIONS_MAX: usize = 128;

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

/// Evictions that have not been reported yet.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Evictions {
    /// The items, in the order in which each shard dropped them.
    pub items: Vec<ItemMetadata>,
    /// How many more were evicted than the buffer holds.
    pub missed: u64,
}

impl Evictions {
    /// Records an evicted item. Tombstones are passed as `None` and ignored.
    pub(super) fn record(&mut self, listing: Option<ItemMetadata>) {
        let Some(listing) = listing else { return };
        if self.items.len() < EVICTIONS_MAX {
            self.items.push(listing);
        } else {
            self.missed += 1;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.missed == 0
    }
}
