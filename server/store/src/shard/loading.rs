//! Stores the items of an earlier run with their access history, and frees memory for them without eviction.
//!
//! Releases before 0.5.0 kept all values in the log that fit into it. Some of these now get an allocation of their own,
//! which saves copies but takes up to 8 % more memory. If the saved items need that memory, the shard *packs* its
//! values: it moves them into the log, where they stay until they are written again.
//!
//! If they still do not fit, the spare copies of `--cold-replicas` become witness records before any item is evicted.
//!
//! Both rewrite all queues in one step. That is acceptable only because no client is served yet.

use std::sync::Arc;

use memring_protocol::entry::{BodyRef, EntryRef, Expiry, ItemRef};
use memring_protocol::key::{Key, KeyRef};
use memring_protocol::popularity::Popularity;

use super::Shard;
use super::export::AccessState;
use super::memory::{RESERVE_SEGMENTS, SpaceRequest};
use super::write::WriteKind;
use crate::change::ApplyOutcome;
use crate::records::{
    AccessContext, AccessHistory, Addr, Draft, Queue, RecordLayout, STUB_HEAD_BYTES_MAX, Tail, ValueSize, Witness,
    WitnessState, set_history,
};
use crate::replication::KeeperRanks;

/// One step drops spare copies of up to a shard's memory divided by this. Each step rewrites the whole shard.
const DROPPED_DIVISOR: usize = 8;

impl Shard {
    pub(crate) fn set_saved_ranks(&mut self, ranks: Arc<KeeperRanks>) {
        self.loading.ranks = Some(ranks);
    }

    /// Stores an item that an earlier run exported, unless the key has an entry already. May evict others.
    pub(crate) fn inherit(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        access: AccessState,
    ) -> ApplyOutcome {
        if !self.accepts_inherited(ctx, key, entry) {
            return ApplyOutcome::Superseded;
        }

        if let BodyRef::Item(item) = entry.body
            && let Some(witness) = self.witness_in_place_of(key, entry, item, access)
        {
            let outcome = self.put_witness(ctx, key, witness);
            if outcome == ApplyOutcome::Stored {
                self.entries.counters.count_dropped_spare();
            }
            return outcome;
        }

        self.evictor.prepare_inherited(&mut self.entries, key, access.promoted);
        let addr = match self.put(ctx, key, None, entry, WriteKind::Inherit) {
            Ok(addr) => addr,
            Err(error) => return error.into(),
        };

        set_history(self.entries.table.bytes_mut(addr), history_of(access));
        ApplyOutcome::Stored
    }

    /// Like [`Shard::inherit`], but returns `None` if the store has no free memory for the item.
    pub(crate) fn inherit_if_free(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        access: AccessState,
    ) -> Option<ApplyOutcome> {
        let item = match &entry.body {
            BodyRef::Item(item) if key.len() + item.value.len() <= self.config.item_bytes_max => item,
            BodyRef::Item(_) | BodyRef::Tombstone => return Some(self.inherit(ctx, key, entry, access)),
        };
        if !self.accepts_inherited(ctx, key, entry) {
            return Some(ApplyOutcome::Superseded);
        }

        if let Some(witness) = self.witness_in_place_of(key, entry, *item, access) {
            return self.put_witness_if_free(witness).then_some(ApplyOutcome::Stored);
        }

        let is_packed = self.loading.packs_values && self.packing_saves(item.value.len(), item.expiry) > 0;
        let size = if is_packed { ValueSize::FitsLog } else { ValueSize::of(item.value.len(), self.log_value_max) };
        let term = self.entries.table.acquire_term(entry.version.ballot);
        let layout = RecordLayout::of(key, entry, term, size);
        let mut draft = Draft { key, entry, term, layout, size, disk: None, history: history_of(access) };

        self.evictor.prepare_inherited(&mut self.entries, key, access.promoted);
        let queue = self.evictor.queue_for(&mut self.entries, None, &mut draft);
        let need = self.space_request(queue, &draft);
        if !self.evictor.reserve_free_space(&mut self.entries, &need) {
            self.entries.table.release_term(term);
            return None;
        }

        // The saved frequency replaces the one that the policy gives a new item.
        draft.history = history_of(access);
        self.write_draft(ctx, queue, None, &draft);
        self.entries.counters.count_new_item();
        Some(ApplyOutcome::Stored)
    }

    /// Moves the values into the log that take less memory there. Does nothing if that would not pay for the
    /// free segments that longer records need.
    pub(crate) fn pack_values(&mut self, ctx: AccessContext) {
        let mut saved_bytes = 0;
        let mut longest = 0;
        for addr in self.entries.table.item_addrs() {
            let bytes = self.packing_record_saves(addr);
            if bytes > 0 {
                saved_bytes += bytes;
                longest = longest.max(self.entries.table.size_with_value(addr));
            }
        }

        let unit_growth = longest.saturating_sub(self.entries.memory.unit(&self.entries.table));
        if saved_bytes <= RESERVE_SEGMENTS * unit_growth {
            return;
        }

        self.loading.packs_values = true;
        self.rewrite_queues(ctx, |shard, addr| shard.packing_record_saves(addr) > 0 && shard.pack(ctx, addr));
    }

    /// Replaces the oldest spare copies by witness records. Returns false if there is none.
    pub(crate) fn drop_saved_spares(&mut self, ctx: AccessContext) -> bool {
        if self.loading.ranks.is_none() || self.loading.drops_spares {
            return false;
        }

        let spares =
            self.entries.table.item_addrs().filter(|addr| self.was_spare(&self.entries.record(*addr).key_ref()));
        let spare_bytes: usize = spares.map(|addr| self.entries.table.weight(addr)).sum();
        let mut bytes_left = self.entries.memory.share() / DROPPED_DIVISOR;
        self.loading.drops_spares = spare_bytes <= bytes_left;
        if spare_bytes == 0 {
            return false;
        }

        self.rewrite_queues(ctx, |shard, addr| {
            let is_dropped = bytes_left > 0 && shard.was_spare(&shard.entries.record(addr).key_ref());
            if is_dropped {
                bytes_left = bytes_left.saturating_sub(shard.entries.table.weight(addr));
                shard.entries.drop_spare(addr);
            }
            is_dropped
        });
        true
    }

    /// Whether another replica was the keeper of a key when this node stopped.
    fn was_spare(&self, key: &KeyRef<'_>) -> bool {
        let ranks = self.loading.ranks.as_ref();
        ranks.is_some_and(|ranks| ranks.is_spare(key.partition(), self.entries.namespace_of(key.as_bytes())))
    }

    /// Returns the witness record of an item, if it is a spare copy and the shard has no memory for these.
    fn witness_in_place_of(
        &self,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        item: ItemRef<'_>,
        access: AccessState,
    ) -> Option<Witness> {
        if !self.loading.drops_spares || !self.was_spare(key) {
            return None;
        }

        let popularity = Popularity { frequency: access.frequency, is_promoted: access.promoted };
        let state = WitnessState { value_len: item.value.len(), popularity };
        Some(Witness::new(key.digest().token(), entry.version, item, self.entries.namespace_of(key.as_bytes()), state))
    }

    /// Stores the witness record of a token that has no entry. Returns false if the store has no free memory for it.
    fn put_witness_if_free(&mut self, witness: Witness) -> bool {
        let fits = self.evictor.reserve_free_space(&mut self.entries, &SpaceRequest::FOR_WITNESS);
        if fits {
            self.entries.table.put_witness(witness);
            self.entries.counters.count_dropped_spare();
        }
        fits
    }

    /// Whether an exported item may be stored. Removes its stub, if it has one.
    fn accepts_inherited(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) -> bool {
        // The disk's scan may have restored this item as a stub without its value. Prefer the full item.
        if self.entries.table.has_disks()
            && let Some(stub) = self.entries.stubs().find(ctx, key)
            && self.entries.version(stub.addr) <= entry.version
        {
            self.entries.remove(stub.addr);
        }
        self.entries.version_of_token(key.digest().token()).is_none() && !ctx.flushes(key, entry.version.stamp)
    }

    /// Returns the bytes that a value saves in the log, or 0 if it is too long for it.
    fn packing_saves(&self, value_len: usize, expiry: Expiry) -> usize {
        if value_len > self.log_value_max {
            0
        } else {
            self.entries.table.saving_in_log(value_len, expiry != Expiry::NEVER)
        }
    }

    fn packing_record_saves(&self, addr: Addr) -> usize {
        let record = self.entries.record(addr);
        let is_packable = record.large().is_some() && record.disk().is_none();
        if is_packable { self.packing_saves(self.entries.table.value_len(record), record.expiry()) } else { 0 }
    }

    /// Writes an item again at the head of its queue, with its value in the log. Returns false if the system has no
    /// memory for that.
    fn pack(&mut self, ctx: AccessContext, addr: Addr) -> bool {
        let queue = self.entries.table.queue(addr);
        let record = self.entries.record(addr);
        let history = record.history();
        let owned_key = Key::copy_from(record.key()).expect("a stored key is valid");
        let owned_entry = self.entries.table.entry(addr);
        if !self.map_for_move(queue, STUB_HEAD_BYTES_MAX + owned_entry.value_len()) {
            return false;
        }

        let key = &KeyRef::from(&owned_key);
        let entry = &EntryRef::from(&owned_entry);
        let size = ValueSize::FitsLog;
        let term = self.entries.table.acquire_term(entry.version.ballot);
        let layout = RecordLayout::of(key, entry, term, size);

        self.entries.memory.note_record_len(layout.len());
        self.write_draft(ctx, queue, Some(addr), &Draft { key, entry, term, layout, size, disk: None, history });
        true
    }

    /// Passes each item to `replace`, the oldest first. If that returns false, the item moves to the head of its queue.
    /// So the order stays the same, and no gaps remain.
    fn rewrite_queues(&mut self, ctx: AccessContext, mut replace: impl FnMut(&mut Self, Addr) -> bool) {
        for queue in self.entries.table.item_queues() {
            let mut left = self.entries.table.log(queue).len();

            loop {
                let addr = match self.entries.table.tail(queue) {
                    Tail::Garbage(_) => continue,
                    Tail::Live(addr) if left > 0 => addr,
                    Tail::Live(_) | Tail::Empty => break,
                };
                left -= 1;

                if replace(self, addr) {
                    // Freed values must not pile up beside the segments that take their place.
                    drop(self.entries.table.take_freed());
                } else if self.map_for_move(queue, self.entries.record(addr).len()) {
                    self.entries.table.relocate(ctx, addr, queue);
                } else {
                    break;
                }
            }
        }

        self.entries.table.renumber_larges();
        self.entries.report_usage();

        // Each queue may end one segment longer, and the budget must hold even if that is more than was gained.
        self.entries.memory.try_reserve(&self.entries.table, 0);
        self.entries.memory.unmap_excess(&mut self.entries.table);
        self.shrink_towards(ctx, self.entries.memory.budget().bytes(), usize::MAX);
    }

    /// Allocates the segments for a record that replaces a larger or equal one, whose memory then pays for them.
    fn map_for_move(&mut self, queue: Queue, len: usize) -> bool {
        while !self.entries.table.can_move_to(queue, len) {
            if !self.entries.table.map() {
                return false;
            }
        }
        true
    }
}

fn history_of(access: AccessState) -> AccessHistory {
    AccessHistory { fetched: access.fetched, frequency: access.frequency, accessed_s: access.accessed_s }
}
