//! Statistics by size class, with one class for each doubling of an item's size.
//!
//! The store has no slabs. Classes exist only for memcached's statistics, and cost nothing but these counters. For
//! eviction, new items start in a *small* queue, and those that are read there move to the *main* queue.

use super::totals::stats_struct;
use crate::store::records::FIXED_BYTES;

/// The number of classes. The last one holds all items above 16 MiB, also those above its nominal size of 32 MiB.
pub const CLASSES: u32 = 20;

/// The largest item of class 1, in bytes.
const FIRST_CLASS_BYTES: usize = 64;

/// Returns an item's size as `stats` reports it: key, value and the store's header.
#[inline]
pub fn item_size(key_len: usize, value_len: usize) -> usize {
    FIXED_BYTES + key_len + value_len
}

/// Returns the class of an item size: 1 for up to 64 bytes, and one more for each doubling, up to [`CLASSES`].
#[inline]
pub fn class_of(item_size: usize) -> u32 {
    // The exponent of the next power of two that is at least `item_size`, and at least `FIRST_CLASS_BYTES`.
    let bits = (item_size.saturating_sub(1) | (FIRST_CLASS_BYTES - 1)).ilog2() + 1;
    (bits - FIRST_CLASS_BYTES.ilog2() + 1).min(CLASSES)
}

/// The largest item of a class, in bytes: class 1 to [`CLASSES`].
pub fn class_bytes(class: u32) -> usize {
    FIRST_CLASS_BYTES << (class.clamp(1, CLASSES) - 1)
}

stats_struct! {
    /// The statistics of one class. A reset clears the counters, but not the gauges of what is stored.
    ClassStats: sums {
        /// Items stored.
        number,
        /// Stored items that are in the small queue.
        small,
        /// Bytes of the stored items, as in [`crate::store::StoreStats::bytes`].
        bytes,
        /// Live items evicted.
        evicted,
        /// Evicted items that had an expiry.
        evicted_nonzero,
        /// Evicted items that no client had read.
        evicted_unfetched,
        /// Evicted items that had been read since they were last moved.
        evicted_active,
        /// Expired items reclaimed without ever being read by a client.
        expired_unfetched,
        /// Expired and flushed items reclaimed by eviction.
        reclaimed,
        /// Expired and flushed items that a sweep removed.
        crawler_reclaimed,
        /// Items that sweeps have examined.
        crawler_items_checked,
        /// Items refused for lack of memory.
        out_of_memory,
        /// Items promoted from the small queue to the main queue.
        moves_to_main,
        /// Items reinserted at the head of their queue.
        moves_within_main,
        /// Recorded reads of items in the small queue.
        hits_to_small,
        /// Recorded reads of items in the main queue.
        hits_to_main,
    }
    maxima {
        /// The idle time in seconds of the item that was evicted last: the maximum over all shards.
        evicted_time_s,
        /// Seconds for which the oldest items of the small queue have not been read.
        age_small_s,
        /// Seconds for which the oldest items of the main queue have not been read.
        age_main_s,
        /// 1 once the class has held an item.
        used,
    }
}

#[derive(Debug)]
pub(crate) struct Classes([ClassStats; CLASSES as usize]);

impl Classes {
    pub(crate) fn new() -> Self {
        Self([ClassStats::default(); CLASSES as usize])
    }

    #[inline]
    pub(super) fn of_size(&mut self, item_size: usize) -> &mut ClassStats {
        &mut self.0[class_of(item_size) as usize - 1]
    }

    pub(crate) fn all(&self) -> &[ClassStats; CLASSES as usize] {
        &self.0
    }

    /// Clears the counters and keeps the gauges.
    pub(super) fn reset(&mut self) {
        for class in &mut self.0 {
            let ClassStats { number, small, bytes, used, .. } = *class;
            *class = ClassStats { number, small, bytes, used, ..ClassStats::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_holds_sizes_up_to_twice_those_of_the_class_before() {
        for (size, class) in [(0, 1), (1, 1), (64, 1), (65, 2), (128, 2), (129, 3), (1 << 20, 15), (usize::MAX / 4, 20)]
        {
            assert_eq!(class_of(size), class, "{size} bytes");
        }
        for class in 1..CLASSES {
            assert_eq!((class_of(class_bytes(class)), class_of(class_bytes(class) + 1)), (class, class + 1));
        }
    }
}
