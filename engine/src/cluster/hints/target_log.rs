//! One target's part of the hint log. A *hint* records a write that another replica, its *target*, has missed.
//!
//! Hints go from a buffer into files (*segments*), and are read back into memory to be delivered.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;

use super::segment::{PartitionSet, SEGMENT_BYTES_MAX, SegmentId, SegmentSummary};

/// How long a segment is written to, so that its hints are of similar age.
const SEGMENT_OPEN_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct HintSegment {
    pub(super) created: UnixMillis,
    pub(super) records_end: u64,
    pub(super) file_bytes: u64,
    /// Whether more may be written to it.
    pub(super) open: bool,
    /// Whether an earlier run of this node wrote it.
    pub(super) inherited: bool,
    pub(super) partitions: PartitionSet,
    /// The number of hints that are not delivered.
    pub(super) undelivered: u64,
    /// Where the next read begins.
    pub(super) read_to: u64,
    /// Whether everything readable has been read.
    pub(super) is_read: bool,
    /// The number of undelivered hints that have been read into memory.
    pub(super) in_memory: u64,
}

impl HintSegment {
    pub(super) fn new(created: UnixMillis, header_bytes: u64) -> Self {
        let (records_end, file_bytes, read_to) = (header_bytes, header_bytes, header_bytes);
        Self { created, records_end, file_bytes, read_to, open: true, ..Self::default() }
    }

    pub(super) fn inherited(summary: SegmentSummary) -> Self {
        Self {
            created: summary.header.created,
            records_end: summary.records_end,
            file_bytes: summary.file_bytes,
            open: false,
            inherited: true,
            partitions: summary.partitions,
            undelivered: summary.hints,
            read_to: summary.records_start,
            is_read: false,
            in_memory: 0,
        }
    }
}

/// Hints that wait for the disk.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    pub(super) bytes: Vec<u8>,
    pub(super) hints: u64,
    pub(super) partitions: PartitionSet,
}

#[derive(Debug)]
pub(super) struct PendingWrite {
    pub(super) segment: SegmentId,
    /// Bytes of its records.
    pub(super) bytes: usize,
    pub(super) hints: u64,
    pub(super) partitions: PartitionSet,
    /// The header's length and time, if the write begins the segment.
    pub(super) new_header: Option<(u64, UnixMillis)>,
}

#[derive(Debug, Default)]
pub(super) struct TargetLog {
    pub(super) unwritten: WriteBuffer,
    pub(super) writing: Option<PendingWrite>,
    pub(super) segments: BTreeMap<SegmentId, HintSegment>,
    pub(super) reading: Option<SegmentId>,
}

impl TargetLog {
    pub(super) fn is_empty(&self) -> bool {
        self.unwritten.bytes.is_empty() && self.writing.is_none() && self.segments.is_empty()
    }

    /// The open segment, if it can take this many more bytes.
    pub(super) fn open_for(&self, bytes: usize, now: UnixMillis) -> Option<SegmentId> {
        let (id, last) = self.segments.last_key_value()?;
        let is_young = u128::from(now.0.saturating_sub(last.created.0)) < SEGMENT_OPEN_TIME.as_millis();
        let has_capacity = last.records_end + bytes as u64 <= SEGMENT_BYTES_MAX as u64;
        (last.open && is_young && has_capacity).then_some(*id)
    }

    /// Whether unread hints of this partition exist.
    pub(super) fn has_any(&self, partition: Partition) -> bool {
        self.unwritten.partitions.contains(partition)
            || self.writing.as_ref().is_some_and(|writing| writing.partitions.contains(partition))
            || self.segments.values().any(|segment| !segment.is_read && segment.partitions.contains(partition))
    }

    /// The number of hints that are not delivered.
    pub(super) fn len(&self) -> u64 {
        let writing = self.writing.as_ref().map_or(0, |writing| writing.hints);
        self.unwritten.hints + writing + self.segments.values().map(|segment| segment.undelivered).sum::<u64>()
    }
}
