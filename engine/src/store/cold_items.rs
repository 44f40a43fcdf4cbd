//! Requests for items whose values are only on disk: loading the value, or changing the item without it.
//!
//! An item whose value cannot be read is evicted.

use bytes::Bytes;
use memring_protocol::entry::{AccessInfo, Body, BodyRef, Entry, EntryRef, Expiry, ItemRef, UnixMillis, ValueRef};
use memring_protocol::key::{Key, KeyRef};
use memring_protocol::version::{Ballot, Version};

use super::change::ApplyOutcome;
use super::disk::{DiskRead, Extent, ValueLocation};
use super::record::second_of;
use super::shard::{AccessContext, Shard};
use super::shards::Store;
use super::stubs::item_of;

impl Store {
    /// Returns the disk read that is needed to get the key's value into memory, or `None` if the value is in memory or
    /// absent.
    pub fn required_read<'k>(&self, now: UnixMillis, key: impl Into<KeyRef<'k>>) -> Option<DiskRead> {
        let key = key.into();
        self.with_shard(now, key.partition(), |shard, ctx| {
            let (addr, at) = shard.stub_of(ctx, &key)?;
            match shard.disks().tier_at(at).find(at, Some(second_of(now))) {
                ValueLocation::Written => return Some(shard.read_of(addr, at)),
                ValueLocation::Pending(value) => shard.load_value(ctx, &key, addr, at, &value),
                ValueLocation::Lost => shard.drop_stub(ctx, addr),
            }
            None
        })
    }

    /// Returns the version and the value length of a live item whose value is only on disk.
    pub fn version_on_disk(&self, now: UnixMillis, key: &Key) -> Option<(Version, usize)> {
        let ctx = self.has_disks().then(|| self.context(now))?;
        let shard = self.lock(key.partition());
        shard.stub_of(ctx, &key.into()).map(|(addr, at)| (shard.version(addr), at.value_len as usize))
    }

    /// Returns a key's entry with the value that was read for it, without loading that into the store. Returns `None`
    /// if the key has another value by now.
    pub fn entry_from_disk(
        &self,
        now: UnixMillis,
        key: &Key,
        read: DiskRead,
        value: &Bytes,
    ) -> Option<(Entry, AccessInfo)> {
        let (ctx, shard) = (self.context(now), self.lock(key.partition()));
        let (addr, _) = shard.stub_of(ctx, &key.into()).filter(|(_, at)| *at == read.at)?;
        Some((shard.entry_with(addr, value.clone()), shard.record(addr).seen(now)))
    }

    /// Loads the result of a disk read into memory, unless the key has a newer value. If the read failed, evicts the
    /// item.
    pub fn load_value(&self, now: UnixMillis, key: &Key, read: DiskRead, value: Option<&Bytes>) {
        let key = KeyRef::from(key);
        self.with_shard(now, key.partition(), |shard, ctx| {
            match (shard.stub_of(ctx, &key).filter(|(_, at)| *at == read.at), value) {
                (Some((addr, at)), Some(value)) => shard.load_value(ctx, &key, addr, at, value),
                (Some((addr, _)), None) => shard.drop_stub(ctx, addr),
                (None, _) => {}
            }
        });
    }

    /// Like [`Store::apply`], for an entry that no client has requested. Its value goes straight to a disk if one
    /// admits it: on its way through memory it would evict items that are too small for the disk.
    pub fn apply_cold(&self, now: UnixMillis, key: &Key, fence: Option<Ballot>, entry: &Entry) -> ApplyOutcome {
        let key = KeyRef::from(key);
        self.with_shard(now, key.partition(), |shard, ctx| {
            if let Some(Err(promised)) = fence.map(|ballot| shard.promise(key.partition(), ballot)) {
                return ApplyOutcome::Fenced(promised);
            }
            // A slice would keep the whole message in memory.
            let full = EntryRef::borrowed(entry);
            let (BodyRef::Item(item), Some(at)) = (full.body, shard.write_cold(ctx, &key, entry)) else {
                return shard.apply(ctx, &key, None, &full, entry.version.stamp);
            };
            let stub = EntryRef { body: BodyRef::Item(ItemRef { value: ValueRef::Borrowed(&[]), ..item }), ..full };
            let applied = shard.apply_on_disk(ctx, &key, &stub, at);
            shard.disks().tier_at(at).lock().space.release(at);
            applied
        })
    }

    /// Changes the expiry of the live item with version `from` and gives it version `to`, without reading its value
    /// from disk. `to`'s ballot is a fence as in [`Store::apply`]. Returns `None` if neither that item nor a newer
    /// entry is stored.
    pub fn touch(
        &self,
        now: UnixMillis,
        key: &Key,
        from: Version,
        to: Version,
        expiry: Expiry,
    ) -> Option<ApplyOutcome> {
        let key = KeyRef::from(key);
        self.with_shard(now, key.partition(), |shard, ctx| {
            if let Err(promised) = shard.promise(key.partition(), to.ballot) {
                return Some(ApplyOutcome::Fenced(promised));
            }
            let addr = shard.find_live(ctx, &key, false)?;
            if shard.version(addr) >= to {
                return Some(ApplyOutcome::Superseded);
            }
            let mut entry = Some(shard.entry(addr)).filter(|entry| entry.version == from)?;
            let Body::Item(item) = &mut entry.body else { return None };
            (entry.version, item.expiry) = (to, expiry);
            let entry = EntryRef::from(&entry);
            Some(match shard.record(addr).disk() {
                Some(at) => shard.apply_on_disk(ctx, &key, &entry, at),
                None => shard.apply(ctx, &key, None, &entry, to.stamp),
            })
        })
    }
}

impl Shard {
    /// Returns the address of a key's live stub, and where its value is on disk.
    pub(super) fn stub_of(&self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<(u32, Extent)> {
        let addr = self.find(key)?;
        let record = self.record(addr);
        let at = record.disk().filter(|_| record.is_on_disk_only() && !ctx.is_dead(record))?;
        Some((addr, at))
    }

    /// Returns whether the key is live and its value only on disk. A dead stub is reclaimed and counts as a miss.
    #[cold]
    pub(super) fn is_on_disk_only(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> bool {
        let Some(addr) = self.find(key).filter(|addr| self.record(*addr).is_on_disk_only()) else { return false };
        let is_dead = ctx.is_dead(self.record(addr));
        if is_dead {
            self.miss_dead(ctx, addr);
        }
        !is_dead
    }

    /// Returns a stub's value if it still waits in memory to be written, or else the read that fetches it. The read of
    /// a lost value will fail. Returns `None` if the record is no stub.
    pub(super) fn locate_value(&self, addr: u32) -> Option<Result<Bytes, DiskRead>> {
        let at = self.record(addr).disk().filter(|_| self.record(addr).is_on_disk_only())?;
        Some(match self.disks().tier_at(at).find(at, None) {
            ValueLocation::Pending(value) => Ok(value),
            ValueLocation::Written | ValueLocation::Lost => Err(self.read_of(addr, at)),
        })
    }

    /// Like [`Shard::apply`], for an item whose value is on disk. If `entry` has an empty value, it is stored as a
    /// stub.
    pub(super) fn apply_on_disk(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        at: Extent,
    ) -> ApplyOutcome {
        self.compact_stubs(ctx);
        let current = self.find(key);
        if current.map(|addr| self.version(addr)) >= Some(entry.version)
            || ctx.flushes(key, entry.version.stamp)
            || (current.is_none() && self.may_have_evicted(key.partition(), entry.version))
        {
            return ApplyOutcome::Superseded;
        }
        self.unsettle_if_late(ctx, key, entry);
        if self.put_on_disk(ctx, key, current, entry, at) {
            return ApplyOutcome::Stored;
        }
        if let Some(older) = self.find(key) {
            self.discard(older);
        }
        ApplyOutcome::OutOfMemory
    }

    fn read_of(&self, addr: u32, at: Extent) -> DiskRead {
        DiskRead::new(at, self.record(addr).key(), item_of(self.record(addr)).cas)
    }

    fn load_value(&mut self, ctx: AccessContext, key: &KeyRef<'_>, addr: u32, at: Extent, value: &Bytes) {
        let item = ItemRef { value: ValueRef::Shared(value), ..item_of(self.record(addr)) };
        let entry = EntryRef { version: self.version(addr), body: BodyRef::Item(item) };
        // If the value does not fit, evict the stub. Otherwise the request would repeat the read forever.
        if !self.put_on_disk(ctx, key, Some(addr), &entry, at)
            && let Some((addr, _)) = self.stub_of(ctx, key)
        {
            self.drop_stub(ctx, addr);
        }
    }

    fn put_on_disk(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: Option<u32>,
        entry: &EntryRef<'_>,
        at: Extent,
    ) -> bool {
        self.disks().tier_at(at).lock().space.retain(at);
        let is_stored = key.len() + at.value_len as usize <= self.item_bytes_max
            && self.append(ctx, key, current, entry, true, Some(&at)).is_ok();
        if !is_stored {
            self.disks().tier_at(at).lock().space.release(at);
        }
        self.unmap_excess();
        is_stored
    }
}
