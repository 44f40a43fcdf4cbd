//! All decisions of a mirror. This folder must not know sockets or clocks: `now` is the time since the process started.
//!
//! | file | decides |
//! |---|---|
//! | `coverage` | whether a change was missed |
//! | `backlog` | what is sent next |
//! | `checkpoint` | where a new process resumes, and whether mirrors form a circle |
//! | this one | what a change, a gap and a failure mean for the target |

mod backlog;
mod checkpoint;
mod coverage;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use memring_client::feed::{Change, ChangeKind, Notes, Page, Position, RingId, Topic, intersection};

use self::backlog::{Backlog, Progress};
pub(super) use self::backlog::{Batch, Task};
pub(super) use self::checkpoint::Checkpoint;
use self::coverage::Coverage;
pub(super) use self::coverage::Poll;

/// The target refuses a set that arrives later than this after it was sent.
pub(super) const SET_VALID_FOR: Duration = Duration::from_secs(5);

/// After this time, a set without an answer has taken effect or never will: its validity, and the timeout of a write.
const DOUBT_ENDS_AFTER: Duration = SET_VALID_FOR.saturating_add(Duration::from_secs(4));

const DELETE_RETRY_AFTER: Duration = Duration::from_millis(500);

/// The stamps of flushes that are kept to recognise the reports of other members.
const SEEN_FLUSHES_MAX: usize = 4096;

/// The target has caught up when its lag falls below the first, and is behind when it exceeds the second.
const CAUGHT_UP_LAG: Duration = Duration::from_secs(1);
const BEHIND_LAG: Duration = Duration::from_secs(5);

/// What the operator wants.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub(super) topic: Topic,
    /// Sorted, and none starts with another. The empty prefix stands for all keys.
    pub(super) prefixes: Vec<String>,
    pub(super) may_flush_all: bool,
    pub(super) repeat_after: Option<Duration>,
}

/// A member's answer to a poll that was sent at `sent`.
pub(super) struct Polled {
    pub(super) poll: Poll,
    pub(super) sent: Duration,
    pub(super) page: Page,
}

/// What has become of a batch.
#[derive(Default)]
pub(super) struct Sent {
    /// The keys whose state in the target is unknown, or whose value is worth another attempt.
    pub(super) unsettled: BTreeSet<Bytes>,
    /// The values that were deleted because they could not be read or stored.
    pub(super) dropped: u64,
    pub(super) is_flush_refused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Totals {
    pub(super) sent: u64,
    pub(super) dropped: u64,
    pub(super) gaps: u64,
    pub(super) healed_gaps: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Status {
    pub(super) lag: Duration,
    pub(super) backlog: u64,
    pub(super) copy_from: Option<usize>,
    pub(super) has_open_gap: bool,
    pub(super) is_caught_up: bool,
    pub(super) totals: Totals,
}

pub(super) struct MirrorState {
    policy: Policy,
    pub(super) checkpoint: Checkpoint,
    pub(super) coverage: Coverage,
    backlog: Backlog,
    /// The source's time when this process started, estimated so that it is never too early.
    source_origin: Position,
    /// Flushes up to here were sent by an earlier process, or replaced by the flush after a gap.
    flushed_upto: Position,
    healed_upto: Position,
    seen_flushes: VecDeque<u64>,
    /// Rises when the copy must begin again.
    copy_round: u64,
    /// The values that `copy_from` takes once the target has passed these positions.
    copy_marks: VecDeque<(Position, Option<usize>)>,
    /// Until then, sets of the last process may still arrive.
    sends_from: Duration,
    stop_at: Option<Position>,
    is_caught_up: bool,
    totals: Totals,
}

impl MirrorState {
    /// Starts at `source_now`, or resumes after `last`. `own` names the mirror and its present rings.
    pub(super) fn new(policy: Policy, own: Checkpoint, last: Option<&Checkpoint>, source_now: Position) -> Self {
        let mut state = Self {
            policy,
            checkpoint: Checkpoint { is_running: true, ..own },
            coverage: Coverage::first_start(source_now),
            backlog: Backlog::default(),
            source_origin: source_now,
            flushed_upto: source_now,
            healed_upto: Position(0),
            seen_flushes: VecDeque::new(),
            copy_round: 0,
            copy_marks: VecDeque::new(),
            sends_from: Duration::ZERO,
            stop_at: None,
            is_caught_up: false,
            totals: Totals::default(),
        };

        state.restart_copy();
        if let Some(last) = last {
            state.resume(last);
        }
        state
    }

    fn resume(&mut self, last: &Checkpoint) {
        self.checkpoint.sequence = last.sequence;
        self.checkpoint.open_gap = last.open_gap;
        if last.to_ring == self.checkpoint.to_ring {
            self.checkpoint.copy_from = last.copy_from;
        }
        if last.is_running && self.policy.topic == Topic::Values {
            self.sends_from = DOUBT_ENDS_AFTER;
        }

        if last.from_ring != self.checkpoint.from_ring || (last.open_gap.is_some() && self.may_heal()) {
            return self.on_gap(Position(last.resume));
        }
        self.coverage = Coverage::new(Position(last.resume));
        self.flushed_upto = Position(last.applied);
    }

    /// Whether there is memory for more changes.
    pub(super) fn wants_changes(&self) -> bool {
        !self.backlog.is_full()
    }

    /// Takes the pages of one round of polls.
    pub(super) fn on_pages(&mut self, mut round: Vec<Polled>) {
        if self.has_read_to_stop() {
            return;
        }
        round.retain(|polled| polled.page.ring.0 == self.checkpoint.from_ring);

        if let Some(latest) = round.iter().max_by_key(|polled| polled.sent) {
            self.source_origin = latest.page.now.minus(latest.sent);
        }
        for Polled { page, .. } in &round {
            if let Some(members) = &page.members {
                self.coverage.on_members(page.now, members);
            }
        }

        let mut changes = Vec::new();
        for Polled { poll, page, .. } in round.into_iter().filter(|polled| polled.poll.name == polled.page.node) {
            self.coverage.on_page(poll.after, &page);
            changes.extend(page.changes.into_iter().map(|change| (change, poll.address)));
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

        let Change { kind, amount, stamp, key, .. } = change;
        let task = match self.policy.topic {
            Topic::Values if kind != ChangeKind::Write => Task { stamp, reporter, ..Task::copy(0) },
            _ => Task { kind, amount, stamp, reporter, is_repeat: false },
        };
        self.backlog.open_batch(Progress::at(self.coverage.watermark())).add(key, task);
    }

    fn add_flush(&mut self, flush: &Change) {
        if self.seen_flushes.contains(&flush.stamp) {
            return;
        }
        self.seen_flushes.push_front(flush.stamp);
        self.seen_flushes.truncate(SEEN_FLUSHES_MAX);

        if flush.position > self.flushed_upto {
            for prefix in self.policy.prefixes.iter().filter_map(|own| intersection(own.as_bytes(), &flush.key)) {
                self.backlog.open_batch(Progress::at(self.coverage.watermark())).add_flush(prefix, flush.amount);
            }
        }
    }

    /// Handles changes that may have been missed after `begin`.
    fn on_gap(&mut self, begin: Position) {
        if !self.may_heal() {
            return self.open_gap();
        }

        self.totals.gaps += u64::from(!self.backlog.is_healing());
        self.coverage.skip_to_present();
        self.flushed_upto = self.coverage.watermark();

        let batch = self.backlog.replace_ready(Progress::at(begin));
        batch.heals = Some(self.flushed_upto);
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

    /// Takes the source's notes. A new ring has none of the old logs.
    pub(super) fn on_source_notes(&mut self, notes: &Notes) {
        if std::mem::replace(&mut self.checkpoint.from_ring, notes.ring.0) != notes.ring.0 {
            // The new logs begin after this position, so their first pages show the gap.
            let before_logs = self.coverage.watermark().min(notes.now.minus(BEHIND_LAG));
            self.coverage = Coverage::new(before_logs);
            self.flushed_upto = before_logs;
        }

        self.checkpoint.find_upstream(notes);
        self.close_acknowledged_gap(notes);
    }

    /// Takes the target's notes. A new ring may be empty.
    pub(super) fn on_target_notes(&mut self, notes: &Notes) {
        if std::mem::replace(&mut self.checkpoint.to_ring, notes.ring.0) != notes.ring.0 {
            self.restart_copy();
        }
        self.close_acknowledged_gap(notes);
    }

    fn close_acknowledged_gap(&mut self, notes: &Notes) {
        if self.checkpoint.is_acknowledged(notes) {
            self.checkpoint.open_gap = None;
            self.restart_copy();
        }
    }

    pub(super) fn source_ring(&self) -> RingId {
        RingId(self.checkpoint.from_ring)
    }

    /// Returns the batch to send, which must be passed to [`MirrorState::on_sent`] before the next call.
    pub(super) fn next_batch(&mut self, now: Duration) -> Option<Batch> {
        if now < self.sends_from { None } else { self.backlog.begin_sending(now) }
    }

    pub(super) fn on_sent(&mut self, now: Duration, batch: Batch, sent: &Sent) {
        self.backlog.end_sending();
        self.totals.dropped += sent.dropped;
        if sent.is_flush_refused {
            self.open_gap();
        } else {
            self.on_flushed(&batch);
        }

        let mut retries = Batch::new(batch.holds);
        let mut repeats = Batch::new(Progress { applied: Position::END, resume: batch.holds.applied });
        for (key, task) in batch.tasks {
            if sent.unsettled.contains(&key) {
                retries.add(key, task);
            } else if !task.is_repeat {
                self.totals.sent += 1;
                if self.policy.repeat_after.is_some() {
                    repeats.add(key, Task { is_repeat: true, ..task });
                }
            }
        }

        let retry_after = if self.policy.topic == Topic::Values { DOUBT_ENDS_AFTER } else { DELETE_RETRY_AFTER };
        self.backlog.delay(now + retry_after, retries);
        self.backlog.delay(now + self.policy.repeat_after.unwrap_or_default(), repeats);
    }

    fn on_flushed(&mut self, batch: &Batch) {
        if let Some(upto) = batch.heals {
            self.healed_upto = upto;
            self.checkpoint.open_gap = None;
            self.totals.healed_gaps += 1;
        }

        // After a gap or a paced flush, the source has items that the target has now lost.
        if self.policy.prefixes.iter().all(|prefix| batch.flushes.get(prefix.as_bytes()) == Some(&0)) {
            self.restart_copy();
        }
    }

    fn restart_copy(&mut self) {
        self.checkpoint.copy_from = (self.policy.topic == Topic::Values).then_some(0);
        self.copy_marks.clear();
        self.copy_round += 1;
    }

    pub(super) fn copy_round(&self) -> u64 {
        self.copy_round
    }

    /// The partition from which existing keys must be listed, unless all were.
    pub(super) fn unlisted_from(&self) -> Option<usize> {
        self.copy_marks.back().map_or(self.checkpoint.copy_from, |(_, partition)| *partition)
    }

    /// Whether more existing keys would not delay the changes.
    pub(super) fn wants_listed(&self) -> bool {
        self.backlog.is_short() && self.wants_changes()
    }

    /// Takes existing keys. They complete all partitions before `next`, or all if that is `None`.
    pub(super) fn on_listed(&mut self, keys: Vec<(Bytes, Task)>, next: Option<usize>) {
        let watermark = self.coverage.watermark();
        for (key, task) in keys {
            self.backlog.open_batch(Progress::at(watermark)).add(key, task);
        }

        self.copy_marks.retain(|(position, _)| *position != watermark);
        self.copy_marks.push_back((watermark, next));
    }

    fn update_progress(&mut self) -> Progress {
        let progress = self.backlog.progress(self.coverage.watermark());
        while let Some(&(position, next)) = self.copy_marks.front()
            && position < progress.applied
        {
            self.checkpoint.copy_from = next;
            self.copy_marks.pop_front();
        }
        progress
    }

    /// Returns the checkpoint to save.
    pub(super) fn next_checkpoint(&mut self) -> &Checkpoint {
        let progress = self.update_progress();
        self.checkpoint.applied = progress.applied.max(self.healed_upto).0;
        self.checkpoint.resume = progress.resume.max(self.healed_upto).0;
        self.checkpoint.is_running = !self.has_finished();
        self.checkpoint.sequence += 1;
        &self.checkpoint
    }

    pub(super) fn status(&mut self, now: Duration) -> Status {
        let lag = self.source_origin.plus(now).since(self.update_progress().applied);
        let copy_from = self.checkpoint.copy_from;
        let has_open_gap = self.checkpoint.open_gap.is_some();

        // Right after the start the lag is small, even if no member has been read yet.
        let is_following = self.coverage.has_advanced() && now >= self.sends_from;
        let lag_max = if self.is_caught_up { BEHIND_LAG } else { CAUGHT_UP_LAG };
        self.is_caught_up = lag < lag_max && copy_from.is_none() && !has_open_gap && is_following;

        let backlog = self.backlog.len() as u64 + self.coverage.unread();
        Status { lag, backlog, copy_from, has_open_gap, is_caught_up: self.is_caught_up, totals: self.totals }
    }

    /// Makes the mirror take only the changes that the source has acknowledged by now.
    pub(super) fn stop(&mut self, now: Duration) {
        // The margin covers the difference between the members' clocks.
        self.stop_at = Some(self.source_origin.plus(now.max(self.sends_from) + Duration::from_millis(100)));
    }

    fn has_read_to_stop(&self) -> bool {
        self.stop_at.is_some_and(|at| self.coverage.watermark() >= at)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop_at.is_some()
    }

    /// Whether the target has all changes from before [`MirrorState::stop`], and nothing is in flight.
    pub(super) fn has_finished(&self) -> bool {
        self.has_read_to_stop() && self.backlog.len() == 0
    }
}
