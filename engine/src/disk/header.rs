//! The header of a disk's file: which node owns the file, and how the last run ended.
//!
//! ```text
//! "memring values" 14 bytes, version u16, owner u32 (crc32 of cluster and node name), segment bytes u32,
//! crc32 u32 of all other bytes, closed (codec: an option of run, unix milliseconds, flushes),
//! snapshot (codec: u64; 0: none), zeros up to 512 bytes
//! ```
//!
//! All numbers are little-endian. Footers do not depend on the header, so a member of a ring loses no value if it is
//! damaged.
//!
//! `snapshot` identifies the snapshot that the last run wrote beside the file. Earlier releases ignore the field and
//! write it as 0, so a snapshot is not used after any other run.

use bytes::BufMut;
use memring_protocol::codec;
use memring_protocol::entry::UnixMillis;
use memring_protocol::flush::FlushState;

use crate::state::Settings;
use crate::store::disk::HEADER_BYTES;

/// One sector, so that the write is atomic.
pub(super) const BYTES: usize = 512;

const _: () = assert!(BYTES <= HEADER_BYTES);

/// The first bytes of a file of values.
pub const MAGIC: &[u8; 14] = b"memring values";
const VERSION: u16 = 1;
const OWNER_AT: usize = 16;
const SEGMENT_BYTES_AT: usize = 20;
const CRC_AT: usize = 24;
const CLOSED_AT: usize = 28;

/// The record of a planned stop of a ring's only member. Times are wall-clock times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CleanShutdown {
    pub(super) run: u64,
    pub(super) at: UnixMillis,
    pub(super) flush: FlushState,
}

/// The constant start of the header: format, owner and segment size.
pub(super) struct FileIdentity(Vec<u8>);

impl FileIdentity {
    pub(super) fn new(settings: &Settings, segment_bytes: usize) -> Self {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u16_le(VERSION);
        bytes.put_u32_le(crc32fast::hash(format!("{} {}", settings.cluster, settings.name).as_bytes()));
        bytes.put_u32_le(segment_bytes as u32);
        Self(bytes)
    }

    /// The seed of the checksum chain of a slot's footer.
    pub(super) fn seed(&self, slot: u32) -> u32 {
        self.crc_with(&slot.to_le_bytes())
    }

    pub(super) fn encode_header(&self, closed: Option<CleanShutdown>, snapshot: u64) -> Vec<u8> {
        let mut rest = Vec::new();
        let closed = closed.map(|closed| (closed.run, closed.at, closed.flush));
        codec::encode(&(closed, snapshot), &mut rest).expect("a few numbers");
        rest.resize(BYTES - CLOSED_AT, 0);
        [&self.0[..], &self.crc_with(&rest).to_le_bytes(), &rest].concat()
    }

    /// Decodes a header of [`BYTES`] into the shutdown record and the snapshot id, or returns why it is invalid.
    pub(super) fn decode_header(&self, header: &[u8]) -> Result<(Option<CleanShutdown>, u64), &'static str> {
        const DAMAGED: &str = "its head is damaged";
        if header.iter().all(|byte| *byte == 0) {
            return Ok((None, 0));
        }
        let fields = [
            (MAGIC.len(), "it is not memring's"),
            (OWNER_AT, "it has another version of the format"),
            (SEGMENT_BYTES_AT, "it is of another node or cluster"),
            (CRC_AT, "it was made for another size"),
        ];
        if let Some((_, reason)) = fields.iter().find(|(end, _)| header[..*end] != self.0[..*end]) {
            return Err(reason);
        }
        let mut rest = &header[CLOSED_AT..];
        if header[CRC_AT..CLOSED_AT] != self.crc_with(rest).to_le_bytes() {
            return Err(DAMAGED);
        }
        let (closed, snapshot): (Option<_>, u64) = codec::decode(&mut rest).map_err(|_| DAMAGED)?;
        Ok((closed.map(|(run, at, flush)| CleanShutdown { run, at, flush }), snapshot))
    }

    fn crc_with(&self, more: &[u8]) -> u32 {
        crc32fast::hash(&[&self.0, more].concat())
    }
}
