//! Reclaims dead entries in the background, segment by segment, guided by the expiry histograms.

use super::queue::Queue;
use super::record::second_of;
use super::segments::Segment;
use super::shard::{AccessContext, Shard, SweepCursor, expiry_second};

/// Maintenance scans a segment once 1/N of it has expired.
const EXPIRED_DIVISOR: usize = 32;

/// The most bytes of live records that one maintenance call moves for compaction: well under a millisecond.
const COMPACT_BYTES_MAX: usize = 128 << 10;

/// The counts of hot keys are halved after this many seconds.
const HOT_DECAY_S: u32 = 60;

/// The result of one maintenance call on a shard.
pub(super) struct MaintainProgress {
    /// Segments visited.
    pub(super) segments: usize,
    /// Bytes of the segments that were scanned.
    pub(super) bytes: usize,
    /// Records removed.
    pub(super) removed: usize,
    /// Whether it came past the last segment.
    pub(super) finished: bool,
}

/// The result of one sweep of a shard.
#[derive(Default)]
pub(super) struct SweepProgress {
    /// Segments and records examined.
    pub(super) examined: usize,
    /// Records removed.
    pub(super) removed: usize,
    /// Whether it came past the last segment.
    pub(super) finished: bool,
}

impl Shard {
    /// Examines up to `examined_max` segments and records, from where the last sweep stopped to the last segment at
    /// most.
    pub(super) fn sweep(&mut self, ctx: AccessContext, examined_max: usize) -> SweepProgress {
        let mut swept = SweepProgress::default();
        let SweepCursor { segment: mut number, generation, mut offset } = self.sweep_from;
        if offset > 0 && self.segments.get(number).generation != generation {
            offset = 0;
        }
        while number < self.segments.end() && swept.examined < examined_max {
            if offset == 0 && self.is_in_use(number) {
                swept.examined += 1;
            }
            if self.is_in_use(number) && (offset > 0 || self.may_hold_dead(ctx, number)) {
                let (from, left) = (offset, examined_max - swept.examined);
                let end = self.scan_segment(ctx, number, &mut offset, left, &mut swept);
                if !end {
                    break;
                }
                if from == 0 {
                    self.finish_scan(ctx, number);
                }
            }
            (number, offset) = (number + 1, 0);
        }
        swept.finished = number >= self.segments.end();
        self.sweep_from = if swept.finished {
            SweepCursor::default()
        } else {
            SweepCursor { segment: number, generation: self.segments.get(number).generation, offset }
        };
        swept
    }

    /// Visits up to `segments_max` segments from where the last call stopped, and scans about `bytes_max` bytes of
    /// those that are worth it. Then drops old tombstones and compacts the queues.
    pub(super) fn maintain(&mut self, ctx: AccessContext, segments_max: usize, bytes_max: usize) -> MaintainProgress {
        let mut swept = SweepProgress::default();
        let (end, size) = (self.segments.end(), self.segments.size());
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
        if second_of(ctx.now) >= self.hot_age_at_s {
            self.hot_age_at_s = second_of(ctx.now) + HOT_DECAY_S;
            self.hot.age();
        }
        MaintainProgress { segments: (number - from) as usize, bytes, removed: swept.removed, finished }
    }

    /// Whether a record in this segment could be dead, or a tombstone too old.
    fn may_hold_dead(&self, ctx: AccessContext, number: u32) -> bool {
        let segment = self.segments.get(number);
        let next = segment.expiries.as_ref().and_then(|expiries| expiries.next());
        let has_expired = next.is_some_and(|second| second <= second_of(ctx.now));
        // While a paced or prefix flush is in progress, any record up to its stamp may be dead.
        has_expired || segment.floor < ctx.floors.highest || segment.queue == Queue::TOMBSTONES
    }

    fn is_worth_scanning(&self, ctx: AccessContext, number: u32) -> bool {
        let segment = self.segments.get(number);
        let worth = self.segments.size() / EXPIRED_DIVISOR;
        let now_s = second_of(ctx.now);
        // A record that expires within this second may still be live.
        let expired_s = now_s.saturating_sub(1);
        let is_due = segment
            .expiries
            .as_ref()
            .is_some_and(|expiries| expiries.due(expired_s) as usize >= worth || expiries.needs_rebuild(now_s));
        self.is_in_use(number) && (segment.floor < ctx.floors.everywhere || is_due)
    }

    fn is_in_use(&self, number: u32) -> bool {
        self.segments.is_mapped(number) && self.segments.get(number).used > 0
    }

    /// Reclaims the dead records of a segment from `offset` on, examining at most `left`. Returns true at the segment's
    /// end. Otherwise `offset` is where to resume.
    fn scan_segment(
        &mut self,
        ctx: AccessContext,
        number: u32,
        offset: &mut u32,
        left: usize,
        swept: &mut SweepProgress,
    ) -> bool {
        let mut left = left;
        while let Some(at) = self.segments.get(number).record_from(*offset) {
            *offset = at;
            if left == 0 {
                return false;
            }
            left = left.saturating_sub(1);
            swept.examined += 1;
            let addr = self.segments.addr(number, at);
            let (record, next) = (self.record(addr), self.segments.get(number).next_offset(at));
            *offset = next;
            if record.is_removed() {
                continue;
            }
            let is_reclaimed = ctx.is_dead(record) || (record.is_tombstone() && self.is_obsolete(record, ctx));
            if self.count_examined(addr, is_reclaimed) {
                self.reclaim(ctx, addr);
                swept.removed += 1;
            }
        }
        true
    }

    /// Updates the flush floor and rebuilds the expiry histogram of a segment that was scanned completely.
    fn finish_scan(&mut self, ctx: AccessContext, number: u32) {
        let now_s = second_of(ctx.now);
        let segment = self.segments.get_mut(number);
        segment.floor = ctx.floors.everywhere;
        let Some(mut expiries) = segment.expiries.take() else { return };
        expiries.clear(now_s);
        for (at_s, len) in expiries_of(segment) {
            expiries.add(at_s, len);
        }
        segment.expiries = Some(expiries);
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
