//! The log of one topic: records in chunks, of which the oldest are dropped.
//!
//! A full chunk is immutable, so a reader takes references under the lock and decodes without it.
//!
//! ```text
//! record: position u64, stamp u64, amount u32, kind u8, is_single_copy u8, length of the key u8, key
//! ```

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use memring_protocol::feed::{Change, ChangeKind, Position};
use memring_protocol::version::Stamp;

/// A reader decodes its first chunk from the start, so chunks are small.
const CHUNK_BYTES: usize = 4096;

/// The bytes of a record without its key.
const HEAD_BYTES: usize = 23;

/// A change that has no position yet.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) kind: ChangeKind,
    pub(crate) key: &'a [u8],
    pub(crate) stamp: Stamp,
    pub(crate) amount: u32,
    /// Whether one replica alone has acknowledged the write.
    pub(crate) is_single_copy: bool,
}

struct Chunk {
    records: Bytes,
    /// No record of the chunk is after this position, and all later records are.
    upto: Position,
    /// How many records the log had got before this chunk.
    preceding: u64,
}

pub(super) struct Log {
    full: VecDeque<Chunk>,
    open: Vec<u8>,
    open_preceding: u64,
    appended: u64,
    since: Position,
    /// The highest position that a record or a reader has got.
    end: Position,
    has_overflowed: bool,
}

/// Some chunks of a log. Most fields are those of a [`Page`](memring_protocol::feed::Page).
pub(crate) struct Excerpt {
    chunks: Vec<Bytes>,
    after: Position,
    /// The number of records in the chunks. The first ones may be before the requested position.
    pub(crate) changes_max: usize,
    pub(crate) since: Position,
    pub(crate) upto: Position,
    pub(crate) now: Position,
    pub(crate) unread: u64,
    pub(crate) has_overflowed: bool,
}

/// The newest records of a log.
pub(super) struct Tail {
    pub(super) records: Vec<u8>,
    pub(super) since: Position,
    pub(super) has_overflowed: bool,
}

impl Log {
    pub(super) fn new(now: Position) -> Self {
        Self {
            full: VecDeque::new(),
            open: Vec::with_capacity(CHUNK_BYTES),
            open_preceding: 0,
            appended: 0,
            since: now,
            end: now,
            has_overflowed: false,
        }
    }

    pub(super) fn append(&mut self, now: Position, record: &Record<'_>, bytes_max: usize) {
        if self.open.len() + HEAD_BYTES + record.key.len() > CHUNK_BYTES {
            self.close_chunk(bytes_max);
        }

        self.end = now.max(Position(self.end.0 + 1));
        self.appended += 1;

        self.open.put_u64_le(self.end.0);
        self.open.put_u64_le(record.stamp.0);
        self.open.put_u32_le(record.amount);
        self.open.put_slice(&[record.kind as u8, record.is_single_copy.into(), record.key.len() as u8]);
        self.open.put_slice(record.key);
    }

    fn close_chunk(&mut self, bytes_max: usize) {
        let records = std::mem::replace(&mut self.open, Vec::with_capacity(CHUNK_BYTES)).into();
        self.full.push_back(Chunk { records, upto: self.end, preceding: self.open_preceding });
        self.open_preceding = self.appended;

        if self.full.len() * CHUNK_BYTES >= bytes_max
            && let Some(oldest) = self.full.pop_front()
        {
            self.since = oldest.upto;
            self.has_overflowed = true;
        }
    }

    /// Returns about `bytes` of the records after a position.
    pub(super) fn read(&mut self, now: Position, after: Position, bytes: usize) -> Excerpt {
        // A thread with an older reading of the clock must not log anything before what this reader has seen.
        self.end = self.end.max(now);

        let first = self.full.partition_point(|chunk| chunk.upto <= after);
        let next = first + bytes.div_ceil(CHUNK_BYTES);

        let mut chunks = Vec::new();
        let mut upto = after.clamp(self.since, self.end);
        for chunk in self.full.range(first..next.min(self.full.len())) {
            chunks.push(chunk.records.clone());
            upto = chunk.upto;
        }

        let mut unread = self.records_from(next);
        if next > self.full.len() {
            chunks.push(Bytes::copy_from_slice(&self.open));
            upto = self.end;
            unread = 0;
        }

        let changes_max = (self.records_from(first) - unread) as usize;
        Excerpt {
            chunks,
            after,
            changes_max,
            since: self.since,
            upto,
            now: self.end,
            unread,
            has_overflowed: self.has_overflowed,
        }
    }

    /// Returns at most about `bytes_max` of the newest records.
    pub(super) fn tail(&self, bytes_max: usize) -> Tail {
        let skipped = self.full.len().saturating_sub(bytes_max / CHUNK_BYTES);
        let since = skipped.checked_sub(1).map_or(self.since, |last| self.full[last].upto);

        let mut records = Vec::new();
        for chunk in self.full.range(skipped..) {
            records.extend_from_slice(&chunk.records);
        }
        records.extend_from_slice(&self.open);
        Tail { records, since, has_overflowed: self.has_overflowed || skipped > 0 }
    }

    /// Makes a log from a [`Tail`]. Returns `None` if its records are malformed.
    pub(super) fn restore(since: Position, has_overflowed: bool, records: &[u8], bytes_max: usize) -> Option<Self> {
        let mut log = Self { has_overflowed, ..Self::new(since) };
        log.append_encoded(records, bytes_max)?;
        Some(log)
    }

    /// Puts an earlier log before this one. No change may have happened between the two.
    pub(super) fn prepend(&mut self, mut earlier: Self, bytes_max: usize) {
        if self.has_overflowed || earlier.end > self.since {
            return;
        }

        earlier.append_encoded(&self.tail(usize::MAX).records, bytes_max).expect("this log has written them");
        earlier.end = self.end;
        *self = earlier;
    }

    fn append_encoded(&mut self, mut records: &[u8], bytes_max: usize) -> Option<()> {
        while !records.is_empty() {
            let (position, record) = take_record(&mut records).filter(|(position, _)| *position > self.end)?;
            self.append(position, &record, bytes_max);
        }
        Some(())
    }

    /// Counts the records in the full chunks from this index on, and in the open chunk.
    fn records_from(&self, index: usize) -> u64 {
        self.appended - self.full.get(index).map_or(self.open_preceding, |chunk| chunk.preceding)
    }
}

impl Excerpt {
    /// Visits each change, with whether one replica alone has acknowledged it.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(Change, bool)) {
        for chunk in &self.chunks {
            let mut rest = &chunk[..];
            while let Some((position, record)) = take_record(&mut rest) {
                if position > self.after {
                    let Record { kind, key, stamp: Stamp(stamp), amount, is_single_copy } = record;
                    visit(Change { position, stamp, kind, amount, key: chunk.slice_ref(key) }, is_single_copy);
                }
            }
        }
    }
}

/// Decodes and consumes the first record. Returns `None` if there is none, or it is malformed.
fn take_record<'a>(bytes: &mut &'a [u8]) -> Option<(Position, Record<'a>)> {
    let mut head = bytes.split_off(..HEAD_BYTES)?;
    let position = Position(head.get_u64_le());
    let stamp = Stamp(head.get_u64_le());
    let amount = head.get_u32_le();
    let kind = *ChangeKind::ALL.get(usize::from(head.get_u8()))?;
    let is_single_copy = head.get_u8() != 0;

    let key = bytes.split_off(..usize::from(head.get_u8()))?;
    Some((position, Record { kind, key, stamp, amount, is_single_copy }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 4 * CHUNK_BYTES;

    fn append(log: &mut Log, now: u64, amount: u32) {
        let record = Record { kind: ChangeKind::Write, key: b"key", stamp: Stamp::ZERO, amount, is_single_copy: false };
        log.append(Position(now), &record, BYTES_MAX);
    }

    fn read_all(log: &mut Log, mut after: Position) -> Vec<u32> {
        let mut amounts = Vec::new();
        loop {
            let excerpt = log.read(Position(0), after, 1);
            excerpt.for_each(|change, _| amounts.push(change.amount));
            after = excerpt.upto;
            if excerpt.unread == 0 {
                return amounts;
            }
        }
    }

    #[test]
    fn a_reader_gets_each_change_once_or_learns_that_it_was_dropped() {
        let mut log = Log::new(Position(0));
        for amount in 1..=2000 {
            append(&mut log, 0, amount);
        }

        let excerpt = log.read(Position(0), Position(0), 0);
        let dropped = excerpt.since.0 as u32;
        assert!(excerpt.has_overflowed && (log.full.len() + 1) * CHUNK_BYTES <= BYTES_MAX);
        assert_eq!((excerpt.upto, excerpt.unread), (excerpt.since, 2000 - excerpt.since.0));

        for after in [0, dropped, dropped + 1, 1999, 2000] {
            assert_eq!(read_all(&mut log, Position(after.into())), Vec::from_iter(after.max(dropped) + 1..=2000));
        }
    }

    #[test]
    fn an_excerpt_counts_the_records_of_its_chunks() {
        let mut log = Log::new(Position(0));
        for amount in 1..=2000 {
            append(&mut log, 0, amount);
        }

        for bytes in [0, 1, 3 * CHUNK_BYTES, 2 * BYTES_MAX] {
            let excerpt = log.read(Position(0), Position(0), bytes);
            let mut changes = 0;
            excerpt.for_each(|_, _| changes += 1);
            assert_eq!(excerpt.changes_max, changes, "{bytes} bytes");
        }
    }

    #[test]
    fn a_restored_tail_is_followed_by_the_changes_of_the_next_run() {
        let mut log = Log::new(Position(0));
        for amount in 1..=400 {
            append(&mut log, 0, amount);
        }

        for (bytes_max, is_complete) in [(BYTES_MAX, true), (CHUNK_BYTES, false)] {
            let Tail { records, since, has_overflowed } = log.tail(bytes_max);
            assert_eq!((since == Position(0), has_overflowed), (is_complete, !is_complete));
            assert!(Log::restore(since, has_overflowed, &records[..records.len() - 1], BYTES_MAX).is_none());

            let mut next = Log::new(Position(1000));
            append(&mut next, 1000, 401);
            next.prepend(Log::restore(since, has_overflowed, &records, BYTES_MAX).unwrap(), BYTES_MAX);

            assert_eq!(next.since, since);
            assert_eq!(read_all(&mut next, Position(0)), Vec::from_iter(since.0 as u32 + 1..=401));
        }
    }

    #[test]
    fn a_change_with_an_older_time_follows_what_a_reader_has_seen() {
        let mut log = Log::new(Position(0));
        let seen = log.read(Position(50), Position::END, 1).upto;

        append(&mut log, 40, 7);
        assert_eq!(read_all(&mut log, seen), [7]);
    }
}
