//! The statistics of disks.

use crate::memory::stats_struct;

stats_struct! {
    /// The statistics of one disk, or their sum over all disks.
    DiskStats: sums {
        /// The largest size of the file, in bytes.
        capacity_bytes,
        /// The number of segments that fit into the file.
        segments,
        /// Segments that hold values.
        used_segments,
        /// Bytes of the used segments.
        used_bytes,
        /// Bytes of the values that are still referenced.
        live_bytes,
        /// Values that wait in memory to be written.
        waiting,
        /// Bytes of the waiting values.
        waiting_bytes,
        /// 1 while writes are failing.
        failing,
        /// 1 while the file system has no space for the file to grow.
        full,
        /// Items whose values are only on disk.
        items,
        /// Values admitted on eviction from memory.
        admitted,
        /// Bytes of the admitted values and their keys.
        admitted_bytes,
        /// Values not admitted because they had never been read.
        declined,
        /// Values not admitted because the disk could not keep up.
        refused,
        /// All bytes written, including footers and the values that cleaning moved.
        written_bytes,
        /// Segments opened for writing.
        opened_segments,
        /// Segments freed because they were mostly garbage.
        cleaned_segments,
        /// Segments freed in eviction order.
        evicted_segments,
        /// Values moved out of a segment that was freed.
        moved,
        /// Bytes of the moved values and their keys.
        moved_bytes,
        /// Values evicted with their segment.
        evicted,
        /// Bytes of the evicted values.
        evicted_bytes,
        /// Values read.
        reads,
        /// Bytes read.
        read_bytes,
        /// Reads abandoned because the disk was too slow.
        late_reads,
        /// Reads that failed.
        failed_reads,
        /// Writes that failed.
        failed_writes,
        /// Values and footers that failed verification.
        damaged,
        /// Bytes of the values restored from an earlier run.
        restored_bytes,
    }
}
