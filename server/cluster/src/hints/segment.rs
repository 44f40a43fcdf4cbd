//! The file format of a segment of hints: a header that names the target, followed by records with a checksum each.
//!
//! ```text
//! header  magic 8 | format 2 | ring 8 | created 8, unix ms | length 1 | target's name | crc32 of all that 4
//! record  crc32 of what follows 4 | length 1 | ballot 8 | stamp 8 | key
//! ```
//!
//! Numbers are little-endian. A partial last record, as a crash leaves it, is ignored, and a corrupt file is used up to
//! the corruption.

use std::fmt;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{KEY_BYTES_MAX, Key, PARTITIONS, Partition};
use memring_protocol::ring::{NODE_NAME_BYTES_MAX, NodeName, RingId};
use memring_protocol::version::{Ballot, Stamp, Version};

/// The first bytes of a segment.
pub const MAGIC: [u8; 8] = *b"mrhints\0";

/// The only format so far.
const FORMAT: u16 = 1;

const CRC_BYTES: usize = 4;

/// The offset of the target's name in the header.
const BEFORE_NAME: usize = MAGIC.len() + 2 + 8 + 8 + 1;

/// The offsets of the fields of a record.
const BEFORE_BALLOT: usize = CRC_BYTES + 1;
const BEFORE_STAMP: usize = BEFORE_BALLOT + 8;
const BEFORE_KEY: usize = BEFORE_STAMP + 8;

/// The longest header, in bytes.
pub const HEADER_BYTES_MAX: usize = BEFORE_NAME + NODE_NAME_BYTES_MAX + CRC_BYTES;

/// The longest record, in bytes.
pub const RECORD_BYTES_MAX: usize = BEFORE_KEY + KEY_BYTES_MAX;

/// The largest segment, in bytes. Files are small so that the space of delivered hints is freed soon.
pub const SEGMENT_BYTES_MAX: usize = 8 << 20;

/// No node writes so many segments, so a file with a higher number is not from a node.
const SEGMENT_NUMBER_MAX: u64 = u64::MAX / 2;

/// The number of a *segment*: a file of hints for one target. A node uses each number once, and a later segment has a
/// higher one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SegmentId(pub u64);

impl SegmentId {
    /// The name of the segment's file.
    pub fn file_name(self) -> String {
        format!("{:016x}.hints", self.0)
    }

    /// The segment with this file name.
    pub fn from_file_name(name: &str) -> Option<Self> {
        let number = u64::from_str_radix(name.strip_suffix(".hints")?, 16).ok()?;
        Some(Self(number)).filter(|id| id.file_name() == name && number <= SEGMENT_NUMBER_MAX)
    }
}

/// The header of a segment, which names the target of its hints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentHeader {
    /// The ring. Hints of another ring are worthless.
    pub ring: RingId,
    /// The member that has missed the writes. By name, because other members may get its number later.
    pub target: NodeName,
    /// When the segment was created.
    pub created: UnixMillis,
}

impl SegmentHeader {
    /// Encodes the header in at most [`HEADER_BYTES_MAX`] bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let name = self.target.as_str().as_bytes();
        let mut bytes = Vec::with_capacity(BEFORE_NAME + name.len() + CRC_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&FORMAT.to_le_bytes());
        bytes.extend_from_slice(&self.ring.0.to_le_bytes());
        bytes.extend_from_slice(&self.created.0.to_le_bytes());
        bytes.push(name.len() as u8);
        bytes.extend_from_slice(name);

        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Parses the header at the start of `bytes`, and returns it with its length.
    pub fn parse(bytes: &[u8]) -> Result<(Self, usize), SegmentError> {
        let mut rest = bytes;
        let magic = take(&mut rest, MAGIC.len()).ok_or(SegmentError::Truncated)?;
        if magic != MAGIC {
            return Err(SegmentError::BadMagic);
        }

        let format = u16::from_le_bytes(array(&mut rest)?);
        if format != FORMAT {
            return Err(SegmentError::Format(format));
        }

        let ring = RingId(u64::from_le_bytes(array(&mut rest)?));
        let created = UnixMillis(u64::from_le_bytes(array(&mut rest)?));
        let [length] = array(&mut rest)?;
        let name = take(&mut rest, usize::from(length)).ok_or(SegmentError::Truncated)?;

        let checked = &bytes[..bytes.len() - rest.len()];
        if crc32fast::hash(checked) != u32::from_le_bytes(array(&mut rest)?) {
            return Err(SegmentError::CorruptHeader);
        }

        let name = std::str::from_utf8(name).ok().and_then(|name| NodeName::new(name).ok());
        let target = name.ok_or(SegmentError::CorruptHeader)?;
        Ok((Self { ring, target, created }, bytes.len() - rest.len()))
    }
}

/// Why a file is not a usable segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SegmentError {
    /// It ends within its header, because the process was killed.
    #[error("it ends within its header")]
    Truncated,
    /// It is not a segment.
    #[error("it is no segment of hints")]
    BadMagic,
    /// It has the format of another release.
    #[error("its format {0} is not known")]
    Format(u16),
    /// Its header is damaged.
    #[error("the checksum of its header is wrong")]
    CorruptHeader,
    /// A record is damaged. All records before it are used.
    #[error("it is not what was written from byte {0} on")]
    CorruptAt(u64),
    /// The file could not be read.
    #[error("it cannot be read")]
    Unreadable,
}

pub(super) fn record_bytes(key: &Key) -> usize {
    BEFORE_KEY + key.len()
}

/// Appends a record.
pub fn write_record(key: &Key, version: Version, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; CRC_BYTES]);
    out.push(key.len() as u8);
    out.extend_from_slice(&version.ballot.0.to_le_bytes());
    out.extend_from_slice(&version.stamp.0.to_le_bytes());
    out.extend_from_slice(key.as_bytes());

    let crc = crc32fast::hash(&out[start + CRC_BYTES..]);
    out[start..start + CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
}

/// The result of parsing one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParsedRecord {
    /// A hint, and the length of its record in bytes.
    Hint(Key, Version, usize),
    /// The bytes end before or within the record.
    End,
    /// The record is corrupt. Nothing after it can be used, because the offset of the next record is unknown.
    Corrupt,
}

/// Parses the record at the start of `bytes`.
pub fn parse_record(bytes: &[u8]) -> ParsedRecord {
    let Some((before, after)) = bytes.split_at_checked(BEFORE_KEY) else { return ParsedRecord::End };
    let length = usize::from(before[CRC_BYTES]);
    if length == 0 {
        // A file can grow before its content is written.
        return if bytes.iter().all(|byte| *byte == 0) { ParsedRecord::End } else { ParsedRecord::Corrupt };
    }
    let Some(key) = after.get(..length) else {
        return if length > KEY_BYTES_MAX { ParsedRecord::Corrupt } else { ParsedRecord::End };
    };

    let crc = u32::from_le_bytes(before[..CRC_BYTES].try_into().expect("4 bytes"));
    if crc32fast::hash(&bytes[CRC_BYTES..BEFORE_KEY + length]) != crc {
        return ParsedRecord::Corrupt;
    }

    let number = |at: usize| u64::from_le_bytes(before[at..at + 8].try_into().expect("8 bytes"));
    let version = Version { ballot: Ballot(number(BEFORE_BALLOT)), stamp: Stamp(number(BEFORE_STAMP)) };
    match Key::copy_from(key) {
        Ok(key) => ParsedRecord::Hint(key, version, BEFORE_KEY + length),
        Err(_) => ParsedRecord::Corrupt,
    }
}

/// What a scan has found in a segment, without the keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentSummary {
    /// The segment's header.
    pub header: SegmentHeader,
    /// The offset of the first record.
    pub records_start: u64,
    /// The offset after the last valid record.
    pub records_end: u64,
    /// How many records there are.
    pub hints: u64,
    /// The partitions of the records' keys.
    pub partitions: PartitionSet,
    /// Whether damaged bytes follow the records.
    pub is_corrupt: bool,
    /// The length of the file.
    pub file_bytes: u64,
}

/// Verifies a whole segment and summarizes it.
pub fn scan(bytes: &[u8]) -> Result<SegmentSummary, SegmentError> {
    let (header, records_start) = SegmentHeader::parse(bytes)?;

    let mut at = records_start;
    let mut hints = 0;
    let mut partitions = PartitionSet::default();
    let is_corrupt = loop {
        match parse_record(&bytes[at..]) {
            ParsedRecord::Hint(key, _, length) => {
                at += length;
                hints += 1;
                partitions.insert(key.partition());
            }
            ParsedRecord::End => break false,
            ParsedRecord::Corrupt => break true,
        }
    };

    Ok(SegmentSummary {
        header,
        records_start: records_start as u64,
        records_end: at as u64,
        hints,
        partitions,
        is_corrupt,
        file_bytes: bytes.len() as u64,
    })
}

/// A set of partitions. It always takes 2 KiB.
#[derive(Clone, PartialEq, Eq)]
pub struct PartitionSet(Box<[u64]>);

impl Default for PartitionSet {
    fn default() -> Self {
        Self(vec![0; usize::from(PARTITIONS).div_ceil(64)].into())
    }
}

impl PartitionSet {
    /// Adds a partition.
    pub fn insert(&mut self, partition: Partition) {
        self.0[partition.index() / 64] |= 1 << (partition.index() % 64);
    }

    /// Whether the set has this partition.
    pub fn contains(&self, partition: Partition) -> bool {
        self.0[partition.index() / 64] & 1 << (partition.index() % 64) != 0
    }

    /// The partitions in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Partition> {
        Partition::all().filter(|partition| self.contains(*partition))
    }
}

impl fmt::Debug for PartitionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(count)?;
    *rest = left;
    Some(taken)
}

fn array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], SegmentError> {
    take(rest, N).and_then(|bytes| bytes.try_into().ok()).ok_or(SegmentError::Truncated)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn header() -> SegmentHeader {
        let target = NodeName::new("n2").expect("a legal name");
        SegmentHeader { ring: RingId(0x1234), target, created: UnixMillis(1_800_000_000_000) }
    }

    fn hints(count: u64) -> Vec<(Key, Version)> {
        let version = |number| Version { ballot: Ballot(7), stamp: Stamp(number) };
        let key = |number: u64| Key::copy_from(format!("key-{number}").as_bytes()).expect("a legal key");
        (0..count).map(|number| (key(number), version(number))).collect()
    }

    fn segment(hints: &[(Key, Version)]) -> Vec<u8> {
        let mut bytes = header().to_bytes();
        hints.iter().for_each(|(key, version)| write_record(key, *version, &mut bytes));
        bytes
    }

    /// What can be read of a segment's records.
    fn records(mut bytes: &[u8]) -> (Vec<(Key, Version)>, ParsedRecord) {
        let mut read = Vec::new();
        loop {
            match parse_record(bytes) {
                ParsedRecord::Hint(key, version, length) => {
                    read.push((key, version));
                    bytes = &bytes[length..];
                }
                end => return (read, end),
            }
        }
    }

    #[test]
    fn a_segment_has_these_bytes() {
        let bytes = segment(&hints(1));
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let header = "6d7268696e747300 0100 3412000000000000 00505c18a3010000 02 6e32 f777a6c2";
        let record = "89b88e35 05 0700000000000000 0000000000000000 6b65792d30";
        assert_eq!(hex, format!("{header}{record}").replace(' ', ""));
    }

    #[test]
    fn a_segment_cut_at_any_byte_gives_the_records_before_the_cut() {
        let all = hints(5);
        let bytes = segment(&all);
        let records_start = header().to_bytes().len();
        for cut in 0..=bytes.len() {
            let Ok(found) = scan(&bytes[..cut]) else {
                assert!(cut < records_start, "cut at {cut}");
                assert_eq!(scan(&bytes[..cut]), Err(SegmentError::Truncated));
                continue;
            };
            let (read, end) = records(&bytes[records_start..cut]);
            assert_eq!((read.as_slice(), end), (&all[..read.len()], ParsedRecord::End));
            assert_eq!((found.hints, found.is_corrupt), (read.len() as u64, false), "cut at {cut}");
            assert_eq!(found.records_end as usize, segment(&read).len());
        }
    }

    #[test]
    fn a_flipped_bit_is_noticed_and_only_what_is_before_it_is_believed() {
        let all = hints(4);
        let bytes = segment(&all);
        let records_start = header().to_bytes().len();
        for bit in 0..bytes.len() * 8 {
            let mut is_corrupt = bytes.clone();
            is_corrupt[bit / 8] ^= 1 << (bit % 8);
            match scan(&is_corrupt) {
                Err(_) => assert!(bit / 8 < records_start, "bit {bit}"),
                Ok(found) => {
                    assert!(bit / 8 >= records_start, "bit {bit} of the header");
                    let (read, _) = records(&is_corrupt[records_start..]);
                    assert!(read.len() < all.len() && read == all[..read.len()], "bit {bit}");
                    assert_eq!(found.hints, read.len() as u64);
                    // A longer length may reach beyond the end, which looks as if it were cut.
                    let of_length =
                        (records_start..).step_by(record_bytes(&all[0].0)).take(4).any(|at| at + 4 == bit / 8);
                    assert!(found.is_corrupt || of_length, "bit {bit}");
                }
            }
        }
    }

    #[test]
    fn zeros_behind_the_records_are_their_end() {
        let mut bytes = segment(&hints(3));
        let records_end = bytes.len();
        bytes.resize(records_end + 4096, 0);
        let found = scan(&bytes).expect("a segment");
        assert_eq!((found.hints, found.records_end as usize, found.is_corrupt), (3, records_end, false));
        bytes[records_end + 100] = 1;
        assert!(scan(&bytes).expect("a segment").is_corrupt);
    }

    #[test]
    fn what_is_no_segment_is_named_so() {
        assert_eq!(scan(b"once upon a time"), Err(SegmentError::BadMagic));
        let mut later = segment(&hints(1));
        later[8] = 9;
        assert_eq!(scan(&later), Err(SegmentError::Format(9)));
        for (name, id) in
            [("000000000000002a.hints", Some(SegmentId(42))), ("2a.hints", None), ("ffffffffffffffff.hints", None)]
        {
            assert_eq!(SegmentId::from_file_name(name), id);
        }
    }

    #[test]
    fn a_set_holds_the_partitions_of_the_hints() {
        let found = scan(&segment(&hints(50))).expect("a segment");
        let mut readable: Vec<Partition> = hints(50).iter().map(|(key, _)| key.partition()).collect();
        readable.sort_unstable();
        readable.dedup();
        assert_eq!(found.partitions.iter().collect::<Vec<_>>(), readable);
    }

    proptest! {
        #[test]
        fn every_hint_comes_back(
            written in proptest::collection::vec(
                (proptest::collection::vec(any::<u8>(), 1..=KEY_BYTES_MAX), any::<u64>(), any::<u64>()), 0..40),
        ) {
            let written: Vec<(Key, Version)> = written.into_iter().map(|(key, ballot, stamp)| {
                let version = Version { ballot: Ballot(ballot), stamp: Stamp(stamp) };
                (Key::copy_from(&key).expect("a legal key"), version)
            }).collect();
            let bytes = segment(&written);
            let (read_header, records_start) = SegmentHeader::parse(&bytes).expect("its header");
            prop_assert_eq!(read_header, header());
            prop_assert_eq!(records(&bytes[records_start..]), (written, ParsedRecord::End));
        }

        #[test]
        fn any_bytes_are_looked_through(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = scan(&bytes);
            let mut behind = header().to_bytes();
            behind.extend_from_slice(&bytes);
            let found = scan(&behind).expect("a segment");
            prop_assert!(found.records_start <= found.records_end && found.records_end <= found.file_bytes);
        }
    }
}
