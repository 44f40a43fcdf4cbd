//! The footer of a segment on disk, which lists the [`Stub`] of each of its values.
//!
//! It grows from the segment's end towards the values, by one block for each write, so a crash loses only the last
//! write and not the open segment. Each checksum continues the previous one. The first starts from a seed derived from
//! node, format and the segment's position in the file, so data from any other writer fails the check.
//!
//! ```text
//! footer  [ zeros, as long as a block's end | … | second block | first block ]
//! block   stubs, then its end: segment u64, closed by u64 (a run, or 0), promoted u8, bytes of the stubs u32, crc32 u32
//! stub    key length u8, marks u8, offset u32, value length u32, flags u32, ballot u64, stamp u64, cas token u64,
//!         expiry u64 (unix milliseconds; 0: never), key
//! ```
//!
//! All numbers are little-endian.

use bytes::{Buf, BufMut, Bytes};
use crc32fast::Hasher;
use memring_protocol::entry::{Expiry, Item, ItemMarks};
use memring_protocol::version::{Ballot, Stamp, Version};

use super::address::{DiskAddr, Extent, OFFSET_BITS, Stub};

/// Bytes of a block after its stubs.
pub const END_BYTES: usize = 25;

/// A block ends with the length of its stubs and its checksum.
const LEN_BYTES: usize = 4;
const CRC_BYTES: usize = 4;

/// Bytes of a stub before its key.
const STUB_BYTES: usize = 46;

/// The description of its segment that each block ends with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SegmentLabel {
    /// The segment's number.
    pub segment: u64,
    /// 0, or the id of the run (process lifetime) whose graceful shutdown rewrote the footer to list only live items.
    pub closed_by: u64,
    /// Whether its values had been read before they were written. Such segments are kept longer.
    pub promoted: bool,
}

/// A position in a footer's chain of blocks, with the checksum so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FooterChain {
    len: usize,
    crc: u32,
}

/// The result of one step through a footer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FooterRead {
    /// The next block, which is intact.
    Block(SegmentLabel, Vec<Stub>),
    /// This many of the segment's last bytes are needed to continue.
    Needs(usize),
    /// The footer has no further block.
    End,
    /// The next block fails its checks.
    Damaged,
}

/// The most bytes that a value adds to a footer.
pub(super) fn bytes_per_value(key_len: usize) -> usize {
    STUB_BYTES + key_len + END_BYTES
}

/// Decodes the label from a block's end, without verifying it.
pub fn decode_label(mut end: &[u8]) -> SegmentLabel {
    SegmentLabel { segment: end.get_u64_le(), closed_by: end.get_u64_le(), promoted: end.get_u8() != 0 }
}

impl FooterChain {
    /// Returns the bytes of its blocks.
    pub fn blocks_len(&self) -> usize {
        self.len
    }

    /// Starts an empty footer. `seed` ties its checksums to the file and the region.
    pub fn new(seed: u32) -> Self {
        Self { len: 0, crc: seed }
    }

    /// Encodes the next block. Its bytes are to be written directly before the previous blocks.
    pub fn write(&mut self, label: SegmentLabel, stubs: &[Stub]) -> Vec<u8> {
        // The leading zeros mark the end of the footer. The next block overwrites them, and the checksum omits them.
        let mut bytes = vec![0; END_BYTES];
        for stub in stubs {
            encode_stub(stub, &mut bytes);
        }
        let stubs_len = bytes.len() - END_BYTES;

        bytes.put_u64_le(label.segment);
        bytes.put_u64_le(label.closed_by);
        bytes.put_u8(label.promoted.into());
        bytes.put_u32_le(stubs_len as u32);

        *self = self.extended(&bytes[END_BYTES..]);
        bytes.put_u32_le(self.crc);
        bytes
    }

    /// Decodes the next block from `last`, the last bytes of a segment on disk number `disk`.
    pub fn read(&mut self, disk: u8, last: &[u8]) -> FooterRead {
        let rest = &last[..last.len() - self.len];
        let Some(end) = rest.last_chunk::<END_BYTES>() else { return FooterRead::Needs(self.len + END_BYTES) };
        if *end == [0; END_BYTES] {
            return FooterRead::End;
        }

        let label = decode_label(end);
        let mut fields = &end[END_BYTES - LEN_BYTES - CRC_BYTES..];
        let stubs_len = fields.get_u32_le() as usize;
        let crc = fields.get_u32_le();

        let block_len = stubs_len + END_BYTES;
        let Some(start) = rest.len().checked_sub(block_len) else { return FooterRead::Needs(self.len + block_len) };
        let block = &rest[start..];

        let extended = self.extended(&block[..block_len - CRC_BYTES]);
        if extended.crc != crc || label.segment >= DiskAddr::SEGMENTS_END {
            return FooterRead::Damaged;
        }

        let mut bytes = Bytes::copy_from_slice(&block[..stubs_len]);
        let mut stubs = Vec::new();
        while !bytes.is_empty() {
            let Some(stub) = decode_stub(&mut bytes, disk, label.segment) else { return FooterRead::Damaged };
            stubs.push(stub);
        }

        *self = extended;
        FooterRead::Block(label, stubs)
    }

    /// Returns the chain after one more block, which is passed without its checksum.
    fn extended(self, block: &[u8]) -> Self {
        let mut crc = Hasher::new_with_initial(self.crc);
        crc.update(block);
        Self { len: self.len + block.len() + CRC_BYTES, crc: crc.finalize() }
    }
}

fn encode_stub(Stub { key, version, item, at }: &Stub, into: &mut Vec<u8>) {
    into.put_slice(&[key.len() as u8, item.marks.bits()]);
    for field in [at.addr.offset(), at.value_len, item.flags] {
        into.put_u32_le(field);
    }
    for field in [version.ballot.0, version.stamp.0, item.cas, item.expiry.unix_millis().unwrap_or(0)] {
        into.put_u64_le(field);
    }
    into.put_slice(key);
}

fn decode_stub(bytes: &mut Bytes, disk: u8, segment: u64) -> Option<Stub> {
    if bytes.len() < STUB_BYTES + usize::from(bytes[0]) {
        return None;
    }

    let key_len = bytes.get_u8();
    let marks = ItemMarks::from_bits(bytes.get_u8())?;
    let offset = bytes.get_u32_le();
    let value_len = bytes.get_u32_le();
    let flags = bytes.get_u32_le();
    let version = Version { ballot: Ballot(bytes.get_u64_le()), stamp: Stamp(bytes.get_u64_le()) };
    let cas = bytes.get_u64_le();
    let expiry = match bytes.get_u64_le() {
        0 => Expiry::NEVER,
        millis => Expiry::at_millis(millis),
    };

    let value_end = offset.checked_add(value_len)?;
    if value_len == 0 || value_end >= 1 << OFFSET_BITS {
        return None;
    }

    Some(Stub {
        key: bytes.split_to(key_len.into()),
        version,
        item: Item { value: Bytes::new(), flags, cas, expiry, marks },
        at: Extent { addr: DiskAddr::new(disk, segment, offset), value_len },
    })
}
