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

/// A member that the others have reported as down for this long has lost its log.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// If the mirror has no news of a stopped member for longer, a process may have started, served and crashed unseen.
const UNOBSERVED_MAX: Duration = Duration::from_secs(5);

/// After a write at a lower level, further ones are expected for this long.
const LOWER_LEVEL_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Coverage {
    watermark: Position,
    first_watermark: Position,
    /// The latest end of any log.
    now: Position,
    epoch: Epoch,
    members: BTreeMap<String, MemberLog>,
    /// The members that have left and were read to their end, in this epoch. A node that learns of the departure later
    /// lists a later time and no address, which would look like a gap.
    finished: BTreeSet<String>,
    copies: usize,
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
    /// `None` for any address of the cluster. A node that is alone may not know how others reach it.
    pub(crate) address: Option<SocketAddr>,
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
    pub(crate) fn new(watermark: Position) -> Self {
        Self {
            watermark,
            first_watermark: watermark,
            now: watermark,
            epoch: Epoch(0),
            members: BTreeMap::new(),
            finished: BTreeSet::new(),
            copies: usize::MAX,
            copies_until: watermark,
            has_late_loss: false,
            is_first_start: false,
        }
    }

    pub(crate) fn first_start(now: Position) -> Self {
        Self { is_first_start: true, ..Self::new(now) }
    }

    pub(crate) fn watermark(&self) -> Position {
        self.watermark
    }

    /// Whether enough members have been read to move the watermark.
    pub(crate) fn has_advanced(&self) -> bool {
        self.watermark > self.first_watermark
    }

    /// The most changes that wait in the log of one member that is up.
    pub(crate) fn unread(&self) -> u64 {
        self.members.values().filter(|log| log.member.is_up).map(|log| log.unread).max().unwrap_or(0)
    }

    pub(crate) fn polls(&self) -> Vec<Poll> {
        let is_alone = self.members.len() == 1;
        let poll = |log: &MemberLog| {
            // Other members have reported what is far behind the watermark, unless this one was given up.
            let needed = if log.phase == Phase::Stopped { log.cursor } else { self.watermark.minus(WRITE_SPREAD) };
            let address = if is_alone { None } else { Some(log.member.client?) };
            Some(Poll {
                name: log.member.name.clone(),
                address,
                after: log.cursor.max(needed),
                epoch: log.listed_epoch,
            })
        };
        self.members.values().filter_map(poll).collect()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Takes the members that a node has listed at `now`.
    pub(crate) fn on_members(&mut self, now: Position, members: &Members) {
        self.now = self.now.max(now);
        if members.epoch < self.epoch {
            return;
        }

        let has_grown = self.epoch != Epoch(0) && members.epoch > self.epoch;
        if has_grown {
            self.finished.clear();
        }

        self.epoch = members.epoch;
        for member in &members.list {
            if member.left.is_none() || !self.finished.contains(&member.name) {
                self.on_member(member, members.since, has_grown);
            }
        }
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

    fn on_member(&mut self, member: &Member, known_since: Position, has_grown: bool) {
        let was_member = self.members.get(&member.name).is_some_and(|log| log.member.left.is_none());
        let log = self.members.entry(member.name.clone()).or_insert_with(|| MemberLog::new(member, self.watermark));

        // A member that has left is still read at its last address.
        log.member = Member { client: member.client.or(log.member.client), ..member.clone() };
        if let Some(joined) = member.joined {
            log.cover(known_since, joined);
        }

        let has_joined = member.joined.is_some_and(|joined| joined > self.watermark) || (has_grown && !was_member);
        if has_joined && log.phase == Phase::Unread {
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

        let mut from = after.max(page.since);
        if page.has_overflowed && page.since > after {
            // Another replica may have logged a dropped write a little later.
            from = from.plus(WRITE_SPREAD).min(page.upto);
            self.has_late_loss |= log.phase == Phase::Stopped && self.copies == 1;
        } else if matches!(log.phase, Phase::Joined | Phase::Stopped) {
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
        self.members.retain(|name, log| {
            let is_finished = log.member.left.is_some_and(|left| left <= watermark);
            if is_finished {
                self.finished.insert(name.clone());
            }
            !is_finished
        });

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

    /// Whether it covers the position that follows `at`.
    fn covers(&self, at: Position) -> bool {
        self.member.left.is_some_and(|left| left <= at)
            || self.covered.iter().any(|span| span.from <= at && at < span.to)
    }

    /// The next position at which its coverage or its loss begins or ends.
    fn next_boundary(&self, at: Position) -> Option<Position> {
        let ends = self.covered.iter().flat_map(|span| [span.from, span.to]);
        ends.chain([self.lost_upto]).chain(self.member.left).filter(|boundary| *boundary > at).min()
    }

    fn cover(&mut self, from: Position, to: Position) {
        self.covered_upto = self.covered_upto.max(to);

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
