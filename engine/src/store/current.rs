//! What a read-modify-write sees of one key.
//!
//! Must not change anything: what is wanted is a [`Change`](super::Change), which the store carries out.

use std::cell::Cell;

use memring_protocol::entry::{AccessInfo, Entry};
use memring_protocol::key::Partition;
use memring_protocol::version::{Ballot, EvictionMark, Version};

use super::shard::{AccessContext, Shard};

/// What is held for one key, seen under the shard's lock.
pub struct CurrentEntry<'a> {
    pub(super) shard: &'a Shard,
    pub(super) addr: Option<u32>,
    pub(super) version: Option<Version>,
    pub(super) partition: Partition,
    pub(super) ctx: AccessContext<'a>,
    /// Whether it was asked for and found dead.
    pub(super) found_dead: Cell<bool>,
}

impl CurrentEntry<'_> {
    /// The version that is held, also of a tombstone, and also of an expired or flushed entry for as long as its record
    /// is there: a new version must be above it.
    #[inline]
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// The entry, its value copied: a live item or a tombstone. `None` when it is absent, expired or flushed. The value is
    /// empty if it [is away](Held::is_away).
    pub fn entry(&self) -> Option<Entry> {
        let addr = self.addr?;
        let dead = self.ctx.is_dead(self.shard.record(addr));
        self.found_dead.set(dead);
        (!dead).then(|| self.shard.entry(addr))
    }

    /// Whether it is a live item whose value is on disk alone.
    pub fn is_on_disk_only(&self) -> bool {
        let record = self.addr.map(|addr| self.shard.record(addr));
        record.is_some_and(|record| record.is_on_disk_only() && !self.ctx.is_dead(record))
    }

    /// See [`Store::eviction_mark`](super::Store::eviction_mark).
    pub fn eviction_mark(&self) -> EvictionMark {
        self.shard.eviction_mark(self.partition)
    }

    /// Whether the key is absent, and may have had this version or a newer one.
    pub fn may_have_evicted(&self, version: Version) -> bool {
        self.addr.is_none() && self.shard.may_have_evicted(self.partition, version)
    }

    /// How the entry has been read.
    pub fn seen(&self) -> AccessInfo {
        self.addr.map_or(AccessInfo::default(), |addr| self.shard.record(addr).seen(self.ctx.now))
    }

    /// The ballot that the key's partition has promised.
    pub fn promised(&self) -> Ballot {
        self.shard.index.promised(self.partition)
    }
}
