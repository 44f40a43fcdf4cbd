//! Background work that removes (*reclaims*) expired and flushed (*dead*) entries, one segment of memory at a time.
//!
//! A *sweep* visits every segment that may hold a dead entry. *Maintenance* runs periodically, and scans only the
//! segments that are worth it: those of which their expiry histogram says that enough has expired, and those not
//! scanned since the last flush. It also compacts the queues. The entries of flushed prefixes are found by the index. A
//! flush only sets a *floor*: entries whose stamp (time of writing) is not above it are dead. Each segment remembers
//! the floor of its last scan. `floors.everywhere` holds for all keys, and `floors.highest` for at least some. A *lap*
//! is one pass over all shards.

use memring_protocol::entry::UnixMillis;

use super::{Shard, SweepCursor};
use crate::store::Store;
use crate::store::records::{AccessContext, Queue, Segment, expiry_second, second_of};
use crate::store::sync::{AtomicU64, AtomicUsize, Ordering};

/// The most bytes that maintenance scans under one lock.
const MAINTAIN_STEP_BYTES: usize = 256 << 10;

/// The most segments that one maintenance call visits, at about 50 ns each.
const MAINTAIN_SEGMENTS_MAX: usize = 4096;

/// Searching a table of the index costs as much as this many of its entries, even if it is empty.
const TABLE_COST_ENTRIES: usize = 4;

/// Maintenance scans a segment once its size divided by this has expired.
const EXPIRED_DIVISOR: usize = 32;

/// The most bytes of live records that one maintenance call moves for compaction: well under a millisecond.
const COMPACT_BYTES_MAX: usize = 128 << 10;

/// How far the background work has come over the shards of a store.
pub(crate) struct SweepState {
    /// The shard that the next sweep starts from.
    sweep_from: AtomicUsize,
    /// The shard that the next maintenance starts from.
    maintain_from: AtomicUsize,
    /// How often sweeps have come past the last shard.
    laps: AtomicU64,
}

impl SweepState {
    pub(crate) fn new() -> Self {
        Self { sweep_from: AtomicUsize::new(0), maintain_from: AtomicUsize::new(0), laps: AtomicU64::new(0) }
    }

    pub(crate) fn reset_laps(&self) {
        self.laps.store(0, Ordering::Relaxed);
    }
}

struct MaintainProgress {
    segments: usize,
    /// Bytes of the segments that were scanned.
    bytes: usize,
    removed: usize,
    /// Whether it came past the last segment.
    finished: bool,
}

#[derive(Default)]
struct SweepProgress {
    /// Segments and records examined.
    examined: usize,
    removed: usize,
    /// Whether it came past the last segment.
    finished: bool,
}

impl Store {
    /// Reclaims expired and flushed entries, and tombstones older than [`TOMBSTONE_TTL_MS`](crate::store::TOMBSTONE_TTL_MS).
    /// Examines up to `entries_max` segments and records from where the last call stopped, one lap at most, and returns
    /// how many entries it removed.
    pub fn sweep(&self, now: UnixMillis, entries_max: usize) -> usize {
        let ctx = self.context(now);
        let (mut left, mut removed) = (entries_max, 0);
        let first = self.sweeps.sweep_from.load(Ordering::Relaxed);
        // One lap, and then the first shard again for the part before its cursor.
        for step in 0..=self.shards.len() {
            let at = (first + step) % self.shards.len();
            let mut shard = self.shards[at].lock();
            let swept = shard.sweep(ctx, left);
            left -= swept.examined;
            removed += swept.removed;
            drop(shard);
            if swept.finished && at + 1 == self.shards.len() {
                self.sweeps.laps.fetch_add(1, Ordering::Relaxed);
            }
            if left == 0 {
                let next = if swept.finished { at + 1 } else { at } % self.shards.len();
                self.sweeps.sweep_from.store(next, Ordering::Relaxed);
                break;
            }
        }
        removed
    }

    /// Scans about `bytes_max` bytes of the segments that are known to hold many dead entries, and compacts queues with
    /// too much garbage. No shard is locked for longer than a millisecond. Returns how many entries it removed. Call it
    /// about every 50 ms.
    pub fn maintain(&self, now: UnixMillis, bytes_max: usize) -> usize {
        let ctx = self.context(now);
        let first = self.sweeps.maintain_from.load(Ordering::Relaxed);
        let (mut segments, mut bytes, mut removed) = (0, 0, 0);
        let had_memory_shortage = self.shared_pool.take_shortage();
        for step in 0..self.shards.len() {
            let at = (first + step) % self.shards.len();
            self.sweeps.maintain_from.store(at, Ordering::Relaxed);
            if bytes >= bytes_max || segments >= MAINTAIN_SEGMENTS_MAX {
                break;
            }
            let bytes_max = MAINTAIN_STEP_BYTES.min(bytes_max - bytes);
            let mut shard = self.shards[at].lock();
            let progress = shard.maintain(ctx, MAINTAIN_SEGMENTS_MAX - segments, bytes_max);
            let freed = shard.take_freed();
            // A large value found too little memory, so each shard returns the budget that it does not use.
            if had_memory_shortage {
                shard.release_unused();
            }
            drop(shard);
            drop(freed);
            segments += progress.segments;
            bytes += progress.bytes;
            removed += progress.removed;
            if progress.finished && at + 1 == self.shards.len() {
                self.sweeps.laps.fetch_add(1, Ordering::Relaxed);
            }
        }
        if self.shared_pool.debt() > 0 {
            self.repay_debt(ctx, None);
        }
        removed
    }

    /// Reclaims the entries of flushed prefixes, searching about `entries_max` entries. Returns whether more is to be
    /// searched. Only one thread may call it.
    pub fn reclaim_prefixes(&self, now: UnixMillis, entries_max: usize) -> bool {
        if !self.flush.is_reclaiming() {
            return false;
        }
        let tables = self.shards.len() * self.shards[0].lock().table.index().tables().len();
        let mut searched = 0;
        while searched < entries_max {
            let Some(table) = self.flush.next_table(tables as u64).map(|table| table as usize) else { return false };
            let (ctx, mut shard) = (self.context(now), self.shards[table % self.shards.len()].lock());
            searched += shard.reclaim_flushed_in(ctx, table / self.shards.len()) + TABLE_COST_ENTRIES;
            // Large values are freed without the lock.
            let freed = shard.take_freed();
            drop(shard);
            drop(freed);
        }
        true
    }

    /// Returns how many passes over the entire store sweeps have completed.
    pub fn laps(&self) -> u64 {
        self.sweeps.laps.load(Ordering::Relaxed)
    }

    /// Returns the most segments and records that a complete sweep examines.
    pub fn sweep_len(&self) -> usize {
        let sweep_len =
            |shard: &Shard| shard.table.logs().all().map(|log| log.segments() + log.records()).sum::<usize>();
        self.shards.iter().map(|shard| sweep_len(&shard.lock())).sum()
    }
}

impl Shard {
    /// Examines up to `examined_max` segments and records, from where the last sweep stopped to the last segment at
    /// most.
    fn sweep(&mut self, ctx: AccessContext, examined_max: usize) -> SweepProgress {
        let mut swept = SweepProgress::default();
        let SweepCursor { segment: mut number, generation, mut offset } = self.sweep_from;
        // If the segment was reused since the last call, the saved offset is meaningless.
        if offset > 0 && self.table.segments().get(number).generation != generation {
            offset = 0;
        }
        while number < self.table.segments().end() && swept.examined < examined_max {
            if offset == 0 && self.is_in_use(number) {
                swept.examined += 1;
            }
            if self.is_in_use(number) && (offset > 0 || self.may_hold_dead(ctx, number)) {
                let (from, left) = (offset, examined_max - swept.examined);
                let reached_end = self.scan_segment(ctx, number, &mut offset, left, &mut swept);
                if !reached_end {
                    break;
                }
                // Only a scan that ran in one go counts as complete: records may have changed between two calls.
                if from == 0 {
                    self.finish_scan(ctx, number);
                }
            }
            (number, offset) = (number + 1, 0);
        }
        swept.finished = number >= self.table.segments().end();
        self.sweep_from = if swept.finished {
            SweepCursor::default()
        } else {
            SweepCursor { segment: number, generation: self.table.segments().get(number).generation, offset }
        };
        swept
    }

    /// Visits up to `segments_max` segments from where the last call stopped, and scans about `bytes_max` bytes of
    /// those that are worth it. Then drops old tombstones and compacts the queues.
    fn maintain(&mut self, ctx: AccessContext, segments_max: usize, bytes_max: usize) -> MaintainProgress {
        let mut swept = SweepProgress::default();
        let (end, size) = (self.table.segments().end(), self.table.segments().size());
        let (from, mut bytes) = (self.maintain_from.min(end), 0);
        let mut number = from;
        while number < end && ((number - from) as usize) < segments_max && bytes < bytes_max {
            if self.is_worth_scanning(ctx, number) {
                self.scan_segment(ctx, number, &mut 0, usize::MAX, &mut swept);
                self.finish_scan(ctx, number);
                bytes += size;
            }
            number += 1;
        }
        let finished = number == end;
        self.maintain_from = if finished { 0 } else { number };
        self.drop_old_tombstones(ctx);
        self.cap_tombstones(ctx);
        self.compact(ctx, COMPACT_BYTES_MAX);
        self.compact_stubs(ctx);
        self.report_usage();
        self.hot.age_if_due(second_of(ctx.now));
        MaintainProgress { segments: (number - from) as usize, bytes, removed: swept.removed, finished }
    }

    /// Whether a record in this segment could be dead, or a tombstone too old.
    fn may_hold_dead(&self, ctx: AccessContext, number: u32) -> bool {
        let segment = self.table.segments().get(number);
        let next = segment.expiries.as_ref().and_then(|expiries| expiries.next());
        let has_expired = next.is_some_and(|second| second <= second_of(ctx.now));
        // While a paced or prefix flush is in progress, any record up to its stamp may be dead.
        has_expired || segment.floor < ctx.floors.highest || segment.queue == Queue::TOMBSTONES
    }

    fn is_worth_scanning(&self, ctx: AccessContext, number: u32) -> bool {
        let segment = self.table.segments().get(number);
        let worth = self.table.segments().size() / EXPIRED_DIVISOR;
        let now_s = second_of(ctx.now);
        // A record that expires within this second may still be live.
        let expired_s = now_s.saturating_sub(1);
        let expiries = segment.expiries.as_ref();
        let is_due =
            expiries.is_some_and(|expiries| expiries.due(expired_s) as usize >= worth || expiries.needs_rebuild(now_s));
        self.is_in_use(number) && (segment.floor < ctx.floors.everywhere || is_due)
    }

    fn is_in_use(&self, number: u32) -> bool {
        self.table.segments().is_mapped(number) && self.table.segments().get(number).used > 0
    }

    /// Reclaims the dead records of a segment from `offset` on, examining at most `left`. Returns true at the segment's
    /// end. Otherwise `offset` is where to resume.
    fn scan_segment(
        &mut self,
        ctx: AccessContext,
        number: u32,
        offset: &mut u32,
        mut left: usize,
        swept: &mut SweepProgress,
    ) -> bool {
        while let Some(at) = self.table.segments().get(number).record_from(*offset) {
            *offset = at;
            if left == 0 {
                return false;
            }
            left = left.saturating_sub(1);
            swept.examined += 1;
            let addr = self.table.segments().addr(number, at);
            let (record, next) = (self.record(addr), self.table.segments().get(number).next_offset(at));
            *offset = next;
            if record.is_removed() {
                continue;
            }
            let is_reclaimed = ctx.is_dead(record) || (record.is_tombstone() && self.is_obsolete(record, ctx));
            if self.counters.count_examined(&self.table, addr, is_reclaimed) {
                self.reclaim(ctx, addr);
                swept.removed += 1;
            }
        }
        true
    }

    /// Updates the flush floor and rebuilds the expiry histogram of a segment that was scanned completely.
    fn finish_scan(&mut self, ctx: AccessContext, number: u32) {
        let now_s = second_of(ctx.now);
        let segment = self.table.segment_mut(number);
        segment.floor = ctx.floors.everywhere;
        let Some(mut expiries) = segment.expiries.take() else { return };
        expiries.clear(now_s);
        for (at_s, len) in expiries_of(segment) {
            expiries.add(at_s, len);
        }
        segment.expiries = Some(expiries);
    }

    /// Reclaims the flushed entries of one table of the index, and returns how many entries it examined. Unlike a scan
    /// of segments, this cannot miss a record that moves between two calls.
    fn reclaim_flushed_in(&mut self, ctx: AccessContext, table: usize) -> usize {
        let addrs = &self.table.index().tables()[table];
        let searched = addrs.len();
        let flushed: Vec<u32> = addrs.iter().copied().filter(|&addr| ctx.is_flushed(self.record(addr))).collect();
        for addr in flushed {
            self.counters.count_examined(&self.table, addr, true);
            self.reclaim(ctx, addr);
        }
        searched
    }
}

/// Returns the expiry second and the length of each live record with an expiry that starts in a segment.
fn expiries_of(segment: &Segment) -> impl Iterator<Item = (u32, u32)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        while let Some(offset) = segment.record_from(at) {
            at = segment.next_offset(offset);
            let record = segment.record(offset);
            if let (false, Some(at_s)) = (record.is_removed(), expiry_second(record)) {
                return Some((at_s, record.len() as u32));
            }
        }
        None
    })
}
