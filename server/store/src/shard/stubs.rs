//! Reads and changes the items whose values are on disk.
//!
//! Such an item keeps a stub in memory, with the [`Extent`] of its value (`at`). So versions, digests and expiry never
//! wait for a disk. An item whose value cannot be read is evicted.

use bytes::Bytes;
use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Expiry, Item, ItemRef, ValueRef};
use memring_protocol::key::KeyRef;
use memring_protocol::version::{Ballot, Version};

use super::Shard;
use super::demotion::is_worth_writing;
use super::stub_reader::LiveStub;
use super::write::WriteKind;
use crate::change::{Access, ApplyOutcome};
use crate::disk::{DiskAddr, DiskRead, Extent, Stub, ValueLocation, WriteReason, WriteStream};
use crate::records::{AccessContext, Addr, Witness, item_of, second_of, set_disk, set_frequency};

impl Shard {
    /// Returns the disk read that a key's value needs. A value that is not written yet is loaded at once instead.
    #[inline]
    pub(crate) fn required_read(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<DiskRead> {
        let LiveStub { addr, at } = self.entries.stubs().find(ctx, key)?;
        match self.entries.table.disks().tier_at(at).find(at, Some(second_of(ctx.now))) {
            ValueLocation::Written => return Some(self.entries.stubs().read_of(addr, at)),
            ValueLocation::Pending(value) => self.load_value(ctx, key, addr, at, &value),
            ValueLocation::Lost => self.evictor.drop_stub(&mut self.entries, ctx, addr),
        }
        None
    }

    /// Loads the value that was read from `at`, or evicts its item if the read failed.
    #[inline]
    pub(crate) fn finish_disk_read(&mut self, ctx: AccessContext, key: &KeyRef<'_>, at: Extent, value: Option<&Bytes>) {
        let Some(addr) = self.entries.stubs().find_with(ctx, key, at) else { return };
        match value {
            Some(value) => self.load_value(ctx, key, addr, at, value),
            None => self.evictor.drop_stub(&mut self.entries, ctx, addr),
        }
    }

    /// Replaces the stub at `addr` by a record with the value. It keeps the extent, so a later eviction needs no write.
    fn load_value(&mut self, ctx: AccessContext, key: &KeyRef<'_>, addr: Addr, at: Extent, value: &Bytes) {
        debug_assert!(self.entries.record(addr).disk() == Some(at), "a stub takes only its own value");

        let item = ItemRef { value: ValueRef::Shared(value), ..item_of(self.entries.record(addr)) };
        let entry = EntryRef { version: self.entries.version(addr), body: BodyRef::Item(item) };

        // If the value does not fit, evict the stub. Otherwise the request would repeat the read forever.
        if !self.put_on_disk(ctx, key, Some(addr), &entry, at)
            && let Some(LiveStub { addr, .. }) = self.entries.stubs().find(ctx, key)
        {
            self.evictor.drop_stub(&mut self.entries, ctx, addr);
        }
    }

    /// Stores a stub for a value that an earlier run wrote to disk, unless the key has a newer entry.
    pub(crate) fn restore_stub(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &Entry, at: Extent) {
        if self.apply_on_disk(ctx, key, &entry.into(), at) == ApplyOutcome::Stored {
            self.entries.table.disks().tier_at(at).count_restored(at);
        }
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
        self.entries.compact_stubs(ctx);

        if self.is_outdated(ctx, key, entry.version) {
            return ApplyOutcome::Superseded;
        }

        self.entries.watermarks.unsettle_if_late(ctx.now, key.partition(), entry);
        self.entries.discard_colliding(key);
        if self.put_on_disk(ctx, key, self.entries.find(key), entry, at) {
            return ApplyOutcome::Stored;
        }

        self.entries.discard_token(key.digest().token());
        ApplyOutcome::OutOfMemory
    }

    /// Stores a record that refers to the value at `at`, in place of `current`. Returns false if it does not fit.
    fn put_on_disk(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: Option<Addr>,
        entry: &EntryRef<'_>,
        at: Extent,
    ) -> bool {
        self.entries.table.disks().tier_at(at).retain(at);
        let is_stored = key.len() + at.value_len as usize <= self.config.item_bytes_max
            && self.append(ctx, key, current, entry, WriteKind::Amend, Some(&at)).is_ok();
        if !is_stored {
            self.entries.table.disks().tier_at(at).release(at);
        }

        self.entries.memory.unmap_excess(&mut self.entries.table);
        is_stored
    }

    /// Like [`Shard::apply`], but the value goes straight to a disk if one admits it.
    #[inline]
    pub(crate) fn apply_cold(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &Entry,
    ) -> ApplyOutcome {
        if let Some(ballot) = fence
            && let Err(promised) = self.entries.table.promise(key.partition(), ballot)
        {
            return ApplyOutcome::Fenced(promised);
        }

        // Have the value copied: a shared slice of it would keep the whole received message in memory.
        let full = EntryRef::borrowed(entry);
        if let BodyRef::Item(item) = full.body
            && let Some(at) = self.write_cold(ctx, key, entry)
        {
            let stub = EntryRef { body: BodyRef::Item(ItemRef { value: ValueRef::Borrowed(&[]), ..item }), ..full };
            let applied = self.apply_on_disk(ctx, key, &stub, at);
            // The stub has taken its own reference to the value, so release the one from `write_cold`.
            self.entries.table.disks().tier_at(at).release(at);
            return applied;
        }

        let applied = self.apply(ctx, key, None, &full, entry.version.stamp);
        self.entries.mark_held_elsewhere(key.digest().token(), Some(entry.version));
        applied
    }

    /// Queues the value of an entry that is not stored yet, and returns its extent with one reference. Returns `None`
    /// if no disk admits it, if it would be a spare copy, or if the entry is superseded.
    fn write_cold(&self, ctx: AccessContext, key: &KeyRef<'_>, entry: &Entry) -> Option<Extent> {
        let Body::Item(item) = &entry.body else { return None };
        if !self.entries.table.has_disks()
            || self.is_outdated(ctx, key, entry.version)
            || self.entries.is_spare(key.partition(), key.as_bytes())
        {
            return None;
        }
        self.queue_value(ctx, key, entry.version, item)
    }

    /// Replaces the witness record of an entry by a stub, if a disk takes its value without evicting another.
    pub(super) fn restore_on_disk(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) -> bool {
        if !self.entries.table.has_disks() || !self.entries.table.disks().tier_for(key.partition()).has_free_space() {
            return false;
        }

        let Entry { version, body: Body::Item(item) } = entry.to_entry() else { return false };
        let Some(at) = self.queue_value(ctx, key, version, &item) else { return false };

        let stub = Entry { version, body: Body::Item(Item { value: Bytes::new(), ..item }) };
        let is_stored = self.put_on_disk(ctx, key, None, &(&stub).into(), at);
        self.entries.table.disks().tier_at(at).release(at);
        is_stored
    }

    /// Queues a value for a disk, and returns its extent with one reference. Returns `None` if no disk admits it.
    fn queue_value(&self, ctx: AccessContext, key: &KeyRef<'_>, version: Version, item: &Item) -> Option<Extent> {
        let tier = self.entries.table.disks().tier_for(key.partition());
        let now_s = second_of(ctx.now);
        let value_len = item.value.len();
        let stream = WriteStream { pool: self.entries.pool_of(key.as_bytes()), promoted: false };
        if !self.config.evict
            || !is_worth_writing(tier, value_len, item.expiry, now_s)
            || !tier.admits(stream, key.len(), value_len)
        {
            return None;
        }

        let item = Item { value: Bytes::copy_from_slice(&item.value), ..item.clone() };
        let unassigned = Extent { addr: DiskAddr(0), value_len: value_len as u32 };
        let stub = Stub { key: Bytes::copy_from_slice(key.as_bytes()), version, item, at: unassigned };
        tier.append(stream, stub, WriteReason::Evicted, now_s)
    }

    /// Gives the live item of version `from` a new expiry and version `to`, wherever its value is. Returns `None` if
    /// neither that item nor a newer entry is stored.
    #[inline]
    pub(crate) fn touch(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        from: Version,
        to: Version,
        expiry: Expiry,
    ) -> Option<ApplyOutcome> {
        if let Err(promised) = self.entries.table.promise(key.partition(), to.ballot) {
            return Some(ApplyOutcome::Fenced(promised));
        }
        let Some(addr) = self.entries.find_live(ctx, key, Access::Peek) else {
            let witness = self.live_witness(ctx, key).filter(|held| held.version == from || held.version >= to)?;
            return Some(self.put_witness(ctx, key, Witness { version: to, expiry, ..witness }));
        };
        if self.entries.version(addr) >= to {
            return Some(ApplyOutcome::Superseded);
        }

        let mut entry = self.entries.table.entry(addr);
        if entry.version != from {
            return None;
        }

        let Body::Item(item) = &mut entry.body else { return None };
        item.expiry = expiry;
        entry.version = to;

        let entry = EntryRef::from(&entry);
        Some(match self.entries.record(addr).disk() {
            Some(at) => self.apply_on_disk(ctx, key, &entry, at),
            None => self.apply(ctx, key, None, &entry, to.stamp),
        })
    }

    /// Writes the value at `from` to its disk again. Without the value, or without free space, its item is evicted.
    pub(crate) fn move_value(&mut self, ctx: AccessContext, key: &KeyRef<'_>, from: Extent, value: Option<Bytes>) {
        let Some(addr) = self.entries.stubs().find_with(ctx, key, from) else { return };
        let tier = self.entries.table.disks().tier_at(from);
        let stream = self.entries.stream_of(addr);

        if let Some(value) = value
            && let Some(to) = tier.append(
                stream,
                self.entries.stubs().describe(addr, from, value),
                WriteReason::Moved,
                second_of(ctx.now),
            )
        {
            set_disk(self.entries.table.bytes_mut(addr), to.addr);
            set_frequency(self.entries.table.bytes_mut(addr), 0);
            return;
        }

        tier.count_evicted(from);
        self.evictor.drop_stub(&mut self.entries, ctx, addr);
    }
}
