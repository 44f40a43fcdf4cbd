//! The header of a disk's file: which node owns the file, and how the last run ended.
//!
//! ```text
//! "memring values" 14 bytes, version u16, owner u32 (crc32 of cluster and node name), segment bytes u32,
//! crc32 u32 of all other bytes, closed (codec: an option of run, unix milliseconds, flushes),
//! snapshot (codec: u64; 0: none), delayed prefix flushes (codec: bytes of an exported table; empty: none),
//! files (codec: u16; 0: unknown), zeros up to 512 bytes
//! ```
//!
//! All numbers are little-endian. Footers do not depend on the header, so a member of a ring loses no value if it is
//! damaged.
//!
//! `snapshot` identifies the snapshot that the last run wrote. Earlier releases ignore the field and write it as 0, so a
//! snapshot beside the file is not used after any other run. They also ignore the prefix flushes. With `closed`, `files` is the
//! number of files that the run has used. Releases up to 0.6.0 ignore it, and write both it and `snapshot` as 0 there.

use bytes::BufMut;
use memring_protocol::codec;
use memring_protocol::prefix_flush::PrefixTable;
use memring_store::disk::HEADER_BYTES;

use crate::state::alone::{AloneStop, StopTimeError};
use crate::state::{LossCause, Settings};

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

/// The record of a graceful shutdown of a ring's only member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CleanShutdown {
    pub(super) run: u64,
    /// How many files the run has used, or 0 if that is unknown.
    pub(super) files: u16,
    pub(super) stop: AloneStop,
}

/// What a *run*, one lifetime of the process, leaves in the header for the next.
#[derive(Clone)]
pub(super) struct RunRecord {
    pub(super) closed: Option<CleanShutdown>,
    /// The id of the run's snapshot, or 0.
    pub(super) snapshot: u64,
    /// With `closed`: the prefix flushes that were still to happen, by the wall clock.
    pub(super) delayed: Option<PrefixTable>,
}

impl RunRecord {
    /// The record of a file that is in use, which gives the next run nothing to trust.
    pub(super) const NONE: Self = Self { closed: None, snapshot: 0, delayed: None };
}

/// Why a header is not trusted.
#[derive(Debug, thiserror::Error)]
pub(super) enum HeaderError {
    #[error("it is not memring's")]
    Magic,
    #[error("it has another version of the format")]
    Version,
    #[error("it is of another node or cluster")]
    Owner,
    #[error("it was made for another size")]
    SegmentSize,
    #[error("its head is damaged")]
    Damaged,
    #[error(transparent)]
    Time(StopTimeError),
    #[error("it contains a pending flush, which must not reach the nodes that this node joins")]
    PendingFlush,
    #[error("the node may have run without it since it was closed")]
    Outdated,
}

impl HeaderError {
    pub(super) fn cause(&self) -> LossCause {
        match self {
            Self::Magic | Self::Version | Self::Owner => LossCause::Foreign,
            Self::SegmentSize => LossCause::Limits,
            Self::Damaged => LossCause::Damaged,
            Self::Time(error) => LossCause::from(*error),
            Self::PendingFlush => LossCause::PendingFlush,
            Self::Outdated => LossCause::Outdated,
        }
    }
}

/// Whether no run has used the file with this header.
pub(super) fn is_new(header: &[u8]) -> bool {
    header.iter().all(|byte| *byte == 0)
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

    /// The seed of the checksum chain of a region's footer.
    pub(super) fn seed(&self, region: u32) -> u32 {
        self.crc_with(&region.to_le_bytes())
    }

    /// Returns `None` if the delayed prefix flushes do not fit.
    pub(super) fn encode_header(&self, record: &RunRecord) -> Option<Vec<u8>> {
        let closed = record.closed.map(|closed| (closed.run, closed.stop.at, closed.stop.flush));
        let delayed = record.delayed.as_ref().map(PrefixTable::export).unwrap_or_default();

        let files = record.closed.map_or(0, |closed| closed.files);

        let mut rest = Vec::new();
        codec::encode(&(closed, record.snapshot, delayed, files), &mut rest).ok()?;
        if rest.len() > BYTES - CLOSED_AT {
            return None;
        }
        rest.resize(BYTES - CLOSED_AT, 0);

        Some([&self.0[..], &self.crc_with(&rest).to_le_bytes(), &rest].concat())
    }

    /// Decodes a header of [`BYTES`].
    pub(super) fn decode_header(&self, header: &[u8]) -> Result<RunRecord, HeaderError> {
        if is_new(header) {
            return Ok(RunRecord::NONE);
        }

        let field_ends = [
            (MAGIC.len(), HeaderError::Magic),
            (OWNER_AT, HeaderError::Version),
            (SEGMENT_BYTES_AT, HeaderError::Owner),
            (CRC_AT, HeaderError::SegmentSize),
        ];
        for (end, error) in field_ends {
            if header[..end] != self.0[..end] {
                return Err(error);
            }
        }

        let mut rest = &header[CLOSED_AT..];
        if header[CRC_AT..CLOSED_AT] != self.crc_with(rest).to_le_bytes() {
            return Err(HeaderError::Damaged);
        }

        let (closed, snapshot, delayed): (Option<_>, u64, Vec<u8>) =
            codec::decode(&mut rest).map_err(|_| HeaderError::Damaged)?;
        // The prefix flushes of an earlier release may fill the header.
        let files = if rest.is_empty() { 0 } else { codec::decode(&mut rest).map_err(|_| HeaderError::Damaged)? };
        let closed = closed.map(|(run, at, flush)| CleanShutdown { run, files, stop: AloneStop { at, flush } });
        let delayed = (!delayed.is_empty()).then(|| PrefixTable::import(&delayed));
        Ok(RunRecord { closed, snapshot, delayed: delayed.transpose().map_err(|_| HeaderError::Damaged)? })
    }

    fn crc_with(&self, more: &[u8]) -> u32 {
        crc32fast::hash(&[&self.0, more].concat())
    }
}
