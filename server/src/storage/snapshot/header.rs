//! The header of a snapshot file, and the checks that decide whether the file may be restored.
//!
//! The header holds the state of `flush_all`, which removes items by their stamp (logical write time): the `floor` up
//! to which all are flushed, a `pending` flush with a delay, and a `paced` flush that is spread over some time.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use memring_engine::state::saved::LoadError;
use memring_engine::state::{LossCause, Settings, Shared};
use memring_protocol::entry::UnixMillis;
use memring_protocol::flush::{FlushState, PacedFlush};
use memring_protocol::frame::cluster_hash;
use memring_protocol::version::Stamp;

/// The first bytes of a snapshot.
pub const MAGIC: [u8; 16] = *b"memring snapshot";

/// The version that a ring's only member writes. It has not changed, so that earlier releases can read its items.
const VERSION_ALONE: u16 = 2;

/// The version that a member of a ring with several nodes writes.
const VERSION_MEMBER: u16 = 3;

/// The offset of the count of restore attempts. It stops a file that crashes the process from doing so at every start.
pub(super) const ATTEMPTS_OFFSET: u64 = 18;

/// The number of unfinished restore attempts after which the file is rejected.
const ATTEMPTS_MAX: u16 = 3;

/// The length of a version 1 header, whose fields all versions share.
const V1_BYTES: usize = 36;

/// The length of the header in later versions.
pub(super) const BYTES: usize = 96;

/// The bytes of the header that its checksum covers.
const CHECKSUMMED: std::ops::Range<usize> = 20..92;

#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotRejection {
    #[error("it is not a snapshot")]
    BadMagic,
    #[error("it has version {0}, and this node reads versions up to {VERSION_MEMBER}")]
    Version(u16),
    #[error("its header is damaged")]
    Damaged,
    #[error("it belongs to another cluster")]
    WrongCluster,
    #[error("it is {} s old, more than --remove-after ({} s)", .0.as_secs(), .1.as_secs())]
    TooOld(Duration, Duration),
    #[error("it contains a pending flush, which must not reach the nodes that this node joins")]
    PendingFlush,
    #[error("the process ended {0} times while reading it")]
    CrashLoop(u16),
    #[error("another run has used the disk file without it")]
    AlreadyUsed,
    #[error("the last stop ended before it had saved the items; its log says why")]
    Empty,
    #[error("the file ends too early, as after an interrupted stop")]
    Truncated,
    #[error("{0}")]
    Page(String),
    #[error(transparent)]
    Sections(#[from] LoadError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SnapshotRejection {
    pub(super) fn cause(&self) -> LossCause {
        match self {
            Self::Version(_) | Self::WrongCluster => LossCause::Foreign,
            Self::BadMagic | Self::Damaged | Self::CrashLoop(_) | Self::Page(_) | Self::Io(_) => LossCause::Damaged,
            Self::TooOld(..) => LossCause::TooOld,
            Self::PendingFlush => LossCause::PendingFlush,
            Self::AlreadyUsed => LossCause::Outdated,
            Self::Empty | Self::Truncated => LossCause::Unsaved,
            Self::Sections(error) => error.cause(),
        }
    }

    pub(super) fn report(&self, shared: &Shared, path: &Path) {
        shared.losses.report(self.cause(), format!("ignoring and deleting {}: {self}", path.display()));
    }
}

/// The header of a snapshot file. The parent module documents its layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SnapshotHeader {
    pub(super) version: u16,
    /// How many times a restore of the file was started.
    pub(super) attempts: u16,
    pub(super) cluster: u64,
    pub(super) written_at: UnixMillis,
    /// The number of items held when the file was written. Version 1 lacks it.
    pub(super) items: Option<u64>,
    pub(super) flush: FlushState,
}

impl SnapshotHeader {
    /// Creates the header for a ring's only member.
    pub(super) fn new(cluster: &str, written_at: UnixMillis, items: u64, flush: FlushState) -> Self {
        let cluster = cluster_hash(cluster);
        Self { version: VERSION_ALONE, attempts: 0, cluster, written_at, items: Some(items), flush }
    }

    /// Creates the header for a member of a larger ring, whose flush state is stored in the file's sections.
    pub(super) fn of_member(cluster: &str, written_at: UnixMillis, items: u64) -> Self {
        Self { version: VERSION_MEMBER, ..Self::new(cluster, written_at, items, FlushState::default()) }
    }

    pub(super) fn is_of_member(&self) -> bool {
        self.version == VERSION_MEMBER
    }

    /// Returns the id that distinguishes this snapshot from the node's others.
    pub(super) fn id(&self) -> u64 {
        self.written_at.0
    }

    pub(super) fn to_bytes(self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let FlushState { floor, pending, paced } = self.flush;
        let (requested, at) = pending.unwrap_or_default();
        let paced = paced.map_or([0; 3], |PacedFlush { stamp, from, over_ms }| [stamp.0, from.0, over_ms]);
        let numbers = [self.cluster, self.written_at.0, self.items.unwrap_or(0), floor.0, requested.0, at.0];
        bytes[..16].copy_from_slice(&MAGIC);
        bytes[16..18].copy_from_slice(&self.version.to_le_bytes());
        bytes[18..20].copy_from_slice(&self.attempts.to_le_bytes());
        for (into, number) in bytes[CHECKSUMMED].chunks_exact_mut(8).zip(numbers.into_iter().chain(paced)) {
            into.copy_from_slice(&number.to_le_bytes());
        }
        let sum = crc32fast::hash(&bytes[CHECKSUMMED]);
        bytes[CHECKSUMMED.end..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    pub(super) fn read(file: &File) -> Result<Self, SnapshotRejection> {
        let mut first = vec![0; file.metadata()?.len().min(BYTES as u64) as usize];
        file.read_exact_at(&mut first, 0)?;
        Self::parse(&first)
    }

    /// Parses the header from the first [`BYTES`] bytes of a file, or from all of a shorter file.
    fn parse(bytes: &[u8]) -> Result<Self, SnapshotRejection> {
        if bytes.is_empty() {
            return Err(SnapshotRejection::Empty);
        }

        let first =
            bytes.get(..V1_BYTES).filter(|first| first.starts_with(&MAGIC)).ok_or(SnapshotRejection::BadMagic)?;
        let u16_at = |at: usize| u16::from_le_bytes([first[at], first[at + 1]]);
        let u64_at = |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| bytes[at + byte]));
        let (version, attempts) = (u16_at(16), u16_at(18));
        let (cluster, written_at) = (u64_at(20), UnixMillis(u64_at(28)));
        let header = Self { version, attempts, cluster, written_at, items: None, flush: FlushState::default() };
        match version {
            1 => return Ok(header),
            VERSION_ALONE | VERSION_MEMBER => {}
            _ => return Err(SnapshotRejection::Version(version)),
        }
        let sum = bytes.get(CHECKSUMMED.end..BYTES).ok_or(SnapshotRejection::Damaged)?;
        if crc32fast::hash(&bytes[CHECKSUMMED]).to_le_bytes() != *sum {
            return Err(SnapshotRejection::Damaged);
        }
        let (requested, paced) = (Stamp(u64_at(52)), Stamp(u64_at(68)));
        let flush = FlushState {
            floor: Stamp(u64_at(44)),
            pending: (requested != Stamp::ZERO).then_some((requested, UnixMillis(u64_at(60)))),
            paced: (paced != Stamp::ZERO).then_some(PacedFlush {
                stamp: paced,
                from: UnixMillis(u64_at(76)),
                over_ms: u64_at(84),
            }),
        };
        Ok(Self { items: Some(u64_at(36)), flush, ..header })
    }

    /// Returns the header's length in the file.
    pub(super) fn len(&self) -> u64 {
        if self.version == 1 { V1_BYTES as u64 } else { BYTES as u64 }
    }

    /// Checks whether a node with these settings may restore the file now.
    pub(super) fn check(&self, settings: &Settings, now: UnixMillis) -> Result<(), SnapshotRejection> {
        if self.cluster != cluster_hash(&settings.cluster) {
            return Err(SnapshotRejection::WrongCluster);
        }
        if settings.joining && self.has_pending_flush() {
            return Err(SnapshotRejection::PendingFlush);
        }
        if self.attempts >= ATTEMPTS_MAX {
            return Err(SnapshotRejection::CrashLoop(self.attempts));
        }
        // The absolute difference also gives an age if the clock was set back meanwhile.
        let age = Duration::from_millis(now.0.abs_diff(self.written_at.0));
        match settings.remove_after {
            Some(remove_after) if age > remove_after => Err(SnapshotRejection::TooOld(age, remove_after)),
            _ => Ok(()),
        }
    }
}

impl SnapshotHeader {
    /// Whether a delayed flush was pending when the file was written. A version 1 header does not say, so assume it.
    fn has_pending_flush(&self) -> bool {
        let pending = self.flush.pending.is_some_and(|(_, at)| at > self.written_at);
        self.version == 1 || pending || self.flush.running(self.written_at).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_read_as_it_was_written_or_not_at_all() {
        let pending = Some((Stamp(5), UnixMillis(6)));
        let paced = Some(PacedFlush { stamp: Stamp(7), from: UnixMillis(8), over_ms: 9 });
        for flush in [FlushState::default(), FlushState { floor: Stamp(4), pending, paced }] {
            let header = SnapshotHeader::new("a cluster", UnixMillis(1_800_000_000_000), 1 << 40, flush);
            let bytes = header.to_bytes();
            assert_eq!(SnapshotHeader::parse(&bytes).expect("whole"), header);
            for at in 0..BYTES {
                let mut changed = bytes;
                changed[at] ^= 1;
                let parsed = SnapshotHeader::parse(&changed);
                let is_counted = (ATTEMPTS_OFFSET as usize..CHECKSUMMED.start).contains(&at);
                // The pages of either version are refused by the reader of the other.
                let is_other_version = parsed.as_ref().is_ok_and(SnapshotHeader::is_of_member);
                assert_eq!(parsed.is_ok(), is_counted || is_other_version, "byte {at}: {parsed:?}");
            }
            assert!((0..BYTES).all(|length| SnapshotHeader::parse(&bytes[..length]).is_err()));
        }
    }
}
