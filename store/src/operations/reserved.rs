//! Lets memory that lies outside the store count against its limit.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;

use crate::Store;

impl Store {
    /// Changes the memory that the caller uses within the limit from `old_bytes` to `new_bytes`, and evicts what no
    /// longer fits. Each shard pays an equal part.
    pub fn reserve_external(&self, now: UnixMillis, old_bytes: usize, new_bytes: usize) {
        let shards = self.shards.len();
        // The first partitions lie in one shard each.
        for partition in Partition::all().take(shards) {
            self.with_shard(now, partition, |shard, ctx| {
                shard.charge_external(old_bytes.div_ceil(shards), new_bytes.div_ceil(shards));

                // The budget falls short only if the whole store is full.
                let budget = shard.budget().bytes();
                if shard.used() > budget {
                    shard.shrink_towards(ctx, budget, usize::MAX);
                }
            });
        }
    }
}
