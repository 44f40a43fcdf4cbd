//! Computes the size of a record and encodes its head. [`super::record`] describes the format, and decodes it.
//!
//! The *head* is everything before the value: the fixed fields, the optional fields and the key. Its first field is the
//! *tag*, whose `HAS_*` bits say which optional fields are present.

use memring_protocol::entry::{BodyRef, EntryRef, Expiry, ItemMarks};
use memring_protocol::key::KeyRef;

use super::large::fills_own_allocation;
use super::record::{
    ACCESS_AT, AccessHistory, DISK_ONLY, EXPIRY_MASK, FETCHED, FIXED_BYTES, FREQUENCY_SHIFT, HAS_BALLOT, HAS_CAS,
    HAS_DISK, HAS_EXPIRY, HAS_FLAGS, HAS_LARGE, HAS_LONG, HAS_RARE, KEY_LEN_AT, OPTIONAL_BITS, STAMP_AT, TERM_AT,
    TOKEN_AT, TOMBSTONE, TermRef, VALUE_LEN_AT, optional_len, write_field,
};
use crate::buffer_pool::POOLED_BYTES;
use crate::disk::Extent;

/// Whether a value follows its head in the log, or is so large that it has an allocation of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueSize {
    FitsLog,
    Large,
}

impl ValueSize {
    /// Decides where a value is stored. One that would fit into the log still gets an allocation of its own if it is
    /// large enough for a pooled buffer and leaves little of that allocation unused.
    #[inline(always)]
    pub(crate) fn of(value_len: usize, log_value_max: usize) -> Self {
        if value_len < POOLED_BYTES.start {
            return Self::FitsLog;
        }

        if value_len > log_value_max || fills_own_allocation(value_len) { Self::Large } else { Self::FitsLog }
    }

    #[inline(always)]
    pub(crate) fn is_large(self) -> bool {
        self == Self::Large
    }
}

/// Where a record's value is stored in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ValueStorage {
    Log,
    /// The value has an allocation of its own, which this number identifies among the large values.
    Large(u32),
}

/// The tag and the sizes of a record that is about to be written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RecordLayout {
    tag: u16,
    /// Bytes of the head, which is contiguous.
    pub(crate) head_len: usize,
    /// Bytes of the value in the log.
    pub(crate) value_len: usize,
}

impl RecordLayout {
    #[inline(always)]
    fn new(tag: u16, key: &KeyRef<'_>, value_len: usize) -> Self {
        Self { tag, head_len: FIXED_BYTES + optional_len(tag) + key.len(), value_len }
    }

    /// Returns the layout of an entry.
    #[inline]
    pub(crate) fn of(key: &KeyRef<'_>, entry: &EntryRef<'_>, term: TermRef, size: ValueSize) -> Self {
        let mut tag = if matches!(term, TermRef::Inline(_)) { HAS_BALLOT } else { 0 };
        let mut value_len = 0;

        match &entry.body {
            BodyRef::Tombstone => tag |= TOMBSTONE,
            BodyRef::Item(item) => {
                let set = |bit: u16, is_set: bool| if is_set { bit } else { 0 };
                value_len = if size.is_large() { 0 } else { item.value.len() };
                tag |= set(HAS_FLAGS, item.flags != 0)
                    // Every write but a touch makes the cas token equal to the stamp, and then it is not stored.
                    | set(HAS_CAS, item.cas != entry.version.stamp.0)
                    | set(HAS_EXPIRY, item.expiry != Expiry::NEVER)
                    | set(HAS_RARE, item.marks != ItemMarks::NONE || ttl_ms(item.expiry, entry) > u32::MAX.into())
                    | set(HAS_LONG, value_len > usize::from(u16::MAX))
                    | set(HAS_LARGE, size.is_large());
            }
        }

        Self::new(tag, key, value_len)
    }

    /// Adds a disk address to the layout of an item whose value also stays in memory.
    #[inline]
    pub(crate) fn with_extent(self, key: &KeyRef<'_>) -> Self {
        Self::new(self.tag | HAS_DISK, key, self.value_len)
    }

    /// Turns the layout of an item into that of a stub, which has a disk address in place of the value.
    #[inline]
    pub(crate) fn as_stub(self, key: &KeyRef<'_>) -> Self {
        let without_value = self.tag & !(HAS_LONG | HAS_LARGE);
        Self::new(without_value | HAS_DISK | DISK_ONLY, key, 0)
    }

    /// Whether it is an item whose value is in memory.
    pub(crate) fn has_value(&self) -> bool {
        self.tag & (TOMBSTONE | DISK_ONLY) == 0
    }

    pub(crate) fn expires(&self) -> bool {
        self.tag & HAS_EXPIRY != 0
    }

    pub(crate) fn len(&self) -> usize {
        self.head_len + self.value_len
    }

    /// Encodes the head into the first [`RecordLayout::head_len`] bytes. `entry` must be the one that the layout was
    /// computed for.
    #[inline]
    pub(super) fn write_head(&self, into: &mut [u8], key: &KeyRef<'_>, entry: &EntryRef<'_>, fields: &HeadFields<'_>) {
        debug_assert_eq!(self.tag & HAS_DISK != 0, fields.disk.is_some(), "layout and fields agree on the extent");

        let into = &mut into[..self.head_len];
        let (fixed, mut rest) = into.split_first_chunk_mut::<FIXED_BYTES>().expect("a head has the fixed fields");

        let AccessHistory { fetched, frequency, accessed_s } = fields.history;
        let fetched_bit = if fetched { FETCHED } else { 0 };
        let tag = self.tag | fetched_bit | (u16::from(frequency) << FREQUENCY_SHIFT);

        write_field(fixed, 0, tag.to_le_bytes());
        fixed[KEY_LEN_AT] = key.len() as u8;
        write_field(fixed, VALUE_LEN_AT, (self.value_len as u16).to_le_bytes());
        write_field(fixed, ACCESS_AT, accessed_s.to_le_bytes());
        write_field(fixed, TOKEN_AT, key.digest().token().0.to_le_bytes());
        let number = if let TermRef::Number(number) = fields.term { number } else { 0 };
        write_field(fixed, TERM_AT, number.to_le_bytes());
        write_field(fixed, STAMP_AT, entry.version.stamp.0.to_le_bytes());

        if self.tag & OPTIONAL_BITS != 0 {
            rest = self.write_optional(rest, entry, fields);
        }
        rest.copy_from_slice(key.as_bytes());
    }

    /// Encodes the optional fields at the start of `into`, and returns the bytes after them.
    #[cold]
    fn write_optional<'a>(
        &self,
        mut into: &'a mut [u8],
        entry: &EntryRef<'_>,
        fields: &HeadFields<'_>,
    ) -> &'a mut [u8] {
        let mut put = |field: &[u8]| {
            let (at, rest) = std::mem::take(&mut into).split_at_mut(field.len());
            at.copy_from_slice(field);
            into = rest;
        };

        if let TermRef::Inline(ballot) = fields.term {
            put(&ballot.0.to_le_bytes());
        }

        let BodyRef::Item(item) = &entry.body else { return into };
        if self.tag & HAS_FLAGS != 0 {
            put(&item.flags.to_le_bytes());
        }
        if self.tag & HAS_CAS != 0 {
            put(&item.cas.to_le_bytes());
        }
        let ttl_ms = ttl_ms(item.expiry, entry);
        if self.tag & HAS_EXPIRY != 0 {
            put(&(ttl_ms as u32).to_le_bytes());
        }
        // Two rarely needed things share this field: the item's marks, and the high 16 bits of its time to live.
        if self.tag & HAS_RARE != 0 {
            put(&[item.marks.bits()]);
            put(&((ttl_ms >> u32::BITS) as u16).to_le_bytes());
        }
        if self.tag & HAS_LONG != 0 {
            put(&((self.value_len >> 16) as u16).to_le_bytes());
        }
        if self.tag & HAS_LARGE != 0
            && let ValueStorage::Large(number) = fields.storage
        {
            put(&number.to_le_bytes());
        }
        if let Some(Extent { addr, value_len }) = fields.disk {
            put(&addr.0.to_le_bytes());
            put(&value_len.to_le_bytes());
        }
        into
    }
}

/// Returns the time from an entry's write to its expiry, or 0 if it never expires.
#[inline(always)]
fn ttl_ms(expiry: Expiry, entry: &EntryRef<'_>) -> u64 {
    expiry.unix_millis().map_or(0, |at_ms| at_ms.wrapping_sub(entry.version.stamp.unix_ms()) & EXPIRY_MASK)
}

/// The fields of a record's head that do not come from its entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeadFields<'a> {
    pub(super) term: TermRef,
    pub(super) storage: ValueStorage,
    /// Set only if the layout has a disk address.
    pub(super) disk: Option<&'a Extent>,
    pub(super) history: AccessHistory,
}
