//! Decides up to which position the mirror has seen every acknowledged change, and when it has missed some.
//!
//! At least `copies` members log each acknowledged write. A member *covers* a position if the mirror has read its log
//! there, or knows that it took no writes then. So the *watermark* may pass a position that fewer than `copies` members
//! leave uncovered. If `copies` members have *lost* it, which means that they will never cover it, there is a *gap*.
//! Between these two cases the watermark waits. Members of one failure domain count as one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use memring_client::feed::{Epoch, Member, Members, Page, Position};

/// How far apart two replicas may log one acknowledged write: its timeout, and the difference between their clocks.
const WRITE_SPREAD: Duration = Duration::from_secs(4);

/// Far more than the cluster's time differs between members.
const CLOCK_SKEW: Duration = Duration::from_millis(250);

/// A member that the others have reported as down for this long has lost its log. Until then it may only be paused.
pub const LOST_AFTER: Duration = Duration::from_secs(30);

/// How long a member is kept after it has left. Another node may learn of that later, and list a later time.
const FORMER_KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// It takes this many ring configs for a former member to join and leave again.
const RETURN_EPOCHS: u64 = 3;

/// If the mirror has no news of a stopped member for longer, a process may have started, served and crashed unseen.
const UNOBSERVED_MAX: Duration = Duration::from_secs(5);

/// A new member's log begins within this time after the others have dated its join.
const LOG_BEGINS_WITHIN: Duration = Duration::from_secs(1);

/// After a write at a lower consistency level, further ones are expected for this long.
const LOWER_LEVEL_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Coverage {
    watermark: Position,
    /// Where the logs of the first members are read from.
    first_cursor: Position,
    /// The latest end of any log.
    now: Position,
    /// `now` after the last round, up to which the ring had the members of that round.
    last_round: Position,
    epoch: Epoch,
    members: BTreeMap<String, MemberLog>,
    copies: usize,
    /// What `copies` was for the last process. The ring may have grown since.
    earlier_copies: Option<usize>,
    /// `copies` may rise once the watermark has passed this position.
    copies_until: Position,
    /// A member that was given up has returned, and has dropped changes meanwhile.
    has_late_loss: bool,
    /// Whether the mirror begins without a past, so that members that are down now have lost nothing.
    is_first_start: bool,
}

/// What to request from one member.
#[derive(Clone, Debug)]
pub(crate) struct Poll {
    pub(crate) name: String,
    pub(crate) address: Option<SocketAddr>,
    /// Whether it is the only member, which may not know how others reach it.
    pub(crate) is_alone: bool,
    pub(crate) after: Position,
    pub(crate) epoch: Epoch,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The mirror has not read its log yet.
    Unread,
    /// It has joined, and takes no writes before its log begins.
    Joined,
    Running,
    /// It has sent its last page, or its loss was a gap already. It takes no writes while it is down.
    Stopped,
}

/// The positions after `from`, up to `to`.
struct Span {
    from: Position,
    to: Position,
}

struct MemberLog {
    member: Member,
    phase: Phase,
    cursor: Position,
    covered: Vec<Span>,
    covered_upto: Position,
    /// What it does not cover up to here is lost.
    lost_upto: Position,
    down_since: Option<Position>,
    /// The epoch of its last list of members. Each member's list counts, because their histories differ.
    listed_epoch: Epoch,
    unread: u64,
}

impl Coverage {
    pub(crate) fn new(watermark: Position, first_cursor: Position) -> Self {
        Self {
            watermark,
            first_cursor,
            now: watermark,
            last_round: watermark,
            epoch: Epoch(0),
            members: BTreeMap::new(),
            copies: usize::MAX,
            earlier_copies: None,
            copies_until: watermark,
            has_late_loss: false,
            is_first_start: false,
        }
    }

    pub(crate) fn with_earlier_copies(self, earlier_copies: Option<usize>) -> Self {
        Self { earlier_copies, ..self }
    }

    pub(crate) fn first_start(now: Position) -> Self {
        Self { is_first_start: true, ..Self::new(now, now) }
    }

    pub(crate) fn watermark(&self) -> Position {
        self.watermark
    }

    /// The fewest members that log an acknowledged write, once a page has said so.
    pub(crate) fn copies(&self) -> Option<usize> {
        (self.copies != usize::MAX).then_some(self.copies)
    }

    /// The most changes that wait in the log of one member that is up.
    pub(crate) fn unread(&self) -> u64 {
        self.members.values().filter(|log| log.member.is_up).map(|log| log.unread).max().unwrap_or(0)
    }

    pub(crate) fn polls(&self) -> Vec<Poll> {
        let is_alone = self.member_count() == 1;
        let poll = |log: &MemberLog| Poll {
            name: log.member.name.clone(),
            address: log.member.client,
            is_alone,
            after: log.next_after(self.watermark),
            epoch: log.listed_epoch,
        };
        self.unfinished().map(poll).filter(|poll| is_alone || poll.address.is_some()).collect()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.unfinished().count()
    }

    fn unfinished(&self) -> impl Iterator<Item = &MemberLog> {
        self.members.values().filter(|log| !log.is_finished(self.watermark))
    }

    /// Takes the members that a node has listed at `now`.
    pub(crate) fn on_members(&mut self, now: Position, members: &Members) {
        self.now = self.now.max(now);
        if members.epoch < self.epoch {
            return;
        }

        for member in &members.list {
            self.on_member(member, members);
        }
        self.epoch = members.epoch;
        self.is_first_start = false;

        // A minority that is cut off takes all others for down, although they serve.
        let present = members.list.iter().filter(|member| member.left.is_none());
        let is_credible = 2 * present.clone().filter(|member| member.is_up).count() >= present.count();
        let listed: BTreeSet<&String> = members.list.iter().map(|member| &member.name).collect();

        for (name, log) in &mut self.members {
            if !listed.contains(name) {
                log.member.left.get_or_insert(members.since);
                log.member.is_up = false;
            }

            if log.member.is_up {
                log.down_since = None;
            } else if is_credible {
                log.on_down(now);
            }
        }
    }

    fn on_member(&mut self, member: &Member, list: &Members) {
        let Self { watermark, last_round, .. } = *self;
        let is_first_list = self.epoch == Epoch(0);
        let new_epochs = if is_first_list { 0 } else { list.epoch.0 - self.epoch.0 };

        let is_new = !self.members.contains_key(&member.name);
        let log = self.members.entry(member.name.clone()).or_insert_with(|| MemberLog::new(member, watermark));
        if is_first_list {
            log.cursor = self.first_cursor;
        }

        // The ring of the last round was without it, so it took no writes until then.
        let absent_from = if is_new { (new_epochs > 0).then_some(watermark) } else { log.member.left };
        let has_returned = member.left.is_none_or(|left| left > last_round && new_epochs >= RETURN_EPOCHS);
        if let Some(from) = absent_from.filter(|_| has_returned) {
            log.cover(from, last_round);
            log.phase = Phase::Joined;
            log.member.left = None;
            log.down_since = None;
        }

        // Nodes date a departure differently, and the first report counts. A former member is read at its last address.
        let left = member.left.map(|left| log.member.left.unwrap_or(left.max(last_round)));
        let client = member.client.or(log.member.client);
        // A new member does not know when it has joined.
        let joined = member.joined.or(log.member.joined);
        log.member = Member { joined, left, client, ..member.clone() };

        if let Some(joined) = member.joined {
            log.on_absence(list.since, joined);
        }
        if log.phase == Phase::Unread && member.joined.is_some_and(|joined| joined > watermark) {
            log.phase = Phase::Joined;
        } else if self.is_first_start && !member.is_up {
            log.phase = Phase::Stopped;
        }
    }

    /// Takes a member's answer to a request for the changes after a position.
    pub(crate) fn on_page(&mut self, after: Position, page: &Page) {
        self.now = self.now.max(page.now);
        self.note_copies(page.copies);
        let Some(log) = self.members.get_mut(&page.node) else { return };

        // The poll was sent before the mirror went back to an earlier position.
        if after > log.next_after(self.watermark) {
            return;
        }

        let mut from = after.max(page.since);
        if page.has_overflowed && page.since > after {
            // Another replica may have logged a dropped write a little later.
            from = from.plus(WRITE_SPREAD).min(page.upto);
            self.has_late_loss |= log.phase == Phase::Stopped && self.copies == 1;
        } else if log.was_idle_until(page.since) {
            log.extend_cover(page.since);
        }

        log.cover(from, page.upto);
        log.lost_upto = log.lost_upto.max(from);
        log.cursor = log.cursor.max(page.upto);
        log.phase = if page.is_last { Phase::Stopped } else { Phase::Running };
        log.down_since = None;
        log.unread = page.unread;
        if let Some(members) = &page.members {
            log.listed_epoch = members.epoch;
        }
    }

    /// Notes that a member has no feed. The other replicas do not log the writes that it leads.
    pub(crate) fn on_member_without_feed(&mut self) {
        self.note_copies(1);
    }

    fn note_copies(&mut self, copies: usize) {
        if let Some(earlier) = self.earlier_copies.take() {
            self.copies = earlier.max(1);
            self.copies_until = self.now;
        }

        if copies <= self.copies || self.watermark > self.copies_until {
            self.copies = copies.max(1);
            self.copies_until = self.now.plus(LOWER_LEVEL_FOR);
        }
    }

    /// Moves the watermark as far as possible. Returns whether it has passed a gap.
    pub(crate) fn advance(&mut self) -> bool {
        let mut has_gap = std::mem::take(&mut self.has_late_loss);

        // Nothing is known before the first page.
        while self.copies != usize::MAX {
            let at = self.watermark;
            let is_lost = self.domains(|log| !log.covers(at) && at < log.lost_upto) >= self.copies;
            if !is_lost && self.domains(|log| !log.covers(at)) >= self.copies {
                break;
            }

            let Some(next) = self.members.values().filter_map(|log| log.next_boundary(at)).min() else { break };
            self.watermark = next;
            has_gap |= is_lost;
        }

        let Self { watermark, now, .. } = *self;
        self.last_round = now;
        self.members.retain(|_, log| !log.is_finished(watermark.minus(FORMER_KEPT_FOR)));

        for log in self.members.values_mut() {
            log.covered.retain(|span| span.to > watermark);

            // One crash is one gap, however long the member stays away.
            if has_gap && log.is_given_up(now) {
                log.phase = Phase::Stopped;
                log.cover(watermark, now);
            }
        }
        has_gap
    }

    /// Skips all that the members have logged so far, because a flush replaces it.
    pub(crate) fn skip_to_present(&mut self) {
        self.watermark = self.watermark.max(self.now);
        self.first_cursor = self.watermark;
        for log in self.members.values_mut() {
            log.cursor = log.cursor.max(self.now.minus(CLOCK_SKEW));
        }
    }

    fn domains(&self, is_counted: impl Fn(&MemberLog) -> bool) -> usize {
        let counted = self.members.values().filter(|log| is_counted(log));
        counted.map(|log| &log.member.domain).collect::<BTreeSet<_>>().len()
    }
}

impl MemberLog {
    fn new(member: &Member, watermark: Position) -> Self {
        Self {
            member: member.clone(),
            phase: Phase::Unread,
            cursor: watermark,
            covered: Vec::new(),
            covered_upto: watermark,
            lost_upto: watermark,
            down_since: None,
            listed_epoch: Epoch(0),
            unread: 0,
        }
    }

    /// Whether it has left, and all of its time as a member is behind the watermark.
    fn is_finished(&self, watermark: Position) -> bool {
        self.member.left.is_some_and(|left| left <= watermark)
    }

    /// Whether it has taken no writes between what it covers and the start of its present log.
    fn was_idle_until(&self, log_start: Position) -> bool {
        match self.phase {
            Phase::Joined | Phase::Stopped => true,
            // The last process may have ended between this member's join and the start of its first log.
            Phase::Unread => self.member.joined.is_some_and(|joined| log_start.since(joined) < LOG_BEGINS_WITHIN),
            Phase::Running => false,
        }
    }

    fn next_after(&self, watermark: Position) -> Position {
        // Other members have reported what is far behind the watermark, unless this one was given up.
        if self.phase == Phase::Stopped { self.cursor } else { self.cursor.max(watermark.minus(WRITE_SPREAD)) }
    }

    /// Whether it covers the position that follows `at`.
    fn covers(&self, at: Position) -> bool {
        self.is_finished(at) || self.covered.iter().any(|span| span.from <= at && at < span.to)
    }

    /// The next position at which its coverage or its loss begins or ends.
    fn next_boundary(&self, at: Position) -> Option<Position> {
        let ends = self.covered.iter().flat_map(|span| [span.from, span.to]);
        ends.chain([self.lost_upto]).chain(self.member.left).filter(|boundary| *boundary > at).min()
    }

    fn cover(&mut self, from: Position, to: Position) {
        self.covered_upto = self.covered_upto.max(to);
        self.add_span(from, to);
    }

    /// Covers a time before it joined. A node that has only just started knows just the end of that time, which must
    /// not hide the rest from [`MemberLog::extend_cover`].
    fn on_absence(&mut self, from: Position, to: Position) {
        if from <= self.covered_upto { self.cover(from, to) } else { self.add_span(from, to) }
    }

    fn add_span(&mut self, from: Position, to: Position) {
        match self.covered.iter_mut().find(|span| span.from <= from && from <= span.to) {
            Some(span) => span.to = span.to.max(to),
            None if from < to => self.covered.push(Span { from, to }),
            None => {}
        }
    }

    /// Covers a time in which the member took no writes, if the mirror has watched closely enough to know that.
    fn extend_cover(&mut self, to: Position) {
        if to.since(self.covered_upto) < UNOBSERVED_MAX {
            self.cover(self.covered_upto, to);
        }
    }

    fn on_down(&mut self, now: Position) {
        self.down_since.get_or_insert(now);
        if self.phase == Phase::Stopped {
            self.extend_cover(now);
        }
        if self.is_given_up(now) {
            self.lost_upto = self.lost_upto.max(now);
        }
    }

    fn is_given_up(&self, now: Position) -> bool {
        self.down_since.is_some_and(|since| now.since(since) >= LOST_AFTER)
    }
}
