//! A shard's records: found, noticed, applied, moved, removed.

use memring_protocol::entry::{BodyRef, EntryRef};
use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::version::{Ballot, Stamp, Version};

use super::changes::Applied;
use super::hash::table_hash;
use super::hot::HOT_SAMPLE;
use super::queue::Queue;
use super::record::{Record, Term, note_fetch, second_of};
use super::shard::{Moment, Shard, WriteError};

impl Shard {
    /// The record of a key unless it is dead: then it is reclaimed, and counted if a client asked. What others may have
    /// missed leaves a tombstone, which is found instead.
    pub(super) fn find_live(&mut self, moment: Moment, key: &KeyRef<'_>, counts: bool) -> Option<u32> {
        let addr = self.find(key)?;
        if moment.is_dead(self.record(addr)) {
            if counts {
                self.count_dead(moment, addr);
            }
            return self.reclaim(moment, addr);
        }
        Some(addr)
    }

    /// A client's read: counts, but a hit, which is [`Shard::count_hit`]'s.
    #[inline(always)]
    pub(super) fn fetch(&mut self, moment: Moment, key: &KeyRef<'_>) -> Option<u32> {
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
        if moment.is_dead(record) {
            self.miss_dead(moment, addr);
            return None;
        }
        Some(addr)
    }

    pub(super) fn count_hit(&mut self) {
        self.stats.get_hits += 1;
    }

    #[cold]
    pub(super) fn miss_dead(&mut self, moment: Moment, addr: u32) {
        self.stats.get_misses += 1;
        self.count_dead(moment, addr);
        self.reclaim(moment, addr);
    }

    /// Takes note that an item was read, for eviction and for what meta commands tell.
    pub(super) fn notice(&mut self, moment: Moment, addr: u32) {
        if !self.record(addr).is_tombstone() {
            self.notice_item(moment, addr, self.item_size(self.record(addr)));
        }
    }

    /// [`Shard::notice`] of what is an item, of a size.
    #[inline]
    pub(super) fn notice_item(&mut self, moment: Moment, addr: u32, size: usize) {
        self.hot_in -= 1;
        if self.hot_in == 0 {
            self.sample(addr);
        }
        let (number, offset) = self.segments.split(addr);
        let segment = self.segments.get_mut(number);
        let (is_main, counts) = (segment.queue.is_main(), segment.counts_reads);
        let is_counted = note_fetch(&mut segment.bytes_mut()[offset as usize..], moment.now, counts);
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
        self.hot.note(self.segments.record(addr).key());
        if self.reports.is_on() {
            self.report_read(addr);
        }
        let noise = table_hash(self.stats.get_hits, 0);
        self.hot_in = HOT_SAMPLE / 2 + noise % HOT_SAMPLE;
    }

    /// Keeps an entry if it is newer than what is held and its term still stands.
    pub(super) fn apply(
        &mut self,
        moment: Moment,
        key: &KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &EntryRef<'_>,
        as_of: Stamp,
    ) -> Applied {
        if let Some(ballot) = fence
            && let Err(promised) = self.promise(key.partition(), ballot)
        {
            return Applied::Fenced(promised);
        }
        let held = self.find(key).map(|addr| (addr, self.version(addr)));
        if held.map(|(_, version)| version) >= Some(entry.version)
            || moment.flushes(key, entry.version.stamp)
            || (held.is_none() && self.may_have_evicted(key.partition(), Version { stamp: as_of, ..entry.version }))
        {
            return Applied::Superseded;
        }
        self.note_late(moment, key, entry);
        // The same cas token: the same value.
        let amends = held.is_some_and(|(addr, _)| same_value(self.record(addr), entry));
        match self.keep(moment, key, held, entry, amends) {
            Ok(_) => Applied::Stored,
            Err(why) => {
                // What is held is older than a write that others have: absent is right in a cache, stale is not.
                if let Some(addr) = self.find(key) {
                    self.discard(addr);
                }
                match why {
                    WriteError::TooLarge => Applied::TooLarge,
                    WriteError::OutOfMemory => Applied::OutOfMemory,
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
    pub(super) fn reclaim(&mut self, moment: Moment, addr: u32) -> Option<u32> {
        self.note_removal(moment, addr);
        let record = self.record(addr);
        let (is_item, is_flushed) = (!record.is_tombstone(), moment.is_flushed(record));
        if is_item {
            let unfetched = u64::from(!record.was_fetched() && !is_flushed);
            let size = self.item_size(self.record(addr));
            self.stats.reclaimed += 1;
            self.stats.expired_unfetched += unfetched;
            self.classes.of_size(size).expired_unfetched += unfetched;
        }
        if is_item && !is_flushed && !self.is_settled(self.record(addr)) {
            return self.entomb(moment, addr);
        }
        self.remove(addr);
        None
    }

    /// Takes note that a live item is about to be dropped.
    #[inline(always)]
    pub(super) fn note_loss(&mut self, moment: Moment, addr: u32, queue: Queue) {
        if moment.notes_evictions {
            let listing = self.listing_of(addr);
            self.evictions.note(listing);
        }
        let record = self.record(addr);
        let (stamp, token) = (record.stamp(), record.token());
        self.evicted_upto = self.evicted_upto.max(stamp);
        if !self.proofs.of.is_empty() {
            self.mark_evicted(addr);
        }
        self.count_eviction(moment, addr, queue);
        self.ghost.remember(self.index.hash(token), queue.is_main());
    }

    /// Removes a live entry without counting an eviction.
    pub(super) fn discard(&mut self, addr: u32) {
        self.mark_evicted(addr);
        self.remove(addr);
    }

    /// Removes a record, whatever it is.
    pub(super) fn remove(&mut self, addr: u32) {
        self.count_out(addr);
        self.index.note_change(self.record(addr).token(), self.version(addr));
        self.index.remove(&self.segments, addr);
        self.bury(addr);
    }

    /// Moves a record to the head of a queue, and says where it is now. Room is there, as for an append.
    pub(super) fn relocate(&mut self, moment: Moment, addr: u32, to: Queue) -> u32 {
        let from = self.queue(addr);
        let moved = self.logs[to].append_copy(&mut self.segments, moment.floors.everywhere, addr);
        self.index.replace(&self.segments, addr, moved);
        self.note_expiry(moved, second_of(moment.now));
        if let Some(number) = self.record(moved).large() {
            let weight = self.larges.weight(number);
            self.logs[from].large -= weight;
            self.logs[to].large += weight;
        }
        self.logs[from].kill(&mut self.segments, addr);
        moved
    }

    /// Puts a record that is only a head in the place of one of the same key and version, and says where it is. Room is there.
    pub(super) fn replace_by_head(&mut self, moment: Moment, addr: u32, queue: Queue, head: &[u8]) -> u32 {
        let write_head = |into: &mut [u8]| into.copy_from_slice(head);
        let log = &mut self.logs[queue];
        let heir = log.append(&mut self.segments, moment.floors.everywhere, head.len(), write_head, &[]);
        self.count_in(heir);
        self.count_out(addr);
        // Key and version are what they were: so is the digest.
        self.index.replace(&self.segments, addr, heir);
        self.bury(addr);
        heir
    }

    /// Gives up the bytes of a record that the index does not know any more.
    pub(super) fn bury(&mut self, addr: u32) {
        let queue = self.queue(addr);
        if !self.record(addr).is_plain() {
            self.release_value(addr, queue);
        }
        self.leave_term(addr);
        self.logs[queue].kill(&mut self.segments, addr);
    }

    /// Gives up what a record has outside of the log.
    #[inline(never)]
    fn release_value(&mut self, addr: u32, queue: Queue) {
        if let Some(number) = self.record(addr).large() {
            self.logs[queue].large -= self.larges.weight(number);
            self.larges.remove(number);
        }
        if let Some(at) = self.record(addr).disk() {
            self.disks().with(at).lock().space.release(at);
        }
    }

    /// A record is about to leave the term that it was written in.
    fn leave_term(&mut self, addr: u32) {
        if let Term::Number(number) = self.record(addr).term() {
            self.terms.leave(number);
        }
    }
}

/// Whether an entry is the held item with its value unchanged.
fn same_value(held: Record<'_>, entry: &EntryRef<'_>) -> bool {
    match &entry.body {
        BodyRef::Item(item) => held.cas() == Some(item.cas),
        BodyRef::Tombstone => false,
    }
}
