//! The part of eviction that weighs size: which new items are *light*, and how much memory they may keep.
//!
//! A miss costs a request whatever its size, so a byte is best spent on a small item. GDSF and LHD therefore rank items
//! by reads per byte, but need a heap or random samples, and a log can free only its tail. Extra rounds in the main
//! queue would make one large write move thousands of small records. So light items get a small queue of their own,
//! the *light queue*, in which they stay much longer, and which large writes leave alone.
//!
//! - An item is light if it is far smaller than the item that the average written byte belongs to. With similar sizes
//!   none is, and eviction is plain S3-FIFO.
//! - Light items keep the fraction of the memory that they have of the new items. New items are mostly misses, and hits
//!   are highest where each kind of item has memory in proportion to its misses. A limit protects the hits of bytes.
//! - Light items are admitted in proportion to the bytes of the others. The rest are treated like any item, so that a
//!   scan of tiny items does not displace large ones.
//!
//! Only the sizes of writes count. All replicas see those, so they make about the same choices.

/// An item is light if it is this many times smaller than the typical one. Closer sizes would fill the light queue and
/// push out the smallest items, which gain the most from it.
const LIGHT_RATIO: u64 = 16;

/// In a full store, light items keep at most the memory divided by this.
const LIMIT_DIVISOR: u64 = 3;

/// A run of light items is admitted up to the memory divided by this.
const BURST_DIVISOR: u64 = 8;

/// After such a run, one light byte is admitted for this many bytes of other items.
const BYTES_PER_LIGHT_BYTE: u64 = 2;

/// The sums are halved when they cover this many times the memory, so that they follow a workload that changes.
const WINDOW_FACTOR: u64 = 2;

/// Larger sizes count as this one, which keeps sums of squares within 64 bits.
const SIZE_MAX: usize = 16 << 20;

/// The sizes of the items that were recently added to one pool of a shard.
#[derive(Debug, Default)]
pub(crate) struct SizeMix {
    bytes: u64,
    /// The sum of the squared sizes. Divided by `bytes`, it is the typical size: the mean, weighted by bytes.
    squares: u64,
    items: u64,
    light_items: u64,
    /// Admitted light bytes that other items have not yet made up for.
    debt: u64,
}

impl SizeMix {
    /// Counts a new item of `size` bytes in a shard of `memory` bytes. Returns whether it enters the light queue.
    #[inline(always)]
    pub(super) fn admit(&mut self, size: usize, memory: usize) -> bool {
        let (size, memory) = (size.min(SIZE_MAX) as u64, memory as u64);
        if self.bytes > WINDOW_FACTOR * memory {
            self.halve();
        }
        self.bytes += size;
        self.squares += size * size;
        self.items += 1;
        if self.is_far_below_typical(size as usize) {
            return self.admit_light(size, memory);
        }
        self.debt = self.debt.saturating_sub(size / BYTES_PER_LIGHT_BYTE);
        false
    }

    /// Returns whether an item that was counted earlier has probably entered the light queue on its other replicas.
    pub(crate) fn is_light(&self, size: usize, memory: usize) -> bool {
        self.is_far_below_typical(size) && self.has_credit_for(size.min(SIZE_MAX) as u64, memory as u64)
    }

    pub(super) fn clear_debt(&mut self) {
        self.debt = 0;
    }

    /// Returns how many of a pool's `bytes` its light queue may keep when memory is needed.
    pub(super) fn light_limit(&self, bytes: usize) -> usize {
        let by_items = u128::from(self.light_items) * bytes as u128 / u128::from(self.items.max(1));
        (by_items as usize).min(bytes / LIMIT_DIVISOR as usize)
    }

    #[inline(always)]
    pub(super) fn is_far_below_typical(&self, size: usize) -> bool {
        size.min(SIZE_MAX) as u64 * LIGHT_RATIO * self.bytes < self.squares
    }

    fn has_credit_for(&self, size: u64, memory: u64) -> bool {
        self.debt + size <= memory / BURST_DIVISOR
    }

    #[cold]
    fn admit_light(&mut self, size: u64, memory: u64) -> bool {
        let is_admitted = self.has_credit_for(size, memory);
        if is_admitted {
            self.debt += size;
            self.light_items += 1;
        }
        is_admitted
    }

    #[cold]
    fn halve(&mut self) {
        for sum in [&mut self.bytes, &mut self.squares, &mut self.items, &mut self.light_items] {
            *sum /= 2;
        }
    }
}
