//! Stores entries: in place if they fit, and otherwise at the head of a queue.
//!
//! Always appending would cost 1 % of the memory when items are overwritten.

use memring_protocol::entry::{BodyRef, EntryRef};
use memring_protocol::key::KeyRef;
use memring_protocol::version::{Stamp, Version};

use super::counters::ItemFootprint;
use super::disk::Extent;
use super::layout::{HeadFields, RecordLayout, ValueStorage};
use super::queue::Queue;
use super::record::{AccessHistory, Record, TermRef, second_of};
use super::reserve::SpaceRequest;
use super::segments::EXPIRIES_BYTES;
use super::shard::{AccessContext, Shard, WriteError};

/// An entry about to be written.
struct Draft<'a> {
    key: &'a KeyRef<'a>,
    entry: &'a EntryRef<'a>,
    term: TermRef,
    layout: RecordLayout,
    is_large: bool,
    /// Whether it modifies the stored item, and so keeps its access history.
    amends: bool,
    /// The value's extent, if it is on disk.
    disk: Option<&'a Extent>,
    history: AccessHistory,
}

impl Draft<'_> {
    fn write_head(&self, into: &mut [u8], storage: ValueStorage) {
        let fields = HeadFields { term: self.term, storage, disk: self.disk, history: self.history };
        self.layout.write_head(into, self.key, self.entry, &fields);
    }

    /// Returns what the item will add to the gauges.
    fn footprint(&self, queue: Queue) -> ItemFootprint {
        let value_len = self.entry.value_len();
        ItemFootprint {
            size: super::item_size(self.key.len(), value_len),
            bytes: (self.layout.head_len + value_len) as u64,
            small: u64::from(queue.is_small()),
        }
    }

    fn value(&self) -> &[u8] {
        match &self.entry.body {
            BodyRef::Item(item) if !self.is_large => &item.value,
            BodyRef::Item(_) | BodyRef::Tombstone => &[],
        }
    }
}

impl Shard {
    /// Stores an entry in place of `current`, the address and version of its key's record, and returns the new address.
    /// If it `amends` a live item, it keeps that item's access history and does not count as a new item. On an error
    /// nothing has changed except for evictions, which may include `current`.
    pub(super) fn put(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        current: Option<(u32, Version)>,
        entry: &EntryRef<'_>,
        amends: bool,
    ) -> Result<u32, WriteError> {
        let is_item = matches!(entry.body, BodyRef::Item(_));
        if is_item && key.len() + entry.value_len() > self.item_bytes_max {
            self.stats.too_large += 1;
            return Err(WriteError::TooLarge);
        }
        let addr = match current.and_then(|(addr, version)| self.overwrite(ctx, key, addr, version, entry, amends)) {
            Some(addr) => return Ok(addr),
            None => self.append(ctx, key, current.map(|(addr, _)| addr), entry, amends, None)?,
        };
        self.cap_tombstones(ctx);
        self.unmap_excess();
        Ok(addr)
    }

    /// Overwrites the stored item in place, if both are in the log, have the same ballot, and the new one is not
    /// longer.
    fn overwrite(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        addr: u32,
        version: Version,
        entry: &EntryRef<'_>,
        amends: bool,
    ) -> Option<u32> {
        let BodyRef::Item(item) = &entry.body else { return None };
        let (number, offset) = self.segments.split(addr);
        let segment = self.segments.get(number);
        let (record, queue) = (segment.record(offset), segment.queue);
        let (is_large, term) = (item.value.len() > self.log_value_max, record.term());
        let layout = RecordLayout::of(key, entry, term, is_large);
        let fits = layout.len() <= record.len() && layout.head_len <= record.bytes().len();
        let is_log_only = record.is_log_only() && !is_large;
        if !is_log_only || !fits || version.ballot != entry.version.ballot {
            return None;
        }
        if layout.expires() && !self.can_track_expiry(number) {
            return None;
        }
        let amends = amends && !ctx.is_dead(record);
        let history = history(ctx, Some(record), amends);
        let draft = Draft { key, entry, term, layout, is_large, amends, disk: None, history };
        let bytes = (record.head_len() + record.value_len()) as u64;
        let small = u64::from(queue.is_small());
        let from = ItemFootprint { size: super::item_size(record.key_len(), record.value_len()), bytes, small };
        let write_head = |into: &mut [u8]| draft.write_head(into, ValueStorage::Log);
        let log = &mut self.logs[queue];
        log.overwrite(&mut self.segments, addr, layout.head_len, write_head, &item.value);
        self.index.replace_in_digest(key.digest().token(), version, entry.version);
        self.count_overwrite(addr, &from, &draft.footprint(queue));
        self.stats.total_items += u64::from(!amends);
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
        current: Option<u32>,
        entry: &EntryRef<'_>,
        amends: bool,
        disk: Option<&Extent>,
    ) -> Result<u32, WriteError> {
        let is_item = matches!(entry.body, BodyRef::Item(_));
        let current_item = current.map(|addr| self.record(addr)).filter(|current| is_item && !current.is_tombstone());
        let amends = amends && current_item.is_some_and(|current| !ctx.is_dead(current));
        let history = history(ctx, current_item, amends);
        let is_large = entry.value_len() > self.log_value_max;
        let ballot = entry.version.ballot;
        let term = self.terms.acquire(ballot).map_or(TermRef::Inline(ballot), TermRef::Number);
        let layout = RecordLayout::of(key, entry, term, is_large);
        let layout = if disk.is_some() { layout.on_disk(key, entry.value_len() == 0) } else { layout };
        let mut draft = Draft { key, entry, term, layout, is_large, amends, disk, history };
        let addr = self.append_draft(ctx, current, &mut draft).ok_or_else(|| self.refuse(&draft))?;
        self.stats.total_items += u64::from(is_item && !amends);
        Ok(addr)
    }

    /// Does the work of [`Shard::append`]. Returns `None` if there is no memory.
    fn append_draft(&mut self, ctx: AccessContext, current: Option<u32>, draft: &mut Draft<'_>) -> Option<u32> {
        let queue = self.queue_for(current, draft);
        let mut need = SpaceRequest {
            queue,
            head_len: draft.layout.head_len,
            len: draft.layout.len(),
            large: if draft.is_large { self.larges.cost(draft.entry.value_len()) } else { 0 },
            extra: self.index.growth(draft.key.digest().token()),
            amends: draft.amends,
        };
        if draft.layout.expires() {
            need.extra += EXPIRIES_BYTES;
        }
        // Freeing memory may have moved or evicted this key's record.
        let was_stored = current.is_some();
        let current = if self.reserve_space(ctx, &need)? { self.find(draft.key) } else { current };
        if was_stored && current.is_none() {
            draft.history = AccessHistory::fresh(ctx.now);
        }
        let draft = &*draft;
        let storage = match &draft.entry.body {
            BodyRef::Item(item) if draft.is_large => ValueStorage::Large(self.larges.insert(item.value)),
            BodyRef::Item(_) | BodyRef::Tombstone => ValueStorage::Log,
        };
        let write_head = |into: &mut [u8]| draft.write_head(into, storage);
        let (head_len, log) = (draft.layout.head_len, &mut self.logs[queue]);
        let addr = log.append(&mut self.segments, ctx.floors.everywhere, head_len, write_head, draft.value());
        if let ValueStorage::Large(number) = storage {
            self.logs[queue].large += self.larges.weight(number);
        }
        self.index.toggle_in_digest(draft.key.digest().token(), draft.entry.version);
        self.count_insert(addr);
        if let Some(current) = current {
            self.count_remove(current);
            self.index.toggle_in_digest(draft.key.digest().token(), self.version(current));
            self.index.replace(&self.segments, current, addr);
            self.free_record(current);
        } else {
            self.index.insert(&self.segments, addr);
        }
        self.schedule_reclaim(ctx, addr, draft);
        Some(addr)
    }

    /// Chooses a record's queue. A stored item stays in its queue. A new one enters the small queue, unless the ghost
    /// queue remembers its key.
    fn queue_for(&mut self, current: Option<u32>, draft: &mut Draft<'_>) -> Queue {
        if !draft.layout.has_value() {
            return if draft.disk.is_some() { Queue::STUBS } else { Queue::TOMBSTONES };
        }
        match current.map(|addr| self.queue(addr)) {
            Some(queue) if queue.is_small() || queue.is_main() => queue,
            _ => {
                let pool = self.pool_of(draft.key.as_bytes());
                let Some(was_promoted) = self.ghost.take(self.index.hash(draft.key.digest().token())) else {
                    return Queue::small(pool);
                };
                // If one round of the main queue was too short for it, it now gets two.
                draft.history.frequency = draft.history.frequency.max(was_promoted.into());
                Queue::main(pool)
            }
        }
    }

    /// Makes sure that a sweep finds a newly written record once it is dead.
    #[inline(always)]
    fn schedule_reclaim(&mut self, ctx: AccessContext, addr: u32, draft: &Draft<'_>) {
        if draft.layout.expires() {
            self.track_expiry(addr, second_of(ctx.now));
            self.unmap_excess();
        }
        if ctx.flushes(draft.key, draft.entry.version.stamp) {
            // It is flushed already, so force a scan of its segment.
            let (number, _) = self.segments.split(addr);
            self.segments.get_mut(number).floor = Stamp::ZERO;
        }
    }

    #[cold]
    fn refuse(&mut self, draft: &Draft<'_>) -> WriteError {
        if let TermRef::Number(number) = draft.term {
            self.terms.release(number);
        }
        // Return the budget that was claimed for it.
        self.trim_budget();
        self.stats.out_of_memory += 1;
        if matches!(draft.entry.body, BodyRef::Item(_)) {
            let size = super::item_size(draft.key.len(), draft.entry.value_len());
            self.classes.of_size(size).out_of_memory += 1;
        }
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
