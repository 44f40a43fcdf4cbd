//! The statistics of disks.

use std::ops::AddAssign;

/// The statistics of one disk, or their sum over all disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskStats {
    /// The largest size of the file, in bytes.
    pub capacity_bytes: u64,
    /// The number of segments that fit into the file.
    pub segments: u64,
    /// Segments that hold values.
    pub used_segments: u64,
    /// Bytes of the used segments.
    pub used_bytes: u64,
    /// Bytes of the values that are still referenced.
    pub live_bytes: u64,
    /// Values that wait in memory to be written.
    pub waiting: u64,
    /// Bytes of the waiting values.
    pub waiting_bytes: u64,
    /// 1 while writes are failing.
    pub failing: u64,
    /// 1 while the file system has no space for the file to grow.
    pub full: u64,
    /// Items whose values are only on disk.
    pub items: u64,
    /// Values admitted on eviction from memory.
    pub admitted: u64,
    /// Bytes of the admitted values and their keys.
    pub admitted_bytes: u64,
    /// Values not admitted because they had never been read.
    pub declined: u64,
    /// Values not admitted because the disk could not keep up.
    pub refused: u64,
    /// All bytes written, including footers and the values that cleaning moved.
    pub written_bytes: u64,
    /// Segments opened for writing.
    pub opened_segments: u64,
    /// Segments freed because they were mostly garbage.
    pub cleaned_segments: u64,
    /// Segments freed in eviction order.
    pub evicted_segments: u64,
    /// Values moved out of a segment that was freed.
    pub moved: u64,
    /// Bytes of the moved values and their keys.
    pub moved_bytes: u64,
    /// Values evicted with their segment.
    pub evicted: u64,
    /// Bytes of the evicted values.
    pub evicted_bytes: u64,
    /// Values read.
    pub reads: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Reads abandoned because the disk was too slow.
    pub late_reads: u64,
    /// Reads that failed.
    pub failed_reads: u64,
    /// Writes that failed.
    pub failed_writes: u64,
    /// Values and footers that failed verification.
    pub damaged: u64,
    /// Bytes of the values restored from an earlier run.
    pub restored_bytes: u64,
}

impl AddAssign for DiskStats {
    fn add_assign(&mut self, other: Self) {
        self.capacity_bytes += other.capacity_bytes;
        self.segments += other.segments;
        self.used_segments += other.used_segments;
        self.used_bytes += other.used_bytes;
        self.live_bytes += other.live_bytes;
        self.waiting += other.waiting;
        self.waiting_bytes += other.waiting_bytes;
        self.failing += other.failing;
        self.full += other.full;
        self.items += other.items;
        self.admitted += other.admitted;
        self.admitted_bytes += other.admitted_bytes;
        self.declined += other.declined;
        self.refused += other.refused;
        self.written_bytes += other.written_bytes;
        self.opened_segments += other.opened_segments;
        self.cleaned_segments += other.cleaned_segments;
        self.evicted_segments += other.evicted_segments;
        self.moved += other.moved;
        self.moved_bytes += other.moved_bytes;
        self.evicted += other.evicted;
        self.evicted_bytes += other.evicted_bytes;
        self.reads += other.reads;
        self.read_bytes += other.read_bytes;
        self.late_reads += other.late_reads;
        self.failed_reads += other.failed_reads;
        self.failed_writes += other.failed_writes;
        self.damaged += other.damaged;
        self.restored_bytes += other.restored_bytes;
    }
}
