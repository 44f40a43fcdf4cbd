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
use super::stubs::is_worth_writing;
use crate::store::change::ApplyOutcome;
use crate::store::records::{
    AccessContext, AccessHistory, Draft, FREQUENCY_MAX, Queue, RecordLayout, STUB_HEAD_BYTES_MAX, Tail, Valueless,
    item_of, second_of, set_frequency,
};

/// Witness records of values on other disks may take a shard's memory divided by this, however few its own stubs are.
const ON_DISK_DIVISOR: usize = 32;

/// The most witness records that move before the oldest is evicted although it was read.
const MOVES_MAX: usize = 16;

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
        let (record, from) = (self.record(addr), self.table.queue(addr));
        let (pool, frequency) = (self.pool_of(record.key()), record.frequency());
        let probation = self.probation_queue_of(addr);
        let (queue, frequency) = if from == Queue::SPARE_MAIN {
            // It was hot here, so the keeper's slower queue has counted as many reads as it can.
            (if probation.is_light() { probation } else { Queue::main(pool) }, FREQUENCY_MAX)
        } else if from.is_main() || from.is_light() {
            (from, frequency)
        } else if probation.is_light() {
            (probation, frequency)
        } else {
            match self.ghost.take(self.table.index().hash(record.token())) {
                Some(was_promoted) => (Queue::main(pool), frequency.max(was_promoted.into())),
                None => (Queue::small(pool), frequency),
            }
        };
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
        let (term, pool) = (self.table.acquire_term(version.ballot), self.pool_of(key.as_bytes()));
        let layout = RecordLayout::of(key, entry, term, false).as_witness();
        let history = AccessHistory::of_witness(state.value_len, state.frequency);
        let draft = Draft { key, entry, term, layout, is_large: false, amends: false, disk: None, history };
        let queue = if state.is_promoted {
            Queue::main(pool)
        } else {
            self.probation_queue(pool, layout.head_len + state.value_len)
        };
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
        let pool = self.pool_of(key.as_bytes());
        let (queue, frequency) = if !keeps && !self.is_keeper_of_witness(addr) {
            (Queue::SPARE_MAIN, 0)
        } else if witness.is_promoted {
            (Queue::main(pool), witness.frequency)
        } else {
            (self.probation_queue_of(addr), witness.frequency)
        };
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
        } else if popularity.is_promoted && self.table.queue(addr) == Queue::SPARE_SMALL {
            // The ghost queue sends the copy's witness record to the main queue.
            let hash = self.table.index().hash(self.record(addr).token());
            if !self.ghost.contains(hash) {
                self.ghost.remember(hash, popularity.frequency > 0);
            }
        }
    }

    /// Evicts a witness record, or keeps it for longer if the keeper probably moves the value to a disk.
    #[cold]
    pub(super) fn evict_witness(&mut self, ctx: AccessContext, addr: u32) {
        let (record, from) = (self.record(addr), self.table.queue(addr));
        debug_assert!(record.is_witness(), "stubs and tombstones have their own eviction");
        let goes_to_disk = self.table.has_disks() && from != Queue::WITNESSES && {
            let tier = self.table.disks().tier_for(record.partition());
            is_worth_writing(tier, record.witness_value_len(), record.expiry(), second_of(ctx.now))
        };
        let stamp = record.stamp();
        if goes_to_disk && self.has_space_in(Queue::WITNESSES, STUB_HEAD_BYTES_MAX) {
            self.table.relocate(ctx, addr, Queue::WITNESSES);
            // Two go for the one that came, so that the queue also follows a falling number of stubs.
            for _ in 0..2 {
                if self.has_too_many_witnesses() {
                    self.evict_oldest_witness(ctx);
                }
            }
            return;
        }
        self.watermarks.raise_evicted_upto(stamp);
        self.remember_evicted(addr, from);
        self.discard(addr);
    }

    /// Whether the queue of witness records is longer than the other replicas' disks need. These hold at most N − 1
    /// values for each of this node's, and one more allows for differences between the nodes.
    pub(super) fn has_too_many_witnesses(&self) -> bool {
        let (log, replicas) =
            (self.log(Queue::WITNESSES), self.spares.as_ref().map_or(0, |spares| spares.ranks.replicas));
        log.records() > replicas * self.log(Queue::STUBS).len()
            && log.segments() * self.table.segments().size() > self.budget.share() / ON_DISK_DIVISOR
    }

    /// Evicts the oldest witness record of a value on another disk that was not read, or skips the garbage before it.
    /// Returns false if there is none.
    pub(super) fn evict_oldest_witness(&mut self, ctx: AccessContext) -> bool {
        let mut moves = 0;
        loop {
            let addr = match self.table.tail(Queue::WITNESSES) {
                Tail::Empty => return false,
                Tail::Garbage(_) => return true,
                Tail::Live(addr) => addr,
            };
            if ctx.is_dead(self.record(addr)) {
                self.reclaim(ctx, addr);
                return true;
            }
            let was_read = self.record(addr).frequency() > 0;
            if !was_read || moves == MOVES_MAX || !self.has_space_in(Queue::WITNESSES, STUB_HEAD_BYTES_MAX) {
                self.evict_witness(ctx, addr);
                return true;
            }
            let moved = self.table.relocate(ctx, addr, Queue::WITNESSES);
            set_frequency(self.table.bytes_mut(moved), 0);
            moves += 1;
        }
    }
}
