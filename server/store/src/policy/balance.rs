//! Adapts the size of S3-FIFO's small queue to the workload.
//!
//! S3-FIFO assumes that an item which is not read soon after its write will hardly be read at all. For items that are
//! written once and read a few times while they are young, as chunks of logs are, the opposite holds: a short small
//! queue evicts them before their first read, and the main queue fills with items whose time is over.
//!
//! Keys that return while the ghost queue remembers them show which queue evicts too early, as in ARC (Megiddo and
//! Modha, "ARC: A Self-Tuning, Low Overhead Replacement Cache", FAST'03). Each return moves a *level* up or down, by more
//! if its queue evicts few items. So the level follows the difference between the queues' shares of returning items.
//! Unlike ARC, this leans towards the main queue, and ignores low levels. Skewed workloads and scans therefore keep the
//! smallest size, at which S3-FIFO serves them best.

/// The least part of the memory that the small queue gets is one divided by this. The paper uses a tenth, but evicts
/// items that were read once. Here they are reinserted, so half of that is enough.
pub const SMALL_QUEUE_DIVISOR: usize = 20;

/// 1.0 in the fixed point of levels and shares.
const ONE: u64 = 1 << 32;

const SHARE_MIN: u64 = ONE / SMALL_QUEUE_DIVISOR as u64;

/// The level at which the small queue begins to grow. It reaches the whole memory at level one.
const GROWS_FROM: u64 = ONE / 4;

/// The highest level, which leaves the main queue as much as the small one has at least.
const LEVEL_MAX: u64 = ONE - SHARE_MIN * 3 / 4;

/// The level rises by one if a quarter as many keys return to the small queue as the pool holds.
const RISE: u64 = 4;

/// A return to the main queue weighs twice as much: such an item has proven itself before.
const FALL: u64 = 2 * RISE;

/// The most by which a return weighs more because its queue evicts few items.
const WEIGHT_MAX: u64 = 32;

#[derive(Clone, Copy, Debug)]
pub(super) struct QueueBalance {
    level: u64,
    /// The share that the small queue has whatever the level is.
    reserved: u64,
    /// The small queue's share of the memory, which follows from those two.
    share: u64,
    /// The part of the small queue by which it has grown.
    grown: u64,
    /// Recent evictions from the small and from the main queue.
    evicted: [u64; 2],
}

impl QueueBalance {
    pub(super) const fn new() -> Self {
        Self { level: SHARE_MIN, reserved: SHARE_MIN, share: SHARE_MIN, grown: 0, evicted: [0; 2] }
    }

    /// Returns the bytes that the small queue may take of `total`.
    #[inline(always)]
    pub(super) fn small_bytes(&self, total: usize) -> usize {
        ((total as u128 * u128::from(self.share)) >> ONE.ilog2()) as usize
    }

    /// Returns how much of the small queue's `len` should not count reads, at its newer end: all that it has grown by.
    /// Reads of a young item would otherwise earn it a second round that nobody uses.
    #[inline(always)]
    pub(super) fn uncounted(&self, len: usize) -> usize {
        ((len as u128 * u128::from(self.grown)) >> ONE.ilog2()) as usize
    }

    #[inline(always)]
    pub(super) fn on_eviction(&mut self, is_from_main: bool) {
        self.evicted[usize::from(is_from_main)] += 1;
    }

    /// Records that an evicted key has been written again. `items` is the number that the pool holds.
    #[inline(never)]
    pub(super) fn on_return(&mut self, was_in_main: bool, items: usize) {
        let items = items.max(1) as u64;
        while self.evicted[0] + self.evicted[1] > items {
            self.evicted = self.evicted.map(|count| count / 2);
        }
        let all = self.evicted[0] + self.evicted[1];
        let weight =
            (ONE / items * (all + 2) / (self.evicted[usize::from(was_in_main)] + 1)).min(ONE / items * WEIGHT_MAX);
        self.level = if was_in_main { self.level.saturating_sub(FALL * weight) } else { self.level + RISE * weight };
        self.level = self.level.clamp(SHARE_MIN, LEVEL_MAX);
        self.update_share();
    }

    /// Gives the small queue at least `bytes` of `total`, until the next call.
    pub(super) fn reserve(&mut self, bytes: usize, total: usize) {
        let share = ((bytes.min(total) as u128) << ONE.ilog2()) / total.max(1) as u128;
        self.reserved = (share as u64).clamp(SHARE_MIN, ONE - SHARE_MIN);
        self.update_share();
    }

    fn update_share(&mut self) {
        self.share = (self.level.saturating_sub(GROWS_FROM) * 4 / 3).max(self.reserved);
        self.grown = (self.share - SHARE_MIN) * ONE / self.share;
    }
}
