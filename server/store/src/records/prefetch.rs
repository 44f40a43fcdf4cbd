//! Loads records into the CPU's cache before a scan or a copy needs them.

use std::hint::black_box;

use super::record::Record;
use super::segments::Segment;

const CACHE_LINE_BYTES: usize = 64;

/// Beyond this size of its records, loading a whole segment takes longer than one cache miss for each of them.
const PREFETCHED_RECORD_BYTES_MAX: usize = 1024;

/// Loads a segment of small records. A scan finds each record by the length of the one before, so it would wait
/// for one cache miss after the other.
pub(crate) fn prefetch_segment(segment: &Segment) {
    let Some(first) = segment.record_from(0).map(|offset| segment.record(offset)) else { return };

    if first.len() <= PREFETCHED_RECORD_BYTES_MAX {
        black_box(first.bytes().iter().step_by(CACHE_LINE_BYTES).fold(0, |sum, byte| sum ^ byte));
    }
}

/// Loads the first `bytes` bytes of scattered records that are about to be copied, with many cache misses at a time.
pub(crate) fn prefetch_records<'a>(records: impl Iterator<Item = Record<'a>>, mut bytes: usize) {
    let mut sum = 0;
    for record in records {
        let len = record.len();
        let start = &record.bytes()[..len.min(record.bytes().len()).min(PREFETCHED_RECORD_BYTES_MAX)];
        sum = start.iter().rev().step_by(CACHE_LINE_BYTES).fold(sum, |sum, byte| sum ^ byte);

        let Some(left) = bytes.checked_sub(len) else { break };
        bytes = left;
    }
    black_box(sum);
}
