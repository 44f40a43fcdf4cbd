//! Lists items without copying their values: for dumps, and for watchers of evictions.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Key, Partition};

use super::Store;
use super::metadata::{Evictions, ItemMetadata, MissReason};
use super::shard::Shard;
use super::sync::Ordering;

impl Store {
    /// Returns all live items of a partition, in no order. There is no paging, because finding the start of each page
    /// would take a scan of the partition. Nothing is counted, and no value is copied.
    pub fn list(&self, now: UnixMillis, partition: Partition) -> Vec<ItemMetadata> {
        let ctx = self.context(now);
        let shard = self.lock(partition);
        let members = shard.index.members(&shard.segments, partition);
        members.filter(|&addr| !ctx.is_dead(shard.record(addr))).filter_map(|addr| shard.metadata(addr)).collect()
    }

    /// Returns the metadata of one key, as [`Store::list`] would.
    pub fn listing(&self, now: UnixMillis, key: &Key) -> Result<ItemMetadata, MissReason> {
        let ctx = self.context(now);
        let shard = self.lock(key.partition());
        let addr = shard.find(&key.into()).ok_or(MissReason::Absent)?;
        let record = shard.record(addr);
        match shard.metadata(addr).ok_or(MissReason::Absent)? {
            _ if ctx.is_flushed(record) => Err(MissReason::Flushed),
            _ if ctx.is_dead(record) => Err(MissReason::Expired),
            listing => Ok(listing),
        }
    }

    /// Starts or stops recording evicted items for [`Store::take_evictions`].
    pub fn watch_evictions(&self, enabled: bool) {
        self.watches_evictions.store(enabled, Ordering::Relaxed);
        if !enabled {
            self.has_evictions.store(true, Ordering::Relaxed);
            self.take_evictions();
        }
    }

    /// What was evicted since the last call: at most 128 items a shard.
    pub fn take_evictions(&self) -> Evictions {
        let mut taken = Evictions::default();
        if self.has_evictions.swap(false, Ordering::Relaxed) {
            for shard in &self.shards {
                let evicted = std::mem::take(&mut shard.lock().evictions);
                taken.items.extend(evicted.items);
                taken.missed += evicted.missed;
            }
        }
        taken
    }

    /// Sets the flag if a shard has recorded evictions. The shard must still be locked, so that a later eviction sets
    /// it again.
    pub(super) fn flag_evictions(&self, shard: &Shard) {
        if !shard.evictions.is_empty() {
            self.has_evictions.store(true, Ordering::Relaxed);
        }
    }
}
