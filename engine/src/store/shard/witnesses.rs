//! Witness records: what stays of a spare copy (`spares`) when its value is dropped. (Replicas that vote without data:
//! Pâris, "Voting with Witnesses", ICDCS 1986.)
//!
//! A witness record has the key, the version and the metadata. So this replica still counts in quorums for that
//! version, and proves that it has stored no newer one, while a keeper supplies the value. Evicting the record raises
//! the eviction mark, like evicting an item.
//!
//! The record is needed for as long as the keeper holds the item. So it passes through the same queues as the item does
//! there, with the same count of reads. Where the item would move to a disk, the record moves to a queue whose length
//! follows the number of this node's own values on disk.

use bytes::Bytes;
use memring_protocol::entry::{BodyRef, Entry, EntryRef, ItemRef, ValueRef};
use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{EvictionMark, Version};

use super::eviction::Placement;
use super::write::WriteKind;
use super::{Shard, WitnessState};
use crate::store::change::ApplyOutcome;
use crate::store::records::{AccessContext, AccessHistory, Draft, Queue, RecordLayout, ValueSize, item_of};

/// Why the value of a witness record arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueOrigin {
    /// This node has requested it, because clients read it.
    Fetched,
    /// This node has become its keeper, and copies it from another replica.
    Recovered,
    /// Its keeper stops, and forgets it.
    HandedOver,
    /// Its keeper stops and saves it too, so it is worth only free space.
    Lent,
}

/// What has become of the value of a witness record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RestoreOutcome {
    Stored,
    /// The key has no witness record of that version.
    Needless,
    NoSpace,
}

impl Shard {
    /// Like [`Shard::apply`], for a witness record. Without memory for it, its version counts as evicted.
    pub(crate) fn apply_witness(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        state: WitnessState,
    ) -> ApplyOutcome {
        let current = self.find(key);
        let version = entry.version;
        if self.is_outdated(ctx, key, current, version) {
            return ApplyOutcome::Superseded;
        }
        self.watermarks.unsettle_if_late(ctx.now, key.partition(), entry);

        let term = self.table.acquire_term(version.ballot);
        let size = ValueSize::FitsLog;
        let layout = RecordLayout::of(key, entry, term, size).as_witness();
        let history = AccessHistory::of_witness(state.value_len, state.frequency);
        let draft = Draft { key, entry, term, layout, size, disk: None, history };
        let queue = self.queue_for_witness(key, layout.head_len, state);
        if self.append_to(ctx, queue, current, draft) {
            return ApplyOutcome::Stored;
        }

        self.discard_stale(key);
        self.watermarks.raise_eviction_mark(key.partition(), EvictionMark::of(version));
        ApplyOutcome::OutOfMemory
    }

    /// Like [`Shard::apply_cold`], for an entry that is copied from another replica. That replica still has the value, so
    /// a spare copy that nobody reads becomes a witness record, and not a reason to evict a last copy.
    pub(crate) fn apply_recovered(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &Entry,
        popularity: Popularity,
    ) -> ApplyOutcome {
        let Popularity { frequency, is_promoted } = popularity;
        let value_len = entry.value_len();
        let full = EntryRef::from(entry);

        if self.spares.is_some()
            && !self.table.has_disks()
            && let BodyRef::Item(item) = full.body
            && !self.make_space_without_loss(ctx, key.len() + value_len)
            && frequency == 0
            && self.is_spare(key.partition(), key.as_bytes(), value_len)
        {
            let witness = EntryRef { body: BodyRef::Item(ItemRef { value: ValueRef::Borrowed(&[]), ..item }), ..full };
            return self.apply_witness(ctx, key, &witness, WitnessState { value_len, is_promoted, frequency });
        }
        self.apply_cold(ctx, key, None, entry)
    }

    /// Takes the value of an entry that has arrived again, if this node is a keeper and has only its witness record.
    #[cold]
    pub(super) fn restore_if_keeper(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) {
        if let BodyRef::Item(item) = &entry.body
            && self.find(key).is_some_and(|addr| self.is_keeper_of_witness(addr))
        {
            self.restore_value(ctx, key, entry.version, item.value, ValueOrigin::Recovered);
        }
    }

    /// Gives a witness record of exactly this version its value back.
    pub(crate) fn restore_value(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        version: Version,
        value: ValueRef<'_>,
        origin: ValueOrigin,
    ) -> RestoreOutcome {
        let Some(addr) = self.find_witness(ctx, key, version, value.len()) else { return RestoreOutcome::Needless };

        // No client waits for a value that changes its keeper, and in memory it would displace items that are read.
        if origin != ValueOrigin::Fetched && self.restore_on_disk(ctx, key, addr, value) {
            self.counters.count_restored_value();
            return RestoreOutcome::Stored;
        }
        if !self.is_worth_evicting_for(addr, origin) && !self.make_space_without_loss(ctx, key.len() + value.len()) {
            return RestoreOutcome::NoSpace;
        }

        // Either step may have moved the record.
        let Some(addr) = self.find_witness(ctx, key, version, value.len()) else { return RestoreOutcome::Needless };
        let is_spare = origin == ValueOrigin::Fetched && !self.is_keeper_of_witness(addr);
        self.restore_in_memory(ctx, key, addr, value, is_spare)
    }

    /// Whether other items should go for the value of the witness record at `addr`.
    fn is_worth_evicting_for(&mut self, addr: u32, origin: ValueOrigin) -> bool {
        match origin {
            ValueOrigin::Fetched | ValueOrigin::Recovered => true,
            ValueOrigin::Lent => false,
            ValueOrigin::HandedOver => {
                let record = self.record(addr);
                let bytes = record.len() + record.witness_value_len();
                let was_read = record.frequency() > 0 || self.table.queue(addr).is_main();

                let memory = self.budget.share().saturating_sub(self.overhead() + self.headroom());
                let is_within_part = self.spares.as_mut().is_none_or(|spares| spares.count_handed(bytes, memory));
                was_read || is_within_part
            }
        }
    }

    /// Returns the address of a key's live witness record, if it stands for this value and that is within the limit.
    fn find_witness(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        version: Version,
        value_len: usize,
    ) -> Option<u32> {
        let addr = self.find_live(ctx, key, false).filter(|addr| self.version(*addr) == version)?;
        let witness = self.witness_state(addr)?;
        (witness.value_len == value_len && key.len() + value_len <= self.config.item_bytes_max).then_some(addr)
    }

    fn restore_in_memory(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        addr: u32,
        value: ValueRef<'_>,
        is_spare: bool,
    ) -> RestoreOutcome {
        let version = self.version(addr);
        let witness = self.witness_state(addr).expect("the caller has found a witness record");
        let Placement { queue, frequency } = self.place_restored(addr, witness, is_spare);

        let ItemRef { flags, cas, expiry, marks, .. } = item_of(self.record(addr));
        let entry = &EntryRef { version, body: BodyRef::Item(ItemRef { value, flags, cas, expiry, marks }) };
        let term = self.table.acquire_term(version.ballot);
        let size = ValueSize::of(value.len(), self.log_value_max);
        let layout = RecordLayout::of(key, entry, term, size);
        let history = AccessHistory {
            fetched: witness.is_promoted || witness.frequency > 0,
            frequency,
            ..AccessHistory::fresh(ctx.now)
        };
        let draft = Draft { key, entry, term, layout, size, disk: None, history };

        if !self.append_to(ctx, queue, Some(addr), draft) {
            return RestoreOutcome::NoSpace;
        }

        self.counters.count_restored_value();
        if queue.is_spare() {
            self.mark_held_elsewhere(key, version);
        }
        RestoreOutcome::Stored
    }

    /// Writes a record at the head of a queue. Returns false if there is no memory for it.
    fn append_to(&mut self, ctx: AccessContext, queue: Queue, current: Option<u32>, mut draft: Draft<'_>) -> bool {
        let is_stored = self.append_draft(ctx, queue, current, &mut draft, WriteKind::Amend).is_some();
        if !is_stored {
            self.refuse(&draft);
        }
        self.unmap_excess();
        is_stored
    }

    /// Handles another replica's report that it has served a read of this record's key.
    pub(super) fn on_read_elsewhere(&mut self, addr: u32, popularity: Popularity) {
        if self.record(addr).is_witness() {
            self.on_witness_read(addr);
        } else {
            self.follow_promotion(addr, popularity);
        }
    }

    /// Adds the key and the value's length of each witness record that has become wanted since the last call.
    pub(crate) fn drain_wanted(&mut self, wanted: &mut Vec<(Bytes, usize)>) {
        let Some(spares) = &mut self.spares else { return };
        for token in spares.drain_wanted() {
            let Some(addr) = self.table.find_token(token) else { continue };
            let record = self.table.record(addr);
            if record.is_witness() {
                wanted.push((Bytes::copy_from_slice(record.key()), record.witness_value_len()));
            }
        }
    }

    /// Returns the sorted tokens of a partition's witness records for which this node is a keeper.
    pub(crate) fn lacking_values(&self, partition: Partition) -> Vec<Token> {
        let items_and_witnesses = self.table.keys() + self.log(Queue::WITNESSES).len();
        if self.counters.items(&self.table) == items_and_witnesses {
            return Vec::new();
        }

        let lacking = self.table.members(partition).filter(|addr| self.is_keeper_of_witness(*addr));
        let mut tokens: Vec<Token> = lacking.map(|addr| self.record(addr).token()).collect();
        tokens.sort_unstable();
        tokens
    }

    /// Replaces a key's item by a witness record, whichever replica this node is.
    pub(crate) fn drop_value(&mut self, ctx: AccessContext, key: &KeyRef<'_>) {
        if let Some(addr) = self.find_live(ctx, key, false)
            && self.record(addr).has_value()
        {
            self.drop_spare(ctx, addr);
        }
    }

    /// Makes [`Shard::gather_spares`] begin at the first segment.
    pub(crate) fn search_for_spares(&mut self) {
        if let Some(spares) = &mut self.spares {
            spares.start_search();
        }
    }

    /// Moves the spare copies of the next segment out of the ordinary queues, or replaces them by witness records.
    /// Returns how many may not be dropped yet, or `None` if the search is over.
    pub(crate) fn gather_spares(&mut self, ctx: AccessContext) -> Option<usize> {
        let segments = self.table.segments();
        let spares = self.spares.as_mut()?;
        let number = spares.next_to_search(segments.end())?;
        if !segments.is_mapped(number) || segments.get(number).queue().pool().is_none() {
            return Some(0);
        }

        let mut staying = 0;
        for addr in self.table.addrs_in(number) {
            let record = self.record(addr);
            let is_spare = !record.is_removed()
                && record.has_value()
                && self.is_spare(record.partition(), record.key(), self.table.value_len(record));
            if !is_spare {
                continue;
            }

            if self.may_drop(addr) {
                self.requeue_spare(ctx, addr);
            } else {
                staying += 1;
            }
        }

        self.unmap_excess();
        Some(staying)
    }
}
