//! Items as they are listed: what is told of them, without their values.

use bytes::Bytes;
use memring_protocol::entry::{Expiry, ItemMarks};

use super::classes::{class_of, item_size};

/// Evicted items that a shard keeps until they are taken: some 40 KB. More than a write drops, and they are taken after
/// each turn.
const EVICTIONS_MAX: usize = 128;

/// An item but for its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ItemMetadata {
    /// Its key, 1 to 250 bytes.
    pub key: Bytes,
    /// When it ends.
    pub expiry: Expiry,
    /// When this copy was last read by a client or stored, in unix seconds.
    pub accessed_s: u32,
    /// Its cas token.
    pub cas: u64,
    /// Whether a client has read this copy since it was stored.
    pub fetched: bool,
    /// The client's flags.
    pub flags: u32,
    /// What meta commands noted on it.
    pub marks: ItemMarks,
    /// Bytes of its value.
    pub value_bytes: usize,
}

/// Why an item is not there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MissReason {
    /// It never was, was deleted, or went long ago.
    #[default]
    Absent,
    /// Its time is over, and nobody has met it since.
    Expired,
    /// It was flushed, and nobody has met it since.
    Flushed,
}

impl ItemMetadata {
    /// Its bytes as `stats` tells them.
    pub fn size(&self) -> usize {
        item_size(self.key.len(), self.value_bytes)
    }

    /// Its size class.
    pub fn class(&self) -> u32 {
        class_of(self.size())
    }
}

/// What was evicted and has not been told yet.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Evictions {
    /// The items, in the order in which each shard dropped them.
    pub items: Vec<ItemMetadata>,
    /// How many more there were than are kept.
    pub missed: u64,
}

impl Evictions {
    /// Notes an item; tombstones are `None`, and are nobody's business.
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
