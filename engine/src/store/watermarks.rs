//! Which tombstones can be forgotten: the stamp up to which all replicas of a partition agree, and what was dropped earlier.
//!
//! A tombstone holds back the older entry that a replica may still have if it missed the deletion. The version of an expired
//! item does the same. Both go when they are old enough and no replica can have missed them. Without room they go earlier, and
//! that is noted: a replica that was away meanwhile must not count with its old copy. Must not know how replicas agree.

use memring_protocol::version::{EvictionMark, Stamp};

use super::accounting::allocation;

/// What is known of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watermarks {
    /// Every replica has what was written up to here, or something newer.
    pub(super) settled: Stamp,
    /// The highest stamp above that which was forgotten for want of room.
    pub(super) dropped: Stamp,
    /// What came late came before this: it may be below `settled` of earlier, and was not known then.
    pub(super) late: Stamp,
    /// See [`Store::eviction_mark`](super::Store::eviction_mark).
    pub(super) eviction_mark: EvictionMark,
}

/// A partition without another replica.
const UNREPLICATED: Watermarks =
    Watermarks { settled: Stamp::MAX, dropped: Stamp::ZERO, late: Stamp::ZERO, eviction_mark: EvictionMark::NONE };

/// Of the partitions of a shard. Takes no memory until there is another replica.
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

    /// Starts to track so many partitions, each with this eviction mark.
    pub(super) fn allocate(&mut self, partitions: usize, eviction_mark: EvictionMark) {
        self.partitions = vec![Watermarks { eviction_mark, ..UNREPLICATED }; partitions].into();
        self.bytes = allocation(size_of_val(&*self.partitions));
    }
}
