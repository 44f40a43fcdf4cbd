//! Finds the stubs of items whose values are on disk, and tells how to read those values. Nothing changes here.

use bytes::Bytes;
use memring_protocol::entry::{AccessInfo, Entry, Item, ItemRef};
use memring_protocol::key::KeyRef;
use memring_protocol::version::Version;

use crate::disk::{DiskRead, Extent, Stub, ValueLocation};
use crate::records::{AccessContext, Addr, RecordTable, item_of};

/// Where a live item's stub is in memory, and its value on disk.
#[derive(Clone, Copy)]
pub(super) struct LiveStub {
    pub(super) addr: Addr,
    pub(super) at: Extent,
}

/// How to get the value of a stub.
#[derive(Debug)]
pub enum StubValue {
    /// It still waits in memory to be written.
    Pending(Bytes),
    /// This read fetches it, or fails if it is lost.
    OnDisk(DiskRead),
}

/// A view of the stubs in a table.
#[derive(Clone, Copy)]
pub(crate) struct StubReader<'a> {
    pub(super) table: &'a RecordTable,
}

impl StubReader<'_> {
    pub(super) fn find(self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<LiveStub> {
        let addr = self.table.find(key)?;
        let record = self.table.record(addr);
        let at = record.disk().filter(|_| record.is_on_disk_only() && !ctx.is_dead(record))?;
        Some(LiveStub { addr, at })
    }

    /// Returns the address of a key's live stub, if that still refers to the value at `at`.
    #[inline]
    pub(super) fn find_with(self, ctx: AccessContext, key: &KeyRef<'_>, at: Extent) -> Option<Addr> {
        let stub = self.find(ctx, key)?;
        (stub.at == at).then_some(stub.addr)
    }

    /// Returns the version and the value length of a live item whose value is only on disk.
    #[inline]
    pub(crate) fn version(self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<(Version, usize)> {
        let LiveStub { addr, at } = self.find(ctx, key)?;
        Some((self.table.version(addr), at.value_len as usize))
    }

    /// Returns `None` if the record is no stub.
    pub(super) fn locate_value(self, addr: Addr) -> Option<StubValue> {
        let at = self.table.record(addr).disk().filter(|_| self.table.record(addr).is_on_disk_only())?;
        Some(match self.table.disks().tier_at(at).find(at, None) {
            ValueLocation::Pending(value) => StubValue::Pending(value),
            ValueLocation::Written | ValueLocation::Lost => StubValue::OnDisk(self.read_of(addr, at)),
        })
    }

    pub(super) fn read_of(self, addr: Addr, at: Extent) -> DiskRead {
        DiskRead::new(at, self.table.record(addr).key(), item_of(self.table.record(addr)).cas)
    }

    /// Returns a key's entry with the value that was read from `at`, unless the key has another value by now.
    #[inline]
    pub(crate) fn entry_from_disk(
        self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        at: Extent,
        value: &Bytes,
    ) -> Option<(Entry, AccessInfo)> {
        let addr = self.find_with(ctx, key, at)?;
        Some((self.table.entry_with(addr, value.clone()), self.table.record(addr).seen(ctx.now)))
    }

    /// Returns the current stub of the live item whose value `stub` describes.
    pub(crate) fn current(self, ctx: AccessContext, key: &KeyRef<'_>, stub: &Stub) -> Option<Stub> {
        let addr = self.table.find(key)?;
        let record = self.table.record(addr);
        let is_same_value =
            record.disk() == Some(stub.at) || (record.has_value() && self.table.version(addr) == stub.version);
        (is_same_value && !ctx.is_dead(record)).then(|| self.describe(addr, stub.at, Bytes::new()))
    }

    /// Returns whether the value at `at` was read since it was written, or `None` if no stub refers to it.
    pub(crate) fn was_read(self, ctx: AccessContext, key: &KeyRef<'_>, at: Extent) -> Option<bool> {
        let addr = self.find_with(ctx, key, at)?;
        Some(self.table.record(addr).frequency() > 0)
    }

    /// Describes an item for a disk.
    pub(super) fn describe(self, addr: Addr, at: Extent, value: Bytes) -> Stub {
        let record = self.table.record(addr);
        let ItemRef { flags, cas, expiry, marks, .. } = item_of(record);
        let item = Item { value, flags, cas, expiry, marks };
        Stub { key: Bytes::copy_from_slice(record.key()), version: self.table.version(addr), item, at }
    }
}
