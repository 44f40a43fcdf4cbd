//! The store's operations for `--cold-replicas`: on spare copies (`spares`) and on witness records (`witnesses`).

use std::sync::Arc;

use bytes::Bytes;
use memring_protocol::entry::{EntryRef, UnixMillis, ValueRef};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::version::Version;

use crate::store::Store;
use crate::store::change::ApplyOutcome;
use crate::store::memory::allocation;
use crate::store::replication::KeeperRanks;
use crate::store::shard::WitnessState;

impl Store {
    /// Sets which copies are spare. [`Store::gather_spares`] applies that to the stored ones.
    pub(crate) fn set_keeper_ranks(&self, ranks: KeeperRanks) {
        let bytes_each = allocation(size_of_val(&*ranks.ranks)) / self.shards.len();
        let ranks = Arc::new(ranks);
        for shard in &self.shards {
            shard.lock().set_keeper_ranks(Arc::clone(&ranks), bytes_each);
        }
    }

    /// Starts a search for spare copies in the ordinary queues: those that this node has kept for an absent replica, or
    /// has loaded at its start. They would otherwise outlast older items of which this node has the last copy.
    pub(crate) fn search_for_spares(&self) {
        for shard in &self.shards {
            shard.lock().search_for_spares();
        }
    }

    /// Continues that search in about `bytes_max` bytes. Returns `None` if it is over, and else how many spare copies
    /// had to stay where they are.
    pub(crate) fn gather_spares(&self, now: UnixMillis, bytes_max: usize) -> Option<usize> {
        let ctx = self.context(now);
        let mut left = None;

        for shard in &self.shards {
            let mut bytes = 0;
            while bytes < bytes_max / self.shards.len() {
                let mut shard = shard.lock();
                let Some(staying) = shard.gather_spares(ctx) else { break };
                left = Some(left.unwrap_or(0) + staying);
                bytes += shard.table().segments().size();

                // Large values are freed without the lock.
                let freed = shard.take_freed();
                drop(shard);
                drop(freed);
            }
        }
        left
    }

    /// Records that the keepers have stored a version that this node has written.
    pub(crate) fn mark_held_elsewhere(&self, key: &KeyRef<'_>, version: Version) {
        self.lock(key.partition()).mark_held_elsewhere(key, version);
    }

    /// Stores a witness record for an item that has an empty value in `entry`, if it is newer than the stored entry.
    pub(crate) fn apply_witness(
        &self,
        now: UnixMillis,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        state: WitnessState,
    ) -> ApplyOutcome {
        self.with_shard(now, key.partition(), |shard, ctx| shard.apply_witness(ctx, key, entry, state))
    }

    /// Gives a witness record of exactly this version its value back. With `keeps` the item enters the ordinary queues
    /// even if it is a spare copy, because its keeper is about to stop.
    pub(crate) fn restore_value(&self, now: UnixMillis, key: &Key, version: Version, value: &Bytes, keeps: bool) {
        self.with_shard(now, key.partition(), |shard, ctx| {
            shard.restore_value(ctx, &key.into(), version, ValueRef::Shared(value), keeps);
        });
    }

    /// Returns the keys of the witness records that have become wanted since the last call, with their values' lengths.
    pub(crate) fn take_wanted(&self) -> Vec<(Key, usize)> {
        let mut wanted = Vec::new();
        for shard in &self.shards {
            shard.lock().drain_wanted(&mut wanted);
        }
        wanted.into_iter().map(|(key, len)| (Key::new(key).expect("the store holds keys only"), len)).collect()
    }

    /// Returns the sorted tokens of a partition's witness records for which this node is a keeper.
    pub(crate) fn lacking_values(&self, partition: Partition) -> Vec<Token> {
        self.lock(partition).lacking_values(partition)
    }

    /// Replaces an item by a witness record, whichever replica this node is.
    pub(crate) fn drop_value(&self, now: UnixMillis, key: &Key) {
        self.with_shard(now, key.partition(), |shard, ctx| shard.drop_value(ctx, &key.into()));
    }
}
