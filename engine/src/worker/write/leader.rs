//! The leader's side of a write: orders a partition's writes and has them replicated.
//!
//! One replica leads a partition for a *term*, which is numbered by a *ballot*. A term begins with a *takeover*, in
//! which a majority of the replicas *promises* to refuse lower ballots (`Fenced`). That *deposes* the previous leader.
//!
//! The leader applies a write to the key's newest version, after a *lookup* on the other replicas if its own copy may
//! be outdated. It answers the *coordinator*, the node that the client talks to, when a majority holds the result, or
//! more if the level requires it. If nothing changed, a majority must still confirm the term, so a deposed leader never
//! gives a false answer. A write carries its coordinator's timeout; at that time the leader refuses it as `Busy`,
//! unless it was applied. A plain set or delete that waits for one copy (level one) is *unordered*: it needs no leader.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use memring_protocol::entry::Entry;
use memring_protocol::key::Partition;
use memring_protocol::message::{
    Message, ReadMode, ReadRequest, ReadResult, Refusal, Reply, Request, RequestId, WriteReply, WriteRequest,
};
use memring_protocol::version::{Ballot, EvictionMark, Slot};

use super::apply::{ApplyResult, LeaderLookup, apply_ordered, apply_unordered, confirm_again_later};
use super::flush_sync::FlushSyncQueue;
use super::replication::Replication;
use super::takeover::Takeover;
use crate::cluster::lookup::QuorumLookup;
use crate::cluster::mutation::is_unordered_at_one;
use crate::cluster::quorum::QuorumState;
use crate::effect::{Effect, LinkId};
use crate::now::Mono;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::{OpId, Ops};
use crate::worker::runtime::purpose::{Purpose, WriteAttempt};
use crate::worker::runtime::timers::Timer;

/// How long a write is tried before it is given up as in doubt.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_millis(3000);

/// A thread that is ordering this many writes refuses further writes from peers.
const WRITES_MAX: usize = 65_536;

/// How long to wait for another thread of this process that is taking the partition over.
const TAKEOVER_POLL: Duration = Duration::from_millis(2);

/// The delay before a lookup is retried that reached too few replicas.
const LOOKUP_RETRY_AFTER: Duration = Duration::from_millis(20);

/// How long a leader waits for the other replicas after a majority has answered without proving a version.
const LOOKUP_GRACE: Duration = Duration::from_millis(100);

/// The longest timeout that a coordinator can request, which bounds what a hostile peer can pile up. A large value that
/// makes progress extends it.
const WRITE_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// How often the leader notifies the coordinator that a large write is making progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(1000);

/// The coordinator of a write that this thread orders.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteOrigin {
    /// A write that this thread coordinates.
    Local(WriteAttempt),
    Remote(LinkId, RequestId),
}

/// What a write at the leader is waiting for.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "every write is replicated, and a box would cost each one an allocation")]
pub(crate) enum WritePhase {
    /// Waiting for the flush state of a majority of the partition's replicas.
    AwaitFlushState,
    /// Waiting until this node leads the partition.
    AwaitTerm,
    /// Waiting for the old value to be read from disk.
    AwaitDisk,
    /// Looking the key up on the other replicas: this term has not seen it yet, or this node may have evicted it.
    Lookup(Box<LeaderLookup>),
    Replicate(Replication),
}

/// A write that this thread orders as the partition's leader.
#[derive(Debug)]
pub(crate) struct LeaderWrite {
    pub(crate) origin: WriteOrigin,
    pub(crate) request: WriteRequest,
    pub(crate) phase: WritePhase,
    /// The result of the last quorum lookup.
    pub(crate) lookup: Option<Box<LeaderLookup>>,
    pub(crate) deadline: Mono,
    /// When part of this write's large value was last transferred.
    pub(crate) progress_at: Option<Mono>,
    /// When the coordinator was last notified of progress.
    pub(crate) notified_at: Mono,
}

#[derive(Debug)]
pub(crate) struct Leader {
    pub(super) writes: Ops<LeaderWrite>,
    pub(super) takeovers: BTreeMap<Partition, Takeover>,
    pub(super) flush_sync: FlushSyncQueue,
    /// Answers to writes that this thread coordinates itself.
    pub(super) local_replies: VecDeque<(WriteAttempt, WriteReply)>,
}

impl Leader {
    pub(super) fn new() -> Self {
        Self {
            writes: Ops::new(Timer::LeaderWrite),
            takeovers: BTreeMap::new(),
            flush_sync: FlushSyncQueue::default(),
            local_replies: VecDeque::new(),
        }
    }

    pub(crate) fn origin(&self, id: OpId) -> Option<WriteOrigin> {
        self.writes.get(id).map(|write| write.origin)
    }

    /// Orders a write, or redirects its coordinator to the leader.
    pub(crate) fn start(&mut self, ctx: &mut Context<'_>, origin: WriteOrigin, request: WriteRequest) {
        let partition = request.key.partition();
        let admitted = match (ctx.topology.layout(), ctx.topology.me()) {
            (Some(layout), Some(me)) if layout.replicas(partition).contains(&me) => Ok(()),
            (Some(_), Some(_)) => Err(Refusal::NotReplica),
            _ => Err(Refusal::Epoch(ctx.topology.epoch())),
        };
        let refusal = if !ctx.topology.agrees(request.epoch, partition) {
            Some(Refusal::Epoch(ctx.topology.epoch()))
        } else if let Err(refusal) = admitted {
            Some(refusal)
        } else if !ctx.shared.counts_in_quorum(ctx.topology, request.key.partition()) {
            Some(Refusal::Recovering)
        } else if matches!(origin, WriteOrigin::Remote(..)) && self.writes.len() >= WRITES_MAX {
            Some(Refusal::Busy)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            return self.answer(ctx, origin, WriteReply::Refused(refusal));
        }
        let timeout = Duration::from_millis(u64::from(request.timeout_ms)).min(WRITE_TIMEOUT_MAX);
        let deadline = ctx.mono().after(timeout);
        // Writes that wait for news of flushes came first, so they must be ordered first.
        if !self.flush_sync.is_empty() {
            self.resume_flush_synced(ctx);
        }
        let unordered = request.copies == 1 && is_unordered_at_one(&request.mutation);
        let (phase, notified_at) = (WritePhase::AwaitTerm, ctx.mono());
        let write = LeaderWrite { origin, request, phase, lookup: None, deadline, progress_at: None, notified_at };
        let id = self.writes.insert(write);
        if unordered {
            self.write_unordered(ctx, id)
        } else {
            self.advance(ctx, id)
        }
        // Most writes are being replicated by now, and have a timer for that.
        if self.writes.has_no_timer(id) {
            self.writes.set_timer(deadline, id, ctx);
        }
    }

    /// Tries to apply a write, and moves it to the phase that it needs next.
    pub(crate) fn advance(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get(id) else { return };
        let partition = write.request.key.partition();
        // The copy must be complete, and this node must know of recent `flush_all`s, or it would build on flushed data.
        if !ctx.shared.counts_in_quorum(ctx.topology, partition) {
            return self.refuse(ctx, id, Refusal::Recovering);
        }
        if !ctx.shared.is_flush_synced(ctx.mono(), ctx.topology, partition) {
            return self.await_flush_state(ctx, partition, id);
        }
        // If the term turns out to be over, try once more: another thread of this node may have begun a new one.
        for _ in 0..2 {
            let Some(term) = ctx.shared.roles.term(partition) else { break };
            let Some(write) = self.writes.get(id) else { return };
            // The coordinator allows ballots in `(above, upto]`. A lost attempt may still arrive in a term up to
            // `above`, so this retry needs a later term.
            if term.ballot <= write.request.above {
                break;
            }
            if term.ballot > write.request.upto {
                return self.refuse(ctx, id, Refusal::Fenced(term.ballot));
            }
            match apply_ordered(ctx, write, term) {
                ApplyResult::Deposed => ctx.shared.roles.end_term(partition, term.ballot),
                ApplyResult::OnDisk => return self.on_value_on_disk(ctx, id, term),
                ApplyResult::NeedsLookup => return self.start_lookup(ctx, id, term.ballot),
                ApplyResult::Changed(outcome, entry) => {
                    return self.replicate_change(ctx, id, term.ballot, outcome, entry);
                }
                ApplyResult::Unchanged(outcome, newest) => return self.confirm(ctx, id, term.ballot, outcome, newest),
                ApplyResult::Undecided(outcome) => {
                    confirm_again_later(ctx, write, term.ballot);
                    return self.confirm(ctx, id, term.ballot, outcome, None);
                }
                ApplyResult::Absent(outcome) => return self.conclude(ctx, id, WriteReply::Done(outcome)),
            }
        }
        self.redirect_or_take_over(ctx, id);
    }

    pub(crate) fn refuse(&mut self, ctx: &mut Context<'_>, id: OpId, refusal: Refusal) {
        self.conclude(ctx, id, WriteReply::Refused(refusal));
    }

    fn conclude(&mut self, ctx: &mut Context<'_>, id: OpId, reply: WriteReply) {
        if let Some(write) = self.writes.close(id, ctx) {
            self.answer(ctx, write.origin, reply);
        }
    }

    /// Handles a write for a partition that this node does not lead. Redirects it to the `holder` of the highest known
    /// ballot, or takes over if that node is unusable or the coordinator requests a `takeover`.
    fn redirect_or_take_over(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let partition = write.request.key.partition();
        write.phase = WritePhase::AwaitTerm;
        let replicas = ctx.topology.layout().map_or(&[][..], |layout| layout.replicas(partition));
        let holder = ctx.shared.store.promised(partition).holder();
        let other = holder.filter(|slot| {
            Some(*slot) != ctx.topology.me() && replicas.contains(slot) && ctx.shared.is_usable(ctx.topology, *slot)
        });
        match other {
            Some(slot) if !write.request.takeover => {
                let origin = write.origin;
                self.writes.discard(id, ctx);
                self.answer(ctx, origin, WriteReply::Redirect(slot));
            }
            _ => {
                // Obey the request only once: if another node takes over later, redirect there instead of competing.
                write.request.takeover = false;
                let deadline = write.deadline;
                let (above, upto) = (write.request.above, write.request.upto);
                // Set first: a takeover that fails at once sets an earlier timer.
                self.writes.set_timer(deadline, id, ctx);
                if !self.take_over(ctx, partition, id, above, upto) {
                    self.writes.set_timer(ctx.mono().after(TAKEOVER_POLL).min(deadline), id, ctx);
                }
            }
        }
    }

    /// Applies a set or delete at level one, which needs no term.
    fn write_unordered(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get(id) else { return };
        let (origin, partition) = (write.origin, write.request.key.partition());
        let Some(layout) = ctx.topology.layout() else { return self.refuse(ctx, id, Refusal::NotReplica) };
        // With a single replica, writes at quorum come here too. So a lookup must know when one is in flight.
        let is_only_copy = layout.replicas(partition).len() == 1;
        if is_only_copy {
            ctx.shared.roles.begin_change(partition);
        }
        let (outcome, entry) = apply_unordered(ctx, &write.request);
        // Level one answers before replicating, unless the partition is moving away from its only replica, or has just
        // done so. Then the new replica must hold the write first.
        let answers_now =
            !is_only_copy || (layout.next_replicas(partition).is_none() && ctx.shared.is_current(ctx.topology));
        if answers_now || entry.is_none() {
            if is_only_copy {
                ctx.shared.roles.end_change(partition);
            }
            self.answer(ctx, origin, WriteReply::Done(outcome.clone()));
        }
        match entry {
            Some(entry) => self.replicate_unordered(ctx, id, outcome, entry, answers_now),
            None => self.writes.discard(id, ctx),
        }
    }

    /// Looks the key up on a majority of the replicas. Each of them promises this ballot first. Without that promise, a
    /// delayed write of an earlier term could be acknowledged after the lookup.
    fn start_lookup(&mut self, ctx: &mut Context<'_>, id: OpId, ballot: Ballot) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let (Some(layout), Some(me)) = (ctx.topology.layout(), ctx.topology.me()) else { return };
        let key = write.request.key.clone();
        let changes_ended = ctx.shared.roles.changes_ended(key.partition());
        let look = QuorumLookup::new(layout.replicas(key.partition()), me);
        let epoch = ctx.topology.epoch();
        write.phase = WritePhase::Lookup(Box::new(LeaderLookup { ballot, epoch, look, changes_ended }));
        for slot in layout.replicas(key.partition()).iter().copied().filter(|slot| *slot != me) {
            let request = Request::Read(ReadRequest {
                epoch,
                mode: ReadMode::Lookup(ballot),
                is_access: false,
                keys: vec![key.clone()],
            });
            let is_sent =
                ctx.shared.can_answer(ctx.topology, slot) && ctx.call(slot, Purpose::Lookup(id, ballot), request);
            if !is_sent {
                self.on_lookup_reply(ctx, id, ballot, slot, None);
            }
        }
        self.check_lookup(ctx, id, false);
    }

    /// Records the entry that a replica holds. `reply` is `None` if it was lost. Only lookups of this term count,
    /// because another leader may since have overwritten what a replica held in an earlier term.
    pub(crate) fn on_lookup_reply(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        ballot: Ballot,
        from: Slot,
        reply: Option<Reply>,
    ) {
        let now = ctx.cluster_time();
        let Some(write) = self.writes.get_mut(id) else { return };
        let partition = write.request.key.partition();
        let look = match &mut write.phase {
            WritePhase::Lookup(lookup) if lookup.ballot == ballot => &mut lookup.look,
            _ => return,
        };
        let result = match reply {
            Some(Reply::Read(results)) => results.into_iter().next(),
            _ => None,
        };
        match result {
            Some(ReadResult::Absent) => look.on_absent(from, EvictionMark::NONE),
            Some(ReadResult::MaybeEvicted(mark))
                if mark.ballot == Ballot::NONE && ctx.shared.store.is_flushed(now, &write.request.key, mark.stamp) =>
            {
                // The mark covers only versions that this node knows to be flushed too.
                look.on_absent(from, EvictionMark::NONE);
            }
            Some(ReadResult::MaybeEvicted(mark)) => look.on_absent(from, mark),
            Some(ReadResult::Found(Entry { version, .. }, _) | ReadResult::Witness(version))
                if ctx.shared.store.is_flushed(now, &write.request.key, version.stamp) =>
            {
                // That replica does not know of a flush yet.
                look.on_absent(from, EvictionMark::NONE);
            }
            Some(ReadResult::Found(entry, _)) => look.on_found(from, entry),
            Some(ReadResult::Witness(version)) => look.on_witness(from, version),
            Some(ReadResult::Refused(Refusal::Fenced(later))) if later > ballot => {
                // This term is over, so the leader of the later term must order the write.
                ctx.shared.store.raise_promised(partition, later);
                write.phase = WritePhase::AwaitTerm;
                return self.advance(ctx, id);
            }
            Some(ReadResult::Digest(_) | ReadResult::Refused(_) | ReadResult::Later) | None => look.on_failure(from),
        }
        self.check_lookup(ctx, id, false);
    }

    /// Ends a lookup that a majority has answered, unless more answers within [`LOOKUP_GRACE`] could prove a version.
    fn check_lookup(&mut self, ctx: &mut Context<'_>, id: OpId, grace_is_over: bool) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let WritePhase::Lookup(lookup) = &write.phase else { return };
        match lookup.look.verdict() {
            QuorumState::Pending => {}
            QuorumState::Reached if !grace_is_over && lookup.can_learn_more(ctx, &write.request.key) => {
                let at = ctx.mono().after(LOOKUP_GRACE).min(write.deadline);
                self.writes.set_timer(at, id, ctx);
            }
            QuorumState::Reached => {
                if let WritePhase::Lookup(lookup) = std::mem::replace(&mut write.phase, WritePhase::AwaitTerm) {
                    write.lookup = Some(lookup);
                }
                self.advance(ctx, id);
            }
            QuorumState::Impossible => {
                // Nothing has changed yet. A replica may be back in a moment.
                write.phase = WritePhase::AwaitTerm;
                let retry_at = ctx.mono().after(LOOKUP_RETRY_AFTER).min(write.deadline);
                self.writes.set_timer(retry_at, id, ctx);
            }
        }
    }

    pub(crate) fn on_timer(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let overdue = ctx.mono() >= write.deadline;
        let (origin, partition) = (write.origin, write.request.key.partition());
        match &mut write.phase {
            WritePhase::AwaitFlushState | WritePhase::AwaitTerm | WritePhase::AwaitDisk | WritePhase::Lookup(_)
                if overdue =>
            {
                self.writes.discard(id, ctx);
                self.answer(ctx, origin, WriteReply::Refused(Refusal::Busy));
            }
            WritePhase::AwaitFlushState => self.on_flush_sync_timer(ctx, partition, id),
            WritePhase::AwaitTerm => self.advance(ctx, id),
            WritePhase::AwaitDisk => {}
            WritePhase::Lookup(lookup) => {
                // A write drops a key whose version is not proven, so a replica that is only busy gets more time.
                let now = ctx.mono();
                let has_time = now.after(2 * LOOKUP_GRACE) < write.deadline;
                let is_busy = lookup.look.unanswered().any(|slot| ctx.calls.peers.is_busy(now, slot));
                self.check_lookup(ctx, id, !(has_time && is_busy));
            }
            WritePhase::Replicate(_) => self.on_replication_timer(ctx, id, overdue),
        }
    }

    pub(crate) fn answer(&mut self, ctx: &mut Context<'_>, origin: WriteOrigin, reply: WriteReply) {
        match origin {
            WriteOrigin::Local(attempt) => self.local_replies.push_back((attempt, reply)),
            WriteOrigin::Remote(link, id) => {
                ctx.effects.push(Effect::Answer(link, Message::Reply(id, Reply::Write(reply))));
            }
        }
    }

    /// Extends the deadline of a large transfer. Returns the coordinator, and whether to notify it now.
    pub(crate) fn on_progress(&mut self, ctx: &mut Context<'_>, id: OpId) -> Option<(WriteOrigin, bool)> {
        let write = self.writes.get_mut(id)?;
        let now = ctx.mono();
        write.progress_at = Some(now);
        write.deadline = write.deadline.max(now.after(WRITE_TIMEOUT));
        let must_notify = now.since(write.notified_at) >= PROGRESS_INTERVAL;
        if must_notify {
            write.notified_at = now;
        }
        let (origin, deadline) = (write.origin, write.deadline);
        if matches!(write.phase, WritePhase::Lookup(_)) {
            self.writes.set_timer(deadline, id, ctx);
        }
        Some((origin, must_notify))
    }
}
