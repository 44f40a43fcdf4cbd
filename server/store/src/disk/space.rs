//! Space management of one disk: where the next value is written, and which segment is freed next.
//!
//! Each pool of items writes two [streams](WriteStream): values that were read (*promoted*), and the others. A
//! [`DiskSegment`] holds one stream, so the choice of the [`Victim`] enforces each pool's [`MemoryShare`] without
//! rewriting anything. Segments of unread values are freed first. When only promoted ones are left, unread values are
//! not admitted.

use std::collections::{BTreeMap, BTreeSet};

use litemap::LiteMap;

use super::address::{DiskAddr, Extent};
use super::footer::END_BYTES;
use crate::memory::MemoryShare;

/// Bytes of a segment before its values.
pub const HEADER_BYTES: usize = 4096;

/// Segments that are kept free: for new values, and for those that cleaning moves.
const FREE_MIN: usize = 2;

/// A segment of promoted values loses its priority after this many seconds without a read.
const IDLE_S: u32 = 600;

/// The class of values that share segments: one pool, and either promoted or not.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WriteStream {
    /// The pool of eviction queues that the items belong to.
    pub pool: usize,
    /// Whether the values were read before they were written.
    pub promoted: bool,
}

/// The file consists of equal *regions*. A segment is one filling of a region, with a number that is never reused.
#[derive(Clone, Copy, Debug)]
pub struct DiskSegment {
    pub region: u32,
    pub stream: WriteStream,
    /// Bytes of the values that are still referenced.
    live: usize,
    /// When it was last read or written, in unix seconds.
    used_at_s: u32,
}

impl DiskSegment {
    pub(super) fn mark_used(&mut self, now_s: u32) {
        self.used_at_s = now_s;
    }
}

/// The segment that a stream is filling: its next value's offset, and the bytes left between values and footer.
#[derive(Clone, Copy)]
struct OpenSegment {
    number: u64,
    offset: usize,
    remaining: usize,
}

/// The place that [`DiskSpace::allocate`] has given to a value.
pub(super) struct Allocation {
    pub(super) segment: u64,
    pub(super) offset: u32,
}

/// The segment to *clean*: its values are moved or evicted, and its region becomes free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Victim {
    /// The segment's number.
    pub number: u64,
    /// The region that it occupies.
    pub region: u32,
    /// Whether it was chosen because it is mostly garbage.
    pub is_sparse: bool,
}

pub(super) struct DiskSpace {
    segment_bytes: usize,
    /// By segment number, so the oldest comes first.
    segments: BTreeMap<u64, DiskSegment>,
    open: LiteMap<WriteStream, OpenSegment>,
    /// The regions without a segment.
    free: BTreeSet<u32>,
    /// The file system has no space for the regions from this one on.
    regions_end: u32,
    next_number: u64,
    /// The number of the current victim.
    cleaning: Option<u64>,
    /// Pools that admit only promoted values.
    promoted_only: BTreeSet<usize>,
}

impl DiskSpace {
    /// Creates a space without regions. [`DiskSpace::use_regions`] adds them.
    pub(super) fn new(segment_bytes: usize) -> Self {
        Self {
            segment_bytes,
            segments: BTreeMap::new(),
            open: LiteMap::new(),
            free: BTreeSet::new(),
            regions_end: u32::MAX,
            next_number: 0,
            cleaning: None,
            promoted_only: BTreeSet::new(),
        }
    }

    /// Returns the bytes of a segment that are available for values and their stubs.
    pub(super) fn capacity(&self) -> usize {
        self.segment_bytes - HEADER_BYTES - END_BYTES
    }

    /// Registers a segment, such as one of an earlier run. Returns false if its number is in use in another region.
    pub(super) fn inherit(&mut self, number: u64, region: u32, stream: WriteStream, now_s: u32) -> bool {
        self.next_number = self.next_number.max(number + 1);
        let segment = self.segments.entry(number).or_insert(DiskSegment { region, stream, live: 0, used_at_s: now_s });
        segment.region == region
    }

    /// Makes those of the first `regions` regions available that hold no segment.
    pub(super) fn use_regions(&mut self, regions: u32) {
        self.free = (0..regions).collect();
        for segment in self.segments.values() {
            self.free.remove(&segment.region);
        }
    }

    /// Opens no more segments from `region` on. Returns the first region that is excluded, which may be a lower one.
    pub(super) fn exclude_regions_from(&mut self, region: u32) -> u32 {
        self.regions_end = self.regions_end.min(region);
        self.regions_end
    }

    pub(super) fn allow_all_regions(&mut self) {
        self.regions_end = u32::MAX;
    }

    pub(super) fn segment(&self, number: u64) -> Option<DiskSegment> {
        self.segments.get(&number).copied()
    }

    pub(super) fn segment_mut(&mut self, number: u64) -> Option<&mut DiskSegment> {
        self.segments.get_mut(&number)
    }

    pub(super) fn used_segments(&self) -> usize {
        self.segments.len()
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.live.min(self.capacity()) as u64).sum()
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        self.segments.keys().copied().collect()
    }

    /// Whether another segment can be opened without making [`DiskSpace::next_victim`] free one.
    pub(super) fn has_free_regions(&self) -> bool {
        self.free.range(..self.regions_end).nth(FREE_MIN).is_some()
    }

    pub(super) fn admits(&self, stream: WriteStream) -> bool {
        stream.promoted || !self.promoted_only.contains(&stream.pool)
    }

    /// Allocates `len` bytes for a value and `footer` bytes in the footer. Returns `None` if no region is free.
    pub(super) fn allocate(
        &mut self,
        stream: WriteStream,
        len: usize,
        footer: usize,
        now_s: u32,
    ) -> Option<Allocation> {
        if self.open.get(&stream).is_none_or(|open| open.remaining < len + footer) {
            self.open_segment(stream, now_s)?;
        }

        let open = self.open.get_mut(&stream).expect("it was opened");
        let offset = open.offset as u32;
        open.offset += len;
        open.remaining -= len + footer;

        let segment = self.segments.get_mut(&open.number).expect("an open segment is there");
        segment.live += len;
        segment.mark_used(now_s);
        Some(Allocation { segment: open.number, offset })
    }

    /// Continues a stream in the lowest free region. Returns `None` if regions or segment numbers have run out.
    fn open_segment(&mut self, stream: WriteStream, now_s: u32) -> Option<()> {
        let region = *self.free.range(..self.regions_end).next()?;
        let number = self.next_number;
        if number >= DiskAddr::SEGMENTS_END {
            return None;
        }

        self.free.remove(&region);
        self.open.insert(stream, OpenSegment { number, offset: HEADER_BYTES, remaining: self.capacity() });
        let is_registered = self.inherit(number, region, stream, now_s);
        debug_assert!(is_registered, "the number of a segment is never reused");
        Some(())
    }

    /// Returns whether a value's segment exists and is not being cleaned.
    pub(super) fn contains(&self, at: Extent) -> bool {
        self.cleaning != Some(at.addr.segment()) && self.segments.contains_key(&at.addr.segment())
    }

    /// Counts one more reference to a value, so that its bytes are live. [`DiskSpace::release`] undoes that.
    pub(super) fn retain(&mut self, at: Extent) {
        if let Some(segment) = self.segments.get_mut(&at.addr.segment()) {
            segment.live += at.len_with_trailer();
        }
    }

    pub(super) fn release(&mut self, at: Extent) {
        if let Some(segment) = self.segments.get_mut(&at.addr.segment()) {
            segment.live -= at.len_with_trailer();
        }
    }

    /// Closes a segment for further values.
    pub(super) fn close_segment(&mut self, number: u64) {
        self.open.retain(|_, open| open.number != number);
    }

    /// Returns the segment that must be freed now, if any, and decides which pools stop admitting unread values.
    /// `shares` are the pools' shares in bytes of this disk. Unless a pool is above its maximum, a segment with fewer
    /// live bytes than `sparse_below` is chosen first.
    pub(super) fn next_victim(&mut self, shares: &[MemoryShare], sparse_below: usize, now_s: u32) -> Option<Victim> {
        let DiskUsage { pools, sparse } = self.usage(shares, sparse_below, now_s);
        let free = self.free.range(..self.regions_end).take(FREE_MIN + 1).count();

        let shrinkable = (0..pools.len()).filter(|&pool| pools[pool].next_to_free.is_some());
        let victim_pool = shrinkable.max_by_key(|&pool| pools[pool].rank());

        // A pool admits no unread values if it would have to free a hot segment for them.
        let is_full = free <= FREE_MIN && sparse.is_none();
        let is_promoted_only = |&pool: &usize| {
            let must_shrink = (is_full && victim_pool == Some(pool)) || pools[pool].excess(self.segment_bytes) > 0;
            must_shrink && pools[pool].next_to_free.is_some_and(|next| next.is_hot)
        };
        self.promoted_only = (0..pools.len()).filter(is_promoted_only).collect();

        // A pool above its maximum always gives up a segment. Otherwise one is freed only if too few regions are free.
        let candidate = victim_pool.and_then(|pool| pools[pool].next_to_free).map(|next| next.number);
        let number = if victim_pool.is_some_and(|pool| pools[pool].excess(0) > 0) {
            candidate?
        } else if free >= FREE_MIN {
            return None;
        } else if free > 0 {
            sparse.or(candidate)?
        } else {
            // With more streams than regions, all segments may be open. Then the oldest is freed.
            let oldest = self.segments.keys().next().copied();
            sparse.or(candidate).or(oldest)?
        };

        self.close_segment(number);
        self.cleaning = Some(number);
        Some(Victim { number, region: self.segments[&number].region, is_sparse: sparse == Some(number) })
    }

    /// Frees the region of a victim that has been cleaned.
    pub(super) fn remove(&mut self, victim: Victim) {
        debug_assert_eq!(self.cleaning, Some(victim.number), "one segment is cleaned at a time");

        self.segments.remove(&victim.number);
        self.free.insert(victim.region);
        self.cleaning = None;
    }

    fn usage(&self, shares: &[MemoryShare], sparse_below: usize, now_s: u32) -> DiskUsage {
        let mut pools: Vec<_> = shares.iter().map(|&share| PoolUsage { share, bytes: 0, next_to_free: None }).collect();
        let mut sparse = None;
        // A segment without live bytes is always sparse.
        let mut least_live = sparse_below.max(1);

        for (&number, segment) in &self.segments {
            let pool = &mut pools[segment.stream.pool];
            pool.bytes += self.segment_bytes;

            let is_open = self.open.get(&segment.stream).is_some_and(|open| open.number == number);
            if is_open {
                continue;
            }

            let is_hot = segment.stream.promoted && now_s.saturating_sub(segment.used_at_s) < IDLE_S;
            let candidate = Candidate { is_hot, number };
            if pool.next_to_free.is_none_or(|next| candidate < next) {
                pool.next_to_free = Some(candidate);
            }

            if segment.live < least_live {
                least_live = segment.live;
                sparse = Some(number);
            }
        }

        DiskUsage { pools, sparse }
    }
}

struct DiskUsage {
    pools: Vec<PoolUsage>,
    /// The number of the emptiest closed segment, if it is sparse.
    sparse: Option<u64>,
}

struct PoolUsage {
    share: MemoryShare,
    bytes: usize,
    next_to_free: Option<Candidate>,
}

impl PoolUsage {
    /// Returns the bytes by which the pool would exceed its maximum with `more` bytes added.
    fn excess(&self, more: usize) -> usize {
        (self.bytes + more).saturating_sub(self.share.max)
    }

    /// The pool of the highest rank shrinks: the one furthest above its maximum, or else furthest above its minimum.
    fn rank(&self) -> (usize, i64) {
        let above_min = self.bytes as i64 - self.share.min as i64;
        (self.excess(0), above_min)
    }
}

/// A closed segment. The lowest is freed first: the oldest that is not hot, or else the oldest hot one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// Whether it is promoted, and was used within [`IDLE_S`].
    is_hot: bool,
    number: u64,
}
