//! The file operations that the hint log requests, and their results. It accesses the disk in no other way.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use memring_protocol::entry::UnixMillis;
use memring_protocol::ring::RingConfig;
use memring_protocol::version::Slot;

use super::segment::{SegmentError, SegmentId, SegmentSummary};

/// An operation on the segment files.
#[derive(Clone, PartialEq, Debug)]
pub enum HintDiskCall {
    /// List all segments.
    List,
    /// Check a segment from start to end.
    Scan(SegmentId),
    /// Append to a segment, creating it if it does not exist.
    Append(SegmentId, Bytes),
    /// Read this many bytes from an offset, or fewer at the end of the file.
    Read(SegmentId, u64, usize),
    /// Remove a segment.
    Remove(SegmentId),
}

/// The result of a [`HintDiskCall`].
#[derive(Clone, PartialEq, Debug)]
pub enum HintDiskResult {
    /// All segments with their sizes in bytes. Empty if they cannot be listed.
    Listed(Vec<(SegmentId, u64)>),
    /// The summary of a segment.
    Scanned(SegmentId, Result<SegmentSummary, SegmentError>),
    /// Whether everything was written. If not, the segment is unchanged or ends with a partial write.
    Appended(SegmentId, bool),
    /// The bytes; `None` if they cannot be read.
    Read(SegmentId, Option<Bytes>),
    /// Whether the segment no longer exists.
    Removed(SegmentId, bool),
}

/// The state of the ring, from which the hint log chooses its next disk operations.
#[derive(Clone, Copy, Debug)]
pub struct DiskContext<'a> {
    /// The ring config; `None` without a ring.
    pub config: Option<&'a RingConfig>,
    /// This node's slot.
    pub me: Option<Slot>,
    /// Cluster time.
    pub now: UnixMillis,
    /// The age at which a segment is removed: by then a member that still lacks its writes has been removed from the
    /// ring. `None` keeps segments for ever.
    pub age_max: Option<Duration>,
    /// The targets whose hints may be read: they can receive hints, and there is memory for more.
    pub readable: &'a BTreeSet<Slot>,
}
