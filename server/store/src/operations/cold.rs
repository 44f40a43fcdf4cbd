//! The store's operations for `--cold-replicas`: on spare copies (`spares`) and on witness records (`witnesses`).

use std::sync::Arc;

use bytes::Bytes;
use memring_protocol::entry::{EntryRef, UnixMillis, ValueRef};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::version::{Slot, Stamp, Version};

use crate::Store;
use crate::change::ApplyOutcome;
use crate::records::{Witness, WitnessState};
use crate::replication::KeeperRanks;
use crate::scan::TokenRange;
use crate::shard::{RemainingValue, RestoreOutcome, ValueOrigin};

/// The most bytes in which one step searches for spare copies, which it may have to copy.
const GATHERED_BYTES_MAX: usize = 4 << 20;

/// The copies that a full store may give up. [`Store::spare_copies`] returns it.
#[derive(Clone, Copy)]
pub struct SpareCopies<'a> {
    store: &'a Store,
}

impl Store {
    /// Returns the operations that drop and restore values that other replicas keep.
    #[inline(always)]
    pub fn spare_copies(&self) -> SpareCopies<'_> {
        SpareCopies { store: self }
    }
}

impl SpareCopies<'_> {
    /// Sets which copies are spare. [`SpareCopies::gather_spares`] applies that to the stored ones.
    pub fn set_keeper_ranks(self, ranks: KeeperRanks) {
        let ranks = Arc::new(ranks);
        for shard in &self.store.shards {
            shard.lock().set_keeper_ranks(Arc::clone(&ranks), self.store.shards.len());
        }
    }

    /// Starts a search for spare copies in the ordinary queues: those that this node has kept for an absent replica, or
    /// has loaded at its start. They would otherwise outlast older items of which this node has the last copy.
    pub fn search_for_spares(self) {
        for shard in &self.store.shards {
            shard.lock().search_for_spares();
        }
    }

    /// Does one step of that search. Returns `None` if it is over, and else how many spare copies had to stay where
    /// they are.
    pub fn gather_spares(self, now: UnixMillis) -> Option<usize> {
        let ctx = self.store.context(now);
        let budget = self.store.maintenance().step_budget();
        let mut left = None;
        let mut bytes = 0;

        // Shards take turns, because each needs the memory of its own spare copies.
        let mut finished_in_a_row = 0;
        while finished_in_a_row < self.store.shards.len() {
            let mut shard = self.store.shards[self.store.sweeps.next_to_gather() % self.store.shards.len()].lock();
            let Some(staying) = shard.gather_spares(ctx) else {
                finished_in_a_row += 1;
                continue;
            };
            finished_in_a_row = 0;
            left = Some(left.unwrap_or(0) + staying);
            bytes += shard.table().segments().size();

            self.store.unlock_after_scan(shard);
            if budget.is_spent() || bytes >= GATHERED_BYTES_MAX {
                break;
            }
        }
        left
    }

    /// Returns the number of items in the queues of spare copies.
    pub fn spare_count(self) -> u64 {
        self.store.shards.iter().map(|shard| shard.lock().table().logs().spare_count() as u64).sum()
    }

    /// Whether these other replicas would probably drop their spare copies of a stored item at once.
    pub fn expects_spares_dropped(self, now: UnixMillis, key: &Key, others: impl Iterator<Item = Slot>) -> bool {
        let ctx = self.store.context(now);
        self.store.lock(key.partition()).expects_spares_dropped(ctx, &key.into(), others)
    }

    /// Records that the keepers have stored a version that this node has written.
    pub fn mark_held_elsewhere(self, key: &KeyRef<'_>, version: Version) {
        self.store.lock(key.partition()).entries.mark_held_elsewhere(key.digest().token(), Some(version));
    }

    /// Records that the keeper of a partition holds the entries with these tokens too.
    pub fn mark_tokens_held_elsewhere(self, partition: Partition, tokens: &[Token]) {
        let mut shard = self.store.lock(partition);
        tokens.iter().for_each(|token| shard.entries.mark_held_elsewhere(*token, None));
    }

    /// Stores a witness record for an item that has an empty value in `entry`, if it is newer than the stored entry.
    pub fn apply_witness(
        self,
        now: UnixMillis,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        state: WitnessState,
    ) -> ApplyOutcome {
        self.store.with_shard(now, key.partition(), |shard, ctx| shard.apply_witness(ctx, key, entry, state))
    }

    /// Gives a witness record of exactly this version its value back.
    pub fn restore_value(
        self,
        now: UnixMillis,
        key: &Key,
        version: Version,
        value: &Bytes,
        origin: ValueOrigin,
    ) -> RestoreOutcome {
        self.store.with_shard(now, key.partition(), |shard, ctx| {
            shard.restore_value(ctx, &key.into(), version, ValueRef::Shared(value), origin)
        })
    }

    /// Returns items from the token `first` on that [`Restarts::export`](crate::Restarts::export) may have missed since
    /// the second `began_s`, and the token at which the search continues. The items are of one partition.
    pub fn remaining_values(self, now: UnixMillis, first: Token, began_s: u32) -> (Vec<RemainingValue>, Option<Token>) {
        let ctx = self.store.context(now);
        let shard = self.store.lock(first.partition());
        let range = shard.table().index().range_from(first);
        (shard.remaining_values(ctx, range, began_s), range.next_on_ring())
    }

    /// Returns the tokens of the witness records that have become wanted since the last call, with upper bounds of their
    /// values' lengths.
    pub fn take_wanted(self) -> Vec<(Token, usize)> {
        let mut wanted = Vec::new();
        for shard in &self.store.shards {
            shard.lock().drain_wanted(&mut wanted);
        }
        wanted
    }

    /// Returns the *eviction notices* since the last call: the items whose witness records no replica needs any more.
    pub fn take_eviction_notices(self) -> Vec<(Token, Version)> {
        let mut notices = Vec::new();
        for shard in &self.store.shards {
            shard.lock().drain_notices(&mut notices);
        }
        notices
    }

    /// Queues an eviction notice for an item that this node no longer has.
    pub fn announce_absence(self, token: Token, version: Version) {
        self.store.lock(token.partition()).entries.announce_absence(token, version);
    }

    /// Queues an eviction notice for all versions below that of a token's witness record, if it has one.
    pub fn announce_outdated(self, token: Token) {
        let mut shard = self.store.lock(token.partition());
        if let Some(Witness { version, .. }) = shard.table().witnesses().get(token) {
            shard
                .entries
                .announce_absence(token, Version { stamp: Stamp(version.stamp.0.saturating_sub(1)), ..version });
        }
    }

    /// Evicts a token's witness record up to this version, or its item below it.
    pub fn on_eviction_notice(self, now: UnixMillis, token: Token, version: Version) {
        self.store.with_shard(now, token.partition(), |shard, _| shard.on_eviction_notice(token, version));
    }

    /// Returns the tokens of the witness records for which this node is a keeper, among sorted entries of one partition.
    pub fn lacking_values(self, entries: &[(Token, Version)]) -> Vec<Token> {
        let Some((&(first, _), &(last, _))) = entries.first().zip(entries.last()) else { return Vec::new() };
        self.store.lock(first.partition()).lacking_values(TokenRange { first, last })
    }

    /// Replaces an item by a witness record, whichever replica this node is.
    pub fn drop_value(self, now: UnixMillis, key: &Key) {
        self.store.with_shard(now, key.partition(), |shard, ctx| shard.drop_value(ctx, &key.into()));
    }
}
