//! One target's hints in memory, and the memory that they take.

use std::collections::BTreeMap;
use std::ops::Bound;

use memring_protocol::key::{Key, Partition};
use memring_protocol::version::Version;

use super::segment::SegmentId;

/// The memory that a hint takes besides its key: its share of the tree nodes, its version and the allocation.
pub(super) const HINT_OVERHEAD_BYTES: usize = 128;

/// How many hints move to the disk when memory is full: few, so that a write does not wait for them.
const SPILLED_AT_ONCE: usize = 64;

/// The memory that the hint for a key takes.
pub(super) fn cost(key: &Key) -> usize {
    key.len() + HINT_OVERHEAD_BYTES
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StoredHint {
    pub(super) version: Version,
    /// The segment from which it was read. It stays on disk until it is delivered.
    pub(super) read_from: Option<SegmentId>,
    pub(super) inherited: bool,
}

/// The newest hint for each key. A hint is either *unsaved* (only in memory) or was read from disk. The two kinds count
/// against different limits.
#[derive(Debug, Default)]
pub(super) struct TargetHints {
    hints: BTreeMap<Key, StoredHint>,
    /// The number of hints in each partition.
    partitions: BTreeMap<Partition, usize>,
    unsaved_bytes: usize,
    read_bytes: usize,
    read_count: usize,
    /// The last key that was spilled in this pass over the hints.
    spilled_to: Option<Key>,
}

impl TargetHints {
    pub(super) fn get(&self, key: &Key) -> Option<&StoredHint> {
        self.hints.get(key)
    }

    /// The caller must not change `read_from`, by which the hint is counted.
    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut StoredHint> {
        self.hints.get_mut(key)
    }

    /// The hints in the order of their keys: all, or those after `key`.
    pub(super) fn after(&self, key: Option<&Key>) -> impl Iterator<Item = (&Key, &StoredHint)> {
        let from = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.hints.range((from, Bound::Unbounded))
    }

    pub(super) fn has_any(&self, partition: Partition) -> bool {
        self.partitions.contains_key(&partition)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.hints.is_empty()
    }

    pub(super) fn unsaved_count(&self) -> usize {
        self.hints.len() - self.read_count
    }

    pub(super) fn unsaved_bytes(&self) -> usize {
        self.unsaved_bytes
    }

    pub(super) fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Adds a hint for a key that has none.
    pub(super) fn insert(&mut self, key: Key, stored: StoredHint) {
        if stored.read_from.is_some() {
            self.read_bytes += cost(&key);
            self.read_count += 1;
        } else {
            self.unsaved_bytes += cost(&key);
        }
        *self.partitions.entry(key.partition()).or_default() += 1;

        let replaced = self.hints.insert(key, stored);
        debug_assert!(replaced.is_none(), "a key's older hint is removed first, or it would stay counted");
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<StoredHint> {
        let stored = self.hints.remove(key)?;

        if stored.read_from.is_some() {
            self.read_bytes -= cost(key);
            self.read_count -= 1;
        } else {
            self.unsaved_bytes -= cost(key);
        }
        debug_assert_eq!(self.read_count == 0, self.read_bytes == 0, "read hints free all their bytes");
        debug_assert_eq!(self.unsaved_count() == 0, self.unsaved_bytes == 0, "unsaved hints free all their bytes");

        let partition = key.partition();
        let left = self.partitions.get_mut(&partition).expect("each hint is counted");
        *left -= 1;
        if *left == 0 {
            self.partitions.remove(&partition);
        }
        debug_assert!(self.partitions.len() <= self.hints.len(), "only partitions with hints are counted");

        Some(stored)
    }

    /// The next few unsaved hints, wrapping around at the last key.
    pub(super) fn next_to_spill(&mut self) -> Vec<(Key, Version)> {
        let mut hints = self.unsaved_after(self.spilled_to.as_ref());
        if hints.is_empty() {
            hints = self.unsaved_after(None);
        }

        self.spilled_to = hints.last().map(|(key, _)| key.clone());
        hints
    }

    fn unsaved_after(&self, key: Option<&Key>) -> Vec<(Key, Version)> {
        let unsaved = self.after(key).filter(|(_, stored)| stored.read_from.is_none());
        unsaved.take(SPILLED_AT_ONCE).map(|(key, stored)| (key.clone(), stored.version)).collect()
    }
}
