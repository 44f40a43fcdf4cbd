//! Removes the garbage from the middle of a log, by sliding live records towards its tail.
//!
//! The records keep their order, so compaction does not change which of them is evicted next. They move in place, so it
//! also works when no segment is free. One step handles a *run* of about two segments, and leaves its garbage as one
//! gap at the end. The next step starts at that gap, which grows until it covers a segment.
//!
//! ```text
//! before        [ab..c][.de.f][g..hi]
//! first step    [abcdef]      [g..hi]     one segment is free
//! ```

use super::{Log, fill};
use crate::records::record::expiry_second;
use crate::records::segments::{Addr, NONE, Position, Segments};

/// Neighbouring segments of a log that one step compacts. The newest segment is never among them.
pub(crate) struct Run {
    /// The oldest first.
    numbers: Vec<u32>,
    /// The segment after them, in which their last record may end.
    next: u32,
}

impl Run {
    pub(crate) fn numbers(&self) -> &[u32] {
        &self.numbers
    }
}

/// What a step of compaction has done.
pub(crate) struct Compacted {
    /// The segment that has the run's garbage now.
    pub(crate) gap_in: u32,
    pub(crate) moved_bytes: usize,
    pub(crate) live_records: usize,
}

impl Log {
    /// Returns the run that starts with a segment in which a record starts, and which is not the newest.
    pub(crate) fn run_from(&self, segments: &Segments, start: u32) -> Run {
        debug_assert!(start != self.newest && segments.get(start).has_records(), "a run starts with a record");

        let mut numbers = vec![start];
        let mut next = segments.get(start).newer;
        let mut has_second = false;

        // Segments that only continue a value belong to the run of its record.
        while next != self.newest && !(has_second && segments.get(next).has_records()) {
            has_second |= segments.get(next).has_records();
            numbers.push(next);
            next = segments.get(next).newer;
        }
        Run { numbers, next }
    }

    /// Compacts a run, and calls `on_move` with the old and the new address of each record that has moved.
    pub(in crate::records) fn compact(
        &mut self,
        segments: &mut Segments,
        run: &Run,
        now_s: u32,
        mut on_move: impl FnMut(&Segments, Addr, Addr),
    ) -> Compacted {
        let start = self.start_of(segments, run.numbers[0]);
        let live = self.drop_removed(segments, run, start);
        let next = segments.get(run.next);
        let end_in_next = next.first.min(next.used);

        let used_before = used_bytes(segments, &run.numbers);
        segments.prepare_rewrite(&run.numbers, now_s);

        let mut target = start;
        let mut moved_bytes = 0;
        for &from in &live {
            let to = slide(segments, run, from, &mut target);
            let record = segments.record(to);
            let len = record.len();

            if let Some(at_s) = expiry_second(record) {
                segments.track_expiry(segments.split(to).number, now_s, at_s, len as u32);
            }
            if to != from {
                on_move(segments, from, to);
                moved_bytes += len;
            }
        }

        let gap_in = self.close_run(segments, run, target, end_in_next);
        self.written = self.written + used_bytes(segments, &run.numbers) - used_before;
        debug_assert!(self.live <= self.written, "compaction drops only garbage");
        Compacted { gap_in, moved_bytes, live_records: live.len() }
    }

    /// Returns the first position of a segment that neither an older record covers nor the tail has passed.
    fn start_of(&self, segments: &Segments, number: u32) -> Position {
        let passed = if number == self.oldest { self.cursor } else { 0 };
        Position { number, offset: segments.get(number).first.max(passed) }
    }

    /// Stops counting the removed records of a run, and returns the addresses of the others.
    fn drop_removed(&mut self, segments: &Segments, run: &Run, start: Position) -> Vec<Addr> {
        let mut live = Vec::new();
        for &number in &run.numbers {
            let segment = segments.get(number);
            let mut at = if number == start.number { start.offset } else { 0 };

            while let Some(offset) = segment.record_from(at) {
                at = segment.next_offset(offset);
                if segment.record(offset).is_removed() {
                    self.records -= 1;
                } else {
                    live.push(segments.addr(number, offset));
                }
            }
        }
        live
    }

    /// Frees the segments after `end`, where the last live record ends, and marks the rest up to `end_in_next` as a
    /// gap. Returns the segment in which the gap starts.
    fn close_run(&mut self, segments: &mut Segments, run: &Run, end: Position, end_in_next: u32) -> u32 {
        let gap_in_next = if end.number == run.next { end.offset } else { 0 };
        mark_gap(segments, run.next, gap_in_next..end_in_next);
        segments.get_mut(run.next).first = gap_in_next;

        let kept = match run.numbers.iter().position(|number| *number == end.number) {
            None => run.numbers.len(),
            Some(at) if end.offset == 0 => at,
            Some(at) => {
                let size = segments.size() as u32;
                segments.get_mut(end.number).used = size;
                mark_gap(segments, end.number, end.offset..size);
                at + 1
            }
        };

        for &number in &run.numbers[kept..] {
            self.unlink(segments, number);
        }

        if end.offset == 0 { run.next } else { end.number }
    }

    /// Frees a segment that is not the newest.
    fn unlink(&mut self, segments: &mut Segments, number: u32) {
        let older = segments.get(number).older;
        let newer = segments.get(number).newer;

        if older == NONE {
            self.set_oldest(segments, newer);
        } else {
            segments.get_mut(newer).older = older;
            segments.get_mut(older).newer = newer;
        }

        segments.release(number);
        self.segments -= 1;
    }
}

/// Copies the record at `from` to `target`, advances that, and returns the record's new address.
///
/// The target is never after the source, so nothing is overwritten before it is copied.
fn slide(segments: &mut Segments, run: &Run, from: Addr, target: &mut Position) -> Addr {
    let size = segments.size() as u32;
    let record = segments.record(from);
    let mut left = record.len() as u32;

    if size - target.offset < record.head_len() as u32 {
        leave_segment(segments, run, target);
    }
    let to = segments.addr(target.number, target.offset);
    let segment = segments.get_mut(target.number);
    segment.first = segment.first.min(target.offset);

    let mut source = segments.split(from);
    while left > 0 {
        let segment = segments.get(source.number);
        if source.offset == segment.used {
            source = Position { number: segment.newer, offset: 0 };
            continue;
        }

        let contiguous = left.min(segment.used - source.offset);
        if target.offset == size {
            leave_segment(segments, run, target);
        }

        let copied = contiguous.min(size - target.offset);
        if source != *target {
            segments.copy(source, *target, copied as usize);
        }
        source.offset += copied;
        target.offset += copied;
        left -= copied;
    }
    to
}

/// Ends a rewritten segment at `target`, and moves that to the start of the next one.
fn leave_segment(segments: &mut Segments, run: &Run, target: &mut Position) {
    debug_assert!(target.number != run.next, "compaction needs no more space than it had");

    let segment = segments.get_mut(target.number);
    segment.used = target.offset;
    *target = Position { number: segment.newer, offset: 0 };
    segments.get_mut(target.number).first = NONE;
}

fn mark_gap(segments: &mut Segments, number: u32, gap: std::ops::Range<u32>) {
    let segment = segments.get_mut(number);
    fill(&mut segment.bytes_mut()[gap.start as usize..gap.end as usize]);
    segment.first = segment.first.min(gap.start);
    segment.garbage += gap.end - gap.start;
}

fn used_bytes(segments: &Segments, numbers: &[u32]) -> usize {
    numbers.iter().map(|number| segments.get(*number).used as usize).sum()
}
