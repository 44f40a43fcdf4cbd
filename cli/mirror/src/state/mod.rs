//! All decisions of a mirror. This folder must not know connections or clocks: `now` is the time since the mirror started.
//!
//! | file | decides |
//! |---|---|
//! | `coverage` | whether a change was missed |
//! | `backlog`, `repeats` | what is sent next |
//! | `flushes` | which keys have raced with a flush |
//! | `copy` | where the copy of existing items continues |
//! | `checkpoint` | where a new process resumes, and whether mirrors form a circle |
//! | `sides` | what a cluster's notes, or another ring, mean for the target |
//! | this one | what a change, a gap and a failure mean for the target, and the `status` |

mod backlog;
mod checkpoint;
mod copy;
mod coverage;
mod flushes;
mod repeats;
mod sides;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use memring_client::feed::{Change, ChangeKind, Page, Position, Topic, intersection};

use self::backlog::{Backlog, Progress};
pub(crate) use self::backlog::{Batch, Task};
pub use self::checkpoint::Checkpoint;
use self::copy::CopyState;
use self::coverage::Coverage;
pub use self::coverage::LOST_AFTER;
pub(crate) use self::coverage::Poll;
use self::flushes::{FLUSH_COMPLETE_AFTER, SURVIVOR_LEAD, SourceFlushes};
use self::repeats::Repeats;
pub(crate) use self::sides::FoundTarget;
use self::sides::Sides;
pub use self::status::{Obstacle, Status, Totals};

/// With this lag, the target is no longer caught up.
pub const BEHIND_LAG: Duration = Duration::from_secs(5);

/// The target catches up when its lag falls below this. Keys that race with a flush lag by over a second.
const CAUGHT_UP_LAG: Duration = Duration::from_secs(2);

/// The target refuses a set or a flush that arrives later than this after it was sent.
pub(crate) const SET_VALID_FOR: Duration = Duration::from_secs(5);

/// After this time, a set without an answer has taken effect or never will: its validity, and the timeout of a write.
const DOUBT_ENDS_AFTER: Duration = SET_VALID_FOR.saturating_add(Duration::from_secs(4));

const DELETE_RETRY_AFTER: Duration = Duration::from_millis(500);
const READ_RETRY_AFTER: Duration = Duration::from_secs(1);

/// What the operator wants.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Which changes are sent.
    pub topic: Topic,
    /// Sorted, and none starts with another. The empty prefix stands for all keys.
    pub prefixes: Vec<String>,
    /// Whether a gap may flush all keys of the target.
    pub may_flush_all: bool,
    /// The time after which each delete is sent again.
    pub repeat_after: Option<Duration>,
}

/// A member's answer to a poll that was sent at `sent`.
pub(crate) struct Polled {
    pub(crate) poll: Poll,
    pub(crate) sent: Duration,
    pub(crate) page: Page,
}

/// What has become of a batch.
#[derive(Default)]
pub(crate) struct Sent {
    /// The keys whose values were sent.
    pub(crate) stored: BTreeSet<Bytes>,
    /// The keys whose state in the target is unknown.
    pub(crate) unsettled: BTreeSet<Bytes>,
    /// The keys whose state in the source is unknown. They are removed from the target for now.
    pub(crate) unread: BTreeSet<Bytes>,
    /// The values that were deleted because they cannot be copied.
    pub(crate) dropped: u64,
    pub(crate) has_too_large: bool,
    pub(crate) is_flush_refused: bool,
}

pub(crate) struct MirrorState {
    policy: Policy,
    /// Without the progress, which [`MirrorState::next_checkpoint`] adds.
    pub(crate) checkpoint: Checkpoint,
    pub(crate) coverage: Coverage,
    pub(crate) copy: CopyState,
    backlog: Backlog,
    repeats: Repeats,
    flushes: SourceFlushes,
    sides: Sides,
    has_resumed: bool,
    /// Where the source's feed ended when this process subscribed to it.
    started_at: Position,
    /// The source's time at `now` zero, estimated so that it is never too early.
    source_origin: Position,
    /// The source's time in its latest page.
    source_now: Position,
    /// Flushes up to here were sent by an earlier process, or replaced by the flush after a gap.
    flushed_upto: Position,
    healed_upto: Position,
    /// Until then, sets of the last process may still arrive.
    sends_from: Duration,
    stop_at: Option<Position>,
    is_caught_up: bool,
    totals: Totals,
}

pub(crate) fn has_prefix(key: &[u8], prefixes: &[String]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

impl MirrorState {
    /// Starts at `source_now`, or resumes after `last`. `own` names the mirror and its present rings.
    pub(crate) fn new(policy: Policy, own: Checkpoint, last: Option<&Checkpoint>, source_now: Position) -> Self {
        let mut state = Self {
            policy,
            checkpoint: own,
            coverage: Coverage::first_start(source_now),
            copy: CopyState::default(),
            backlog: Backlog::default(),
            repeats: Repeats::default(),
            flushes: SourceFlushes::default(),
            sides: Sides::default(),
            has_resumed: last.is_some(),
            started_at: source_now,
            source_origin: source_now,
            source_now,
            flushed_upto: source_now,
            healed_upto: Position(0),
            sends_from: Duration::ZERO,
            stop_at: None,
            is_caught_up: false,
            totals: Totals::default(),
        };

        state.restart_copy();
        if let Some(last) = last {
            state.resume(last);
        }
        state.sides.confirmed = state.applied();
        state
    }

    fn resume(&mut self, last: &Checkpoint) {
        let Checkpoint { sequence, open_gap, to_ring, target_flush, older_items, .. } = *last;
        self.checkpoint =
            Checkpoint { sequence, open_gap, to_ring, target_flush, older_items, ..self.checkpoint.clone() };

        let resume = Position(last.resume);
        let mut read_from = resume;
        if self.copies_values() {
            self.resume_copy(last);
            self.sends_from = if last.is_running { DOUBT_ENDS_AFTER } else { Duration::ZERO };
            read_from = resume.minus(SURVIVOR_LEAD);
        }

        let is_from_future = Position(last.applied) > self.source_now.plus(BEHIND_LAG);
        if last.from_ring != self.checkpoint.from_ring || is_from_future || (open_gap.is_some() && self.may_heal()) {
            return self.on_gap(resume.min(self.source_now));
        }

        self.coverage = Coverage::new(resume, read_from).with_earlier_copies(last.copies);
        self.checkpoint.copies = last.copies;
        self.flushed_upto = Position(last.applied);
        self.flushes = SourceFlushes::resumed(&last.flushes, self.flushed_upto);
    }

    fn resume_copy(&mut self, last: &Checkpoint) {
        // The target may have a higher limit now.
        if last.has_too_large {
            return;
        }

        if self.policy.prefixes.iter().all(|prefix| has_prefix(prefix.as_bytes(), &last.prefixes)) {
            self.copy = CopyState::resumed(last.copy_from, Vec::new());
        } else if last.copy_from.is_none() {
            self.copy = CopyState::resumed(Some(0), last.prefixes.clone());
        }
    }

    pub(crate) fn has_resumed(&self) -> bool {
        self.has_resumed
    }

    fn copies_values(&self) -> bool {
        self.policy.topic == Topic::Values
    }

    /// Whether there is memory for more changes.
    pub(crate) fn wants_changes(&self) -> bool {
        !self.backlog.is_full()
    }

    /// Takes the pages of one round of polls.
    pub(crate) fn on_pages(&mut self, mut round: Vec<Polled>) {
        round.retain(|polled| polled.page.ring.0 == self.checkpoint.from_ring);
        if let Some(latest) = round.iter().max_by_key(|polled| polled.sent) {
            self.source_origin = latest.page.now.minus(latest.sent);
            self.source_now = latest.page.now;
        }
        if self.has_read_to_stop() {
            return;
        }

        for Polled { page, .. } in &round {
            if let Some(members) = &page.members {
                self.coverage.on_members(page.now, members);
            }
        }

        let mut changes = Vec::new();
        for Polled { poll, page, .. } in round.into_iter().filter(|polled| polled.poll.name == polled.page.node) {
            self.coverage.on_page(poll.after, &page);
            let reporter = poll.address.filter(|_| !poll.is_alone);
            changes.extend(page.changes.into_iter().map(|change| (change, reporter)));
        }

        // In this order, the reports of one write meet in one batch.
        changes.sort_by_key(|(change, _)| change.position);
        for (change, reporter) in changes {
            self.add_change(change, reporter);
        }

        let before = self.coverage.watermark();
        if self.coverage.advance() {
            self.on_gap(before);
        }
    }

    fn add_change(&mut self, change: Change, reporter: Option<SocketAddr>) {
        if change.kind == ChangeKind::Flush {
            return self.add_flush(&change);
        }

        let Change { kind, amount, stamp, key, position } = change;
        let task = match self.policy.topic {
            Topic::Values if kind != ChangeKind::Write => Task { stamp, reporter, ..Task::copy(0) },
            _ => Task { kind, stamp, reporter, ..Task::copy(amount) },
        };

        if kind == ChangeKind::Write {
            self.flushes.on_write(self.coverage.watermark(), position, key.clone(), task);
        }
        self.open_batch().add(key, task);
    }

    fn add_flush(&mut self, flush: &Change) {
        if !self.flushes.on_flush(flush) || flush.position <= self.flushed_upto {
            return;
        }

        // A flush of all keys may be a paced one or its end, which the items since its beginning survive.
        let survivors = self.flushes.survivors(flush).filter(|_| !flush.key.is_empty());
        let batch = self.backlog.open_batch(Progress::at(self.coverage.watermark()));
        batch.restarts_copy |= survivors.is_none();
        for prefix in self.policy.prefixes.iter().filter_map(|own| intersection(own.as_bytes(), &flush.key)) {
            batch.add_flush(prefix, flush.amount);
        }

        for (key, task) in survivors.unwrap_or_default() {
            self.open_batch().add(key, task);
        }
    }

    fn open_batch(&mut self) -> &mut Batch {
        self.backlog.open_batch(Progress::at(self.coverage.watermark()))
    }

    /// Handles changes that may have been missed after `begin`.
    fn on_gap(&mut self, begin: Position) {
        if !self.may_heal() {
            return self.open_gap();
        }

        self.totals.gaps += u64::from(!self.backlog.is_heal_waiting());
        self.coverage.skip_to_present();
        self.flushed_upto = self.coverage.watermark();

        // A flush may be among the skipped changes.
        self.flushes.note_running(Bytes::new(), self.flushed_upto);

        let batch = self.backlog.replace_ready(Progress::at(begin));
        batch.heals = Some(self.flushed_upto);
        batch.restarts_copy = true;
        for prefix in &self.policy.prefixes {
            batch.add_flush(prefix.as_bytes(), 0);
        }
    }

    fn may_heal(&self) -> bool {
        self.policy.may_flush_all || self.policy.prefixes.iter().all(|prefix| !prefix.is_empty())
    }

    fn open_gap(&mut self) {
        let was_open = self.checkpoint.open_gap.replace(self.coverage.watermark().0).is_some();
        self.totals.gaps += u64::from(!was_open);
    }

    /// Returns the batch to send, which must be passed to [`MirrorState::on_sent`] before the next call.
    pub(crate) fn next_batch(&mut self, now: Duration) -> Option<Batch> {
        if now < self.sends_from {
            return None;
        }
        self.flushes.on_read(self.source_now);

        let mut batch = self.backlog.take_next(now);
        if !self.is_stopping() {
            self.totals.early_repeats += self.repeats.fill(now, &mut batch);
        }

        let empties_prefix = self.policy.prefixes.iter().any(|prefix| batch.flushes.contains_key(prefix.as_bytes()));
        self.sides.is_emptying = empties_prefix && self.copies_values();
        self.backlog.begin_sending(batch)
    }

    pub(crate) fn on_sent(&mut self, now: Duration, batch: Batch, sent: &Sent) {
        self.backlog.end_sending();
        if sent.is_flush_refused {
            self.open_gap();
        } else {
            self.on_flushed(&batch);
        }

        self.totals.dropped += sent.dropped;
        self.checkpoint.has_too_large |= sent.has_too_large;
        self.reread_after_flushes(now, &batch, sent);

        let mut unsettled = Batch::new(batch.holds);
        let mut unread = Batch::new(batch.holds);
        let mut done = Vec::new();
        for (key, task) in batch.tasks {
            if sent.unsettled.contains(&key) {
                unsettled.add(key, Task { is_removed: false, ..task });
            } else if sent.unread.contains(&key) {
                // The reporter may be cut off, so it is asked again only if no other node need have the write.
                let reporter = task.reporter.filter(|_| self.coverage.copies() == Some(1));
                unread.add(key, Task { is_removed: true, reporter, ..task });
            } else if !task.is_repeat {
                done.push((key, task));
            }
        }

        self.totals.sent += done.len() as u64;
        if let Some(delay) = self.policy.repeat_after {
            self.repeats.add(now + delay, batch.holds.applied, &done);
        }

        let retry_after = if self.copies_values() { DOUBT_ENDS_AFTER } else { DELETE_RETRY_AFTER };
        self.backlog.delay(now + retry_after, unsettled);
        self.backlog.delay(now + READ_RETRY_AFTER, unread);
    }

    /// Copies the values again that were read while a flush of their keys was under way.
    fn reread_after_flushes(&mut self, now: Duration, batch: &Batch, sent: &Sent) {
        let mut again = Batch::new(Progress::at(Position::END));
        for key in &sent.stored {
            if let Some(flush) = self.flushes.racing_with(key) {
                again.holds = again.holds.earliest(Progress::at(flush.minus(Duration::from_nanos(1))));
                again.add(key.clone(), Task { is_removed: false, ..batch.tasks[key] });
            }
        }

        let rest = again.holds.applied.plus(FLUSH_COMPLETE_AFTER).since(self.source_now);
        self.backlog.delay(now + rest.min(FLUSH_COMPLETE_AFTER), again);
    }

    fn on_flushed(&mut self, batch: &Batch) {
        if let Some(upto) = batch.heals {
            self.healed_upto = upto;
            self.checkpoint.open_gap = None;
            self.checkpoint.older_items = None;
            self.totals.healed_gaps += 1;
        }
        if batch.restarts_copy {
            self.restart_copy();
        }
    }

    fn restart_copy(&mut self) {
        if self.copies_values() {
            self.copy.restart();
            self.checkpoint.has_too_large = false;
        }
    }

    /// Whether an existing key belongs to the copy.
    pub(crate) fn must_copy(&self, key: &[u8]) -> bool {
        has_prefix(key, &self.policy.prefixes) && !self.copy.was_copied(key)
    }

    /// Whether more existing keys would not delay the changes.
    pub(crate) fn wants_listed(&self) -> bool {
        self.backlog.is_short()
    }

    /// Takes existing keys. They complete all partitions before `next`, or all if that is `None`.
    pub(crate) fn on_listed(&mut self, keys: Vec<(Bytes, Task)>, next: Option<usize>) {
        for (key, task) in keys {
            self.open_batch().add(key, task);
        }
        self.copy.on_listed(self.coverage.watermark(), next);
    }

    /// The target has all changes up to here.
    pub(crate) fn applied(&self) -> Position {
        self.backlog.progress(self.coverage.watermark()).applied
    }

    /// Returns the checkpoint to save.
    pub(crate) fn next_checkpoint(&mut self) -> Checkpoint {
        let progress = self.backlog.progress(self.coverage.watermark()).earliest(self.repeats.holds());
        let bounded = |position: Position| position.max(self.healed_upto).min(self.sides.progress_max());
        let applied = bounded(progress.applied);
        let resume = bounded(progress.resume);

        self.checkpoint.sequence = self.checkpoint.sequence.saturating_add(1);
        self.checkpoint.copies = self.coverage.copies().or(self.checkpoint.copies);
        Checkpoint {
            applied: applied.0,
            resume: resume.0,
            copy_from: self.copy.advance(progress.applied),
            // The logs may not show the gap a second time.
            open_gap: self.checkpoint.open_gap.or(self.backlog.is_healing().then_some(self.flushed_upto.0)),
            is_running: !self.has_finished(),
            flushes: self.flushes.applied(applied),
            ..self.checkpoint.clone()
        }
    }

    pub(crate) fn status(&mut self, now: Duration) -> Status {
        let applied = self.applied();
        let lag = self.source_origin.plus(now).since(applied);
        let copy_from = self.copy.advance(applied);
        let obstacle = self.obstacle();

        // Right after the start the lag is small, even if no member has been read yet.
        let is_following = applied > self.started_at && now >= self.sends_from && !self.backlog.is_healing();
        let may_be_outdated = matches!(obstacle, Some(Obstacle::OpenGap | Obstacle::OlderItems | Obstacle::OtherRing));
        let is_copied = copy_from.is_none() && self.sides.is_target_checked(now) && !self.backlog.restarts_copy();
        let lag_max = if self.is_caught_up { BEHIND_LAG } else { CAUGHT_UP_LAG };
        self.is_caught_up = lag < lag_max && is_following && !may_be_outdated && (is_copied || !self.copies_values());

        let backlog = self.backlog.len() as u64 + self.coverage.unread();
        Status { lag, backlog, copy_from, obstacle, is_caught_up: self.is_caught_up, totals: self.totals }
    }

    /// Makes the mirror take only the changes that the source has acknowledged by now.
    pub(crate) fn stop(&mut self, now: Duration) {
        // The margin covers the difference between the members' clocks.
        self.stop_at = Some(self.source_origin.plus(now.max(self.sends_from) + Duration::from_millis(100)));
    }

    fn has_read_to_stop(&self) -> bool {
        self.stop_at.is_some_and(|at| self.coverage.watermark() >= at)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop_at.is_some()
    }

    /// Whether the target has all changes from before [`MirrorState::stop`], and nothing is in flight.
    pub(crate) fn has_finished(&self) -> bool {
        self.has_read_to_stop() && self.backlog.len() == 0
    }
}
