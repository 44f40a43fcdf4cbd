//! Applies a pool's mix of sizes (`size_mix`) to its light queue: which records enter it, and when it must evict.

use crate::store::records::{Log, Queue};
use crate::store::shard::Shard;

impl Shard {
    /// Counts an item that is new in a pool's memory. Returns whether it is admitted to the light queue.
    #[inline(always)]
    pub(super) fn admit_by_size(&mut self, pool: usize, size: usize) -> bool {
        // Without eviction, one more queue would only cost memory.
        self.table.size_mix_mut(pool).admit(size, self.budget.share()) && self.config.evict
    }

    /// Returns the small or the light queue, for a record that is not a new item. For a witness record, `size` is that
    /// of its item, so that both are evicted at about the same time.
    pub(super) fn probation_queue(&self, pool: usize, size: usize) -> Queue {
        let is_light = self.config.evict && self.table.logs().size_mix(pool).is_light(size, self.budget.share());
        if is_light { Queue::light(pool) } else { Queue::small(pool) }
    }

    /// Returns the [`Shard::probation_queue`] of a stored record.
    pub(super) fn probation_queue_of(&self, addr: u32) -> Queue {
        self.probation_queue(self.pool_of(self.record(addr).key()), self.size_of_item(addr))
    }

    /// Lets the next light item of this key's pool in. A saved light queue arrives in one run, which is no scan.
    pub(super) fn clear_light_debt(&mut self, key: &[u8]) {
        let pool = self.pool_of(key);
        self.table.size_mix_mut(pool).clear_debt();
    }

    /// Returns whether a pool's light queue takes more memory than it may keep.
    #[inline(always)]
    pub(super) fn has_excess_light(&self, pool: usize) -> bool {
        let light = self.log(Queue::light(pool));
        light.segments() > 0
            && light.weight() + light.garbage() > self.table.logs().size_mix(pool).light_limit(self.pool_weight(pool))
    }

    /// Returns the number of items for which the ghost queue is sized. Light items do not count: so many fingerprints
    /// would let every large item that returns into the main queue, which cost up to five points of the hits of bytes.
    #[inline(always)]
    pub(super) fn ghost_items(&self) -> usize {
        self.table.logs().sum_except_light(Log::len) + self.log(Queue::STUBS).len()
    }
}
