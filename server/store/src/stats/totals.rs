//! The statistics of the store.

use crate::memory::stats_struct;

stats_struct! {
    /// The store's statistics, summed over all shards. [`Store::reset_stats`](crate::Store::reset_stats) clears
    /// the counters, but not the gauges of what is stored.
    StoreStats: sums {
        /// Items stored, including expired ones that were not reclaimed yet.
        curr_items,
        /// Bytes of these items as memcached counts them: key, value and the store's header for each.
        bytes,
        /// The limit of the store, in bytes.
        limit_maxbytes,
        /// Bytes of everything that the limit covers, as accounted; never above it.
        used_bytes,
        /// Bytes of the index, a part of `used_bytes`.
        index_bytes,
        /// Items ever stored; one that changes in place does not count.
        total_items,
        /// Tombstones stored.
        tombstones,
        /// Bytes of the spare copies, a part of `used_bytes`.
        spare_bytes,
        /// Spare copies that were replaced by witness records.
        spares_dropped,
        /// Witness records stored.
        witnesses,
        /// Bytes of these records, a part of `used_bytes`.
        witness_bytes,
        /// Witness records that got their values back.
        values_restored,
        /// Live items evicted.
        evictions,
        /// Evictions from the small queue.
        evictions_small,
        /// Items whose memory was taken back because they had expired or were flushed.
        reclaimed,
        /// Expired items that were reclaimed without ever being read by a client.
        expired_unfetched,
        /// Live items that were evicted without ever being read by a client.
        evicted_unfetched,
        /// Tombstones dropped early: above their cap, or for lack of memory.
        tombstones_dropped,
        /// Client reads that found a live item.
        get_hits,
        /// Client reads that did not, including the two counts below.
        get_misses,
        /// Client reads that found an expired item.
        get_expired,
        /// Client reads that found a flushed item.
        get_flushed,
        /// Entries refused because key and value exceed the item limit.
        too_large,
        /// Entries refused for lack of memory.
        out_of_memory,
        /// Bytes of records that were removed or replaced, whose memory is not free yet: a part of `used_bytes`.
        dead_bytes,
        /// Pools of all shards that evict like LRU, because clients have lost evicted items.
        lru_pools,
        /// Items moved between or within queues instead of being dropped.
        moves,
        /// Bytes of these items, and of those that compaction has moved.
        moved_bytes,
        /// Moves that promoted an item from the small queue to the main one.
        moves_to_main,
        /// Expired and flushed items that eviction removed: a part of `reclaimed`.
        reclaimed_by_eviction,
        /// Expired and flushed items that a sweep removed: a part of `reclaimed`.
        crawler_reclaimed,
        /// Items that sweeps have examined.
        crawler_items_checked,
        /// Items evicted although they had been read since they were last moved.
        evicted_active,
    }
}
