//! The read-only view of one key that a read-modify-write decides on.

use std::cell::Cell;

use memring_protocol::entry::{AccessInfo, Entry};
use memring_protocol::key::Partition;
use memring_protocol::version::{Ballot, EvictionMark, Version};

use super::Shard;
use crate::store::records::AccessContext;

/// The current state of one key, borrowed under its shard's lock.
pub struct CurrentEntry<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) addr: Option<u32>,
    pub(crate) version: Option<Version>,
    pub(crate) partition: Partition,
    pub(crate) ctx: AccessContext<'a>,
    /// Whether the caller requested the entry and it was expired or flushed.
    pub(crate) found_dead: Cell<bool>,
}

impl CurrentEntry<'_> {
    /// Returns the stored version, which a new version must exceed. Tombstones have one, and so do expired and flushed
    /// entries until they are reclaimed.
    #[inline]
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// Returns a copy of the live item or tombstone, or `None` if it is absent, expired, flushed or a witness record.
    /// The value is empty if it is [only on disk](CurrentEntry::is_on_disk_only).
    pub fn entry(&self) -> Option<Entry> {
        let addr = self.addr?;
        let dead = self.ctx.is_dead(self.shard.record(addr));
        self.found_dead.set(dead);
        (!dead && !self.shard.record(addr).is_witness()).then(|| self.shard.table.entry(addr))
    }

    /// Returns whether it is a live item whose value is only on disk.
    pub fn is_on_disk_only(&self) -> bool {
        let record = self.addr.map(|addr| self.shard.record(addr));
        record.is_some_and(|record| record.is_on_disk_only() && !self.ctx.is_dead(record))
    }

    /// Returns whether it is a witness record of a live item, whose value only other replicas hold.
    pub fn is_witness(&self) -> bool {
        let record = self.addr.map(|addr| self.shard.record(addr));
        record.is_some_and(|record| record.is_witness() && !self.ctx.is_dead(record))
    }

    /// Returns a mark that covers every version that was evicted from the key's partition.
    pub fn eviction_mark(&self) -> EvictionMark {
        self.shard.watermarks.eviction_mark(self.partition)
    }

    /// Whether the key is absent, and may have had this version or a newer one.
    pub fn may_have_evicted(&self, version: Version) -> bool {
        self.addr.is_none() && self.shard.watermarks.may_have_evicted(self.partition, version)
    }

    /// Returns whether and when the entry was read.
    pub fn seen(&self) -> AccessInfo {
        let record = self.addr.map(|addr| self.shard.record(addr)).filter(|record| !record.is_witness());
        record.map_or(AccessInfo::default(), |record| record.seen(self.ctx.now))
    }

    /// Returns the ballot of the newest leader that the key's partition has promised to follow.
    pub fn promised(&self) -> Ballot {
        self.shard.table.index().promised(self.partition)
    }
}
