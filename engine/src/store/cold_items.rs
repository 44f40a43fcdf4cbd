//! Items whose values are on disk alone, as requests meet them: a value comes back, or the item changes without it.
//!
//! A value that cannot be had from there is evicted. Must not know who reads the disk.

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
    /// What must be read from a disk before the key's value is here. `None`: it is here, or nowhere.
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

    /// The version of a live item whose value is on disk alone, and the bytes of that.
    pub fn version_on_disk(&self, now: UnixMillis, key: &Key) -> Option<(Version, usize)> {
        let ctx = self.has_disks().then(|| self.context(now))?;
        let shard = self.lock(key.partition());
        shard.stub_of(ctx, &key.into()).map(|(addr, at)| (shard.version(addr), at.value_len as usize))
    }

    /// The entry of a key with the value that was read for it, which stays on disk alone. `None` if the key has another value by now.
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

    /// What was read for a key is here again, unless there is a newer value. Without a value the item is evicted.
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

    /// As [`Store::apply`], for an entry that no client has asked for. Its value goes straight to a disk that takes
    /// it: on its way through memory it would evict items that are too small for the disk.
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

    /// Makes version `to` of the live item of version `from`, with another expiry, wherever its value is. `to`'s ballot is a
    /// fence as in [`Store::apply`]. `None` if that item is not here, and nothing newer.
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
    /// The stub of a key, if there is a live one.
    pub(super) fn stub_of(&self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<(u32, Extent)> {
        let addr = self.find(key)?;
        let record = self.record(addr);
        let at = record.disk().filter(|_| record.is_on_disk_only() && !ctx.is_dead(record))?;
        Some((addr, at))
    }

    /// Whether the key's value is on disk alone. If it is over, that is counted.
    #[cold]
    pub(super) fn is_on_disk_only(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> bool {
        let Some(addr) = self.find(key).filter(|addr| self.record(*addr).is_on_disk_only()) else { return false };
        let is_dead = ctx.is_dead(self.record(addr));
        if is_dead {
            self.miss_dead(ctx, addr);
        }
        !is_dead
    }

    /// Where the value of a record is, if it is not with it: in memory on its way to the disk, or there. A value that is lost
    /// is read, too, and not found.
    pub(super) fn locate_value(&self, addr: u32) -> Option<Result<Bytes, DiskRead>> {
        let at = self.record(addr).disk().filter(|_| self.record(addr).is_on_disk_only())?;
        Some(match self.disks().tier_at(at).find(at, None) {
            ValueLocation::Pending(value) => Ok(value),
            ValueLocation::Written | ValueLocation::Lost => Err(self.read_of(addr, at)),
        })
    }

    /// As [`Shard::apply`], for an item whose value is on disk: there alone if the entry has none.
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
        // Whoever wants it would read it again and again.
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
