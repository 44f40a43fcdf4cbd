//! Stores entries: in place if they fit, and otherwise at the head of a queue. Always appending would cost 1 % of the
//! memory when items are overwritten.
//!
//! The [`Version`] of a key only rises. [`Shard::apply`] checks that, and [`Shard::put`] relies on it.

use memring_protocol::entry::{BodyRef, EntryRef};
use memring_protocol::key::KeyRef;
use memring_protocol::version::{Ballot, Stamp, Version};

use super::Shard;
use super::keyless::TokenEntry;
use super::memory::{Claim, SpaceRequest};
use crate::change::ApplyOutcome;
use crate::disk::Extent;
use crate::records::{
    AccessContext, AccessHistory, Addr, Draft, EXPIRIES_BYTES, Position, Queue, Record, RecordLayout, ValueSize,
    item_size, second_of,
};
use crate::stats::ItemFootprint;

/// The record that a key has before a write. It may be dead.
#[derive(Clone, Copy)]
pub(super) struct StoredRecord {
    pub(super) addr: Addr,
    pub(super) version: Version,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteKind {
    /// Stores a client's new item or tombstone.
    Replace,
    /// Stores one that another replica has accepted.
    Replicate,
    /// Stores an item of an earlier run.
    Inherit,
    /// Modifies the stored item, like a touch. If that is live, it keeps its access history and does not count as new.
    Amend,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteError {
    TooLarge,
    OutOfMemory,
}

impl From<WriteError> for ApplyOutcome {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::TooLarge => Self::TooLarge,
            WriteError::OutOfMemory => Self::OutOfMemory,
        }
    }
}

impl Shard {
    /// Stores an entry if it is newer than the stored one. `fence` is the sender's ballot. If the partition has
    /// promised a higher one, the sender no longer leads and is refused. Otherwise the partition promises `fence`.
    ///
    /// The entry was the newest of its key at the stamp `as_of`. That is its own stamp, unless a leader sends it again to
    /// restore an evicted copy.
    pub(crate) fn apply(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &EntryRef<'_>,
        as_of: Stamp,
    ) -> ApplyOutcome {
        if let Some(ballot) = fence
            && let Err(promised) = self.entries.table.promise(key.partition(), ballot)
        {
            return ApplyOutcome::Fenced(promised);
        }

        // `current` is this key's record. `stored` is the version that holds the key's token, which may also be that of
        // a witness record, or of another key with the same token.
        let located = self.entries.locate(key);
        let current = located.addr().map(|addr| StoredRecord { addr, version: self.entries.version(addr) });
        let stored = match located {
            TokenEntry::MaybeKeyless => self.entries.version_of_token(key.digest().token()),
            TokenEntry::Record(_) | TokenEntry::None => current.map(|current| current.version),
        };
        if self.is_superseded(key, stored, entry.version, as_of) || ctx.flushes(key, entry.version.stamp) {
            self.on_superseded(ctx, key, entry);
            return ApplyOutcome::Superseded;
        }

        self.entries.watermarks.unsettle_if_late(ctx.now, key.partition(), entry);

        let may_belong_to_other_key = current.is_none() && stored.is_some();
        if may_belong_to_other_key {
            self.entries.discard_colliding(key);
        }

        // An entry with the same stamp is no use of the item: a new leader has only given it its own ballot.
        if let Some(current) = current.filter(|current| current.version.stamp != entry.version.stamp) {
            self.record_use(current.addr);
        }

        // An unchanged cas token means that the value is unchanged.
        let amends = current.is_some_and(|current| same_value(self.entries.record(current.addr), entry));
        let kind = if amends { WriteKind::Amend } else { WriteKind::Replicate };
        match self.put(ctx, key, current, entry, kind) {
            Ok(_) => {
                let is_restored = stored.is_none() && as_of != entry.version.stamp;
                if is_restored {
                    self.on_copy_restored(key, entry.version);
                }
                ApplyOutcome::Stored
            }
            Err(error) => {
                // A cache may miss, but must not return stale data.
                self.entries.discard_token(key.digest().token());

                // The entry shows that its term has begun, even though it is not stored.
                let _ = self.entries.table.follow_term(key.partition(), entry.version.ballot);
                error.into()
            }
        }
    }

    /// Keeps an evicted entry that a leader has sent again from counting twice in the digest of all versions that
    /// its partition has had.
    #[cold]
    fn on_copy_restored(&mut self, key: &KeyRef<'_>, version: Version) {
        let mark = self.entries.watermarks.eviction_mark(key.partition());
        // If the leader has given it a later ballot, it is new to all replicas.
        if version.ballot <= mark.ballot && version.stamp <= mark.stamp {
            self.entries.table.remove_from_history(key.digest().token(), version);
        }
    }

    /// Returns whether version `new` must not replace `stored`, the version of the key's record. If there is none, the
    /// key may have had a newer version that was evicted. Only evictions from the stamp `as_of` on count for that.
    #[inline(always)]
    pub(super) fn is_superseded(&self, key: &KeyRef<'_>, stored: Option<Version>, new: Version, as_of: Stamp) -> bool {
        match stored {
            Some(stored) => stored >= new,
            None => self.entries.watermarks.may_have_evicted(key.partition(), Version { stamp: as_of, ..new }),
        }
    }

    /// Returns whether a version is flushed, or must not replace the entry of its key's token.
    pub(super) fn is_outdated(&self, ctx: AccessContext, key: &KeyRef<'_>, new: Version) -> bool {
        let stored = self.entries.version_of_token(key.digest().token());
        self.is_superseded(key, stored, new, new.stamp) || ctx.flushes(key, new.stamp)
    }

    /// Stores an entry in place of `current`, and returns the new address. On an error nothing has changed except for
    /// evictions, which may include `current`.
    pub(super) fn put(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: Option<StoredRecord>,
        entry: &EntryRef<'_>,
        kind: WriteKind,
    ) -> Result<Addr, WriteError> {
        debug_assert!(
            current.is_none_or(|current| self.entries.version(current.addr) == current.version),
            "the record has not changed since it was found"
        );
        debug_assert!(current.is_none_or(|current| current.version < entry.version), "the version of a key only rises");

        let is_item = matches!(entry.body, BodyRef::Item(_));
        if is_item && key.len() + entry.value_len() > self.config.item_bytes_max {
            self.entries.counters.count_too_large();
            return Err(WriteError::TooLarge);
        }

        let is_touch = kind == WriteKind::Amend && current.is_some_and(|current| self.is_touch(current, entry));
        if let Some(current) = current
            && let Some(addr) = self.overwrite(ctx, key, current, entry, kind)
        {
            if is_touch {
                self.evictor.policies.extend_lifetime(&mut self.entries.table, addr);
            }
            return Ok(addr);
        }

        let addr = self.append(ctx, key, current.map(|current| current.addr), entry, kind, None)?;
        if is_touch {
            self.evictor.policies.extend_lifetime(&mut self.entries.table, addr);
        }
        self.entries.cap_tombstones(ctx);
        self.entries.memory.unmap_excess(&mut self.entries.table);
        Ok(addr)
    }

    /// Whether a client's command has kept the item's value. Adoption into a new term keeps the stamp too.
    #[inline(never)]
    fn is_touch(&self, current: StoredRecord, entry: &EntryRef<'_>) -> bool {
        current.version.stamp != entry.version.stamp && same_value(self.entries.record(current.addr), entry)
    }

    /// Overwrites the stored item in place, if both are in the log, have the same ballot, and the new one is not
    /// longer.
    fn overwrite(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: StoredRecord,
        entry: &EntryRef<'_>,
        kind: WriteKind,
    ) -> Option<Addr> {
        let BodyRef::Item(item) = &entry.body else { return None };
        let StoredRecord { addr, version } = current;
        let Position { number, offset } = self.entries.table.segments().split(addr);
        let segment = self.entries.table.segments().get(number);
        let record = segment.record(offset);
        let queue = segment.queue();

        let size = ValueSize::of(item.value.len(), self.log_value_max);
        let term = record.term();
        let layout = RecordLayout::of(key, entry, term, size);
        let fits = layout.len() <= record.len() && layout.head_len <= record.bytes().len();
        let is_log_only = record.is_log_only() && !size.is_large();
        if !is_log_only || !fits || version.ballot != entry.version.ballot {
            return None;
        }
        if layout.expires() && !self.entries.memory.can_track_expiry(&self.entries.table, number) {
            return None;
        }

        let amends = kind == WriteKind::Amend && !ctx.is_dead(record);
        let history = history(ctx, Some(record), amends);
        let draft = Draft { key, entry, term, layout, size, disk: None, history };
        let before = ItemFootprint {
            size: item_size(record.key_len(), record.value_len()),
            bytes: (record.head_len() + record.value_len()) as u64,
            small: u64::from(queue.is_small()),
        };
        self.entries.memory.release_touch_reserve(&self.entries.table, addr);
        self.entries.table.overwrite(addr, queue, version, &draft, &item.value);
        self.entries.memory.take_touch_reserve(&self.entries.table, addr);
        debug_assert_eq!(self.entries.version(addr), entry.version, "the reused term stands for the new ballot");

        self.entries.counters.count_overwrite(&self.entries.table, addr, &before, &footprint_of(&draft, queue));
        if !amends {
            self.entries.counters.count_new_item();
        }
        self.schedule_reclaim(ctx, addr, &draft);
        Some(addr)
    }

    /// Writes a record at the head of its queue. `disk` is the value's extent if it is on disk. With an empty value,
    /// the record is then a stub.
    #[inline(never)]
    pub(super) fn append(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: Option<Addr>,
        entry: &EntryRef<'_>,
        kind: WriteKind,
        disk: Option<&Extent>,
    ) -> Result<Addr, WriteError> {
        let is_item = matches!(entry.body, BodyRef::Item(_));
        let current_item = current.map(|addr| self.entries.record(addr)).filter(|current| is_item && current.is_item());
        let amends = kind == WriteKind::Amend && current_item.is_some_and(|current| !ctx.is_dead(current));
        let history = history(ctx, current_item, amends);

        let size = ValueSize::of(entry.value_len(), self.log_value_max);
        let term = self.entries.table.acquire_term(entry.version.ballot);
        let layout = RecordLayout::of(key, entry, term, size);
        let layout = match disk {
            None => layout,
            Some(_) if entry.value_len() == 0 => layout.as_stub(key),
            Some(_) => layout.with_extent(key),
        };
        let mut draft = Draft { key, entry, term, layout, size, disk, history };

        let queue = self.evictor.queue_for(&mut self.entries, current, &mut draft);
        let Some(addr) = self.append_draft(ctx, queue, current, &mut draft, kind) else {
            return Err(self.refuse(&draft));
        };
        if is_item && !amends {
            self.entries.counters.count_new_item();
        }
        Ok(addr)
    }

    /// Does the work of [`Shard::append`]. Returns `None` if there is no memory.
    #[inline(always)]
    pub(super) fn append_draft(
        &mut self,
        ctx: AccessContext,
        queue: Queue,
        current: Option<Addr>,
        draft: &mut Draft<'_>,
        kind: WriteKind,
    ) -> Option<Addr> {
        let mut need = self.space_request(queue, draft);
        if !self.config.evict {
            self.set_claim(ctx, &mut need, current, draft, kind);
        }
        let has_changed_records = self.evictor.reserve_space(&mut self.entries, ctx, &need)?;
        debug_assert!(
            self.entries.memory.used(&self.entries.table) + need.large + need.extra
                <= self.entries.memory.budget().bytes(),
            "the budget covers the write"
        );

        // Freeing memory may have moved or evicted this key's record.
        let was_stored = current.is_some();
        let current = if has_changed_records { self.entries.find(draft.key) } else { current };
        if was_stored && current.is_none() {
            draft.history = AccessHistory::fresh(ctx.now);
        }
        Some(self.write_draft(ctx, queue, current, draft))
    }

    /// Returns the memory that a draft needs in a queue.
    #[inline(always)]
    pub(super) fn space_request(&self, queue: Queue, draft: &Draft<'_>) -> SpaceRequest {
        let mut need = SpaceRequest {
            queue,
            head_len: draft.layout.head_len,
            len: draft.layout.len(),
            large: if draft.size.is_large() { self.entries.table.larges().cost(draft.entry.value_len()) } else { 0 },
            extra: self.entries.table.index().growth_bytes(draft.key.digest().token()),
            claim: Claim::Any,
        };
        if draft.layout.expires() {
            need.extra += EXPIRIES_BYTES;
        }
        need
    }

    /// Writes a draft for which there is space, in place of `current`.
    #[inline(always)]
    pub(super) fn write_draft(
        &mut self,
        ctx: AccessContext,
        queue: Queue,
        current: Option<Addr>,
        draft: &Draft<'_>,
    ) -> Addr {
        if let Some(current) = current {
            debug_assert!(self.entries.version(current) <= draft.entry.version, "no record replaces a newer one");
            self.entries.memory.release_touch_reserve(&self.entries.table, current);
            self.entries.counters.count_remove(&self.entries.table, current);
        }
        let addr = self.entries.table.append(ctx, queue, current, draft);
        debug_assert_eq!(self.entries.version(addr), draft.entry.version, "a record has the version of its entry");

        if draft.layout.has_value() {
            self.entries.counters.count_item(&self.entries.table, addr, &footprint_of(draft, queue));
        } else {
            self.entries.counters.count_insert(&self.entries.table, addr);
        }
        self.entries.memory.take_touch_reserve(&self.entries.table, addr);
        self.schedule_reclaim(ctx, addr, draft);
        addr
    }

    /// Makes sure that a sweep finds a newly written record once it is dead.
    #[inline(always)]
    fn schedule_reclaim(&mut self, ctx: AccessContext, addr: Addr, draft: &Draft<'_>) {
        if draft.layout.expires() {
            self.entries.table.track_expiry(addr, second_of(ctx.now));
            self.entries.memory.unmap_excess(&mut self.entries.table);
        }

        if ctx.flushes(draft.key, draft.entry.version.stamp) {
            let number = self.entries.table.segments().split(addr).number;
            self.entries.table.segment_mut(number).force_scan();
        }
    }

    /// Releases what was taken for a draft that found no memory, and counts the failure.
    #[cold]
    pub(super) fn refuse(&mut self, draft: &Draft<'_>) -> WriteError {
        self.entries.table.release_term(draft.term);
        // Return the budget that was claimed for it.
        self.entries.memory.trim_budget(&self.entries.table);

        let is_item = matches!(draft.entry.body, BodyRef::Item(_));
        self.entries.counters.count_out_of_memory(is_item.then(|| item_size(draft.key.len(), draft.entry.value_len())));
        WriteError::OutOfMemory
    }
}

/// Returns the access history of a record that replaces `current`.
#[inline(always)]
fn history(ctx: AccessContext, current: Option<Record<'_>>, amends: bool) -> AccessHistory {
    match current.map(Record::history) {
        Some(earlier) if amends => earlier,
        // A new value inherits the frequency: how often a key is read predicts more than when it was written.
        Some(earlier) => AccessHistory { frequency: earlier.frequency, ..AccessHistory::fresh(ctx.now) },
        None => AccessHistory::fresh(ctx.now),
    }
}

/// Returns what an item with its value in memory adds to the gauges.
#[inline(always)]
fn footprint_of(draft: &Draft<'_>, queue: Queue) -> ItemFootprint {
    let value_len = draft.entry.value_len();

    ItemFootprint {
        size: item_size(draft.key.len(), value_len),
        bytes: (draft.layout.head_len + value_len) as u64,
        small: u64::from(queue.is_small()),
    }
}

fn same_value(current: Record<'_>, entry: &EntryRef<'_>) -> bool {
    match &entry.body {
        BodyRef::Item(item) => current.cas() == Some(item.cas) && current.is_item(),
        BodyRef::Tombstone => false,
    }
}
