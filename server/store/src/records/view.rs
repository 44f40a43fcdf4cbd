//! What a reader sees of an item while it holds the shard's lock.

use bytes::{BufMut, Bytes};
use memring_protocol::entry::{AccessInfo, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::version::Version;

use super::context::AccessContext;
use super::record::Record;
use super::segments::Addr;
use super::size_class::item_size;
use super::table::RecordTable;

/// A live item, borrowed under its shard's lock. Nothing is copied until it is requested.
pub struct ItemView<'a> {
    table: &'a RecordTable,
    addr: Addr,
    record: Record<'a>,
    now: UnixMillis,
}

impl<'a> ItemView<'a> {
    #[inline]
    pub(crate) fn new(table: &'a RecordTable, addr: Addr, now: UnixMillis) -> Self {
        Self { table, addr, record: table.record(addr), now }
    }

    /// Whether the record is an item in memory that is neither expired nor flushed. Only such a view may be passed on.
    #[inline(always)]
    pub(crate) fn is_live(&self, ctx: AccessContext) -> bool {
        self.record.has_value() && !ctx.is_dead(self.record)
    }

    /// The version of its entry.
    #[inline]
    pub fn version(&self) -> Version {
        self.table.version(self.addr)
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
            Some(number) => self.table.larges().get(number).len(),
            None => self.record.value_len(),
        }
    }

    /// The size that determines its class.
    #[inline]
    pub(crate) fn size(&self) -> usize {
        item_size(self.record.key_len(), self.value_len())
    }

    /// Appends its value to `into`, which must have capacity for [`ItemView::value_len`] bytes.
    #[inline(always)]
    pub fn copy_value(&self, into: &mut impl BufMut) {
        match self.large_value() {
            Some(value) => into.put_slice(&value),
            None => self.table.copy_value(self.addr, self.record, into),
        }
    }

    /// Whether [`ItemView::large_value`] returns its value.
    #[inline(always)]
    pub fn is_large(&self) -> bool {
        self.record.large().is_some()
    }

    /// Its value by reference, if it is one of the large ones that are not copied.
    #[inline]
    pub fn large_value(&self) -> Option<Bytes> {
        self.record.large().map(|number| self.table.larges().get(number).clone())
    }

    /// The item, its value copied unless it is a large one.
    pub fn to_item(&self) -> Item {
        self.table.item(self.addr).expect("a view is of an item")
    }
}
