//! What a disk holds and has done.
//!
//! Must not know the names under which that is shown.

use std::ops::AddAssign;

/// Of one disk, or of all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskStats {
    /// Bytes that the file may have.
    pub capacity_bytes: u64,
    /// Segments that it has room for.
    pub segments: u64,
    /// Those that hold values.
    pub used_segments: u64,
    /// Their bytes.
    pub used_bytes: u64,
    /// Bytes of the values in them that can be asked for.
    pub live_bytes: u64,
    /// Values that wait in memory to be written.
    pub waiting: u64,
    /// Their bytes.
    pub waiting_bytes: u64,
    /// 1 while it takes no writes.
    pub failing: u64,
    /// 1 while its file system has no room for the file to grow.
    pub full: u64,
    /// Items whose values are on disk alone.
    pub items: u64,
    /// Values that memory has left to it.
    pub admitted: u64,
    /// Their bytes, with those of their keys.
    pub admitted_bytes: u64,
    /// Values that stayed out because nobody had read them.
    pub declined: u64,
    /// Values that came faster than it took them.
    pub refused: u64,
    /// All bytes written: with footers, and with what cleaning has moved.
    pub written_bytes: u64,
    /// Segments that were begun.
    pub opened_segments: u64,
    /// Segments that went because most of them was dead.
    pub cleaned_segments: u64,
    /// Segments that went because it was their turn.
    pub evicted_segments: u64,
    /// Values that were moved out of a segment that went.
    pub moved: u64,
    /// Their bytes.
    pub moved_bytes: u64,
    /// Values that went with their segment.
    pub evicted: u64,
    /// Their bytes.
    pub evicted_bytes: u64,
    /// Values read.
    pub reads: u64,
    /// Their bytes.
    pub read_bytes: u64,
    /// Reads that were given up because it was slow.
    pub late_reads: u64,
    /// Reads that it has failed.
    pub failed_reads: u64,
    /// Writes that it has failed.
    pub failed_writes: u64,
    /// Values and footers that were not what was written.
    pub damaged: u64,
    /// Bytes of an earlier run's values that count again.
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
