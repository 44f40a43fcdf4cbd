//! A shard's items whose values are on disk: moving (*demoting*) a value there, loading it again, and evicting stubs.
//!
//! A *stub* is an item's record without its value, so versions, digests and expiry never wait for a disk. It holds the
//! value's *extent* (`at`): its address and length on a disk (a *tier*). Each record with an extent holds one reference
//! to it, by which the disk knows its live bytes. Stubs have their own queue, a log in which a removed stub remains as
//! *garbage* until the queue is compacted. A record is *dead* once it has expired or is flushed. An entry is
//! *superseded* if its key has, or may have had, a version at least as new.

use bytes::Bytes;
use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Expiry, Item, ItemRef, UnixMillis, ValueRef};
use memring_protocol::key::KeyRef;

use super::Shard;
use crate::store::change::ApplyOutcome;
use crate::store::disk::{DiskAddr, DiskRead, DiskTier, Extent, Stub, ValueLocation, WriteReason, WriteStream};
use crate::store::records::{AccessContext, Queue, STUB_HEAD_BYTES_MAX, Tail, Valueless, item_of, second_of};

/// Stubs may take a shard's memory divided by this.
pub(crate) const STUBS_DIVISOR: usize = 2;

/// Stubs are compacted while their garbage exceeds their live bytes divided by this. Each disk read adds garbage.
const STUB_GARBAGE_DIVISOR: usize = 32;

/// The most stubs that move when one is added or removed: enough to pass two removed ones.
pub(super) const STUB_MOVES_MAX: usize = 2 * STUB_GARBAGE_DIVISOR;

impl Shard {
    /// Returns the address of a key's live stub, and where its value is on disk.
    pub(crate) fn stub_of(&self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<(u32, Extent)> {
        let addr = self.find(key)?;
        let record = self.record(addr);
        let at = record.disk().filter(|_| record.is_on_disk_only() && !ctx.is_dead(record))?;
        Some((addr, at))
    }

    /// Returns whether the key is live and its value only on disk. A dead stub is reclaimed and counts as a miss.
    #[cold]
    pub(crate) fn is_on_disk_only(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> bool {
        let Some(addr) = self.find(key).filter(|addr| self.record(*addr).is_on_disk_only()) else { return false };
        let is_dead = ctx.is_dead(self.record(addr));
        if is_dead {
            self.miss_dead(ctx, addr);
        }
        !is_dead
    }

    /// Returns a stub's value if it still waits in memory to be written, or else the read that fetches it. The read of
    /// a lost value will fail. Returns `None` if the record is no stub.
    pub(crate) fn locate_value(&self, addr: u32) -> Option<Result<Bytes, DiskRead>> {
        let at = self.record(addr).disk().filter(|_| self.record(addr).is_on_disk_only())?;
        Some(match self.table.disks().tier_at(at).find(at, None) {
            ValueLocation::Pending(value) => Ok(value),
            ValueLocation::Written | ValueLocation::Lost => Err(self.read_of(addr, at)),
        })
    }

    /// Like [`Shard::apply`], for an item whose value is on disk. If `entry` has an empty value, it is stored as a
    /// stub.
    pub(crate) fn apply_on_disk(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        at: Extent,
    ) -> ApplyOutcome {
        self.compact_stubs(ctx);
        let current = self.find(key);
        if self.is_outdated(ctx, key, current, entry.version) {
            return ApplyOutcome::Superseded;
        }
        self.watermarks.unsettle_if_late(ctx.now, key.partition(), entry);
        if self.put_on_disk(ctx, key, current, entry, at) {
            return ApplyOutcome::Stored;
        }
        self.discard_stale(key);
        ApplyOutcome::OutOfMemory
    }

    pub(crate) fn read_of(&self, addr: u32, at: Extent) -> DiskRead {
        DiskRead::new(at, self.record(addr).key(), item_of(self.record(addr)).cas)
    }

    /// Replaces the stub at `addr` by a record with the value. It keeps the extent, so a later eviction needs no write.
    pub(crate) fn load_value(&mut self, ctx: AccessContext, key: &KeyRef<'_>, addr: u32, at: Extent, value: &Bytes) {
        let item = ItemRef { value: ValueRef::Shared(value), ..item_of(self.record(addr)) };
        let entry = EntryRef { version: self.version(addr), body: BodyRef::Item(item) };
        // If the value does not fit, evict the stub. Otherwise the request would repeat the read forever.
        if !self.put_on_disk(ctx, key, Some(addr), &entry, at)
            && let Some((addr, _)) = self.stub_of(ctx, key)
        {
            self.drop_stub(ctx, addr);
        }
    }

    /// Stores a record that refers to the value at `at`, in place of `current`. Returns false if it does not fit.
    fn put_on_disk(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: Option<u32>,
        entry: &EntryRef<'_>,
        at: Extent,
    ) -> bool {
        self.table.disks().tier_at(at).lock().space.retain(at);
        let is_stored = key.len() + at.value_len as usize <= self.config.item_bytes_max
            // `true`: the write amends the item, which so keeps its access history.
            && self.append(ctx, key, current, entry, true, Some(&at)).is_ok();
        if !is_stored {
            self.table.disks().tier_at(at).lock().space.release(at);
        }
        self.unmap_excess();
        is_stored
    }

    /// Moves an item's value to disk and replaces its record by a stub. Returns false if the disk does not admit it, or
    /// if there is no memory for the stub.
    #[inline(never)]
    pub(crate) fn demote(&mut self, ctx: AccessContext, addr: u32) -> bool {
        if !self.has_space_in(Queue::STUBS, STUB_HEAD_BYTES_MAX) {
            return false;
        }
        let Some(at) = self.write_to_disk(ctx, addr) else { return false };
        let stub = self.strip_value(ctx, addr, Valueless::Stub(&at));
        self.table.track_expiry(stub, second_of(ctx.now));
        self.compact_stubs(ctx);
        true
    }

    /// Returns the extent of an item's value, with a new reference. Queues the value for writing unless it is on disk
    /// already.
    pub(crate) fn write_to_disk(&self, ctx: AccessContext, addr: u32) -> Option<Extent> {
        let record = self.record(addr);
        if let Some(at) = record.disk() {
            let space = &mut self.table.disks().tier_at(at).lock().space;
            if space.contains(at) {
                space.retain(at);
                return Some(at);
            }
        }
        let (tier, now_s) = (self.table.disks().tier_for(record.partition()), second_of(ctx.now));
        let (value_len, stream) = (self.table.value_len(record), self.stream_of(addr));
        if !is_worth_writing(tier, value_len, record.expiry(), now_s)
            || !tier.admits(stream, record.key_len(), value_len)
        {
            return None;
        }
        let unassigned = Extent { addr: DiskAddr(0), value_len: value_len as u32 };
        tier.append(stream, self.stub(addr, unassigned, self.table.value(addr)), WriteReason::Evicted, now_s)
    }

    /// Queues the value of an entry that is not stored yet, and returns its extent with one reference. Returns `None`
    /// if no disk admits it, if it would be a spare copy, or if the entry is superseded.
    pub(crate) fn write_cold(&self, ctx: AccessContext, key: &KeyRef<'_>, entry: &Entry) -> Option<Extent> {
        let Body::Item(item) = &entry.body else { return None };
        let tier =
            (self.config.evict && self.table.has_disks()).then(|| self.table.disks().tier_for(key.partition()))?;
        let now_s = second_of(ctx.now);
        let (value_len, stream) =
            (item.value.len(), WriteStream { pool: self.pool_of(key.as_bytes()), promoted: false });
        if self.is_outdated(ctx, key, self.find(key), entry.version)
            || self.is_spare(key.partition(), key.as_bytes(), value_len)
            || !is_worth_writing(tier, value_len, item.expiry, now_s)
            || !tier.admits(stream, key.len(), value_len)
        {
            return None;
        }
        let item = Item { value: Bytes::copy_from_slice(&item.value), ..item.clone() };
        let unassigned = Extent { addr: DiskAddr(0), value_len: value_len as u32 };
        let stub = Stub { key: Bytes::copy_from_slice(key.as_bytes()), version: entry.version, item, at: unassigned };
        tier.append(stream, stub, WriteReason::Evicted, now_s)
    }

    /// Returns the group of values with which this one shares disk segments: by namespace, and by whether it was read.
    pub(crate) fn stream_of(&self, addr: u32) -> WriteStream {
        let record = self.record(addr);
        WriteStream {
            pool: self.pool_of(record.key()),
            promoted: record.was_fetched() || self.table.queue(addr).is_main(),
        }
    }

    pub(crate) fn stub(&self, addr: u32, at: Extent, value: Bytes) -> Stub {
        let record = self.record(addr);
        let ItemRef { flags, cas, expiry, marks, .. } = item_of(record);
        let item = Item { value, flags, cas, expiry, marks };
        Stub { key: Bytes::copy_from_slice(record.key()), version: self.version(addr), item, at }
    }

    pub(super) fn compact_stubs(&mut self, ctx: AccessContext) {
        for _ in 0..STUB_MOVES_MAX {
            let log = self.log(Queue::STUBS);
            if log.garbage() <= log.live() / STUB_GARBAGE_DIVISOR {
                return;
            }
            if let Tail::Live(addr) = self.table.tail(Queue::STUBS) {
                if !self.has_space_in(Queue::STUBS, STUB_HEAD_BYTES_MAX) {
                    return;
                }
                self.table.relocate(ctx, addr, Queue::STUBS);
            }
        }
    }

    pub(crate) fn drop_stub(&mut self, ctx: AccessContext, addr: u32) {
        if ctx.is_dead(self.record(addr)) {
            self.reclaim(ctx, addr);
            return;
        }
        self.record_eviction(ctx, addr, Queue::STUBS);
        self.remove(addr);
    }
}

/// Returns whether a value is large enough, and far enough from its expiry, to be written to disk.
pub(super) fn is_worth_writing(tier: &DiskTier, value_len: usize, expiry: Expiry, now_s: u32) -> bool {
    let expires_soon = |at| second_of(UnixMillis(at)).saturating_sub(now_s) < tier.config.ttl_min_s;
    value_len >= tier.config.value_bytes_min && !expiry.unix_millis().is_some_and(expires_soon)
}
