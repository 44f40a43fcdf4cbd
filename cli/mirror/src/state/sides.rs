//! What the notes and the rings of both clusters mean for the target.

use std::time::Duration;

use memring_client::feed::{Note, Notes, Position, RingId, intersection};
use percent_encoding::percent_decode_str;

use super::coverage::Coverage;
use super::flushes::SourceFlushes;
use super::{BEHIND_LAG, Batch, Checkpoint, MirrorState, Obstacle};

/// The names of the notes in which a node describes its flushes. A percent-encoded prefix follows.
const FLUSHED_PREFIX: &str = "flushed/1/";
const PENDING_PREFIX: &str = "pending/1/";

/// A target that the mirror has examined before writing to it.
pub(crate) struct FoundTarget {
    pub(crate) notes: Notes,
    /// What this mirror has last saved there.
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) has_older_items: bool,
    /// Whether the ring before it still answered, and so took changes, when the addresses already led here.
    pub(crate) is_old_ring_up: bool,
}

#[derive(Default)]
pub(super) struct Sides {
    source: SideState,
    target: SideState,
    /// When the target was last seen with all that it has got.
    target_checked_at: Duration,
    /// The changes up to here were sent while the target's addresses led to its ring.
    pub(super) confirmed: Position,
    /// Whether the mirror is flushing a whole prefix, which must not be taken for somebody else's flush.
    pub(super) is_emptying: bool,
}

#[derive(Default)]
struct SideState {
    /// Whether its addresses lead to another ring.
    is_diverted: bool,
    has_pending_flush: bool,
}

impl Sides {
    /// The most progress that a checkpoint may claim.
    pub(super) fn progress_max(&self) -> Position {
        if self.target.is_diverted { self.confirmed } else { Position::END }
    }

    pub(super) fn is_target_checked(&self, now: Duration) -> bool {
        now < self.target_checked_at + BEHIND_LAG
    }
}

impl MirrorState {
    pub(crate) fn on_source_notes(&mut self, notes: &Notes) {
        // A flush that becomes due after the stop is not sent any more.
        if !self.is_stopping() {
            self.sides.source.has_pending_flush = self.has_pending_flush(notes);
        }

        self.checkpoint.find_upstream(notes);
        self.close_acknowledged_gap(notes);
    }

    /// Takes the notes that the target has returned for a request at `sent`.
    pub(crate) fn on_target_notes(&mut self, sent: Duration, notes: &Notes) {
        self.sides.target.has_pending_flush = self.has_pending_flush(notes);
        if !self.sides.is_emptying {
            self.sides.target_checked_at = sent;
            self.note_target_flushes(notes, |_| false);
        }
        self.close_acknowledged_gap(notes);
    }

    pub(crate) fn is_emptying_target(&self) -> bool {
        self.sides.is_emptying
    }

    /// Takes the target's notes from after the flushes of a batch, and before its keys.
    pub(crate) fn on_target_emptied(&mut self, batch: &Batch, notes: &Notes) {
        self.sides.is_emptying = false;
        self.note_target_flushes(notes, |prefix| batch.flushes.contains_key(prefix));
    }

    /// Copies again if somebody else has emptied a whole prefix. A narrower flush is left alone like a delete, because
    /// it may come from clients that have moved already.
    fn note_target_flushes(&mut self, notes: &Notes, is_own: impl Fn(&[u8]) -> bool) {
        let flushes = Vec::from_iter(flush_notes(notes, FLUSHED_PREFIX));
        let known = self.checkpoint.target_flush;
        let mut is_emptied = false;
        let mut all_flushed_at = Position::END;

        for prefix in self.policy.prefixes.iter().map(String::as_bytes) {
            let covering = flushes.iter().filter(|(flushed, _)| prefix.starts_with(flushed));
            let latest = covering.map(|(_, note)| (note.text.parse().unwrap_or(0), note.written)).max();
            let (stamp, time) = latest.unwrap_or_default();

            is_emptied |= known.is_some_and(|known| stamp > known) && !is_own(prefix);
            all_flushed_at = all_flushed_at.min(time);
            self.checkpoint.target_flush = self.checkpoint.target_flush.max(Some(stamp));
        }

        if !self.sides.target.has_pending_flush {
            self.checkpoint.older_items.take_if(|found_at| *found_at <= all_flushed_at.0);
        }
        if is_emptied {
            self.restart_copy();
        }
    }

    fn has_pending_flush(&self, notes: &Notes) -> bool {
        let overlaps =
            |flushed: &[u8]| self.policy.prefixes.iter().any(|own| intersection(own.as_bytes(), flushed).is_some());
        self.copies_values() && flush_notes(notes, PENDING_PREFIX).any(|(prefix, _)| overlaps(&prefix))
    }

    fn close_acknowledged_gap(&mut self, notes: &Notes) {
        if self.checkpoint.is_acknowledged(notes) {
            self.checkpoint.open_gap = None;
            self.checkpoint.older_items = None;
            self.restart_copy();
        }
    }

    pub(crate) fn on_source_probed(&mut self, is_diverted: bool) {
        self.sides.source.is_diverted = is_diverted;
    }

    /// `applied` is the progress before the probe.
    pub(crate) fn on_target_probed(&mut self, is_diverted: bool, applied: Position) {
        self.sides.target.is_diverted = is_diverted;
        if !is_diverted {
            self.sides.confirmed = applied;
        }
    }

    /// Continues with another ring, which has none of the old logs.
    pub(crate) fn on_new_source(&mut self, ring: RingId, source_now: Position) {
        let begin = self.applied().min(source_now);
        self.checkpoint.from_ring = ring.0;
        self.sides.source = SideState::default();

        // Its clock may be behind the old one.
        self.coverage = Coverage::first_start(source_now);
        self.flushes = SourceFlushes::default();
        self.source_now = source_now;
        self.started_at = source_now;
        self.flushed_upto = source_now;
        self.healed_upto = Position(0);

        self.restart_copy();
        self.on_gap(begin);
    }

    /// Takes the target of a new process, or the one to which the addresses lead now.
    pub(crate) fn on_target_found(&mut self, found: &FoundTarget) {
        let old_ring = std::mem::replace(&mut self.checkpoint.to_ring, found.notes.ring.0);
        if old_ring != found.notes.ring.0 {
            self.on_new_target(old_ring, found);
        }

        if found.has_older_items {
            self.checkpoint.older_items = Some(found.notes.now.0);
        }
        self.note_target_flushes(&found.notes, |_| false);
    }

    fn on_new_target(&mut self, old_ring: u64, found: &FoundTarget) {
        self.sides.target = SideState::default();
        self.checkpoint.target_flush = None;
        self.checkpoint.older_items = found.checkpoint.as_ref().and_then(|its| its.older_items);
        self.restart_copy();

        // The checkpoint of a restarted target names the old ring. Any other has missed what the old ring has got.
        match found.checkpoint.as_ref().filter(|its| its.to_ring != old_ring) {
            Some(its) if its.from_ring != self.checkpoint.from_ring || its.open_gap.is_some() => {
                self.on_gap(self.applied());
            }
            Some(its) => self.rewind(Position(its.resume)),
            None if found.is_old_ring_up => self.rewind(self.sides.confirmed),
            None => {}
        }
    }

    /// Sends the changes after a position again.
    fn rewind(&mut self, to: Position) {
        if to < self.healed_upto {
            return self.on_gap(to);
        }

        let to = to.min(self.coverage.watermark());
        self.coverage = Coverage::new(to, to).with_earlier_copies(self.checkpoint.copies);
        self.flushes = SourceFlushes::default();
        self.flushed_upto = to;
    }

    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        let Sides { source, target, .. } = &self.sides;
        let by_gravity = [
            (Obstacle::OpenGap, self.checkpoint.open_gap.is_some()),
            (Obstacle::OlderItems, self.checkpoint.older_items.is_some()),
            (Obstacle::OtherRing, source.is_diverted || target.is_diverted),
            (Obstacle::TooLarge, self.checkpoint.has_too_large),
            (Obstacle::PendingFlush, source.has_pending_flush || target.has_pending_flush),
        ];
        by_gravity.into_iter().find(|(_, applies)| *applies).map(|(obstacle, _)| obstacle)
    }
}

/// The notes of one kind, each with the prefix of its flush.
fn flush_notes<'a>(notes: &'a Notes, kind: &'a str) -> impl Iterator<Item = (Vec<u8>, &'a Note)> {
    notes.list.iter().filter_map(move |note| Some((percent_decode_str(note.name.strip_prefix(kind)?).collect(), note)))
}
