//! The metadata of items, for dumps and for watchers of evictions.

use bytes::Bytes;
use memring_protocol::entry::{Expiry, ItemMarks};

use crate::store::stats::{class_of, item_size};
use crate::store::sync::{AtomicBool, Ordering};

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
    pub(crate) fn record(&mut self, listing: Option<ItemMetadata>) {
        let Some(listing) = listing else { return };
        if self.items.len() < EVICTIONS_MAX {
            self.items.push(listing);
        } else {
            self.missed += 1;
        }
    }
}

/// Whether a store records evictions for a watcher, and whether any shard has some to report.
pub(crate) struct EvictionWatch {
    is_enabled: AtomicBool,
    has_evictions: AtomicBool,
}

impl EvictionWatch {
    pub(crate) fn new() -> Self {
        Self { is_enabled: AtomicBool::new(false), has_evictions: AtomicBool::new(false) }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Starts or stops recording. Stopping sets the flag, so that the caller drains all shards.
    pub(crate) fn set_enabled(&self, enabled: bool) {
        self.is_enabled.store(enabled, Ordering::Relaxed);
        if !enabled {
            self.has_evictions.store(true, Ordering::Relaxed);
        }
    }

    /// Sets the flag if a shard has recorded evictions. Call it under the shard's lock, so that none goes unflagged.
    #[inline]
    pub(crate) fn flag(&self, evictions: &Evictions) {
        if !evictions.items.is_empty() || evictions.missed > 0 {
            self.has_evictions.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn take_flag(&self) -> bool {
        self.has_evictions.swap(false, Ordering::Relaxed)
    }
}
