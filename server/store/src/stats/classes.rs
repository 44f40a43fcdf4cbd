//! Statistics by [size class](class_of). Classes cost nothing but these counters.

use crate::memory::stats_struct;
use crate::records::{CLASSES, class_of};

stats_struct! {
    /// The statistics of one class. A reset clears the counters, but not the gauges of what is stored.
    ClassStats: sums {
        /// Items stored.
        number,
        /// Stored items that are in the small queue.
        small,
        /// Bytes of the stored items, as in [`crate::StoreStats::bytes`].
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

/// What an item adds to the gauges.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ItemFootprint {
    /// The size that determines its class.
    pub(crate) size: usize,
    /// Its bytes in memory, as `stats` reports them.
    pub(crate) bytes: u64,
    /// 1 if it is in the small queue.
    pub(crate) small: u64,
}

#[derive(Debug)]
pub(super) struct Classes([ClassStats; CLASSES as usize]);

impl Classes {
    pub(super) fn new() -> Self {
        Self([ClassStats::default(); CLASSES as usize])
    }

    #[inline]
    pub(super) fn of_size(&mut self, item_size: usize) -> &mut ClassStats {
        &mut self.0[class_of(item_size) as usize - 1]
    }

    #[inline(always)]
    pub(super) fn add_item(&mut self, item: &ItemFootprint) {
        let class = self.of_size(item.size);
        class.number += 1;
        class.small += item.small;
        class.bytes += item.bytes;
        class.used = 1;
    }

    #[inline(always)]
    pub(super) fn subtract_item(&mut self, item: &ItemFootprint) {
        let class = self.of_size(item.size);
        class.number -= 1;
        class.small -= item.small;
        class.bytes -= item.bytes;
        debug_assert_eq!(class.number == 0, class.bytes == 0, "an item leaves its class with the bytes that it added");
    }

    pub(super) fn all(&self) -> &[ClassStats; CLASSES as usize] {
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
