//! A queue of records stored as a log: records are written at its head, and segments are freed at its tail.
//!
//! A *segment* is a block of memory, and a *record* is an entry in it: a header with the key (also called its head),
//! and then the value. The header is within one segment. The value can continue in the next ones, so their ends are not
//! wasted. A removed record remains as *garbage* until the tail passes it. A record that is overwritten by a shorter
//! one leaves a gap, which is marked as a *filler*. `floor`, the stamp up to which entries are flushed, is only passed
//! on to new segments.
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

use memring_protocol::version::Stamp;

use super::queue::Queue;
use super::record::{FILLER, FILLER_BYTE, set_removed};
use super::segments::{NONE, Segments};
use crate::store::shard::eviction::QueueBalance;

/// Bytes of a filler that includes its length.
const FILLER_BYTES: usize = 5;

/// Reads in this many of the newest segments, about a hundredth of the memory, do not count for eviction. Reads right
/// after a write mostly belong to the same job and predict little: the "correlated references" of LRU-K and 2Q.
const FRESH_SEGMENTS: usize = 8;

/// A log with fewer segments counts all reads, because it needs its full length to distinguish hot items.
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
    /// How many of the newest segments are fresh, and the oldest of these.
    fresh: usize,
    oldest_fresh: u32,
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
    pub(crate) large: usize,
    /// Only a pool's small queue uses this.
    pub(crate) balance: QueueBalance,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Tail {
    Empty,
    /// This many bytes of garbage, which were skipped and freed.
    Garbage(usize),
    /// The address of a record that is not removed.
    Live(u32),
}

impl Log {
    pub(crate) fn new(queue: Queue) -> Self {
        let (oldest, newest) = (NONE, NONE);
        Self {
            queue,
            oldest,
            newest,
            segments: 0,
            has_wrapped: false,
            fresh: 0,
            oldest_fresh: NONE,
            cursor: 0,
            written: 0,
            records: 0,
            len: 0,
            live: 0,
            large: 0,
            balance: QueueBalance::new(),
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

    /// Returns the bytes of the oldest segment that the tail has passed.
    pub(crate) fn consumed(&self) -> usize {
        self.cursor as usize
    }

    pub(crate) fn newest_segment(&self) -> u32 {
        self.newest
    }

    /// Bytes of its segments that hold nothing: before the cursor, and after the last record.
    pub(crate) fn slack(&self, segments: &Segments) -> usize {
        if self.newest == NONE {
            0
        } else {
            self.cursor as usize + segments.size() - segments.get(self.newest).used as usize
        }
    }

    /// How many more segments a record would take.
    pub(crate) fn segments_for(&self, segments: &Segments, head_len: usize, len: usize) -> usize {
        let free = if self.newest == NONE { 0 } else { segments.size() - segments.get(self.newest).used as usize };
        let usable = if free < head_len { 0 } else { free };
        len.saturating_sub(usable).div_ceil(segments.size())
    }

    /// Writes a record at the head. As many segments must be free as [`Log::segments_for`] returns.
    #[inline(always)]
    pub(crate) fn append(
        &mut self,
        segments: &mut Segments,
        floor: Stamp,
        head_len: usize,
        write_head: impl FnOnce(&mut [u8]),
        mut value: &[u8],
    ) -> u32 {
        let (addr, len) = (self.begin_record(segments, floor, head_len), head_len + value.len());
        let ((number, at), _) = self.allocate(segments, floor, head_len);
        write_head(&mut segments.get_mut(number).bytes_mut()[at as usize..at as usize + head_len]);
        while !value.is_empty() {
            let ((number, at), copied) = self.allocate(segments, floor, value.len());
            segments.get_mut(number).bytes_mut()[at as usize..at as usize + copied].copy_from_slice(&value[..copied]);
            value = &value[copied..];
        }
        self.count_append(len);
        addr
    }

    /// Copies a record from any log of the shard to the head. Segments must be free as for [`Log::append`].
    pub(super) fn append_copy(&mut self, segments: &mut Segments, floor: Stamp, from: u32) -> u32 {
        let record = segments.record(from);
        let (head_len, len) = (record.head_len(), record.len());
        let addr = self.begin_record(segments, floor, head_len);
        let ((mut source_segment, mut source_offset), mut left) = (segments.split(from), len);
        while left > 0 {
            let here = segments.get(source_segment);
            if source_offset == here.used {
                (source_segment, source_offset) = (here.newer, 0);
                continue;
            }
            let run = left.min((here.used - source_offset) as usize);
            let (at, copied) = self.allocate(segments, floor, run);
            segments.copy((source_segment, source_offset), at, copied);
            source_offset += copied as u32;
            left -= copied;
        }
        self.count_append(len);
        addr
    }

    /// Overwrites a record in place. The new one must not be longer, and its head must fit into the segment.
    #[inline(always)] // Its only caller is on the path of most writes.
    pub(crate) fn overwrite(
        &mut self,
        segments: &mut Segments,
        addr: u32,
        head_len: usize,
        write_head: impl FnOnce(&mut [u8]),
        mut value: &[u8],
    ) {
        let (first_segment, first_offset) = segments.split(addr);
        let old_len = segments.get(first_segment).record(first_offset).len();
        let new_len = head_len + value.len();
        assert!(new_len <= old_len, "a longer record does not fit");
        let (mut number, mut offset) = (first_segment, first_offset + head_len as u32);
        write_head(&mut segments.get_mut(number).bytes_mut()[first_offset as usize..offset as usize]);
        while !value.is_empty() {
            let segment = segments.get_mut(number);
            if offset == segment.used {
                (number, offset) = (segment.newer, 0);
                continue;
            }
            let copied = value.len().min((segment.used - offset) as usize);
            let start = offset as usize;
            segment.bytes_mut()[start..start + copied].copy_from_slice(&value[..copied]);
            offset += copied as u32;
            value = &value[copied..];
        }
        if number == first_segment && new_len < old_len {
            // Later segments need no filler: a scan starts at their first record anyway.
            let segment = segments.get_mut(number);
            let end = segment.used.min(offset + (old_len - new_len) as u32);
            fill(&mut segment.bytes_mut()[offset as usize..end as usize]);
        }
        self.live -= old_len - new_len;
    }

    pub(crate) fn remove(&mut self, segments: &mut Segments, addr: u32) {
        self.live -= segments.record(addr).len();
        self.len -= 1;
        set_removed(segments.bytes_mut(addr));
    }

    /// Advances the tail to the oldest live record. If the oldest segment has none, frees that segment instead.
    pub(crate) fn tail(&mut self, segments: &mut Segments) -> Tail {
        if self.oldest == NONE {
            return Tail::Empty;
        }
        let segment = segments.get(self.oldest);
        let before = self.cursor;
        let mut at = self.cursor;
        while let Some(offset) = segment.record_from(at) {
            if !segment.record(offset).is_removed() {
                self.written -= (offset - before) as usize;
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
    pub(crate) fn oldest_first<'a>(&self, segments: &'a Segments) -> impl Iterator<Item = u32> + use<'a> {
        let (mut number, mut at) = (self.oldest, self.cursor);
        std::iter::from_fn(move || {
            while number != NONE {
                let segment = segments.get(number);
                if let Some(offset) = segment.record_from(at) {
                    at = segment.next_offset(offset);
                    return Some(segments.addr(number, offset));
                }
                (number, at) = (segment.newer, 0);
            }
            None
        })
    }

    /// The parts of a record's value, in order.
    pub(crate) fn value(segments: &Segments, addr: u32) -> impl Iterator<Item = &[u8]> + Clone {
        let record = segments.record(addr);
        let (mut left, (mut number, offset)) = (record.value_len(), segments.split(addr));
        let mut start = offset as usize + record.head_len();
        std::iter::from_fn(move || {
            if left == 0 {
                return None;
            }
            let mut segment = segments.get(number);
            if start == segment.used as usize {
                (number, start) = (segment.newer, 0);
                segment = segments.get(number);
            }
            let part = left.min(segment.used as usize - start);
            let bytes = &segment.bytes()[start..start + part];
            left -= part;
            start += part;
            Some(bytes)
        })
    }

    /// Returns the address of the next record, after opening a segment if its head does not fit into the newest one.
    fn begin_record(&mut self, segments: &mut Segments, floor: Stamp, head_len: usize) -> u32 {
        if self.newest == NONE || segments.size() - (segments.get(self.newest).used as usize) < head_len {
            self.open(segments, floor);
        }
        let segment = segments.get_mut(self.newest);
        if segment.first == NONE {
            segment.first = segment.used;
        }
        let used = segment.used;
        segments.addr(self.newest, used)
    }

    /// Allocates between 1 and `len` bytes in the newest segment. Returns `((segment, offset), length)`.
    fn allocate(&mut self, segments: &mut Segments, floor: Stamp, len: usize) -> ((u32, u32), usize) {
        if segments.get(self.newest).used as usize == segments.size() {
            self.open(segments, floor);
        }
        let size = segments.size();
        let segment = segments.get_mut(self.newest);
        let at = segment.used;
        let taken = len.min(size - at as usize);
        segment.used += taken as u32;
        ((self.newest, at), taken)
    }

    /// Adds a free segment at the head. Reads begin to count in the segments that are no longer among the fresh ones.
    fn open(&mut self, segments: &mut Segments, floor: Stamp) {
        let number = segments.take(self.queue, floor);
        segments.get_mut(number).older = self.newest;
        if self.newest == NONE {
            self.oldest = number;
            self.cursor = 0;
        } else {
            segments.get_mut(self.newest).newer = number;
        }
        self.newest = number;
        self.segments += 1;
        segments.get_mut(number).counts_reads = self.segments < LONG_SEGMENTS || !self.has_wrapped;
        if self.fresh == 0 {
            self.oldest_fresh = number;
        }
        self.fresh += 1;
        while self.fresh > FRESH_SEGMENTS + self.balance.uncounted(self.segments) {
            let aged = segments.get_mut(self.oldest_fresh);
            aged.counts_reads = true;
            (self.oldest_fresh, self.fresh) = (aged.newer, self.fresh - 1);
        }
    }

    fn free_oldest(&mut self, segments: &mut Segments) {
        let next = segments.get(self.oldest).newer;
        if self.fresh == self.segments {
            (self.oldest_fresh, self.fresh) = (next, self.fresh - 1);
        }
        segments.release(self.oldest);
        self.segments -= 1;
        self.oldest = next;
        self.has_wrapped = true;
        self.cursor = 0;
        if next == NONE {
            self.newest = NONE;
            assert_eq!((self.segments, self.records, self.written), (0, 0, 0), "an empty log holds nothing");
        } else {
            segments.get_mut(next).older = NONE;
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
    if gap.len() < FILLER_BYTES {
        gap.fill(FILLER_BYTE);
    } else {
        let len = gap.len() as u32;
        gap[0] = FILLER;
        gap[1..FILLER_BYTES].copy_from_slice(&len.to_le_bytes());
    }
}
