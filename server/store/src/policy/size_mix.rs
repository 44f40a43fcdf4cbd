//! The part of the policy that weighs size: which new items are *light*, and how much memory they may keep.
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
//!   scan of tiny items does not displace large ones. If there are too many, the smallest are admitted.
//!
//! Only the sizes of writes count. The replicas that keep the items see those, and make about the same choices.

use super::{Mode, NewItem, ONE_COPY};

/// An item is light if it is this many times smaller than the typical one. Closer sizes would fill the light queue and
/// push out the smallest items, which gain the most from it.
const LIGHT_RATIO: u64 = 16;

/// The largest light items leave the credit divided by this to smaller ones.
const RESERVED_CREDIT_DIVISOR: u64 = 2;

/// What light items get in a mode.
struct LightShare {
    /// In a full cache, they keep at most the memory divided by this.
    limit_divisor: u64,
    /// A run of them is admitted up to the memory divided by this.
    burst_divisor: u64,
    /// After such a run, one light byte is admitted for this many bytes of other items.
    bytes_per_light_byte: u64,
}

impl LightShare {
    #[inline(always)]
    fn of(mode: Mode) -> Self {
        match mode {
            Mode::Frequency => Self { limit_divisor: 3, burst_divisor: 8, bytes_per_light_byte: 2 },
            // Their memory shortens the lifetime of all other items. Those that get in stay for about four lifetimes.
            Mode::Recency => Self { limit_divisor: 16, burst_divisor: 64, bytes_per_light_byte: 64 },
        }
    }
}

/// The sums are halved when they cover this many times the memory, so that they follow a workload that changes.
const WINDOW_FACTOR: u64 = 2;

/// Larger sizes count as this one, which keeps sums of squares within 64 bits.
const SIZE_MAX: usize = 16 << 20;

/// The sizes of the items that were recently added.
#[derive(Clone, Debug)]
pub(super) struct SizeMix {
    bytes: u64,
    /// The sum of the squared sizes. Divided by `bytes`, it is the typical size: the mean, weighted by bytes.
    squares: u64,
    /// In units of [`ONE_COPY`].
    items: u64,
    light_items: u64,
    /// Admitted light bytes that other items have not yet made up for.
    debt: u64,
}

impl SizeMix {
    pub(super) const fn new() -> Self {
        Self { bytes: 0, squares: 0, items: 0, light_items: 0, debt: 0 }
    }

    /// Counts a new item in a cache of `memory` bytes. Returns whether it enters the light queue.
    #[inline(always)]
    pub(super) fn admit(&mut self, item: NewItem, memory: usize, mode: Mode) -> bool {
        if self.bytes > WINDOW_FACTOR * memory as u64 {
            self.halve();
        }

        let size = item.size.min(SIZE_MAX) as u64;
        let bytes = size * u64::from(item.copies) / u64::from(ONE_COPY);
        self.bytes += bytes;
        self.squares = self.squares.saturating_add(bytes * size);
        self.items += u64::from(item.copies);

        if self.is_far_below_typical(item.size) {
            return self.admit_light(item, bytes, memory, mode);
        }
        if self.debt > 0 {
            self.debt = self.debt.saturating_sub(bytes / LightShare::of(mode).bytes_per_light_byte);
        }
        false
    }

    /// Returns whether an item that was counted earlier has probably entered the light queue on its other replicas.
    pub(super) fn is_light(&self, size: usize, memory: usize, mode: Mode) -> bool {
        self.is_far_below_typical(size) && self.has_credit_for(size.min(SIZE_MAX) as u64, memory, mode)
    }

    pub(super) fn clear_debt(&mut self) {
        self.debt = 0;
    }

    /// Returns how many of the queues' `bytes` the light queue may keep when memory is needed.
    pub(super) fn light_limit(&self, bytes: usize, mode: Mode) -> usize {
        let by_items = u128::from(self.light_items) * bytes as u128 / u128::from(self.items.max(1));
        (by_items as usize).min(bytes / LightShare::of(mode).limit_divisor as usize)
    }

    #[inline(always)]
    pub(super) fn is_far_below_typical(&self, size: usize) -> bool {
        (size.min(SIZE_MAX) as u64 * LIGHT_RATIO).saturating_mul(self.bytes) < self.squares
    }

    /// The larger a light item is, the more credit must be left. So scarce credit goes to the smallest.
    fn has_credit_for(&self, size: u64, memory: usize, mode: Mode) -> bool {
        let credit = memory as u64 / LightShare::of(mode).burst_divisor;
        let light_size_max = self.squares / self.bytes.max(1) / LIGHT_RATIO;

        let reserved = credit / RESERVED_CREDIT_DIVISOR * size / light_size_max.max(size).max(1);
        self.debt + size + reserved <= credit
    }

    #[cold]
    fn admit_light(&mut self, item: NewItem, bytes: u64, memory: usize, mode: Mode) -> bool {
        // The other mode allows a higher debt, which would take very long to pay off in this one.
        self.debt = self.debt.min(memory as u64 / LightShare::of(mode).burst_divisor);

        let is_admitted = self.has_credit_for(item.size.min(SIZE_MAX) as u64, memory, mode);
        if is_admitted {
            self.debt += bytes;
            self.light_items += u64::from(item.copies);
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
