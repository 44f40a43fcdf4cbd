//! Collects evicted items for the clients that watch evictions.

use super::metadata::ItemMetadata;
use crate::sync::{AtomicBool, Ordering};

/// The most evicted items that a shard buffers: about 40 KB. That is more than one write evicts, and the buffer is
/// drained after each loop iteration.
const EVICTIONS_MAX: usize = 128;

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
    pub(crate) fn record(&mut self, item: Option<ItemMetadata>) {
        let Some(item) = item else { return };
        if self.items.len() < EVICTIONS_MAX {
            self.items.push(item);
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
