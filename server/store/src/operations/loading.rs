//! Imports the items that an earlier run has exported, so that all fit which fitted then.
//!
//! An item first takes only memory that is free, in any shard. When there is none left, the shards free some in the
//! ways that lose nothing: they return their unused budget, and then pack their values. Next they drop spare copies.
//! Only after that does an item evict others or, with eviction off, exceed the limit a little and then use up the
//! reserve.

use std::sync::Arc;

use memring_protocol::entry::{EntryRef, UnixMillis};
use memring_protocol::key::KeyRef;

use super::bulk::InheritedItem;
use super::export::Restarts;
use crate::change::ApplyOutcome;
use crate::replication::KeeperRanks;
use crate::shard::AccessState;

/// With eviction off, saved items may exceed the limit by the limit divided by this. Releases before 0.3.0 filled their
/// memory without a reserve, and some items took a few bytes less there.
const EXCESS_DIVISOR: usize = 32;

/// How far the shards have gone to free memory for saved items.
#[derive(Default)]
pub(crate) struct LoadProgress {
    /// Whether the shards were asked to pack their values.
    has_packed: bool,
    /// How often a shard was asked to drop spare copies. They take turns.
    drops: usize,
    /// Whether no shard can free more memory.
    is_full: bool,
    /// Whether the items that still do not fit may exceed the limit.
    may_exceed_limit: bool,
}

impl Restarts<'_> {
    /// Sets which of the saved items are spare copies. These give way first if the memory is too small for all.
    pub fn set_saved_ranks(self, ranks: KeeperRanks) {
        let ranks = Arc::new(ranks);
        for shard in &self.store.shards {
            shard.lock().set_saved_ranks(Arc::clone(&ranks));
        }
    }

    /// Announces the size of the saved items. With eviction off, they may exceed the limit a little if they are about as
    /// large as it. Much larger ones come from a run with more memory, and the limit holds.
    pub fn expect_bytes(self, bytes: u64) {
        let limit_bytes = self.store.limit_bytes();
        let could_fit = bytes <= (limit_bytes + limit_bytes / EXCESS_DIVISOR) as u64;
        let evicts = self.store.shards[0].lock().memory().evicts();

        self.store.loading.lock().may_exceed_limit = could_fit && !evicts;
    }

    /// Stores an item that an earlier run exported, unless the key has a newer entry.
    pub fn inherit(self, now: UnixMillis, key: &KeyRef<'_>, entry: &EntryRef<'_>, access: AccessState) -> ApplyOutcome {
        let partition = key.partition();
        let try_inherit =
            || self.store.with_shard(now, partition, |shard, ctx| shard.inherit_if_free(ctx, key, entry, access));
        if let Some(outcome) = try_inherit() {
            return outcome;
        }

        let mut progress = self.store.loading.lock();
        while !progress.is_full {
            self.release_budgets();
            if let Some(outcome) = try_inherit() {
                return outcome;
            }
            progress.is_full = !self.free_memory(now, &mut progress);
        }

        if progress.may_exceed_limit
            && let Some(outcome) = self.with_raised_limit(try_inherit)
        {
            return outcome;
        }
        drop(progress);

        self.store.with_shard(now, partition, |shard, ctx| shard.inherit(ctx, key, entry, access))
    }

    /// Like [`Restarts::inherit`] for each item in turn. Returns those that were not stored, with the reason.
    pub fn inherit_all<'i, 'a>(
        self,
        now: UnixMillis,
        items: &'i [InheritedItem<'a>],
    ) -> Vec<(&'i InheritedItem<'a>, ApplyOutcome)> {
        let mut refused = Vec::new();
        let mut note = |item, outcome| {
            if outcome != ApplyOutcome::Stored {
                refused.push((item, outcome));
            }
        };

        // Freeing memory locks other shards. So the first item that needs it, and all after it, wait until the groups end.
        let mut done = 0;
        let mut is_short = false;
        self.store.in_groups(now, items, |shard, ctx, item| {
            if !is_short && let Some(outcome) = shard.inherit_if_free(ctx, &item.key, &item.entry, item.access) {
                note(item, outcome);
                done += 1;
            } else {
                is_short = true;
            }
        });

        for item in &items[done..] {
            note(item, self.inherit(now, &item.key, &item.entry, item.access));
        }
        refused
    }

    /// What `work` takes beyond the limit stays in the shards' budgets, and counts as an excess. So repeated calls share
    /// one allowance. Only one thread at a time may call this.
    fn with_raised_limit<R>(self, work: impl FnOnce() -> R) -> R {
        let account = &self.store.account;
        let limit_bytes = account.limit_bytes();

        account.set_limit(limit_bytes + limit_bytes / EXCESS_DIVISOR);
        let result = work();
        account.set_limit(limit_bytes);
        result
    }

    fn release_budgets(self) {
        for shard in &self.store.shards {
            let mut shard = shard.lock();
            let (memory, table) = shard.memory_mut();
            memory.release_for_loading(table);
        }
    }

    /// Takes the next step that frees memory. Returns false if there is none.
    fn free_memory(self, now: UnixMillis, progress: &mut LoadProgress) -> bool {
        let ctx = self.store.context(now);

        // All shards pack, even if fewer would do, because the running node needs some of the memory for other things.
        if !progress.has_packed {
            progress.has_packed = true;
            for shard in &self.store.shards {
                shard.lock().pack_values(ctx);
            }
            return true;
        }

        let shards = &self.store.shards;
        (0..shards.len()).any(|_| {
            progress.drops += 1;
            shards[progress.drops % shards.len()].lock().drop_saved_spares(ctx)
        })
    }
}
