//! The memory of one shard: equal blocks called *segments*, which are *mapped* (allocated) and freed one by one.
//!
//! Segments are small because some always stay free. With 64 of them in a shard, a tenth of the memory was lost.

use memring_protocol::entry::UnixMillis;
use memring_protocol::version::Stamp;

use super::expiries::ExpiryHistogram;
use super::queue::Queue;
use super::record::{
    AccessHistory, FILLER, FILLER_BYTE, FILLER_HEAD_BYTES, Record, expiry_second, record_fetch, set_frequency,
};
use crate::memory::allocation;

/// Identifies a byte of a shard's memory: the segment's number times its size, plus the offset.
pub(crate) type Addr = u64;

/// Stands for no segment, or no offset.
pub(crate) const NONE: u32 = u32::MAX;

/// Segments in a shard's share of the memory limit. Five of them are kept free: half a percent of the memory.
const SEGMENTS_PER_SHARE: usize = 1024;

/// The smallest segment: one page.
const SEGMENT_BYTES_MIN: usize = 4 << 10;

/// The largest segment, which bounds what is scanned or compacted at once: some 2,000 of the smallest items.
const SEGMENT_BYTES_MAX: usize = 128 << 10;

/// The cost of a segment's expiry histogram.
pub(crate) const EXPIRIES_BYTES: usize = allocation(size_of::<ExpiryHistogram>());

/// Descriptors are added this many at a time. They cost about as much as the smallest segment, so the headroom of a
/// shard's budget always covers them.
const DESCRIPTORS_STEP: usize = 64;

/// A byte of a segment, or its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    pub(crate) number: u32,
    pub(crate) offset: u32,
}

/// The descriptor of one segment. It has a cache line of its own, because every access to a record reads it.
#[repr(align(64))]
pub(crate) struct Segment {
    memory: Option<Box<[u8]>>,
    /// The next newer segment of its queue.
    pub(super) newer: u32,
    /// The next older segment of its queue.
    pub(super) older: u32,
    /// Bytes written.
    pub(super) used: u32,
    /// The offset of the first record that starts in this segment, or [`NONE`]. The bytes before it continue an older
    /// record.
    pub(super) first: u32,
    /// Incremented each time the segment is reused or compacted, which invalidates saved offsets.
    generation: u32,
    queue: Queue,
    /// Its log's count of opened segments, with this one.
    pub(super) sequence: u32,
    /// Bytes of the removed records and fillers that start in it, and that the tail has not passed.
    pub(super) garbage: u32,
    /// The stamp up to which entries were flushed when it was last scanned. A later flush requires another scan.
    floor: Stamp,
    /// When its records expire, if any do.
    expiries: Option<Box<ExpiryHistogram>>,
}

impl Segment {
    fn vacant() -> Self {
        Self {
            memory: None,
            newer: NONE,
            older: NONE,
            used: 0,
            first: NONE,
            generation: 0,
            queue: Queue::TOMBSTONES,
            sequence: 0,
            garbage: 0,
            floor: Stamp::ZERO,
            expiries: None,
        }
    }

    #[inline]
    pub(crate) fn queue(&self) -> Queue {
        self.queue
    }

    #[inline]
    pub(crate) fn newer(&self) -> u32 {
        self.newer
    }

    #[inline]
    pub(crate) fn older(&self) -> u32 {
        self.older
    }

    #[inline]
    pub(crate) fn generation(&self) -> u32 {
        self.generation
    }

    #[inline]
    pub(crate) fn garbage(&self) -> usize {
        self.garbage as usize
    }

    /// Whether it does more than continue an older record.
    #[inline]
    pub(crate) fn has_records(&self) -> bool {
        self.first != NONE
    }

    #[inline]
    pub(crate) fn expiries(&self) -> Option<&ExpiryHistogram> {
        self.expiries.as_deref()
    }

    /// Whether a flush up to `floor` came after its last scan.
    #[inline]
    pub(crate) fn needs_scan_for(&self, floor: Stamp) -> bool {
        self.floor < floor
    }

    /// Requests another scan, for a record that was already flushed when it was written.
    #[inline]
    pub(crate) fn force_scan(&mut self) {
        self.floor = Stamp::ZERO;
    }

    /// Records a complete scan with entries flushed up to `floor`, and rebuilds the expiry histogram.
    pub(crate) fn finish_scan(&mut self, floor: Stamp, now_s: u32) {
        self.floor = floor;

        let Some(mut expiries) = self.expiries.take() else { return };
        expiries.clear(now_s);

        let mut next = 0;
        while let Some(offset) = self.record_from(next) {
            next = self.next_offset(offset);
            let record = self.record(offset);
            if !record.is_removed()
                && let Some(at_s) = expiry_second(record)
            {
                expiries.add(at_s, record.len() as u32);
            }
        }
        self.expiries = Some(expiries);
    }

    /// Records a read of the item at `offset`, and returns its history before.
    #[inline(always)]
    pub(crate) fn bump(&mut self, offset: u32, now: UnixMillis) -> AccessHistory {
        record_fetch(&mut self.bytes_mut()[offset as usize..], now)
    }

    #[inline(always)]
    pub(crate) fn set_frequency(&mut self, offset: u32, frequency: u8) {
        set_frequency(&mut self.bytes_mut()[offset as usize..], frequency);
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        self.memory.as_deref().expect("a segment in use has memory")
    }

    #[inline]
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        self.memory.as_deref_mut().expect("a segment in use has memory")
    }

    /// Returns the offset of the first record, removed or not, that starts at or after `offset`.
    pub(crate) fn record_from(&self, offset: u32) -> Option<u32> {
        let mut offset = offset.max(self.first);
        let bytes = self.bytes();

        while offset < self.used {
            let at = offset as usize;
            match bytes[at] {
                FILLER_BYTE => offset += 1,
                FILLER => {
                    let len = bytes[at + 1..at + FILLER_HEAD_BYTES].try_into().expect("4 bytes");
                    offset += u32::from_le_bytes(len);
                }
                _ => return Some(offset),
            }
        }
        None
    }

    #[inline(always)]
    pub(crate) fn record(&self, offset: u32) -> Record<'_> {
        Record::new(&self.bytes()[offset as usize..])
    }

    /// Returns the offset after the record at `offset`, or the end of the written bytes.
    #[inline]
    pub(crate) fn next_offset(&self, offset: u32) -> u32 {
        // A record has less than 2^31 bytes.
        self.used.min(offset + self.record(offset).len() as u32)
    }
}

/// All segments of a shard: in use, free, or without memory.
#[derive(Default)]
pub(crate) struct Segments {
    /// log2 of the segment size.
    size_bits: u32,
    all: Vec<Segment>,
    /// Segments that have memory and no queue.
    free: Vec<u32>,
    /// Segments without memory.
    vacant: Vec<u32>,
    /// How many have memory.
    mapped: usize,
    /// Bytes of the lists.
    descriptors_bytes: usize,
    /// Bytes of the expiry histograms.
    expiries_bytes: usize,
}

impl Segments {
    /// Creates an empty set with a segment size that suits a share of `share_bytes`.
    pub(crate) fn new(share_bytes: usize) -> Self {
        let size_bits = (share_bytes / SEGMENTS_PER_SHARE).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX).ilog2();
        Self { size_bits, ..Self::default() }
    }

    /// Reserves virtual memory for the descriptors of a raised share, so that their lists are not copied as they grow.
    pub(super) fn prepare_for(&mut self, share_bytes: usize) {
        let count = share_bytes >> self.size_bits;

        // A limit can exceed the machine's memory. The lists then grow as they are needed.
        let _ = self.all.try_reserve_exact(count.saturating_sub(self.all.len()));
        for list in [&mut self.free, &mut self.vacant] {
            let _ = list.try_reserve_exact(count.saturating_sub(list.len()));
        }
    }

    /// Bytes of one segment, a power of two.
    pub(crate) fn size(&self) -> usize {
        1 << self.size_bits
    }

    /// Returns the bytes of all mapped segments, used or free, with descriptors and histograms.
    pub(crate) fn bytes(&self) -> usize {
        (self.mapped << self.size_bits) + self.descriptors_bytes + self.expiries_bytes
    }

    /// Bytes that the next [`Segments::map`] adds to [`Segments::bytes`].
    pub(crate) fn cost_of_next(&self) -> usize {
        let descriptors = if self.vacant.is_empty() { self.next_descriptor_count() } else { self.all.len() };
        self.size() + descriptors_bytes(descriptors) - self.descriptors_bytes
    }

    /// Returns the memory that `len` bytes of records take, with their part of the descriptors and histograms.
    pub(super) fn cost_of(&self, len: usize, expires: bool) -> usize {
        let per_segment = size_of::<Segment>() + 2 * size_of::<u32>() + if expires { EXPIRIES_BYTES } else { 0 };
        len + ((len * per_segment) >> self.size_bits)
    }

    /// Returns the bytes of the expiry histograms that `memory` bytes of segments do not have yet.
    pub(crate) fn missing_expiries_bytes(&self, memory: usize) -> usize {
        ((memory >> self.size_bits) * EXPIRIES_BYTES).saturating_sub(self.expiries_bytes)
    }

    pub(crate) fn free(&self) -> usize {
        self.free.len()
    }

    /// Allocates one more free segment. Returns false if the allocation fails.
    pub(super) fn map(&mut self) -> bool {
        if self.vacant.is_empty() && !self.grow_descriptors() {
            return false;
        }

        let mut memory = Vec::new();
        if memory.try_reserve_exact(self.size()).is_err() {
            return false;
        }
        memory.resize(self.size(), 0);

        let number = self.vacant.pop().expect("there is one");
        self.get_mut(number).memory = Some(memory.into_boxed_slice());
        self.free.push(number);
        self.mapped += 1;
        debug_assert_eq!(self.mapped + self.vacant.len(), self.all.len(), "a segment is counted as mapped or vacant");
        true
    }

    /// Deallocates a free segment. Returns false if there is none.
    pub(super) fn unmap(&mut self) -> bool {
        let Some(number) = self.free.pop() else { return false };
        debug_assert!(self.is_mapped(number) && self.get(number).used == 0, "a free segment has empty memory");

        self.get_mut(number).memory = None;
        self.vacant.push(number);
        self.mapped -= 1;
        true
    }

    /// Assigns a free segment to a queue. `floor` is the stamp up to which entries are flushed now.
    ///
    /// # Panics
    ///
    /// If none is free. A writer must reserve space first.
    pub(super) fn take(&mut self, queue: Queue, floor: Stamp) -> u32 {
        let number = self.free.pop().expect("space was reserved");
        let segment = self.get_mut(number);
        assert!(segment.expiries.is_none(), "a free segment holds nothing");

        let memory = segment.memory.take();
        let generation = segment.generation.wrapping_add(1);
        *segment = Segment { memory, generation, queue, floor, ..Segment::vacant() };
        number
    }

    /// Records that `bytes` of a segment expire at `at_s`.
    pub(super) fn track_expiry(&mut self, number: u32, now_s: u32, at_s: u32, bytes: u32) {
        let segment = &mut self.all[number as usize];
        let expiries = segment.expiries.get_or_insert_with(|| {
            self.expiries_bytes += EXPIRIES_BYTES;
            Box::new(ExpiryHistogram::new(now_s))
        });
        expiries.add(at_s, bytes);
    }

    /// Prepares segments whose live records are about to be written again, each to any of them.
    pub(super) fn prepare_rewrite(&mut self, numbers: &[u32], now_s: u32) {
        let floor = numbers.iter().map(|number| self.get(*number).floor).min().unwrap_or(Stamp::ZERO);

        for &number in numbers {
            let segment = self.get_mut(number);
            segment.floor = floor;
            segment.garbage = 0;
            segment.generation = segment.generation.wrapping_add(1);
            if let Some(expiries) = &mut segment.expiries {
                expiries.clear(now_s);
            }
        }
    }

    /// Returns an empty segment to the free list.
    pub(super) fn release(&mut self, number: u32) {
        let segment = self.get_mut(number);
        segment.used = 0;
        segment.first = NONE;
        if segment.expiries.take().is_some() {
            self.expiries_bytes -= EXPIRIES_BYTES;
        }

        self.free.push(number);
        debug_assert!(self.free.len() <= self.mapped, "a segment is released once");
        debug_assert!(
            self.expiries_bytes <= (self.mapped - self.free.len()) * EXPIRIES_BYTES,
            "only segments in use are charged for a histogram"
        );
    }

    #[inline]
    pub(crate) fn get(&self, number: u32) -> &Segment {
        &self.all[number as usize]
    }

    #[inline]
    pub(super) fn get_mut(&mut self, number: u32) -> &mut Segment {
        &mut self.all[number as usize]
    }

    /// One more than the largest number of a segment.
    pub(crate) fn end(&self) -> u32 {
        self.all.len() as u32
    }

    /// Whether it has memory and may be in a queue.
    pub(crate) fn is_mapped(&self, number: u32) -> bool {
        self.get(number).memory.is_some()
    }

    /// Whether it is in a queue and has been written to.
    #[inline]
    pub(crate) fn is_in_use(&self, number: u32) -> bool {
        self.is_mapped(number) && self.get(number).used > 0
    }

    #[inline]
    pub(crate) fn addr(&self, number: u32, offset: u32) -> Addr {
        (Addr::from(number) << self.size_bits) + Addr::from(offset)
    }

    /// Splits an address into segment number and offset.
    #[inline]
    pub(crate) fn split(&self, addr: Addr) -> Position {
        Position { number: (addr >> self.size_bits) as u32, offset: addr as u32 & ((1 << self.size_bits) - 1) }
    }

    #[inline(always)]
    pub(super) fn record(&self, addr: Addr) -> Record<'_> {
        let Position { number, offset } = self.split(addr);
        self.get(number).record(offset)
    }

    /// Returns the bytes from an address to the end of its segment.
    #[inline]
    pub(super) fn bytes_mut(&mut self, addr: Addr) -> &mut [u8] {
        let Position { number, offset } = self.split(addr);
        &mut self.get_mut(number).bytes_mut()[offset as usize..]
    }

    #[inline(always)]
    pub(super) fn slice_mut(&mut self, at: Position, len: usize) -> &mut [u8] {
        let start = at.offset as usize;
        &mut self.get_mut(at.number).bytes_mut()[start..start + len]
    }

    #[inline]
    pub(super) fn queue(&self, addr: Addr) -> Queue {
        let number = self.split(addr).number;
        self.get(number).queue
    }

    /// Copies bytes from one segment to another, or within one.
    pub(super) fn copy(&mut self, from: Position, to: Position, len: usize) {
        let source = from.offset as usize..from.offset as usize + len;
        let start = to.offset as usize;
        if from.number == to.number {
            return self.get_mut(from.number).bytes_mut().copy_within(source, start);
        }

        // The target's memory is taken out, so that both segments can be borrowed.
        let mut memory = self.get_mut(to.number).memory.take().expect("a segment in use has memory");
        memory[start..start + len].copy_from_slice(&self.get(from.number).bytes()[source]);
        self.get_mut(to.number).memory = Some(memory);
    }

    fn next_descriptor_count(&self) -> usize {
        self.all.len() + DESCRIPTORS_STEP
    }

    /// Adds descriptors of vacant segments. Returns false if no numbers are left.
    fn grow_descriptors(&mut self) -> bool {
        let count = self.all.len();
        let new_count = self.next_descriptor_count();
        if new_count >= NONE as usize {
            return false;
        }

        self.all.reserve_exact(new_count - count);
        self.all.resize_with(new_count, Segment::vacant);
        for list in [&mut self.free, &mut self.vacant] {
            list.reserve_exact(new_count - list.len());
        }

        self.vacant.extend((count as u32..new_count as u32).rev());
        self.descriptors_bytes = descriptors_bytes(new_count);
        true
    }
}

/// Returns the bytes of the lists for `count` segments.
fn descriptors_bytes(count: usize) -> usize {
    allocation(count * size_of::<Segment>()) + 2 * allocation(count * size_of::<u32>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_a_1024th_of_a_share_within_bounds() {
        for (share, size) in [(1 << 20, 4 << 10), (16 << 20, 16 << 10), (31 << 20, 16 << 10), (4 << 30, 128 << 10)] {
            assert_eq!(Segments::new(share).size(), size, "{share}");
        }
    }

    #[test]
    fn a_descriptor_fits_into_a_cache_line() {
        assert_eq!(size_of::<Segment>(), 64);
    }

    #[test]
    fn memory_is_counted_as_it_comes_and_goes() {
        let mut segments = Segments::new(1 << 20);
        assert_eq!(segments.bytes(), 0);
        for _ in 0..100 {
            let expected = segments.bytes() + segments.cost_of_next();
            assert!(segments.map());
            assert_eq!(segments.bytes(), expected);
        }
        let numbers: Vec<u32> = (0..100).map(|_| segments.take(Queue::MAIN, Stamp(7))).collect();
        assert!(
            numbers.iter().all(|&number| segments.get(number).queue == Queue::MAIN && segments.get(number).used == 0)
        );
        let (a, b) = (numbers[3], numbers[70]);
        segments.get_mut(a).bytes_mut()[5..8].copy_from_slice(b"abc");
        segments.copy(Position { number: a, offset: 5 }, Position { number: b, offset: 4093 }, 3);
        segments.copy(Position { number: b, offset: 4093 }, Position { number: b, offset: 4092 }, 3);
        assert_eq!(&segments.get(b).bytes()[4092..], b"abcc");
        assert_eq!(segments.split(segments.addr(b, 4093)), Position { number: b, offset: 4093 });
        let full = segments.bytes();
        numbers.into_iter().for_each(|number| segments.release(number));
        while segments.unmap() {}
        assert_eq!(full - segments.bytes(), 100 * segments.size());
    }
}
