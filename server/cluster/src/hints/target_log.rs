//! One target's part of the hint log.
//!
//! Hints go from a buffer into segments, and are read back into memory to be delivered.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Partition};
use memring_protocol::version::Version;

use super::segment::{
    ParsedRecord, PartitionSet, SEGMENT_BYTES_MAX, SegmentError, SegmentId, SegmentSummary, parse_record,
};

/// How long a segment is written to, so that its hints are of similar age.
const SEGMENT_OPEN_TIME: Duration = Duration::from_secs(60);

/// A segment goes through these stages in order, so it is never written after its first read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SegmentStage {
    /// More may be written to it.
    Open,
    Closed,
    /// Everything readable has been read.
    Read,
}

/// How far a segment has been written, read and delivered.
#[derive(Debug)]
pub(super) struct HintSegment {
    pub(super) created: UnixMillis,
    pub(super) records_end: u64,
    pub(super) file_bytes: u64,
    stage: SegmentStage,
    /// Whether an earlier run of this node wrote it.
    pub(super) inherited: bool,
    pub(super) partitions: PartitionSet,
    /// The number of hints that are not delivered.
    pub(super) undelivered: u64,
    /// Where the next read begins.
    pub(super) read_to: u64,
    /// The number of undelivered hints that have been read into memory.
    pub(super) in_memory: u64,
}

impl HintSegment {
    pub(super) fn new(header: NewHeader) -> Self {
        Self {
            created: header.created,
            records_end: header.bytes,
            file_bytes: header.bytes,
            stage: SegmentStage::Open,
            inherited: false,
            partitions: PartitionSet::default(),
            undelivered: 0,
            read_to: header.bytes,
            in_memory: 0,
        }
    }

    pub(super) fn inherited(summary: SegmentSummary) -> Self {
        Self {
            created: summary.header.created,
            records_end: summary.records_end,
            file_bytes: summary.file_bytes,
            stage: SegmentStage::Closed,
            inherited: true,
            partitions: summary.partitions,
            undelivered: summary.hints,
            read_to: summary.records_start,
            in_memory: 0,
        }
    }

    /// Whether everything readable has been read.
    pub(super) fn is_read(&self) -> bool {
        self.stage == SegmentStage::Read
    }

    /// Lets no further write begin.
    pub(super) fn close(&mut self) {
        if self.stage == SegmentStage::Open {
            self.stage = SegmentStage::Closed;
        }
    }

    /// Counts the records of a write that has succeeded.
    pub(super) fn on_appended(&mut self, write: &PendingWrite) {
        debug_assert_eq!(self.stage, SegmentStage::Open, "a segment is never written after its first read");

        self.records_end += write.bytes as u64;
        self.file_bytes += write.bytes as u64;
        self.undelivered += write.hints;
        for partition in write.partitions.iter() {
            self.partitions.insert(partition);
        }
    }

    /// Parses the bytes of a read, which are `None` if it has failed, into `hints`. Returns the damage, if any.
    pub(super) fn on_read(&mut self, bytes: Option<&[u8]>, hints: &mut Vec<(Key, Version)>) -> Option<SegmentError> {
        let start = self.read_to;
        let mut rest = bytes.unwrap_or_default();
        while let ParsedRecord::Hint(key, version, length) = parse_record(rest) {
            hints.push((key, version));
            self.in_memory += 1;
            self.read_to += length as u64;
            rest = &rest[length..];
        }

        // A read may end within a record, and the next one continues there. Without progress, the file is damaged.
        let is_complete = self.read_to == self.records_end;
        let is_damaged = !is_complete && (parse_record(rest) == ParsedRecord::Corrupt || self.read_to == start);
        if is_complete || is_damaged {
            self.stage = SegmentStage::Read;
        }
        if !is_damaged {
            return None;
        }

        match bytes {
            Some(_) => Some(SegmentError::CorruptAt(self.read_to)),
            None => Some(SegmentError::Unreadable),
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

/// An append that is in flight.
#[derive(Debug)]
pub(super) struct PendingWrite {
    pub(super) segment: SegmentId,
    /// Bytes of its records.
    pub(super) bytes: usize,
    pub(super) hints: u64,
    pub(super) partitions: PartitionSet,
    /// Set if the write begins the segment.
    pub(super) new_header: Option<NewHeader>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NewHeader {
    pub(super) bytes: u64,
    pub(super) created: UnixMillis,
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

    /// The segment with a write in flight.
    pub(super) fn writing_to(&self) -> Option<SegmentId> {
        self.writing.as_ref().map(|write| write.segment)
    }

    /// The open segment, if it can take this many more bytes.
    pub(super) fn open_for(&self, bytes: usize, now: UnixMillis) -> Option<SegmentId> {
        let (id, last) = self.segments.last_key_value()?;
        let is_young = u128::from(now.0.saturating_sub(last.created.0)) < SEGMENT_OPEN_TIME.as_millis();
        let has_capacity = last.records_end + bytes as u64 <= SEGMENT_BYTES_MAX as u64;
        (last.stage == SegmentStage::Open && is_young && has_capacity).then_some(*id)
    }

    /// Whether unread hints of this partition exist.
    pub(super) fn has_any(&self, partition: Partition) -> bool {
        self.unwritten.partitions.contains(partition)
            || self.writing.as_ref().is_some_and(|writing| writing.partitions.contains(partition))
            || self.segments.values().any(|segment| !segment.is_read() && segment.partitions.contains(partition))
    }

    /// The number of hints that are not delivered.
    pub(super) fn len(&self) -> u64 {
        let writing = self.writing.as_ref().map_or(0, |writing| writing.hints);
        self.unwritten.hints + writing + self.segments.values().map(|segment| segment.undelivered).sum::<u64>()
    }
}
