//! Witness records: what stays of a spare copy (`spares`) when its value is dropped. (Replicas that vote without data:
//! Pâris, "Voting with Witnesses", ICDCS 1986.)
//!
//! A witness record has the key, the version and the metadata. So this replica still counts in quorums for that version,
//! and proves that it has stored no newer one, while a *keeper* supplies the value. Evicting the record raises the
//! eviction mark, like evicting an item.
//!
//! The record is needed for as long as the keeper holds the item. So it passes through the same queues as the item does
//! there, with the same count of reads. Where the item would move to a disk, the record moves to a queue whose length
//! follows the number of this node's own values on disk.

use memring_protocol::entry::{BodyRef, EntryRef, ItemRef, ValueRef};
use memring_protocol::key::KeyRef;
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{EvictionMark, Version};

use super::Shard;
use super::eviction::Placement;
use crate::store::change::ApplyOutcome;
use crate::store::records::{
    AccessContext, AccessHistory, Draft, Queue, RecordLayout, STUB_HEAD_BYTES_MAX, Valueless, item_of, second_of,
};

/// What a witness record knows beyond its entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WitnessState {
    pub(crate) value_len: usize,
    /// Whether the item has outlived the small queue.
    pub(crate) is_promoted: bool,
    pub(crate) frequency: u8,
}

impl Shard {
    pub(crate) fn witness_state(&self, addr: u32) -> Option<WitnessState> {
        let record = Some(self.record(addr)).filter(|record| record.is_witness())?;
        let is_promoted = !self.table.queue(addr).is_small();
        Some(WitnessState { value_len: record.witness_value_len(), is_promoted, frequency: record.frequency() })
    }

    /// Replaces an item by a witness record, or evicts it if there is no memory for one.
    pub(crate) fn drop_spare(&mut self, ctx: AccessContext, addr: u32) {
        let from = self.table.queue(addr);
        let Placement { queue, frequency } = self.place_dropped_spare(addr, from);
        if !self.has_space_in(queue, STUB_HEAD_BYTES_MAX) {
            self.record_eviction(ctx, addr, from);
            return self.remove(addr);
        }
        let witness = self.strip_value(ctx, addr, Valueless::Witness { queue, frequency });
        self.table.track_expiry(witness, second_of(ctx.now));
        self.counters.count_dropped_spare();
    }

    pub(crate) fn apply_witness(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        state: WitnessState,
    ) -> ApplyOutcome {
        let (current, version) = (self.find(key), entry.version);
        if self.is_outdated(ctx, key, current, version) {
            return ApplyOutcome::Superseded;
        }
        self.watermarks.unsettle_if_late(ctx.now, key.partition(), entry);
        let term = self.table.acquire_term(version.ballot);
        let layout = RecordLayout::of(key, entry, term, false).as_witness();
        let history = AccessHistory::of_witness(state.value_len, state.frequency);
        let draft = Draft { key, entry, term, layout, is_large: false, amends: false, disk: None, history };
        let queue = self.queue_for_witness(key, layout.head_len, state);
        if self.append_to(ctx, queue, current, draft) {
            return ApplyOutcome::Stored;
        }
        self.discard_stale(key);
        self.watermarks.raise_eviction_mark(key.partition(), EvictionMark::of(version));
        ApplyOutcome::OutOfMemory
    }

    /// Takes the value of an entry that has arrived again, if this node is a keeper and has only a witness record of it.
    #[cold]
    pub(super) fn restore_if_keeper(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) {
        if let BodyRef::Item(item) = &entry.body
            && self.find(key).is_some_and(|addr| self.is_keeper_of_witness(addr))
        {
            self.restore_value(ctx, key, entry.version, item.value, true);
        }
    }

    pub(crate) fn restore_value(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        version: Version,
        value: ValueRef<'_>,
        keeps: bool,
    ) {
        let Some(addr) = self.find_live(ctx, key, false).filter(|addr| self.version(*addr) == version) else { return };
        let Some(witness) = self.witness_state(addr).filter(|witness| witness.value_len == value.len()) else { return };
        if key.len() + value.len() > self.config.item_bytes_max {
            return;
        }
        let is_spare = !keeps && !self.is_keeper_of_witness(addr);
        let Placement { queue, frequency } = self.place_restored(addr, witness, is_spare);
        let ItemRef { flags, cas, expiry, marks, .. } = item_of(self.record(addr));
        let entry = &EntryRef { version, body: BodyRef::Item(ItemRef { value, flags, cas, expiry, marks }) };
        let (term, is_large) = (self.table.acquire_term(version.ballot), value.len() > self.log_value_max);
        let layout = RecordLayout::of(key, entry, term, is_large);
        let history = AccessHistory {
            fetched: witness.is_promoted || witness.frequency > 0,
            frequency,
            ..AccessHistory::fresh(ctx.now)
        };
        let draft = Draft { key, entry, term, layout, is_large, amends: true, disk: None, history };
        if self.append_to(ctx, queue, Some(addr), draft) {
            self.counters.count_restored_value();
            if queue.is_spare() {
                self.mark_held_elsewhere(key, version);
            }
        }
    }

    /// Writes a record at the head of a queue. Returns false if there is no memory for it.
    fn append_to(&mut self, ctx: AccessContext, queue: Queue, current: Option<u32>, mut draft: Draft<'_>) -> bool {
        let is_stored = self.append_draft(ctx, queue, current, &mut draft).is_some();
        if !is_stored {
            self.refuse(&draft);
        }
        self.unmap_excess();
        is_stored
    }

    /// Handles another replica's report that it has served a read of this record's key.
    pub(crate) fn on_read_elsewhere(&mut self, addr: u32, popularity: Popularity) {
        if self.record(addr).is_witness() {
            self.on_witness_read(addr);
        } else {
            self.follow_promotion(addr, popularity);
        }
    }
}
