//! Prepares a shard for many insertions or for a scan. No entry changes here.

use std::hint::black_box;

use memring_protocol::key::{Partition, Token};

use super::Shard;
use crate::records::Record;

/// The most bytes of the index for an entry: an address and a control byte, in a table that has just doubled.
const INDEX_ENTRY_BYTES_MAX: usize = 12;

/// Tables for fewer entries of a partition stay in the processor's cache, where growing them costs little.
const RESERVED_ENTRIES_MIN: usize = 8;

const CACHE_LINE_BYTES: usize = 64;

/// Beyond this size of its records, loading a whole segment takes longer than one cache miss for each of them.
const PREFETCHED_RECORD_BYTES_MAX: usize = 1024;

impl Shard {
    /// Sizes the empty tables of these sorted partitions, if the budget allows it.
    pub(crate) fn reserve_index(&mut self, partitions: &[Partition], entries_each: usize) {
        // The factor of two covers the rounding of allocations.
        let bytes_max = 2 * partitions.len() * entries_each * INDEX_ENTRY_BYTES_MAX;
        if entries_each >= RESERVED_ENTRIES_MIN && self.try_reserve(bytes_max) {
            self.table.reserve_index(partitions, entries_each);
        }
    }

    /// Loads the memory that insertions of these tokens will use: see `RecordTable::prefetch`.
    pub(crate) fn prefetch_insertions(&self, tokens: impl Iterator<Item = Token> + Clone) {
        let index = self.table.index();
        black_box(tokens.clone().fold(0, |sum, token| sum ^ self.ghost.prefetch(index.hash(token))));
        black_box(self.table.prefetch(tokens.clone()));
        black_box(tokens.fold(0, |sum, token| sum ^ index.prefetch_slot(token)));
    }

    /// Loads a segment of small records. A scan finds each record by the length of the one before, so it would wait
    /// for one cache miss after the other.
    pub(super) fn prefetch_segment(&self, number: u32) {
        let segment = self.table.segments().get(number);
        let Some(first) = segment.record_from(0).map(|offset| segment.record(offset)) else { return };

        if first.len() <= PREFETCHED_RECORD_BYTES_MAX {
            black_box(first.bytes().iter().step_by(CACHE_LINE_BYTES).fold(0, |sum, byte| sum ^ byte));
        }
    }
}

/// Loads the first `bytes` bytes of scattered records that are about to be copied, with many cache misses at a time.
pub(super) fn prefetch_records<'a>(records: impl Iterator<Item = Record<'a>>, mut bytes: usize) {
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
