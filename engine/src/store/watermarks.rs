//! The stamps that decide, for each partition, which tombstones can be forgotten.
//!
//! A tombstone suppresses the older entry that a replica may still have if it missed the deletion. The version of an
//! expired item does the same. Both are removed when they are old enough and no replica can have missed them. Under
//! memory pressure they are dropped earlier, and that is recorded: the old copy of a replica that was down meanwhile
//! must not be trusted.

use memring_protocol::version::{EvictionMark, Stamp};

use super::accounting::allocation;

/// The replication watermarks of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watermarks {
    /// Every replica has all writes up to this stamp, or newer ones.
    pub(super) settled: Stamp,
    /// The highest stamp above `settled` that was dropped for lack of memory.
    pub(super) dropped: Stamp,
    /// When an entry last arrived late, below `settled`. Agreements on earlier stamps did not cover it, and are
    /// ignored.
    pub(super) late: Stamp,
    /// See [`Store::eviction_mark`](super::Store::eviction_mark).
    pub(super) eviction_mark: EvictionMark,
}

/// The watermarks of a partition without another replica.
const UNREPLICATED: Watermarks =
    Watermarks { settled: Stamp::MAX, dropped: Stamp::ZERO, late: Stamp::ZERO, eviction_mark: EvictionMark::NONE };

/// The watermarks of a shard's partitions. Takes no memory until there is another replica.
#[derive(Debug, Default)]
pub(super) struct WatermarkTable {
    pub(super) partitions: Box<[Watermarks]>,
    bytes: usize,
}

impl WatermarkTable {
    /// Bytes of its memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, local: usize) -> Watermarks {
        self.partitions.get(local).copied().unwrap_or(UNREPLICATED)
    }

    /// Starts to track `partitions` partitions, each with this eviction mark.
    pub(super) fn allocate(&mut self, partitions: usize, eviction_mark: EvictionMark) {
        self.partitions = vec![Watermarks { eviction_mark, ..UNREPLICATED }; partitions].into();
        self.bytes = allocation(size_of_val(&*self.partitions));
    }
}
