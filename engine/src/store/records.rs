//! A shard's records: found, noticed, applied, moved, removed.

use memring_protocol::entry::{BodyRef, EntryRef};
use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::version::{Ballot, Stamp, Version};

use super::change::ApplyOutcome;
use super::hash::table_hash;
use super::hot::HOT_SAMPLE;
use super::queue::Queue;
use super::record::{Record, TermRef, record_fetch, second_of};
use super::shard::{AccessContext, Shard, WriteError};

impl Shard {
    /// The record of a key unless it is dead: then it is reclaimed, and counted if a client asked. What others may have
    /// missed leaves a tombstone, which is found instead.
    pub(super) fn find_live(&mut self, ctx: AccessContext, key: &KeyRef<'_>, counts: bool) -> Option<u32> {
        let addr = self.find(key)?;
        if ctx.is_dead(self.record(addr)) {
            if counts {
                self.count_dead(ctx, addr);
            }
            return self.reclaim(ctx, addr);
        }
        Some(addr)
    }

    /// A client's read: counts, but a hit, which is [`Shard::count_hit`]'s.
    #[inline(always)]
    pub(super) fn fetch(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<u32> {
        let Some(addr) = self.index.find(&self.segments, key) else {
            self.stats.get_misses += 1;
            return None;
        };
        let record = self.record(addr);
        if !record.has_value() {
            // Of what is on disk nothing is known yet.
            self.stats.get_misses += u64::from(record.is_tombstone());
            return None;
        }
        if ctx.is_dead(record) {
            self.miss_dead(ctx, addr);
            return None;
        }
        Some(addr)
    }

    pub(super) fn count_hit(&mut self) {
        self.stats.get_hits += 1;
    }

    #[cold]
    pub(super) fn miss_dead(&mut self, ctx: AccessContext, addr: u32) {
        self.stats.get_misses += 1;
        self.count_dead(ctx, addr);
        self.reclaim(ctx, addr);
    }

    /// Takes note that an item was read, for eviction and for what meta commands tell.
    pub(super) fn bump(&mut self, ctx: AccessContext, addr: u32) {
        if !self.record(addr).is_tombstone() {
            self.bump_item(ctx, addr, self.item_size(self.record(addr)));
        }
    }

    /// [`Shard::notice`] of what is an item, of a size.
    #[inline]
    pub(super) fn bump_item(&mut self, ctx: AccessContext, addr: u32, size: usize) {
        self.reads_until_sample -= 1;
        if self.reads_until_sample == 0 {
            self.sample(addr);
        }
        let (number, offset) = self.segments.split(addr);
        let segment = self.segments.get_mut(number);
        let (is_main, counts) = (segment.queue.is_main(), segment.counts_reads);
        let is_counted = record_fetch(&mut segment.bytes_mut()[offset as usize..], ctx.now, counts);
        let class = self.classes.of_size(size);
        if is_main {
            class.hits_to_main += 1;
        } else {
            class.hits_to_small += 1;
        }
        if is_counted && self.reports.is_on() {
            self.report_read(addr);
        }
    }

    /// Takes a read for the sketch of hot keys, and says when the next one is: at irregular intervals, so that no rhythm of
    /// a client's falls in with them.
    #[cold]
    fn sample(&mut self, addr: u32) {
        self.hot.record(self.segments.record(addr).key());
        if self.reports.is_on() {
            self.report_read(addr);
        }
        let noise = table_hash(self.stats.get_hits, 0);
        self.reads_until_sample = HOT_SAMPLE / 2 + noise % HOT_SAMPLE;
    }

    /// Keeps an entry if it is newer than what is held and its term still stands.
    pub(super) fn apply(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &EntryRef<'_>,
        as_of: Stamp,
    ) -> ApplyOutcome {
        if let Some(ballot) = fence
            && let Err(promised) = self.promise(key.partition(), ballot)
        {
            return ApplyOutcome::Fenced(promised);
        }
        let current = self.find(key).map(|addr| (addr, self.version(addr)));
        if current.map(|(_, version)| version) >= Some(entry.version)
            || ctx.flushes(key, entry.version.stamp)
            || (current.is_none() && self.may_have_evicted(key.partition(), Version { stamp: as_of, ..entry.version }))
        {
            return ApplyOutcome::Superseded;
        }
        self.unsettle_if_late(ctx, key, entry);
        // The same cas token: the same value.
        let amends = current.is_some_and(|(addr, _)| same_value(self.record(addr), entry));
        match self.put(ctx, key, current, entry, amends) {
            Ok(_) => ApplyOutcome::Stored,
            Err(error) => {
                // What is held is older than a write that others have: absent is right in a cache, stale is not.
                if let Some(addr) = self.find(key) {
                    self.discard(addr);
                }
                match error {
                    WriteError::TooLarge => ApplyOutcome::TooLarge,
                    WriteError::OutOfMemory => ApplyOutcome::OutOfMemory,
                }
            }
        }
    }

    /// Raises a partition's promised ballot, or says the higher one.
    pub(super) fn promise(&mut self, partition: Partition, ballot: Ballot) -> Result<(), Ballot> {
        let promised = self.index.promised(partition);
        if promised > ballot {
            return Err(promised);
        }
        self.index.set_promised(partition, ballot);
        Ok(())
    }

    /// Removes a dead record, and counts it. Where another replica may have missed an item that has expired here, a tombstone
    /// takes its place, which this returns: the other's older copy may not have expired.
    pub(super) fn reclaim(&mut self, ctx: AccessContext, addr: u32) -> Option<u32> {
        self.record_removal(ctx, addr);
        let record = self.record(addr);
        let (is_item, is_flushed) = (!record.is_tombstone(), ctx.is_flushed(record));
        if is_item {
            let unfetched = u64::from(!record.was_fetched() && !is_flushed);
            let size = self.item_size(self.record(addr));
            self.stats.reclaimed += 1;
            self.stats.expired_unfetched += unfetched;
            self.classes.of_size(size).expired_unfetched += unfetched;
        }
        if is_item && !is_flushed && !self.is_settled(self.record(addr)) {
            return self.replace_by_tombstone(ctx, addr);
        }
        self.remove(addr);
        None
    }

    /// Takes note that a live item is about to be dropped.
    #[inline(always)]
    pub(super) fn record_eviction(&mut self, ctx: AccessContext, addr: u32, queue: Queue) {
        if ctx.watches_evictions {
            let listing = self.metadata(addr);
            self.evictions.record(listing);
        }
        let record = self.record(addr);
        let (stamp, token) = (record.stamp(), record.token());
        self.evicted_upto = self.evicted_upto.max(stamp);
        if !self.watermarks.partitions.is_empty() {
            self.mark_evicted(addr);
        }
        self.count_eviction(ctx, addr, queue);
        self.ghost.remember(self.index.hash(token), queue.is_main());
    }

    /// Removes a live entry without counting an eviction.
    pub(super) fn discard(&mut self, addr: u32) {
        self.mark_evicted(addr);
        self.remove(addr);
    }

    /// Removes a record, whatever it is.
    pub(super) fn remove(&mut self, addr: u32) {
        self.count_remove(addr);
        self.index.toggle_in_digest(self.record(addr).token(), self.version(addr));
        self.index.remove(&self.segments, addr);
        self.free_record(addr);
    }

    /// Moves a record to the head of a queue, and says where it is now. Room is there, as for an append.
    pub(super) fn relocate(&mut self, ctx: AccessContext, addr: u32, to: Queue) -> u32 {
        let from = self.queue(addr);
        let moved = self.logs[to].append_copy(&mut self.segments, ctx.floors.everywhere, addr);
        self.index.replace(&self.segments, addr, moved);
        self.track_expiry(moved, second_of(ctx.now));
        if let Some(number) = self.record(moved).large() {
            let weight = self.larges.weight(number);
            self.logs[from].large -= weight;
            self.logs[to].large += weight;
        }
        self.logs[from].remove(&mut self.segments, addr);
        moved
    }

    /// Puts a record that is only a head in the place of one of the same key and version, and says where it is. Room is there.
    pub(super) fn replace_by_head(&mut self, ctx: AccessContext, addr: u32, queue: Queue, head: &[u8]) -> u32 {
        let write_head = |into: &mut [u8]| into.copy_from_slice(head);
        let log = &mut self.logs[queue];
        let replacement = log.append(&mut self.segments, ctx.floors.everywhere, head.len(), write_head, &[]);
        self.count_insert(replacement);
        self.count_remove(addr);
        // Key and version are what they were: so is the digest.
        self.index.replace(&self.segments, addr, replacement);
        self.free_record(addr);
        replacement
    }

    /// Gives up the bytes of a record that the index does not know any more.
    pub(super) fn free_record(&mut self, addr: u32) {
        let queue = self.queue(addr);
        if !self.record(addr).is_log_only() {
            self.release_value(addr, queue);
        }
        self.leave_term(addr);
        self.logs[queue].remove(&mut self.segments, addr);
    }

    /// Gives up what a record has outside of the log.
    #[inline(never)]
    fn release_value(&mut self, addr: u32, queue: Queue) {
        if let Some(number) = self.record(addr).large() {
            self.logs[queue].large -= self.larges.weight(number);
            self.larges.remove(number);
        }
        if let Some(at) = self.record(addr).disk() {
            self.disks().tier_at(at).lock().space.release(at);
        }
    }

    /// A record is about to leave the term that it was written in.
    fn leave_term(&mut self, addr: u32) {
        if let TermRef::Number(number) = self.record(addr).term() {
            self.terms.release(number);
        }
    }
}

/// Whether an entry is the held item with its value unchanged.
fn same_value(current: Record<'_>, entry: &EntryRef<'_>) -> bool {
    match &entry.body {
        BodyRef::Item(item) => current.cas() == Some(item.cas),
        BodyRef::Tombstone => false,
    }
}
