//! The basic operations on a shard's records: find, bump, apply, move and remove.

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
    /// Finds a key's record. A dead one is reclaimed, and counted if `counts`. If that leaves a tombstone, the
    /// tombstone is returned.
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

    /// Finds a live item in memory for a client's read. Counts a miss; the caller counts a hit with
    /// [`Shard::count_hit`].
    #[inline(always)]
    pub(super) fn fetch(&mut self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<u32> {
        let Some(addr) = self.index.find(&self.segments, key) else {
            self.stats.get_misses += 1;
            return None;
        };
        let record = self.record(addr);
        if !record.has_value() {
            // A stub is neither a hit nor a miss until its value has been read.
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

    /// Records a read of an item, for eviction and for the access state that meta commands report.
    pub(super) fn bump(&mut self, ctx: AccessContext, addr: u32) {
        if !self.record(addr).is_tombstone() {
            self.bump_item(ctx, addr, self.item_size(self.record(addr)));
        }
    }

    /// Like [`Shard::bump`], for a record that is known to be an item of this size.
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

    /// Samples a read for the sketch of hot keys, and schedules the next sample. The interval varies, so that it cannot
    /// resonate with a client's access pattern.
    #[cold]
    fn sample(&mut self, addr: u32) {
        self.hot.record(self.segments.record(addr).key());
        if self.reports.is_on() {
            self.report_read(addr);
        }
        let noise = table_hash(self.stats.get_hits, 0);
        self.reads_until_sample = HOT_SAMPLE / 2 + noise % HOT_SAMPLE;
    }

    /// Stores an entry if it is newer than the stored one and its term is still current.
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
                // The stored entry is older than one that other replicas have. A cache may miss, but must not return
                // stale data.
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

    /// Raises a partition's promised ballot, or fails with the higher one that it has promised.
    pub(super) fn promise(&mut self, partition: Partition, ballot: Ballot) -> Result<(), Ballot> {
        let promised = self.index.promised(partition);
        if promised > ballot {
            return Err(promised);
        }
        self.index.set_promised(partition, ballot);
        Ok(())
    }

    /// Removes a dead record and counts it. If another replica may have missed an item that has expired here, its older
    /// copy may still be live. The item then becomes a tombstone, whose address is returned.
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

    /// Records the imminent eviction of a live item: for watchers, the eviction mark, the statistics and the ghost
    /// queue.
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

    /// Removes a record of any kind.
    pub(super) fn remove(&mut self, addr: u32) {
        self.count_remove(addr);
        self.index.toggle_in_digest(self.record(addr).token(), self.version(addr));
        self.index.remove(&self.segments, addr);
        self.free_record(addr);
    }

    /// Moves a record to the head of a queue and returns its new address. Segments must be free as for an append.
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

    /// Replaces a record by one of the same key and version that has no value, and returns its address. Segments must
    /// be free as for an append.
    pub(super) fn replace_by_head(&mut self, ctx: AccessContext, addr: u32, queue: Queue, head: &[u8]) -> u32 {
        let write_head = |into: &mut [u8]| into.copy_from_slice(head);
        let log = &mut self.logs[queue];
        let replacement = log.append(&mut self.segments, ctx.floors.everywhere, head.len(), write_head, &[]);
        self.count_insert(replacement);
        self.count_remove(addr);
        // Key and version are unchanged, and so is the digest.
        self.index.replace(&self.segments, addr, replacement);
        self.free_record(addr);
        replacement
    }

    /// Frees a record that is no longer in the index.
    pub(super) fn free_record(&mut self, addr: u32) {
        let queue = self.queue(addr);
        if !self.record(addr).is_log_only() {
            self.release_value(addr, queue);
        }
        self.leave_term(addr);
        self.logs[queue].remove(&mut self.segments, addr);
    }

    /// Releases a record's large value and its reference to a value on disk.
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

    /// Releases a record's reference to its term.
    fn leave_term(&mut self, addr: u32) {
        if let TermRef::Number(number) = self.record(addr).term() {
            self.terms.release(number);
        }
    }
}

/// Returns whether an entry has the same value as the stored item.
fn same_value(current: Record<'_>, entry: &EntryRef<'_>) -> bool {
    match &entry.body {
        BodyRef::Item(item) => current.cas() == Some(item.cas),
        BodyRef::Tombstone => false,
    }
}
