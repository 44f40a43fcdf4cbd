//! Read-only access to a shard's records: versions, values and metadata.

use bytes::{BufMut, Bytes, BytesMut};
use memring_protocol::entry::{AccessInfo, Body, Entry, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::version::{Ballot, Version};

use super::log::Log;
use super::metadata::ItemMetadata;
use super::record::{Record, TermRef};
use super::shard::Shard;
use crate::buffer_pool;

impl Shard {
    #[inline(always)]
    pub(super) fn record(&self, addr: u32) -> Record<'_> {
        self.segments.record(addr)
    }

    #[inline(always)]
    pub(super) fn version(&self, addr: u32) -> Version {
        let record = self.record(addr);
        let ballot: Ballot = match record.term() {
            TermRef::Number(number) => self.terms.ballot(number),
            TermRef::Inline(ballot) => ballot,
        };
        Version { ballot, stamp: record.stamp() }
    }

    /// Bytes of a record's value, wherever it is.
    #[inline(always)]
    pub(super) fn value_len(&self, record: Record<'_>) -> usize {
        if record.is_in_log() { record.value_len() } else { self.external_len(record) }
    }

    #[inline(never)]
    fn external_len(&self, record: Record<'_>) -> usize {
        match record.large() {
            Some(number) => self.larges.get(number).len(),
            None => record.disk().map_or(0, |disk| disk.value_len as usize),
        }
    }

    /// Returns the size that determines an item's class. It excludes the optional fields.
    #[inline]
    pub(super) fn item_size(&self, record: Record<'_>) -> usize {
        super::item_size(record.key_len(), self.value_len(record))
    }

    /// Returns the item, or `None` for a tombstone. Its value is copied unless it is a large one.
    pub(super) fn item(&self, addr: u32) -> Option<Item> {
        let record = self.record(addr);
        let cas = record.cas()?;
        let value = self.value(addr);
        Some(Item { value, flags: record.flags(), cas, expiry: record.expiry(), marks: record.marks() })
    }

    /// The entry, its value as for [`Shard::item`].
    pub(super) fn entry(&self, addr: u32) -> Entry {
        Entry { version: self.version(addr), body: self.item(addr).map_or(Body::Tombstone, Body::Item) }
    }

    /// Returns a record's entry with a value that the caller supplies.
    pub(super) fn entry_with(&self, addr: u32, value: Bytes) -> Entry {
        let record = self.record(addr);
        let item = |cas| Item { value, flags: record.flags(), cas, expiry: record.expiry(), marks: record.marks() };
        Entry { version: self.version(addr), body: record.cas().map(item).map_or(Body::Tombstone, Body::Item) }
    }

    /// Returns an item's metadata, or `None` for a tombstone.
    pub(super) fn metadata(&self, addr: u32) -> Option<ItemMetadata> {
        let record = self.record(addr);
        Some(ItemMetadata {
            cas: record.cas()?,
            key: Bytes::copy_from_slice(record.key()),
            expiry: record.expiry(),
            accessed_s: record.accessed_s(),
            fetched: record.was_fetched(),
            flags: record.flags(),
            marks: record.marks(),
            value_bytes: self.value_len(self.record(addr)),
        })
    }

    pub(super) fn value(&self, addr: u32) -> Bytes {
        if let Some(number) = self.record(addr).large() {
            return self.larges.get(number).clone();
        }
        let record = self.record(addr);
        if record.value_len() >= buffer_pool::POOLED_BYTES.start {
            return self.long_value(addr, record);
        }
        let mut value = BytesMut::with_capacity(record.value_len());
        self.copy_value(addr, record, &mut value);
        value.freeze()
    }

    #[cold]
    fn long_value(&self, addr: u32, record: Record<'_>) -> Bytes {
        let mut value = buffer_pool::buffer(record.value_len()).expect("there is memory for a copy");
        self.copy_value(addr, record, &mut value);
        buffer_pool::share(value)
    }

    #[cold]
    fn copy_parts(&self, addr: u32, into: &mut impl BufMut) {
        Log::value(&self.segments, addr).for_each(|part| into.put_slice(part));
    }

    /// Copies a value that is stored in the log.
    #[inline(always)]
    fn copy_value(&self, addr: u32, record: Record<'_>, into: &mut impl BufMut) {
        let (start, len) = (record.head_len(), record.value_len());
        // Most values are within one segment.
        match record.bytes().get(start..start + len) {
            Some(value) => into.put_slice(value),
            None => self.copy_parts(addr, into),
        }
    }
}

/// A live item, borrowed under its shard's lock. Nothing is copied until it is requested.
pub struct ItemView<'a> {
    shard: &'a Shard,
    addr: u32,
    record: Record<'a>,
    now: UnixMillis,
}

impl<'a> ItemView<'a> {
    #[inline]
    pub(super) fn new(shard: &'a Shard, addr: u32, now: UnixMillis) -> Self {
        Self { shard, addr, record: shard.record(addr), now }
    }

    /// The client's flags.
    pub fn flags(&self) -> u32 {
        self.record.flags()
    }

    /// The cas token.
    pub fn cas(&self) -> u64 {
        self.record.cas().expect("a view is of an item")
    }

    /// When it expires.
    pub fn expiry(&self) -> Expiry {
        self.record.expiry()
    }

    /// The marks that meta commands set on it.
    pub fn marks(&self) -> ItemMarks {
        self.record.marks()
    }

    /// Whether and when it was read before this access.
    pub fn seen(&self) -> AccessInfo {
        self.record.seen(self.now)
    }

    /// Bytes of its value.
    #[inline(always)]
    pub fn value_len(&self) -> usize {
        match self.record.large() {
            Some(number) => self.shard.larges.get(number).len(),
            None => self.record.value_len(),
        }
    }

    /// The size that determines its class.
    #[inline]
    pub(super) fn size(&self) -> usize {
        super::item_size(self.record.key_len(), self.value_len())
    }

    /// Appends its value to `into`, which must have capacity for [`ItemView::value_len`] bytes.
    #[inline(always)]
    pub fn copy_value(&self, into: &mut impl BufMut) {
        match self.large_value() {
            Some(value) => into.put_slice(&value),
            None => self.shard.copy_value(self.addr, self.record, into),
        }
    }

    /// Its value by reference, if it is one of the large ones that are not copied.
    #[inline]
    pub fn large_value(&self) -> Option<Bytes> {
        self.record.large().map(|number| self.shard.larges.get(number).clone())
    }

    /// The item, its value copied unless it is a large one.
    pub fn to_item(&self) -> Item {
        self.shard.item(self.addr).expect("a view is of an item")
    }
}
