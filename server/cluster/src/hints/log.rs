//! The on-disk log of hints: tracks the segments, and decides what to write, read and remove next.
//!
//! Each target has its own segments of up to 8 MiB, which are read in the order of writing and removed once all their
//! hints are delivered. The log does no I/O: it returns each operation as a [`HintDiskCall`], with at most one write
//! and one read in flight per target.
//!
//! Nothing is synced to disk, because the log only has to survive restarts of the process. If hints are lost, as after
//! a power failure, background repair compares the partition instead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use litemap::LiteMap;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Partition};
use memring_protocol::ring::RingConfig;
use memring_protocol::version::{Slot, Version};

use super::disk::{DiskContext, HintDiskCall};
use super::segment::{
    HEADER_BYTES_MAX, SegmentError, SegmentHeader, SegmentId, SegmentSummary, record_bytes, write_record,
};
use super::target_log::{HintSegment, NewHeader, PendingWrite, TargetLog, WriteBuffer};

/// The most bytes, over all targets, that are buffered or being written. A disk that cannot keep up causes dropped
/// hints, not growing memory.
pub const UNWRITTEN_BYTES_MAX: usize = 4 << 20;

/// The bytes of one read: a few thousand hints.
const READ_BYTES: usize = 128 << 10;

/// What one read has found in a segment.
#[derive(Debug)]
pub(super) struct ReadHints {
    pub(super) target: Slot,
    pub(super) inherited: bool,
    pub(super) hints: Vec<(Key, Version)>,
    /// Set if the rest of the segment is lost.
    pub(super) damage: Option<SegmentError>,
}

/// The listing of the files that exist at the start. No segment can get a number before it is done.
#[derive(PartialEq, Eq, Debug, Default)]
enum Listing {
    #[default]
    NotRequested,
    Requested,
    Done {
        next_id: SegmentId,
    },
}

/// The segments of all targets, and the disk operations in flight.
#[derive(Debug, Default)]
pub(super) struct HintLog {
    limit_bytes: u64,
    /// The bytes of all files, and of all hints that wait for writing.
    bytes: u64,
    /// The bytes of the hints that wait for writing.
    unwritten_bytes: usize,
    listing: Listing,
    /// The files that an earlier run has left (*inherited* segments). They are scanned for damage, one at a time.
    unscanned: VecDeque<SegmentId>,
    scanning: bool,
    unscanned_bytes: BTreeMap<SegmentId, u64>,
    /// Segments that are scanned but not assigned to a target yet, because the ring is unknown.
    unassigned: BTreeMap<SegmentId, SegmentSummary>,
    targets: LiteMap<Slot, TargetLog>,
    /// The files still to remove, and those being removed, with their sizes. Until they are gone they count in `bytes`.
    removals: Vec<(SegmentId, u64)>,
    removing: BTreeMap<SegmentId, u64>,
    /// The targets and partitions whose hints were lost, and which repair must therefore compare.
    lost: BTreeSet<(Slot, Partition)>,
    lost_hints: u64,
    damaged_segments: u64,
}

impl HintLog {
    pub(super) fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, ..Self::default() }
    }

    pub(super) fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    pub(super) fn has_hints_for(&self, target: Slot) -> bool {
        self.targets.get(&target).is_some_and(|log| !log.is_empty())
    }

    /// Buffers a hint for writing. Returns false if the buffer or the log is full.
    pub(super) fn put(&mut self, target: Slot, key: &Key, version: Version) -> bool {
        let log = self.targets.entry(target).or_default();

        // Any write may begin a segment, so the first hint in a buffer reserves space for a header.
        let record = record_bytes(key);
        let header = if log.unwritten.bytes.is_empty() { HEADER_BYTES_MAX } else { 0 };
        let fits = self.unwritten_bytes + record <= UNWRITTEN_BYTES_MAX
            && self.bytes + (record + header) as u64 <= self.limit_bytes;
        if !fits {
            if log.is_empty() {
                self.targets.remove(&target);
            }
            return false;
        }

        write_record(key, version, &mut log.unwritten.bytes);
        log.unwritten.hints += 1;
        log.unwritten.partitions.insert(key.partition());

        self.bytes += (record + header) as u64;
        self.unwritten_bytes += record;
        true
    }

    /// Whether unread hints of this partition wait for `target`.
    pub(super) fn has_any(&self, target: Slot, partition: Partition) -> bool {
        self.targets.get(&target).is_some_and(|log| log.has_any(partition))
    }

    /// Returns the disk operations to start now.
    pub(super) fn poll(&mut self, ctx: &DiskContext<'_>) -> Vec<HintDiskCall> {
        debug_assert!(self.unwritten_bytes as u64 <= self.bytes, "unwritten hints count against the disk's limit");
        debug_assert!(!self.targets.is_empty() || self.unwritten_bytes == 0, "all unwritten bytes belong to a target");

        let mut calls = Vec::new();
        if self.listing == Listing::NotRequested {
            self.listing = Listing::Requested;
            calls.push(HintDiskCall::List);
        }
        if !self.scanning
            && let Some(id) = self.unscanned.pop_front()
        {
            self.scanning = true;
            calls.push(HintDiskCall::Scan(id));
        }

        if let Some(config) = ctx.config {
            self.assign_inherited(config, ctx.me);
            self.forget_former_members(config);
            self.drop_old_segments(ctx);
            self.start_writes(config, ctx.now, &mut calls);
            self.start_reads(ctx.readable, &mut calls);
        }

        for (id, bytes) in self.removals.drain(..) {
            self.removing.insert(id, bytes);
            calls.push(HintDiskCall::Remove(id));
        }
        calls
    }

    /// Assigns the segments of earlier runs to their targets. Drops segments of another ring or for no member.
    fn assign_inherited(&mut self, config: &RingConfig, me: Option<Slot>) {
        for (id, summary) in std::mem::take(&mut self.unassigned) {
            if summary.header.ring == config.ring_id
                && summary.hints > 0
                && let Some(target) = config.member_named(&summary.header.target)
                && Some(target.slot) != me
            {
                self.targets.entry(target.slot).or_default().segments.insert(id, HintSegment::inherited(summary));
            } else {
                self.removals.push((id, summary.file_bytes));
            }
        }
    }

    fn forget_former_members(&mut self, config: &RingConfig) {
        let removed: Vec<Slot> = self.targets.keys().copied().filter(|slot| config.member(*slot).is_none()).collect();
        for slot in removed {
            self.forget(slot);
        }
    }

    /// Drops the segments that are too old, and leaves their writes to repair.
    fn drop_old_segments(&mut self, ctx: &DiskContext<'_>) {
        let Some(age_max) = ctx.age_max else { return };
        let age_max_ms = u64::try_from(age_max.as_millis()).unwrap_or(u64::MAX);

        for (slot, log) in &mut self.targets {
            let busy = [log.reading, log.writing_to()];
            let is_old = |id: &SegmentId, segment: &mut HintSegment| {
                ctx.now.0.saturating_sub(segment.created.0) > age_max_ms && !busy.contains(&Some(*id))
            };
            for (id, segment) in log.segments.extract_if(.., is_old) {
                self.lost.extend(segment.partitions.iter().map(|partition| (*slot, partition)));
                self.lost_hints += segment.undelivered;
                self.removals.push((id, segment.file_bytes));
            }
        }
    }

    fn start_writes(&mut self, config: &RingConfig, now: UnixMillis, calls: &mut Vec<HintDiskCall>) {
        let Listing::Done { next_id } = &mut self.listing else { return };

        for (slot, log) in &mut self.targets {
            let Some(member) = config.member(*slot) else { continue };
            if log.unwritten.bytes.is_empty() || log.writing.is_some() {
                continue;
            }

            let WriteBuffer { bytes: records, hints, partitions } = std::mem::take(&mut log.unwritten);
            // `put` has reserved space for the longest header. The real one, if any, is counted below.
            self.bytes -= HEADER_BYTES_MAX as u64;

            let bytes = records.len();
            if let Some(segment) = log.open_for(bytes, now) {
                log.writing = Some(PendingWrite { segment, bytes, hints, partitions, new_header: None });
                calls.push(HintDiskCall::Append(segment, records.into()));
                continue;
            }

            let segment = *next_id;
            next_id.0 += 1;
            let header = SegmentHeader { ring: config.ring_id, target: member.name.clone(), created: now }.to_bytes();
            debug_assert!(header.len() <= HEADER_BYTES_MAX, "a header fits into the space that was reserved for it");
            self.bytes += header.len() as u64;

            let new_header = Some(NewHeader { bytes: header.len() as u64, created: now });
            log.writing = Some(PendingWrite { segment, bytes, hints, partitions, new_header });
            calls.push(HintDiskCall::Append(segment, [header, records].concat().into()));
        }
    }

    fn start_reads(&mut self, readable: &BTreeSet<Slot>, calls: &mut Vec<HintDiskCall>) {
        for slot in readable {
            let Some(log) = self.targets.get_mut(slot).filter(|log| log.reading.is_none()) else { continue };
            let writing = log.writing_to();
            let Some((id, segment)) = log.segments.iter_mut().find(|(_, segment)| !segment.is_read()) else { continue };
            if writing == Some(*id) {
                continue;
            }

            // A segment is never written after its first read.
            segment.close();
            log.reading = Some(*id);
            let length = (segment.records_end - segment.read_to).min(READ_BYTES as u64) as usize;
            calls.push(HintDiskCall::Read(*id, segment.read_to, length));
        }
    }

    pub(super) fn on_listed(&mut self, segments: Vec<(SegmentId, u64)>) {
        let last = segments.iter().map(|(id, _)| id.0).max();
        self.listing = Listing::Done { next_id: SegmentId(last.map_or(1, |last| last.saturating_add(1))) };
        self.bytes += segments.iter().map(|(_, bytes)| bytes).sum::<u64>();
        self.unscanned = segments.iter().map(|(id, _)| *id).collect();
        self.unscanned_bytes = segments.into_iter().collect();
    }

    /// Handles the result of a scan. Returns the damage in the segment, if any.
    pub(super) fn on_scanned(
        &mut self,
        id: SegmentId,
        summary: Result<SegmentSummary, SegmentError>,
    ) -> Option<SegmentError> {
        self.scanning = false;
        let listed = self.unscanned_bytes.remove(&id).unwrap_or_default();

        match summary {
            Ok(mut summary) => {
                let damage = summary.is_corrupt.then_some(SegmentError::CorruptAt(summary.records_end));
                self.damaged_segments += u64::from(summary.is_corrupt);
                // Use the listed size, so that removing the segment subtracts what was added.
                summary.file_bytes = listed;
                self.unassigned.insert(id, summary);
                damage
            }
            Err(error) => {
                // A file that ends within its header is what a killed process leaves, and is no damage.
                let is_damaged = error != SegmentError::Truncated;
                self.damaged_segments += u64::from(is_damaged);
                self.removals.push((id, listed));
                is_damaged.then_some(error)
            }
        }
    }

    pub(super) fn on_appended(&mut self, id: SegmentId, is_written: bool) {
        let target = self.targets.iter_mut().find(|(_, log)| log.writing_to() == Some(id));
        let Some((&slot, log)) = target else { return };
        let Some(write) = log.writing.take() else { return };
        self.unwritten_bytes -= write.bytes;

        if !is_written {
            self.lost.extend(write.partitions.iter().map(|partition| (slot, partition)));
            self.lost_hints += write.hints;
            self.bytes -= write.bytes as u64;

            // The file may now end in a partial record: remove it if this write created it, or write no more to it.
            if let Some(header) = write.new_header {
                self.removals.push((id, header.bytes));
            } else if let Some(segment) = log.segments.get_mut(&id) {
                segment.close();
            }
            return;
        }

        if let Some(header) = write.new_header {
            log.segments.insert(id, HintSegment::new(header));
        }
        if let Some(segment) = log.segments.get_mut(&id) {
            segment.on_appended(&write);
        }
    }

    /// Handles the result of a read. Each returned hint must later be passed to `mark_delivered`. Returns `None` if the
    /// segment was dropped meanwhile.
    pub(super) fn on_read(&mut self, id: SegmentId, bytes: Option<&Bytes>) -> Option<ReadHints> {
        let (&slot, log) = self.targets.iter_mut().find(|(_, log)| log.reading == Some(id))?;
        log.reading = None;
        let segment = log.segments.get_mut(&id)?;

        let mut hints = Vec::new();
        let damage = segment.on_read(bytes.map(Bytes::as_ref), &mut hints);
        if damage.is_some() {
            self.damaged_segments += 1;
            self.lost.extend(segment.partitions.iter().map(|partition| (slot, partition)));
            // The hints that were read into memory can still be delivered. The rest of the segment is lost.
            self.lost_hints += segment.undelivered - segment.in_memory;
            segment.undelivered = segment.in_memory;
        }

        let read = ReadHints { target: slot, inherited: segment.inherited, hints, damage };
        self.drop_delivered(slot, id);
        Some(read)
    }

    pub(super) fn on_removed(&mut self, id: SegmentId, is_removed: bool) {
        // A file that cannot be removed counts until this node stops.
        if is_removed && let Some(bytes) = self.removing.remove(&id) {
            self.bytes -= bytes;
        }
    }

    /// Records that a hint that was read from a segment is delivered, or superseded by a newer one.
    pub(super) fn mark_delivered(&mut self, target: Slot, id: SegmentId) {
        let Some(log) = self.targets.get_mut(&target) else { return };
        let Some(segment) = log.segments.get_mut(&id) else { return };
        debug_assert!(segment.in_memory > 0, "each hint that was read is delivered once");

        segment.in_memory -= 1;
        segment.undelivered -= 1;
        self.drop_delivered(target, id);
    }

    /// Removes a segment if all its hints are delivered.
    fn drop_delivered(&mut self, target: Slot, id: SegmentId) {
        let Some(log) = self.targets.get_mut(&target) else { return };
        if log.segments.get(&id).is_some_and(|segment| segment.is_read() && segment.in_memory == 0) {
            let bytes = log.segments.remove(&id).map_or(0, |segment| segment.file_bytes);
            self.removals.push((id, bytes));
        }
        if log.is_empty() {
            self.targets.remove(&target);
        }
    }

    /// Drops a target's buffer and segments. Their hints do not count as lost.
    pub(super) fn forget(&mut self, target: Slot) {
        let Some(log) = self.targets.get_mut(&target) else { return };

        let unwritten = std::mem::take(&mut log.unwritten);
        self.unwritten_bytes -= unwritten.bytes.len();
        if !unwritten.bytes.is_empty() {
            self.bytes -= (unwritten.bytes.len() + HEADER_BYTES_MAX) as u64;
        }

        // A segment with a write in flight is dropped after that write has ended.
        let writing = log.writing_to();
        for (id, segment) in log.segments.extract_if(.., |id, _| Some(*id) != writing) {
            self.removals.push((id, segment.file_bytes));
        }

        if log.is_empty() {
            self.targets.remove(&target);
        }
    }

    /// Takes the targets and partitions for which hints were lost since the last call.
    pub(super) fn take_lost(&mut self) -> BTreeSet<(Slot, Partition)> {
        std::mem::take(&mut self.lost)
    }

    pub(super) fn lost_hints(&self) -> u64 {
        self.lost_hints
    }

    /// The number of hints that are not delivered.
    pub(super) fn len(&self) -> u64 {
        let unassigned: u64 = self.unassigned.values().map(|summary| summary.hints).sum();
        unassigned + self.targets.values().map(TargetLog::len).sum::<u64>()
    }

    /// The bytes of all files, including those that are still to be written.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    pub(super) fn damaged(&self) -> u64 {
        self.damaged_segments
    }
}
