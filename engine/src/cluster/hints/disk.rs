//! The calls to the disk of hints, and its answers. A hint log touches a disk in no other way.
//!
//! Must not know who performs the calls.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use memring_protocol::entry::UnixMillis;
use memring_protocol::ring::RingConfig;
use memring_protocol::version::Slot;

use super::segment::{SegmentError, SegmentId, SegmentSummary};

/// A call about the files of segments.
#[derive(Clone, PartialEq, Debug)]
pub enum HintDiskCall {
    /// List all segments.
    List,
    /// Check a segment from start to end.
    Scan(SegmentId),
    /// Append to a segment, and make it if it does not exist.
    Append(SegmentId, Bytes),
    /// Read this many bytes from a place on, or fewer at the end of the file.
    Read(SegmentId, u64, usize),
    /// Remove a segment.
    Remove(SegmentId),
}

/// The answer to a [`DiskCall`].
#[derive(Clone, PartialEq, Debug)]
pub enum HintDiskResult {
    /// All segments with their sizes in bytes. None if they cannot be listed.
    Listed(Vec<(SegmentId, u64)>),
    /// The content of a segment.
    Scanned(SegmentId, Result<SegmentSummary, SegmentError>),
    /// Whether everything was written. If not, the segment is unchanged or ends with a part of it.
    Appended(SegmentId, bool),
    /// The bytes; `None` if they cannot be read.
    Read(SegmentId, Option<Bytes>),
    /// Whether the segment no longer exists.
    Removed(SegmentId, bool),
}

/// The state of the ring for the next calls.
#[derive(Clone, Copy, Debug)]
pub struct DiskContext<'a> {
    /// The members; `None` without a ring.
    pub config: Option<&'a RingConfig>,
    /// This node.
    pub me: Option<Slot>,
    /// Cluster time.
    pub now: UnixMillis,
    /// The age at which a segment goes: by then every member that misses something has been removed. `None`: never.
    pub age_max: Option<Duration>,
    /// The targets whose hints to read: they can be given hints, and there is memory for more.
    pub readable: &'a BTreeSet<Slot>,
}
