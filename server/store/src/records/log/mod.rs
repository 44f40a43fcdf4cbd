//! A queue of records stored as a log: records are written at its head, and segments are freed at its tail.
//!
//! A record's own head, which ends with the key, is within one segment. The value can continue in the next ones, so
//! their ends are not wasted. A removed record remains as *garbage* until the tail passes it or `compaction` drops it.
//! A record that is overwritten by a shorter one leaves a gap, which is marked as a filler. `floor`, the stamp up to
//! which entries are flushed, is only passed on to new segments.
//!
//! Why a log and not size classes: both were measured in 64 MiB. With values of mixed sizes, live keys and values took
//! 97 % of the memory in the log and 91 % in classes. Classes held 4 % more when items were overwritten with ever new
//! sizes. That is rare in a cache: chunks never change, and locks and counters are overwritten in place.
//!
//! ```text
//! tail                                                     head
//! [xxxxx......|.........x..|.....x......|...               ]
//!       ^cursor: everything before it is consumed
//! ```

mod compaction;

use memring_protocol::version::Stamp;

pub(crate) use self::compaction::{Compacted, Run};
use super::queue::Queue;
use super::record::{FILLER, FILLER_BYTE, FILLER_HEAD_BYTES, set_removed};
use super::segments::{Addr, NONE, Position, Segment, Segments};
use crate::policy::QueuePosition;

/// This many of the newest segments, about a hundredth of the memory, are [fresh](QueuePosition::fresh_len).
const FRESH_SEGMENTS: usize = 8;

/// A log with fewer segments has no fresh ones, because it needs its full length to distinguish hot items.
const LONG_SEGMENTS: usize = 4 * FRESH_SEGMENTS;

/// A FIFO queue of records in a doubly linked list of segments.
#[derive(Debug)]
pub(crate) struct Log {
    queue: Queue,
    oldest: u32,
    newest: u32,
    segments: usize,
    /// Whether it has ever freed a segment. Until then the store is not full, and its newest records may be days old.
    has_wrapped: bool,
    /// How many segments it has opened. The count wraps.
    opened: u32,
    /// Copies of the oldest segment's `sequence` and the newest one's `used`, which most reads need.
    oldest_sequence: u32,
    newest_used: u32,
    /// The offset of the tail in the oldest segment.
    cursor: u32,
    /// Bytes written after the cursor, including garbage.
    written: usize,
    /// Records after the cursor, including removed ones.
    records: usize,
    /// Live records, and their bytes.
    len: usize,
    live: usize,
    /// Bytes of its records' large values, which are outside the log.
    large: usize,
}

/// What [`Log::tail`] finds at the oldest end of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Tail {
    Empty,
    /// This many bytes of garbage, which were skipped and freed.
    Garbage(usize),
    /// The address of a record that is not removed.
    Live(Addr),
}

impl Log {
    pub(super) fn new(queue: Queue) -> Self {
        Self {
            queue,
            oldest: NONE,
            newest: NONE,
            segments: 0,
            has_wrapped: false,
            opened: 0,
            oldest_sequence: 0,
            newest_used: 0,
            cursor: 0,
            written: 0,
            records: 0,
            len: 0,
            live: 0,
            large: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn segments(&self) -> usize {
        self.segments
    }

    pub(crate) fn records(&self) -> usize {
        self.records
    }

    /// Returns the bytes of removed records and fillers.
    pub(crate) fn garbage(&self) -> usize {
        self.written - self.live
    }

    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// Bytes of live records with their large values.
    pub(crate) fn weight(&self) -> usize {
        self.live + self.large
    }

    /// Charges the log for the large value of one of its records.
    #[inline]
    pub(super) fn add_large(&mut self, weight: usize) {
        self.large += weight;
    }

    #[inline]
    pub(super) fn remove_large(&mut self, weight: usize) {
        debug_assert!(weight <= self.large, "a large value is charged to the log of its record");
        self.large -= weight;
    }

    pub(crate) fn newest_segment(&self) -> u32 {
        self.newest
    }

    /// Bytes of its segments that hold nothing: before the cursor, and after the last record.
    pub(crate) fn slack(&self, segments: &Segments) -> usize {
        if self.newest == NONE { 0 } else { self.cursor as usize + self.unwritten(segments) }
    }

    /// Returns where one of its records is, in bytes of the log. Those that compaction has dropped still count, so
    /// that a distance stands for a time.
    #[inline(always)]
    pub(crate) fn position(&self, segments: &Segments, segment: &Segment, offset: u32) -> QueuePosition {
        debug_assert_eq!(self.oldest_sequence, segments.get(self.oldest).sequence, "the copy is current");
        debug_assert_eq!(self.newest_used, segments.get(self.newest).used, "the copy is current");

        let head = self.newest_used as usize;
        let distance = |sequence: u32, offset: u32| {
            self.opened.wrapping_sub(sequence) as usize * segments.size() + head - offset as usize
        };

        let has_fresh = self.has_wrapped && self.segments >= LONG_SEGMENTS;
        QueuePosition {
            age: distance(segment.sequence, offset),
            len: distance(self.oldest_sequence, self.cursor),
            fresh_len: has_fresh.then(|| (FRESH_SEGMENTS - 1) * segments.size() + head),
        }
    }

    /// How many more segments a record would take.
    pub(crate) fn segments_for(&self, segments: &Segments, head_len: usize, len: usize) -> usize {
        let free = if self.newest == NONE { 0 } else { self.unwritten(segments) };
        let usable = if free < head_len { 0 } else { free };
        len.saturating_sub(usable).div_ceil(segments.size())
    }

    /// Writes a record at the head. As many segments must be free as [`Log::segments_for`] returns.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        segments: &mut Segments,
        floor: Stamp,
        head_len: usize,
        write_head: impl FnOnce(&mut [u8]),
        mut value: &[u8],
    ) -> Addr {
        let len = head_len + value.len();
        let addr = self.begin_record(segments, floor, head_len);

        let (at, allocated) = self.allocate(segments, floor, head_len);
        debug_assert_eq!(allocated, head_len, "a record's head is within one segment");
        write_head(segments.slice_mut(at, head_len));

        while !value.is_empty() {
            let (at, allocated) = self.allocate(segments, floor, value.len());
            segments.slice_mut(at, allocated).copy_from_slice(&value[..allocated]);
            value = &value[allocated..];
        }

        self.count_append(len);
        addr
    }

    /// Copies a record from any log of the shard to the head. Segments must be free as for [`Log::append`].
    pub(super) fn append_copy(&mut self, segments: &mut Segments, floor: Stamp, from: Addr) -> Addr {
        let record = segments.record(from);
        let head_len = record.head_len();
        let len = record.len();
        let addr = self.begin_record(segments, floor, head_len);

        let mut source = segments.split(from);
        let mut left = len;
        while left > 0 {
            let segment = segments.get(source.number);
            if source.offset == segment.used {
                source = Position { number: segment.newer, offset: 0 };
                continue;
            }

            let contiguous = left.min((segment.used - source.offset) as usize);
            let (target, allocated) = self.allocate(segments, floor, contiguous);
            segments.copy(source, target, allocated);
            source.offset += allocated as u32;
            left -= allocated;
        }

        self.count_append(len);
        addr
    }

    /// Overwrites a record in place. The new one must not be longer, and its head must fit into the segment.
    #[inline(always)] // Its only caller is on the path of most writes.
    pub(super) fn overwrite(
        &mut self,
        segments: &mut Segments,
        addr: Addr,
        head_len: usize,
        write_head: impl FnOnce(&mut [u8]),
        mut value: &[u8],
    ) {
        let first = segments.split(addr);
        let old_len = segments.get(first.number).record(first.offset).len();
        let new_len = head_len + value.len();
        assert!(new_len <= old_len, "a longer record does not fit");

        let mut number = first.number;
        let mut offset = first.offset + head_len as u32;
        write_head(&mut segments.get_mut(number).bytes_mut()[first.offset as usize..offset as usize]);

        while !value.is_empty() {
            let segment = segments.get_mut(number);
            if offset == segment.used {
                number = segment.newer;
                offset = 0;
                continue;
            }

            let copied = value.len().min((segment.used - offset) as usize);
            let start = offset as usize;
            segment.bytes_mut()[start..start + copied].copy_from_slice(&value[..copied]);
            offset += copied as u32;
            value = &value[copied..];
        }

        if number == first.number && new_len < old_len {
            // Later segments need no filler: a scan starts at their first record anyway.
            let segment = segments.get_mut(number);
            let end = segment.used.min(offset + (old_len - new_len) as u32);
            fill(&mut segment.bytes_mut()[offset as usize..end as usize]);
        }

        self.live -= old_len - new_len;
        segments.get_mut(first.number).garbage += (old_len - new_len) as u32;
    }

    pub(super) fn remove(&mut self, segments: &mut Segments, addr: Addr) {
        let Position { number, offset } = segments.split(addr);
        let segment = segments.get_mut(number);
        debug_assert_eq!(segment.queue(), self.queue, "a record is subtracted from its own log");

        let len = segment.record(offset).len();
        self.live -= len;
        self.len -= 1;
        debug_assert_eq!(self.len == 0, self.live == 0, "the live bytes are those of the live records");

        segment.garbage += len as u32;
        set_removed(&mut segment.bytes_mut()[offset as usize..]);
    }

    /// Advances the tail to the oldest live record. If the oldest segment has none, frees that segment instead.
    pub(super) fn tail(&mut self, segments: &mut Segments) -> Tail {
        if self.oldest == NONE {
            return Tail::Empty;
        }

        let segment = segments.get_mut(self.oldest);
        let before = self.cursor;
        let mut at = self.cursor;
        while let Some(offset) = segment.record_from(at) {
            if !segment.record(offset).is_removed() {
                self.written -= (offset - before) as usize;
                debug_assert!(self.live <= self.written, "the tail passes only garbage");
                segment.garbage = segment.garbage.saturating_sub(offset - before.max(segment.first));
                self.cursor = offset;
                return Tail::Live(segments.addr(self.oldest, offset));
            }
            self.records -= 1;
            at = segment.next_offset(offset);
        }

        let consumed = (segment.used - before) as usize;
        self.written -= consumed;
        self.free_oldest(segments);
        Tail::Garbage(consumed)
    }

    /// Returns the addresses of its records, including removed ones, oldest first.
    pub(crate) fn oldest_first<'a>(&self, segments: &'a Segments) -> impl Iterator<Item = Addr> + use<'a> {
        let mut number = self.oldest;
        let mut at = self.cursor;

        std::iter::from_fn(move || {
            while number != NONE {
                let segment = segments.get(number);
                if let Some(offset) = segment.record_from(at) {
                    at = segment.next_offset(offset);
                    return Some(segments.addr(number, offset));
                }
                number = segment.newer;
                at = 0;
            }
            None
        })
    }

    /// The parts of a record's value, in order.
    pub(super) fn value(segments: &Segments, addr: Addr) -> impl Iterator<Item = &[u8]> + Clone {
        let record = segments.record(addr);
        let mut left = record.value_len();
        let Position { mut number, offset } = segments.split(addr);
        let mut start = offset as usize + record.head_len();

        std::iter::from_fn(move || {
            if left == 0 {
                return None;
            }

            let mut segment = segments.get(number);
            if start == segment.used as usize {
                number = segment.newer;
                start = 0;
                segment = segments.get(number);
            }

            let part = left.min(segment.used as usize - start);
            let bytes = &segment.bytes()[start..start + part];
            left -= part;
            start += part;
            Some(bytes)
        })
    }

    /// Returns the bytes after the last record in the newest segment, which must exist.
    #[inline(always)]
    fn unwritten(&self, segments: &Segments) -> usize {
        segments.size() - self.newest_used as usize
    }

    /// Returns the address of the next record, after opening a segment if its head does not fit into the newest one.
    fn begin_record(&mut self, segments: &mut Segments, floor: Stamp, head_len: usize) -> Addr {
        if self.newest == NONE || self.unwritten(segments) < head_len {
            self.open(segments, floor);
        }

        let segment = segments.get_mut(self.newest);
        if segment.first == NONE {
            segment.first = segment.used;
        }
        let used = segment.used;
        segments.addr(self.newest, used)
    }

    /// Allocates between 1 and `len` bytes in the newest segment. Returns where they start, and how many they are.
    fn allocate(&mut self, segments: &mut Segments, floor: Stamp, len: usize) -> (Position, usize) {
        if segments.get(self.newest).used as usize == segments.size() {
            self.open(segments, floor);
        }

        let size = segments.size();
        let segment = segments.get_mut(self.newest);
        let offset = segment.used;
        let allocated = len.min(size - offset as usize);
        segment.used += allocated as u32;
        self.newest_used = segment.used;
        (Position { number: self.newest, offset }, allocated)
    }

    /// Adds a free segment at the head.
    fn open(&mut self, segments: &mut Segments, floor: Stamp) {
        let number = segments.take(self.queue, floor);
        self.opened = self.opened.wrapping_add(1);
        segments.get_mut(number).sequence = self.opened;

        segments.get_mut(number).older = self.newest;
        if self.newest == NONE {
            self.set_oldest(segments, number);
        } else {
            segments.get_mut(self.newest).newer = number;
        }
        self.newest = number;
        self.segments += 1;
        self.newest_used = 0;
    }

    fn set_oldest(&mut self, segments: &mut Segments, number: u32) {
        let segment = segments.get_mut(number);
        segment.older = NONE;
        self.oldest = number;
        self.oldest_sequence = segment.sequence;
        self.cursor = 0;
    }

    fn free_oldest(&mut self, segments: &mut Segments) {
        let next = segments.get(self.oldest).newer;
        segments.release(self.oldest);
        self.segments -= 1;
        self.has_wrapped = true;

        if next == NONE {
            self.oldest = NONE;
            self.newest = NONE;
            self.cursor = 0;
            assert_eq!((self.segments, self.records, self.written), (0, 0, 0), "an empty log holds nothing");
            debug_assert_eq!(self.weight(), 0, "an empty log is charged for nothing");
        } else {
            self.set_oldest(segments, next);
        }
    }

    fn count_append(&mut self, len: usize) {
        self.records += 1;
        self.written += len;
        self.live += len;
        self.len += 1;
    }
}

/// Fills the gap after a record that became shorter.
fn fill(gap: &mut [u8]) {
    if gap.len() < FILLER_HEAD_BYTES {
        gap.fill(FILLER_BYTE);
    } else {
        let len = gap.len() as u32;
        gap[0] = FILLER;
        gap[1..FILLER_HEAD_BYTES].copy_from_slice(&len.to_le_bytes());
    }
}
