//! The memory layout of an entry: a head (fixed fields, optional fields, the key), then the value.
//!
//! Records are packed into segments, and a gap between two is a *filler*.
//!
//! ```text
//!  0  2  tag: kind, which optional fields follow, access bits
//!  2  1  key length                       optional fields, in this order, each only when its bit is set:
//!  3  2  value length, the low 16 bits      8 ballot   4 flags   8 cas token   4 time to live, ms after the stamp
//!  5  4  last access, unix seconds          3 marks, and the high bits of the time to live
//!                                          2 value length, the high bits    4 number of a large value
//!                                          12 address and length of the value on disk
//!  9  8  token
//! 17  2  number of the ballot's term      then the key, then the value
//! 19  8  stamp
//! ```
//!
//! The layout is private to the store and may change from build to build.

use memring_protocol::entry::{AccessInfo, Expiry, ItemMarks, UnixMillis};
use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::version::{Ballot, Stamp};

use crate::disk::{DiskAddr, Extent};
use crate::policy::FREQUENCY_MAX;

pub(super) const KEY_LEN_AT: usize = 2;
pub(super) const VALUE_LEN_AT: usize = 3;
pub(super) const ACCESS_AT: usize = 5;
pub(super) const TOKEN_AT: usize = 9;
pub(super) const TERM_AT: usize = 17;
pub(super) const STAMP_AT: usize = 19;

/// Bytes of the fields that every record has.
pub(crate) const FIXED_BYTES: usize = 27;

// The bits of the tag.
pub(super) const TOMBSTONE: u16 = 1;
const REMOVED: u16 = 1 << 1;
pub(super) const HAS_BALLOT: u16 = 1 << 2;
pub(super) const HAS_FLAGS: u16 = 1 << 3;
pub(super) const HAS_CAS: u16 = 1 << 4;
pub(super) const HAS_EXPIRY: u16 = 1 << 5;
/// It has marks, or a time to live that is negative or needs more than 32 bits.
pub(super) const HAS_RARE: u16 = 1 << 6;
/// Never set in the low byte, so that no record begins like a filler.
const ALWAYS_ZERO: u16 = 1 << 7;
/// The value's length needs more than 16 bits.
pub(super) const HAS_LONG: u16 = 1 << 8;
/// The value is outside the segments.
pub(super) const HAS_LARGE: u16 = 1 << 9;
/// A client has read the item.
pub(super) const FETCHED: u16 = 1 << 10;
/// The *frequency* is what uses have earned the item, for eviction.
pub(super) const FREQUENCY_SHIFT: u32 = 11;
const FREQUENCY_BITS: u16 = 0b11 << FREQUENCY_SHIFT;

/// The value is on disk. It is also in memory unless `DISK_ONLY` is set.
pub(super) const HAS_DISK: u16 = 1 << 13;
pub(super) const DISK_ONLY: u16 = 1 << 14;

/// On an item: the replicas that keep its last copies are known to have stored it.
const HELD_ELSEWHERE: u16 = 1 << 15;

pub(super) const OPTIONAL_BITS: u16 =
    HAS_BALLOT | HAS_FLAGS | HAS_CAS | HAS_EXPIRY | HAS_RARE | HAS_LONG | HAS_LARGE | HAS_DISK;

/// Four bytes hold the milliseconds of 49 days, and memcached's relative times end at 30.
pub(super) const TTL_BYTES: usize = 4;

pub(super) const RARE_BYTES: usize = 3;

/// An expiry has 48 bits, and a time to live wraps around at the same point.
pub(super) const EXPIRY_MASK: u64 = (1 << 48) - 1;

/// The bit and the bytes of each optional field.
const OPTIONAL: [(u16, u8); 8] = [
    (HAS_BALLOT, 8),
    (HAS_FLAGS, 4),
    (HAS_CAS, 8),
    (HAS_EXPIRY, TTL_BYTES as u8),
    (HAS_RARE, RARE_BYTES as u8),
    (HAS_LONG, 2),
    (HAS_LARGE, 4),
    (HAS_DISK, 12),
];

/// The first byte of a filler whose length follows in 4 bytes.
pub(super) const FILLER: u8 = 0xff;

/// The least bytes of a filler that includes its length.
pub(super) const FILLER_HEAD_BYTES: usize = 5;

/// A filler of one byte.
pub(super) const FILLER_BYTE: u8 = 0xfe;

/// How a record stores its ballot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TermRef {
    /// As a number in the shard's table of terms.
    Number(u16),
    /// In the record itself, because the table is full.
    Inline(Ballot),
}

/// A record's access history, which the record that replaces it can inherit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AccessHistory {
    pub(crate) fetched: bool,
    pub(crate) frequency: u8,
    /// Unix seconds.
    pub(crate) accessed_s: u32,
}

impl AccessHistory {
    pub(crate) fn fresh(now: UnixMillis) -> Self {
        Self { fetched: false, frequency: 0, accessed_s: second_of(now) }
    }
}

/// Returns the bytes of the optional fields that a tag selects.
#[inline]
pub(super) fn optional_len(tag: u16) -> usize {
    if tag & OPTIONAL_BITS == 0 { 0 } else { sum_optional_len(tag) }
}

#[cold]
fn sum_optional_len(tag: u16) -> usize {
    OPTIONAL.iter().map(|&(bit, len)| if tag & bit == 0 { 0 } else { usize::from(len) }).sum()
}

/// A view of a record in the log: its head, which is contiguous, and the part of its value in the same segment.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    fixed: &'a [u8; FIXED_BYTES],
    /// All bytes from the start of the record to the end of the segment.
    bytes: &'a [u8],
}

impl<'a> Record<'a> {
    /// Views the record at the start of `bytes`, which extend to the end of its segment.
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { fixed: bytes.first_chunk().expect("a record has the fixed fields"), bytes }
    }

    #[inline]
    pub(crate) fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    #[inline]
    pub(crate) fn token(self) -> Token {
        Token(u64::from_le_bytes(self.fixed[TOKEN_AT..TERM_AT].try_into().expect("8 bytes")))
    }

    #[inline]
    pub(crate) fn partition(self) -> Partition {
        self.token().partition()
    }

    #[inline]
    pub(crate) fn term(self) -> TermRef {
        if self.tag() & HAS_BALLOT == 0 {
            TermRef::Number(u16::from_le_bytes([self.fixed[TERM_AT], self.fixed[TERM_AT + 1]]))
        } else {
            TermRef::Inline(Ballot(self.u64_at(FIXED_BYTES)))
        }
    }

    #[inline]
    pub(crate) fn stamp(self) -> Stamp {
        Stamp(u64::from_le_bytes(self.fixed[STAMP_AT..].try_into().expect("8 bytes")))
    }

    #[inline]
    pub(crate) fn key(self) -> &'a [u8] {
        let start = self.key_start();
        &self.bytes[start..start + self.key_len()]
    }

    pub(crate) fn key_ref(self) -> KeyRef<'a> {
        KeyRef::of_token(self.key(), self.token()).expect("the store holds keys only")
    }

    #[inline(always)]
    pub(crate) fn has_key(self, key: &[u8]) -> bool {
        let start = self.key_start();
        self.key_len() == key.len() && self.bytes.get(start..start + key.len()) == Some(key)
    }

    #[inline]
    pub(crate) fn head_len(self) -> usize {
        self.key_start() + self.key_len()
    }

    /// Returns the bytes of the value in the log: 0 if it is stored elsewhere.
    #[inline]
    pub(crate) fn value_len(self) -> usize {
        let low = usize::from(u16::from_le_bytes([self.fixed[VALUE_LEN_AT], self.fixed[VALUE_LEN_AT + 1]]));
        if self.tag() & HAS_LONG == 0 {
            return low;
        }

        let high = usize::from(self.u16_at(self.offset_of(HAS_LONG)));
        (high << 16) | low
    }

    #[inline]
    pub(crate) fn len(self) -> usize {
        self.head_len() + self.value_len()
    }

    /// Whether its value, if it has one, is in the log.
    #[inline]
    pub(super) fn is_in_log(self) -> bool {
        self.tag() & (HAS_LARGE | DISK_ONLY) == 0
    }

    /// Whether it is an item whose value is in the log and nowhere else.
    #[inline]
    pub(crate) fn is_log_only(self) -> bool {
        self.tag() & (TOMBSTONE | HAS_LARGE | HAS_DISK) == 0
    }

    /// Returns the number of its value if that is a large one.
    #[inline]
    pub(crate) fn large(self) -> Option<u32> {
        (self.tag() & HAS_LARGE != 0).then(|| self.u32_at(self.offset_of(HAS_LARGE)))
    }

    /// Where the value is on disk, if it is there.
    pub(crate) fn disk(self) -> Option<Extent> {
        (self.tag() & HAS_DISK != 0).then(|| {
            let at = self.offset_of(HAS_DISK);
            Extent { addr: DiskAddr(self.u64_at(at)), value_len: self.u32_at(at + 8) }
        })
    }

    /// Returns whether the value is only on disk, which makes the record a stub.
    #[inline]
    pub(crate) fn is_on_disk_only(self) -> bool {
        self.tag() & DISK_ONLY != 0
    }

    /// Whether it is an item whose value is in memory.
    #[inline]
    pub(crate) fn has_value(self) -> bool {
        self.tag() & (TOMBSTONE | DISK_ONLY) == 0
    }

    #[inline]
    pub(crate) fn is_tombstone(self) -> bool {
        self.tag() & TOMBSTONE != 0
    }

    /// Whether it is an item, with its value in memory or on disk.
    #[inline]
    pub(crate) fn is_item(self) -> bool {
        self.tag() & TOMBSTONE == 0
    }

    /// Whether [`set_held_elsewhere`] was called for this version.
    pub(crate) fn is_held_elsewhere(self) -> bool {
        self.tag() & HELD_ELSEWHERE != 0
    }

    /// Returns whether it was removed or replaced, so that its bytes are garbage.
    #[inline]
    pub(crate) fn is_removed(self) -> bool {
        self.tag() & REMOVED != 0
    }

    #[inline]
    pub(super) fn flags(self) -> u32 {
        if self.tag() & HAS_FLAGS == 0 { 0 } else { self.u32_at(self.offset_of(HAS_FLAGS)) }
    }

    /// The cas token; `None` for a tombstone.
    #[inline]
    pub(crate) fn cas(self) -> Option<u64> {
        match self.tag() {
            tag if tag & TOMBSTONE != 0 => None,
            tag if tag & HAS_CAS == 0 => Some(self.stamp().0),
            _ => Some(self.u64_at(self.offset_of(HAS_CAS))),
        }
    }

    #[inline]
    pub(crate) fn expiry(self) -> Expiry {
        if self.tag() & HAS_EXPIRY == 0 {
            return Expiry::NEVER;
        }

        let at = self.offset_of(HAS_EXPIRY);
        let high = if self.tag() & HAS_RARE == 0 { 0 } else { self.u16_at(at + TTL_BYTES + 1) };
        let ttl_ms = u64::from(high) << u32::BITS | u64::from(self.u32_at(at));
        Expiry::at_millis((self.stamp().unix_ms() + ttl_ms) & EXPIRY_MASK)
    }

    #[inline]
    pub(crate) fn is_expired(self, now: UnixMillis) -> bool {
        self.tag() & HAS_EXPIRY != 0 && self.expiry().is_past(now)
    }

    #[inline]
    pub(super) fn marks(self) -> ItemMarks {
        if self.tag() & HAS_RARE == 0 {
            return ItemMarks::NONE;
        }
        ItemMarks::from_bits(self.bytes[self.offset_of(HAS_RARE)]).expect("they were encoded from marks")
    }

    /// Returns the bytes that a touch can add: a cas token that is no longer the stamp, and an expiry.
    #[inline(always)]
    pub(crate) fn touch_growth(self) -> usize {
        let cas_bytes = if self.tag() & HAS_CAS == 0 { size_of::<u64>() } else { 0 };
        let expiry_bytes = if self.tag() & HAS_EXPIRY == 0 { TTL_BYTES } else { 0 };
        let rare_bytes = if self.tag() & HAS_RARE == 0 { RARE_BYTES } else { 0 };
        cas_bytes + expiry_bytes + rare_bytes
    }

    #[inline]
    pub(crate) fn was_fetched(self) -> bool {
        self.tag() & FETCHED != 0
    }

    /// What uses have earned it since it was stored or last moved: see `crate::policy`.
    #[inline]
    pub(crate) fn frequency(self) -> u8 {
        ((self.tag() & FREQUENCY_BITS) >> FREQUENCY_SHIFT) as u8
    }

    #[inline]
    pub(super) fn accessed_s(self) -> u32 {
        u32::from_le_bytes(self.fixed[ACCESS_AT..TOKEN_AT].try_into().expect("4 bytes"))
    }

    #[inline]
    pub(crate) fn history(self) -> AccessHistory {
        AccessHistory { fetched: self.was_fetched(), frequency: self.frequency(), accessed_s: self.accessed_s() }
    }

    /// Returns whether it was read, and how long it has been idle.
    #[inline]
    pub(crate) fn seen(self, now: UnixMillis) -> AccessInfo {
        AccessInfo { fetched: self.was_fetched(), idle_s: second_of(now).saturating_sub(self.accessed_s()) }
    }

    #[inline]
    fn tag(self) -> u16 {
        u16::from_le_bytes(self.fixed[..2].try_into().expect("2 bytes"))
    }

    #[inline]
    pub(crate) fn key_len(self) -> usize {
        usize::from(self.fixed[KEY_LEN_AT])
    }

    #[inline]
    fn key_start(self) -> usize {
        FIXED_BYTES + optional_len(self.tag())
    }

    /// Returns the offset of an optional field that the record has. Fields are in the order of their bits.
    #[inline]
    fn offset_of(self, field: u16) -> usize {
        let earlier_fields = self.tag() & (field - 1);
        FIXED_BYTES + optional_len(earlier_fields)
    }

    #[inline]
    fn u64_at(self, at: usize) -> u64 {
        u64::from_le_bytes(self.bytes[at..at + 8].try_into().expect("8 bytes"))
    }

    #[inline]
    fn u32_at(self, at: usize) -> u32 {
        u32::from_le_bytes(self.bytes[at..at + 4].try_into().expect("4 bytes"))
    }

    #[inline]
    fn u16_at(self, at: usize) -> u16 {
        u16::from_le_bytes(self.bytes[at..at + 2].try_into().expect("2 bytes"))
    }
}

/// Assigns an array, because `copy_from_slice` calls `memcpy` in a build without link-time optimisation.
#[inline(always)]
pub(super) fn write_field<const N: usize>(record: &mut [u8], at: usize, field: [u8; N]) {
    *record[at..].first_chunk_mut().expect("the field is within the fixed bytes") = field;
}

/// Records a client's read in the record at the start of `bytes`. Returns its history before, and leaves the
/// frequency alone.
#[inline(always)]
pub(super) fn record_fetch(bytes: &mut [u8], now: UnixMillis) -> AccessHistory {
    let record = Record::new(bytes);
    let before = record.history();
    let tag = record.tag();

    write_field(bytes, 0, (tag | FETCHED).to_le_bytes());
    write_field(bytes, ACCESS_AT, second_of(now).to_le_bytes());
    before
}

#[inline]
pub(crate) fn set_frequency(bytes: &mut [u8], frequency: u8) {
    assert!(frequency <= FREQUENCY_MAX, "two bits");
    let other_bits = Record::new(bytes).tag() & !FREQUENCY_BITS;
    set_tag(bytes, other_bits | (u16::from(frequency) << FREQUENCY_SHIFT));
}

pub(crate) fn set_history(bytes: &mut [u8], history: AccessHistory) {
    let fetched = if history.fetched { FETCHED } else { 0 };
    let other_bits = Record::new(bytes).tag() & !FETCHED;
    set_tag(bytes, other_bits | fetched);

    set_frequency(bytes, history.frequency);
    bytes[ACCESS_AT..TOKEN_AT].copy_from_slice(&history.accessed_s.to_le_bytes());
}

/// Sets the disk address of the stub at the start of `bytes`.
pub(crate) fn set_disk(bytes: &mut [u8], addr: DiskAddr) {
    debug_assert!(Record::new(bytes).disk().is_some(), "the address would overwrite the key");
    let at = Record::new(bytes).offset_of(HAS_DISK);
    bytes[at..at + 8].copy_from_slice(&addr.0.to_le_bytes());
}

/// Sets the number of the large value of the item at the start of `bytes`.
pub(super) fn set_large(bytes: &mut [u8], number: u32) {
    debug_assert!(Record::new(bytes).large().is_some(), "the number would overwrite the key");
    let at = Record::new(bytes).offset_of(HAS_LARGE);
    write_field(bytes, at, number.to_le_bytes());
}

/// Records that the keepers of the item at the start of `bytes` have stored it.
pub(crate) fn set_held_elsewhere(bytes: &mut [u8]) {
    debug_assert!(Record::new(bytes).is_item(), "only an item has a value to drop");
    set_tag(bytes, Record::new(bytes).tag() | HELD_ELSEWHERE);
}

pub(super) fn set_removed(bytes: &mut [u8]) {
    set_tag(bytes, Record::new(bytes).tag() | REMOVED);
}

#[inline]
fn set_tag(bytes: &mut [u8], tag: u16) {
    assert_eq!(tag & ALWAYS_ZERO, 0, "or it would look like a filler");
    bytes[..2].copy_from_slice(&tag.to_le_bytes());
}

/// Returns the time in unix seconds, which fit into 32 bits until 2106.
pub(crate) fn second_of(now: UnixMillis) -> u32 {
    u32::try_from(now.seconds()).unwrap_or(u32::MAX)
}

const _: () = assert!(FREQUENCY_BITS & (DISK_ONLY | REMOVED | FETCHED | OPTIONAL_BITS | ALWAYS_ZERO | TOMBSTONE) == 0);

/// Returns the second in which a record expires, or `None` if it never does.
#[inline]
pub(super) fn expiry_second(record: Record<'_>) -> Option<u32> {
    record.expiry().unix_millis().map(|at| second_of(UnixMillis(at)))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use memring_protocol::entry::{Body, Entry, Item};
    use memring_protocol::key::Key;
    use memring_protocol::version::Version;

    use super::*;
    use crate::records::layout::{HeadFields, RecordLayout, ValueSize, ValueStorage};

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn entry(flags: u32, cas: u64, expiry: Expiry, marks: ItemMarks, value: &[u8]) -> Entry {
        let version = Version { ballot: Ballot(7 << 10 | 3), stamp: Stamp(0x0123_4567_89ab_cdef) };
        Entry { version, body: Body::Item(Item { value: Bytes::copy_from_slice(value), flags, cas, expiry, marks }) }
    }

    #[test]
    fn every_field_comes_back_as_it_was_put() {
        let key = Key::copy_from(b"some key").expect("a key");
        let stamp = 0x0123_4567_89ab_cdef;
        let cases = [
            (0, stamp, Expiry::NEVER, ItemMarks::NONE),
            (9, stamp, Expiry::NEVER, ItemMarks::STALE),
            (0, 4, Expiry::NEVER, ItemMarks::NONE),
            (0, stamp, Expiry::at(77), ItemMarks::WON.with(ItemMarks::BINARY_KEY)),
            (u32::MAX, 0, Expiry::at_millis(u64::MAX), ItemMarks::STALE),
            (0, stamp, Expiry::at_millis(Stamp(stamp).unix_ms() + u64::from(u32::MAX)), ItemMarks::NONE),
            (0, stamp, Expiry::at_millis(Stamp(stamp).unix_ms() - 1), ItemMarks::NONE),
            (0, stamp, Expiry::at_millis(1_800_000_000_001), ItemMarks::NONE),
        ];
        let replicas = [(ValueStorage::Log, None), (ValueStorage::Large(77), Some(77))];
        for (flags, cas, expiry, marks) in cases {
            for term in [TermRef::Number(513), TermRef::Inline(Ballot(u64::MAX))] {
                for (value_len, (replica, large)) in [0, 1, 3000, 70_000].into_iter().zip(replicas.into_iter().cycle())
                {
                    let entry = entry(flags, cas, expiry, marks, &vec![1; value_len]);
                    let shape = RecordLayout::of(
                        &(&key).into(),
                        &(&entry).into(),
                        term,
                        large.map_or(ValueSize::FitsLog, |_| ValueSize::Large),
                    );
                    let history = AccessHistory { fetched: true, frequency: 2, accessed_s: 5 };
                    let mut head = vec![0; shape.head_len];
                    shape.write_head(
                        &mut head,
                        &(&key).into(),
                        &(&entry).into(),
                        &HeadFields { term, storage: replica, disk: None, history },
                    );
                    let record = Record::new(&head);
                    assert_eq!((record.flags(), record.cas()), (flags, Some(cas)));
                    assert_eq!((record.expiry(), record.marks()), (expiry, marks));
                    assert_eq!((record.term(), record.stamp()), (term, entry.version.stamp));
                    assert_eq!((record.key(), record.token()), (key.as_bytes(), key.digest().token()));
                    assert_eq!((record.large(), record.history()), (large, history));
                    assert_eq!(record.value_len(), if large.is_some() { 0 } else { value_len });
                    assert_eq!((record.len(), record.head_len()), (shape.len(), shape.head_len));
                    assert!(!record.is_removed() && !record.is_tombstone() && head[0] < FILLER_BYTE);
                }
            }
        }
        let tombstone = Entry { version: Version::default(), body: Body::Tombstone };
        let shape = RecordLayout::of(&(&key).into(), &(&tombstone).into(), TermRef::Number(0), ValueSize::FitsLog);
        let written = HeadFields {
            term: TermRef::Number(0),
            storage: ValueStorage::Log,
            disk: None,
            history: AccessHistory::fresh(NOW),
        };
        let mut head = vec![0; shape.head_len];
        shape.write_head(&mut head, &(&key).into(), &(&tombstone).into(), &written);
        let record = Record::new(&head);
        assert!(record.is_tombstone() && record.cas().is_none() && record.key() == key.as_bytes());
    }

    #[test]
    fn reads_and_death_do_not_disturb_the_rest() {
        let key = Key::copy_from(b"k").expect("a key");
        let entry = entry(1, 2, Expiry::at(3), ItemMarks::WON, b"v");
        let shape = RecordLayout::of(&(&key).into(), &(&entry).into(), TermRef::Number(1), ValueSize::FitsLog);
        let written = HeadFields {
            term: TermRef::Number(1),
            storage: ValueStorage::Log,
            disk: None,
            history: AccessHistory::fresh(UnixMillis(0)),
        };
        let mut bytes = vec![0; shape.head_len];
        shape.write_head(&mut bytes, &(&key).into(), &(&entry).into(), &written);
        for expected in [1, 2, 3] {
            set_frequency(&mut bytes, expected);
            assert_eq!(record_fetch(&mut bytes, NOW).frequency, expected);
            let record = Record::new(&bytes);
            assert_eq!(
                (record.frequency(), record.was_fetched(), record.accessed_s()),
                (expected, true, 1_800_000_000)
            );
        }
        set_frequency(&mut bytes, 1);
        set_removed(&mut bytes);
        let record = Record::new(&bytes);
        assert!(record.is_removed() && record.frequency() == 1 && record.was_fetched());
        assert_eq!((record.flags(), record.cas(), record.key()), (1, Some(2), &b"k"[..]));
    }
}
