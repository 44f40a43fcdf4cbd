//! Space management of one disk: where the next value is written, and which segment is freed next.
//!
//! The file consists of equal *slots*. A *segment* is one filling of a slot, with a number that is never reused. To
//! free space, one segment, the *victim*, is *cleaned*: its values are moved or evicted, and its slot becomes free.
//!
//! A *pool* holds the items of one namespace, which may have a minimum and a maximum (its *share*). Each pool writes
//! two *streams*: values that were read (*promoted*), and the others. A segment holds one stream, so the choice of the
//! victim enforces the shares without rewriting anything. Segments of unread values are freed first. When only promoted
//! ones are left, unread values are not admitted.

use std::collections::{BTreeMap, BTreeSet};

use litemap::LiteMap;

use super::address::{DiskAddr, Extent};
use super::footer::END_BYTES;
use crate::store::memory::MemoryShare;

/// Bytes of a segment before its values.
pub(crate) const HEADER_BYTES: usize = 4096;

/// Segments that are kept free: for new values, and for those that cleaning moves.
const FREE_MIN: usize = 2;

/// A segment of promoted values loses its priority after this many seconds without a read.
const IDLE_S: u32 = 600;

/// The class of values that share segments: one pool, and either promoted or not.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WriteStream {
    pub(crate) pool: usize,
    pub(crate) promoted: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSegment {
    pub(crate) slot: u32,
    pub(crate) stream: WriteStream,
    /// Bytes of the values that are still referenced.
    pub(super) live: usize,
    /// When it was last read or written, in unix seconds.
    pub(super) used_at_s: u32,
}

/// The segment that a stream is filling: its next value's offset, and the bytes left between values and footer.
#[derive(Clone, Copy)]
struct OpenSegment {
    number: u64,
    offset: usize,
    remaining: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Victim {
    pub(crate) number: u64,
    pub(crate) slot: u32,
    /// Whether it was chosen because it is mostly garbage.
    pub(crate) is_sparse: bool,
}

pub(crate) struct DiskSpace {
    segment_bytes: usize,
    /// By segment number, so the oldest comes first.
    pub(super) segments: BTreeMap<u64, DiskSegment>,
    open: LiteMap<WriteStream, OpenSegment>,
    free: BTreeSet<u32>,
    /// The file system has no space for the slots from this one on.
    pub(crate) slots_end: u32,
    next_number: u64,
    cleaning: Option<u64>,
    /// Pools that admit only promoted values.
    promoted_only: BTreeSet<usize>,
}

impl DiskSpace {
    /// Creates a space without slots. [`DiskSpace::use_slots`] adds them.
    pub(super) fn new(segment_bytes: usize) -> Self {
        let (segments, open, free, promoted_only) = Default::default();
        Self { segment_bytes, segments, open, free, slots_end: u32::MAX, next_number: 0, cleaning: None, promoted_only }
    }

    /// Returns the bytes of a segment that are available for values and their stubs.
    pub(super) fn capacity(&self) -> usize {
        self.segment_bytes - HEADER_BYTES - END_BYTES
    }

    /// Registers a segment, such as one of an earlier run. Returns false if its number is in use in another slot.
    pub(crate) fn inherit(&mut self, number: u64, slot: u32, stream: WriteStream, now_s: u32) -> bool {
        self.next_number = self.next_number.max(number + 1);
        self.segments.entry(number).or_insert(DiskSegment { slot, stream, live: 0, used_at_s: now_s }).slot == slot
    }

    /// Makes those of the first `slots` slots available that hold no segment.
    pub(crate) fn use_slots(&mut self, slots: u32) {
        self.free = (0..slots).collect();
        for segment in self.segments.values() {
            self.free.remove(&segment.slot);
        }
    }

    pub(crate) fn segment(&self, number: u64) -> Option<DiskSegment> {
        self.segments.get(&number).copied()
    }

    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.segments.keys().copied().collect()
    }

    pub(super) fn admits(&self, stream: WriteStream) -> bool {
        stream.promoted || !self.promoted_only.contains(&stream.pool)
    }

    /// Allocates `len` bytes for a value and `footer` bytes in the footer. Returns segment and offset, or `None` if no
    /// slot is free.
    pub(super) fn allocate(
        &mut self,
        stream: WriteStream,
        len: usize,
        footer: usize,
        now_s: u32,
    ) -> Option<(u64, u32)> {
        if self.open.get(&stream).is_none_or(|open| open.remaining < len + footer) {
            let slot =
                *self.free.range(..self.slots_end).next().filter(|_| self.next_number < DiskAddr::SEGMENTS_END)?;
            self.free.remove(&slot);
            let open = OpenSegment { number: self.next_number, offset: HEADER_BYTES, remaining: self.capacity() };
            self.open.insert(stream, open);
            self.inherit(self.next_number, slot, stream, now_s);
        }
        let open = self.open.get_mut(&stream).expect("it was opened");
        let segment = self.segments.get_mut(&open.number).expect("an open segment is there");
        (segment.live, segment.used_at_s) = (segment.live + len, now_s);
        (open.offset, open.remaining) = (open.offset + len, open.remaining - len - footer);
        Some((open.number, (open.offset - len) as u32))
    }

    /// Returns whether a value's segment exists and is not being cleaned.
    pub(crate) fn contains(&self, at: Extent) -> bool {
        self.cleaning != Some(at.addr.segment()) && self.segments.contains_key(&at.addr.segment())
    }

    /// Counts one more reference to a value, so that its bytes are live. [`DiskSpace::release`] undoes that.
    pub(crate) fn retain(&mut self, at: Extent) {
        self.segments.entry(at.addr.segment()).and_modify(|segment| segment.live += at.len());
    }

    pub(crate) fn release(&mut self, at: Extent) {
        self.segments.entry(at.addr.segment()).and_modify(|segment| segment.live -= at.len());
    }

    /// Closes a segment for further values.
    pub(crate) fn seal(&mut self, number: u64) {
        self.open.retain(|_, open| open.number != number);
    }

    /// Returns the segment that must be freed now, if any, and decides which pools stop admitting unread values.
    /// `shares` are the pools' shares in bytes of this disk. Unless a pool is above its maximum, a segment with fewer
    /// live bytes than `sparse_below` is chosen first.
    pub(crate) fn next_victim(&mut self, shares: &[MemoryShare], sparse_below: usize, now_s: u32) -> Option<Victim> {
        let (pools, sparse) = self.usage(shares.len(), sparse_below, now_s);
        let free = self.free.range(..self.slots_end).take(FREE_MIN + 1).count();
        let above_max = |pool: usize, more: usize| (pools[pool].bytes + more).saturating_sub(shares[pool].max);
        // The victim pool is the one furthest above its maximum, or else furthest above its minimum.
        let rank = |pool: &usize| (above_max(*pool, 0), pools[*pool].bytes as i64 - shares[*pool].min as i64);
        let victim_pool = (0..pools.len()).filter(|pool| pools[*pool].next_to_free.is_some()).max_by_key(rank);
        // A pool admits no unread values if it would have to free a recently read, promoted (*hot*) segment for them.
        let is_promoted_only = |pool: &usize| {
            let must_shrink = (free <= FREE_MIN && sparse.is_none() && victim_pool == Some(*pool))
                || above_max(*pool, self.segment_bytes) > 0;
            must_shrink && pools[*pool].next_to_free.is_some_and(|(is_hot, _)| is_hot)
        };
        self.promoted_only = (0..pools.len()).filter(is_promoted_only).collect();
        let candidate = victim_pool.and_then(|pool| pools[pool].next_to_free).map(|(_, number)| number);
        // A pool above its maximum always gives up a segment. Otherwise one is freed only if too few slots are free.
        let number = match victim_pool {
            Some(pool) if above_max(pool, 0) > 0 => candidate,
            _ if free >= FREE_MIN => None,
            // With more streams than slots, all segments may be open. Then the oldest is freed.
            _ => sparse.or(candidate).or(self.segments.keys().next().copied().filter(|_| free == 0)),
        }?;
        self.seal(number);
        self.cleaning = Some(number);
        Some(Victim { number, slot: self.segments[&number].slot, is_sparse: sparse == Some(number) })
    }

    pub(crate) fn remove(&mut self, victim: Victim) {
        self.segments.remove(&victim.number);
        self.free.insert(victim.slot);
        self.cleaning = None;
    }

    /// Returns the usage of each pool, and the emptiest of the sparse segments.
    fn usage(&self, pools: usize, sparse_below: usize, now_s: u32) -> (Vec<PoolUsage>, Option<u64>) {
        let mut pools = vec![PoolUsage::default(); pools];
        // The live bytes and the number of the emptiest closed segment so far. Only one below the limit replaces this.
        let mut sparse = (sparse_below.max(1), None);
        for (&number, segment) in &self.segments {
            let pool = &mut pools[segment.stream.pool];
            pool.bytes += self.segment_bytes;
            if self.open.get(&segment.stream).is_none_or(|open| open.number != number) {
                let priority = (segment.stream.promoted && now_s.saturating_sub(segment.used_at_s) < IDLE_S, number);
                pool.next_to_free = Some(pool.next_to_free.map_or(priority, |next| next.min(priority)));
                sparse = sparse.min((segment.live, Some(number)));
            }
        }
        (pools, sparse.1)
    }
}

#[derive(Clone, Copy, Default)]
struct PoolUsage {
    bytes: usize,
    /// The closed segment that the pool would free next, as `(is_hot, number)`. The lowest pair is the oldest segment
    /// that is not hot, or else the oldest hot one.
    next_to_free: Option<(bool, u64)>,
}
