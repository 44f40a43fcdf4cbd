//! Replicates a write from the leader to the other replicas, and counts their acknowledgements.
//!
//! The message carries the [`Ballot`] of the leader's term as its *fence*. A replica that knows a higher ballot answers
//! `Fenced`, so a replaced leader cannot reach a quorum. For a replica that does not acknowledge, the leader keeps a
//! [`Hint`](memring_cluster::hints::Hint).
//!
//! While a partition moves to other replicas, the write needs a quorum of both the old and the new set. The ring is
//! checked after the entry was stored. If it is unchanged, a replica that joins later will copy the entry. Otherwise
//! one may have copied the partition too early, so the write is resent with the new ring.

use std::time::Duration;

use memring_cluster::now::Mono;
use memring_cluster::quorum::{Quorum, QuorumState, Slots};
use memring_messages::{Lineage, Mutations, PartialEntry, Replicate, Reply, Request, WriteRequest};
use memring_protocol::entry::Entry;
use memring_protocol::key::{Key, Partition};
use memring_protocol::level::majority;
use memring_protocol::limits::UNFRAGMENTED_BYTES_MAX;
use memring_protocol::message::{Acknowledgement, ControlReply, MutationOutcome, Refusal, Resend, WriteReply};
use memring_protocol::version::{Ballot, Slot, Version};

use super::apply::{ChangedEntry, UnchangedEntry};
use super::feed::Applied;
use super::leader::{Leader, WritePhase, recent_lineage};
use super::omission::{OmissionPlan, trim_results};
use super::operation::may_retry;
use super::outcome::Outcome;
use crate::effect::{Effect, PartialSend, Receivers};
use crate::state::Topology;
use crate::worker::runtime::calls::write_bytes;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// A replica that has not acknowledged a write after this time gets a hint, whatever the client's answer was. A large
/// write gets none while it makes progress.
const HINT_AFTER: Duration = Duration::from_millis(1000);

/// How long to wait before sending again to replicas with another ring config.
const RESEND_AFTER: Duration = Duration::from_millis(15);

/// How often an answered write is sent again before the remaining replicas get hints: for about [`HINT_AFTER`]. A hint
/// alone is worth little if this node is about to drop its copy.
const RESENDS_MAX: u8 = 60;

/// The mean size of kept values follows about this many writes.
const AVERAGED_WRITES: usize = 8;

/// What the other replicas get.
#[derive(Clone, Debug)]
enum Payload {
    /// The key's new entry.
    Changed(ChangedEntry),
    /// The key's new entry without its value, which is on disk.
    TouchOnDisk(Box<PartialEntry>),
    /// The write changed nothing. The replicas acknowledge the term, and restore their copies if there is an entry.
    Unchanged(Option<UnchangedEntry>),
}

/// A write that this node has applied, until each other replica holds it or has a hint.
#[derive(Clone, Debug)]
pub(crate) struct Replication {
    quorum: Quorum,
    /// `None` for a write at level one, which needs no leader.
    fence: Option<Ballot>,
    outcome: Outcome,
    payload: Payload,
    /// Whether the coordinator has its answer. Replication to the remaining replicas goes on after that.
    answered: bool,
    /// A replica has another ring config, or this node's has changed: send again when both have the same.
    outdated: bool,
    /// A replica has promised a later term and has no hint yet.
    fenced: bool,
    resends: u8,
    /// The coordinator, if it stores the entry itself (`short`). Its vote is assumed here, and checked by it.
    stored_by: Option<Slot>,
    /// The replicas that may have acknowledged with a witness record.
    witnesses: Slots,
}

impl Replication {
    fn new(quorum: Quorum, fence: Option<Ballot>, outcome: Outcome, payload: Payload) -> Self {
        Self {
            quorum,
            fence,
            outcome,
            payload,
            answered: false,
            outdated: false,
            fenced: false,
            resends: 0,
            stored_by: None,
            witnesses: Slots::new(),
        }
    }

    /// The version that the other replicas must hold.
    pub(super) fn version(&self) -> Option<Version> {
        match &self.payload {
            Payload::TouchOnDisk(partial) => Some(partial.version),
            _ => self.entry().map(|entry| entry.version),
        }
    }

    #[inline]
    fn entry(&self) -> Option<&Entry> {
        match &self.payload {
            Payload::Changed(ChangedEntry { entry, .. }) | Payload::Unchanged(Some(UnchangedEntry { entry, .. })) => {
                Some(entry)
            }
            Payload::TouchOnDisk(_) | Payload::Unchanged(None) => None,
        }
    }

    #[inline]
    fn lineage(&self) -> Option<Lineage> {
        if let Payload::Changed(changed) = &self.payload { changed.lineage } else { None }
    }

    /// The version whose value the entry contains, and which the other replicas probably hold.
    #[inline]
    fn base(&self) -> Option<Version> {
        match &self.payload {
            Payload::Changed(changed) => changed.base,
            Payload::Unchanged(Some(unchanged)) => Some(unchanged.base),
            Payload::TouchOnDisk(_) | Payload::Unchanged(None) => None,
        }
    }

    #[inline]
    fn build_replicate(&self, ctx: &Context<'_>, request: &WriteRequest) -> Replicate {
        // Only a client's request restores copies that were evicted.
        let resend = match &self.payload {
            Payload::Unchanged(Some(unchanged)) if !request.source.is_background() => {
                Some(Resend::Restore(unchanged.newest_at))
            }
            _ => None,
        };

        // A read repair may overtake the first message with its version, and then be the only one to arrive.
        let lineage = match &self.payload {
            Payload::Unchanged(Some(unchanged)) if request.mutations.is_confirm() => {
                recent_lineage(ctx, &request.key, unchanged.base.stamp)
            }
            _ => self.lineage(),
        };

        Replicate {
            epoch: ctx.topology.epoch(),
            fence: self.fence,
            key: request.key.clone(),
            entry: self.entry().cloned(),
            resend,
            logged_as: None,
            lineage,
        }
    }

    /// Logs the write in this node's feed, and has the receivers of `replicate` do the same.
    #[cold]
    fn log_in_feed(&self, ctx: &Context<'_>, request: &WriteRequest, replicate: &mut Replicate) {
        // The earlier attempt of a retry may have been logged by too few replicas.
        let has_changed = !matches!(self.payload, Payload::Unchanged(_)) || request.retry.is_some();
        let applied = Applied { request, outcome: &self.outcome, entry: self.entry(), has_changed };
        replicate.logged_as = applied.log(ctx);
    }

    /// Whether a replica's vote does not show that it has the value.
    fn may_lack_value(&self, slot: Slot) -> bool {
        self.stored_by == Some(slot) || self.witnesses.contains(&slot)
    }

    /// When to resend or to keep hints. A coordinator that waits needs its answer by `deadline`.
    #[inline]
    fn next_timer_at(&self, now: Mono, deadline: Mono) -> Mono {
        let wait = if self.outdated { RESEND_AFTER } else { HINT_AFTER };
        let at = now.after(wait);
        if self.answered { at } else { at.min(deadline) }
    }

    /// Records that the coordinator gets its answer, and ends the change that began when the write was applied.
    #[inline]
    fn mark_answered(&mut self, ctx: &Context<'_>, key: &Key) {
        debug_assert!(!self.answered, "a coordinator gets one answer, and a change ends once");

        self.answered = true;
        if self.version().is_some() {
            ctx.shared.roles.end_change(key);
        }
    }

    /// Returns the coordinator's answer once: as soon as the quorum is reached or impossible.
    #[inline]
    fn take_write_reply(&mut self, ctx: &Context<'_>, request: &WriteRequest) -> Option<Reply> {
        if self.answered {
            return None;
        }

        let partition = request.key.partition();
        match self.quorum.state() {
            QuorumState::Pending => None,
            QuorumState::Reached => {
                self.mark_answered(ctx, &request.key);
                if matches!(self.outcome, Outcome::One(MutationOutcome::Item(_)) | Outcome::Batch(_)) {
                    trim_results(ctx, request, &mut self.outcome);
                }
                Some(self.success_reply())
            }
            QuorumState::Impossible => {
                self.mark_answered(ctx, &request.key);
                self.keep_lineage(ctx, &request.key);
                self.step_down_without_majority(ctx, partition);

                let holder = ctx.shared.store.replication().promised(partition).holder();
                let new_leader = holder.filter(|slot| Some(*slot) != ctx.topology.me());
                Some(self.failure_reply(&request.mutations, new_leader).into())
            }
        }
    }

    /// Keeps the record by which the retry of this failed write finds its version.
    #[cold]
    fn keep_lineage(&self, ctx: &Context<'_>, key: &Key) {
        let lineage = match &self.payload {
            Payload::TouchOnDisk(partial) => partial.lineage,
            _ => self.lineage(),
        };

        if let Some((version, lineage)) = self.version().zip(lineage) {
            ctx.shared.lineage.keep_for_retry(key.digest().token(), version.stamp, lineage);
        }
    }

    /// Ends a term that an outage leaves without a majority. Later writes are then refused before they are applied.
    #[cold]
    fn step_down_without_majority(&self, ctx: &Context<'_>, partition: Partition) {
        if let Some(ballot) = self.fence
            && ctx.shared.peers.lacks_majority(ctx.topology, partition, &self.quorum.incomplete())
        {
            ctx.shared.roles.end_term(partition, ballot);
        }
    }

    #[inline]
    fn success_reply(&self) -> Reply {
        // The coordinator of a short write needs only the version.
        if self.stored_by.is_some()
            && let Some((version, lineage)) = self.version().zip(self.lineage())
        {
            return Reply::Ordered(version, lineage);
        }
        self.outcome.clone().into_reply()
    }

    /// Returns the reply to a write that cannot reach its quorum. If another node leads now, a write that changed
    /// nothing or is repeatable can be retried there.
    fn failure_reply(&self, mutations: &Mutations, new_leader: Option<Slot>) -> WriteReply {
        match new_leader {
            Some(slot) if matches!(self.payload, Payload::Unchanged(_)) => WriteReply::Redirect(slot),
            // The tombstone for a key that was not found is no effect of the command.
            Some(slot) if self.outcome == Outcome::One(MutationOutcome::NotFound) => WriteReply::Redirect(slot),
            Some(slot) if may_retry(mutations) => WriteReply::Deposed(slot),
            _ => in_doubt(&self.quorum),
        }
    }

    /// Whether all replicas have voted, and the timer has nothing left to do: no answer, hint or resend.
    #[inline]
    fn has_nothing_left(&self) -> bool {
        let needs_timer = !self.answered || self.fenced || self.outdated;
        self.quorum.has_all_votes() && (!needs_timer || self.quorum.is_held_by_all())
    }

    fn keep_missing_hints(&self, ctx: &Context<'_>, request: &WriteRequest) {
        let Some(version) = self.version() else { return };

        for slot in self.quorum.replicas() {
            // Lost replicas have a hint already. A second one would take disk space.
            let has_hint = !self.fenced && self.quorum.is_refused_by(slot);
            if !has_hint && !self.quorum.is_held_by(slot) {
                ctx.shared.repair.keep_hint(slot, &request.key, version);
            }
        }
    }
}

impl Leader {
    /// Sends the new entry of a write that was ordered in the term `ballot`.
    pub(super) fn replicate_change(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        ballot: Ballot,
        outcome: Outcome,
        entry: ChangedEntry,
    ) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let stored_by = self.writes.get(id).and_then(|write| accepted_offer(ctx, &write.request));

        let replication = Replication::new(quorum, Some(ballot), outcome, Payload::Changed(entry));
        self.send_replication(ctx, id, Replication { stored_by, ..replication });
    }

    /// Has the other replicas acknowledge the term of a write that changed nothing, and restores their copies.
    pub(super) fn replicate_unchanged(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        ballot: Ballot,
        outcome: Outcome,
        newest: Option<UnchangedEntry>,
    ) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let replication = Replication::new(quorum, Some(ballot), outcome, Payload::Unchanged(newest));
        self.send_replication(ctx, id, replication);
    }

    /// Sends a write at level one, which has no order. `answered`: the client has its answer already.
    pub(super) fn replicate_unordered(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        outcome: Outcome,
        entry: ChangedEntry,
        answered: bool,
    ) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let replication = Replication::new(quorum, None, outcome, Payload::Changed(entry));
        self.send_replication(ctx, id, Replication { answered, ..replication });
    }

    /// Sends a touch without its value, which is on disk.
    pub(super) fn replicate_touch(&mut self, ctx: &mut Context<'_>, id: OpId, partial: PartialEntry) {
        debug_assert!(partial.version.stamp > partial.base.stamp, "a touch gets a later stamp");

        let Some(quorum) = self.quorum(ctx, id) else { return };
        let fence = Some(partial.version.ballot);
        let payload = Payload::TouchOnDisk(Box::new(partial));
        let outcome = Outcome::One(MutationOutcome::Touched);
        let replication = Replication::new(quorum, fence, outcome, payload);
        self.send_replication(ctx, id, replication);
    }

    fn quorum(&self, ctx: &Context<'_>, id: OpId) -> Option<Quorum> {
        quorum_of(ctx.topology, &self.writes.get(id)?.request)
    }

    /// Sends the write to all other replicas in the current topology. This node may no longer be a replica.
    fn send_replication(&mut self, ctx: &mut Context<'_>, id: OpId, mut replication: Replication) {
        debug_assert!(
            replication.fence.zip(replication.version()).is_none_or(|(fence, version)| version.ballot == fence),
            "a leader sends only versions of its own term"
        );
        debug_assert!(replication.stored_by.is_none() || replication.resends == 0, "a resent write is not short");
        let Some(write) = self.writes.get_mut(id) else { return };

        // A short write needs a stable ring.
        replication.outdated = !ctx.shared.topologies.is_current(ctx.topology);
        if replication.outdated {
            replication.stored_by = None;
        }
        let Replication { outdated, stored_by, .. } = replication;

        // These votes need no message.
        if let Some(me) = ctx.topology.me() {
            replication.quorum.yes(me);
        }
        if let Some(coordinator) = stored_by {
            replication.quorum.yes(coordinator);
        }

        let mut replicas = replication.quorum.replicas();
        let may_omit_value = replication.base().is_some() || ctx.shared.keepers.has_spares();
        let touch = if let Payload::TouchOnDisk(partial) = &replication.payload { Some(partial.clone()) } else { None };
        let mut replicate = replication.build_replicate(ctx, &write.request);
        if ctx.shared.feed.is_on() {
            replication.log_in_feed(ctx, &write.request, &mut replicate);
        }
        let wake_at = replication.next_timer_at(ctx.mono(), write.deadline);

        // The phase is set before anything is sent, because a replica that cannot be called votes at once.
        write.phase = WritePhase::Replicate(replication);
        self.writes.set_timer(wake_at, id, ctx);

        if outdated {
            // The timer sends the write with the new ring.
            return;
        }
        if let Some(partial) = touch {
            return self.send_touch(ctx, id, &replicas, partial);
        }
        if may_omit_value {
            self.send_partial_entries(ctx, id, &mut replicas, &replicate);
        }
        self.send_replicate(ctx, id, &replicas, stored_by, replicate);
    }

    /// Sends all other replicas a partial entry for which this node has no complete one.
    #[cold]
    fn send_touch(&mut self, ctx: &mut Context<'_>, id: OpId, replicas: &[Slot], mut partial: Box<PartialEntry>) {
        partial.epoch = ctx.topology.epoch();

        for &slot in replicas.iter().filter(|slot| Some(**slot) != ctx.topology.me()) {
            let can_answer = ctx.shared.peers.can_answer(ctx.topology, slot);
            if can_answer && ctx.call(slot, Purpose::Partial(id), Request::Partial(partial.clone())) {
                ctx.counters.partial_entries.increment();
            } else {
                self.on_replicate_lost(ctx, id, slot);
            }
        }

        self.check_quorum(ctx, id);
    }

    /// Sends partial entries to those of `replicas` that probably need no more, and removes them from that list.
    #[inline(never)]
    fn send_partial_entries(&mut self, ctx: &mut Context<'_>, id: OpId, replicas: &mut Slots, replicate: &Replicate) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        let Some(entry) = &replicate.entry else { return };

        if replication.base().is_some() {
            self.kept_value_bytes =
                (self.kept_value_bytes * (AVERAGED_WRITES - 1) + entry.value_len()) / AVERAGED_WRITES;
        }

        // Replicas log only complete entries in their feeds.
        if replicate.logged_as.is_some() {
            return;
        }

        let copies = if replication.answered { 1 } else { replication.quorum.needed() };
        let plan = OmissionPlan::of(ctx, &write.request, &replication.outcome, entry, replication.base(), copies);
        let Some(plan) = plan else { return };

        // The value stays in memory until the acknowledgement, so it counts towards the replica's lag. It takes no space
        // among the link's long messages.
        let bytes = write_bytes(entry.value_len().min(UNFRAGMENTED_BYTES_MAX));

        replicas.retain(|&mut slot| {
            let is_receiver = !replication.quorum.is_held_by(slot) && ctx.accepts_writes(slot);
            let Some(omission) = plan.for_replica(slot).filter(|_| is_receiver) else { return true };
            let Ok((peer, id)) = ctx.open_call(slot, Purpose::Partial(id), bytes) else { return true };

            if omission.allows_witness {
                replication.witnesses.push(slot);
            }

            let send = PartialSend { peer, id, replicate: replicate.clone(), omission };
            ctx.effects.push(Effect::SendPartial(Box::new(send)));
            ctx.counters.partial_entries.increment();
            false
        });
    }

    /// Counts a replica's vote on a partial entry, or sends it the complete one. `reply` is `None` if it was lost.
    pub(crate) fn on_partial_reply(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot, reply: Option<Reply>) {
        match reply {
            // A release that knows no disks refuses the request itself.
            Some(
                Reply::Replicate(Acknowledgement::Refused(Refusal::Busy)) | Reply::Control(ControlReply::Refused(_)),
            ) => self.send_complete(ctx, id, from),
            Some(Reply::Replicate(ack)) => self.on_acknowledgement(ctx, id, from, ack),
            _ => self.on_replicate_lost(ctx, id, from),
        }
    }

    #[cold]
    fn send_complete(&mut self, ctx: &mut Context<'_>, id: OpId, to: Slot) {
        let Some(write) = self.writes.get(id) else { return };
        let WritePhase::Replicate(replication) = &write.phase else { return };

        ctx.counters.partial_entries_refused.increment();
        if matches!(replication.payload, Payload::TouchOnDisk(_)) {
            return self.load_and_send(ctx, id, to);
        }

        let mut replicate = replication.build_replicate(ctx, &write.request);

        // If the key keeps changing, only its latest entry gives the replica the base of the next one.
        if replication.base().is_some()
            && let Some(latest) = ctx.shared.store.peek(ctx.cluster_time(), &replicate.key)
            && Some(latest.version) > replication.version()
            && Some(latest.version.ballot) == replication.fence
        {
            replicate.lineage = recent_lineage(ctx, &replicate.key, latest.version.stamp);
            replicate.entry = Some(latest);
            replicate.resend = None;
        }

        self.send_replicate(ctx, id, &[to], None, replicate);
    }

    /// Sends one message to all `replicas` but this node and the coordinator of a short write.
    #[inline]
    fn send_replicate(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        replicas: &[Slot],
        stored_by: Option<Slot>,
        replicate: Replicate,
    ) {
        let me = ctx.topology.me();
        let bytes = write_bytes(replicate.entry.as_ref().map_or(0, Entry::value_len));

        let mut receivers = Receivers::new();
        let mut avoided = Slots::new();
        for &slot in replicas.iter().filter(|slot| Some(**slot) != me && Some(**slot) != stored_by) {
            if ctx.accepts_writes(slot) {
                self.replicate_to(ctx, id, slot, bytes, &mut receivers);
            } else {
                avoided.push(slot);
            }
        }
        if !avoided.is_empty() {
            self.replicate_to_avoided(ctx, id, avoided, bytes, &mut receivers);
        }

        if !receivers.is_empty() {
            ctx.effects.push(Effect::Replicate(receivers, replicate));
        }
        self.check_quorum(ctx, id);
    }

    /// Handles replicas that are `avoided` because they are down, have failed recently or lag. One that may still
    /// answer gets the write if the quorum cannot do without it. All others get a hint at once.
    fn replicate_to_avoided(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        avoided: Slots,
        bytes: u32,
        receivers: &mut Receivers,
    ) {
        let (may_answer, lost): (Slots, Slots) =
            avoided.into_iter().partition(|slot| ctx.shared.peers.can_answer(ctx.topology, *slot));

        // These vote first, because they decide whether the quorum needs the others.
        for slot in lost {
            self.on_replicate_lost(ctx, id, slot);
        }

        for slot in may_answer {
            if self.is_dispensable(id, slot) {
                self.on_replicate_lost(ctx, id, slot);
            } else {
                self.replicate_to(ctx, id, slot, bytes, receivers);
            }
        }
    }

    /// Opens the call to one replica, and adds it to the receivers of the message.
    fn replicate_to(&mut self, ctx: &mut Context<'_>, id: OpId, slot: Slot, bytes: u32, receivers: &mut Receivers) {
        match ctx.open_call(slot, Purpose::Replicate(id), bytes) {
            Ok(receiver) => receivers.push(receiver),
            Err(_) => self.on_replicate_lost(ctx, id, slot),
        }
    }

    /// Whether the coordinator's answer can do without this replica.
    fn is_dispensable(&self, id: OpId, slot: Slot) -> bool {
        let Some(write) = self.writes.get(id) else { return true };
        let WritePhase::Replicate(replication) = &write.phase else { return true };

        let mut without = replication.quorum.clone();
        without.no(slot);
        replication.answered || without.state() != QuorumState::Impossible
    }

    /// Counts a replica's vote.
    pub(crate) fn on_acknowledgement(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot, ack: Acknowledgement) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let partition = write.request.key.partition();
        let WritePhase::Replicate(replication) = &mut write.phase else { return };

        match ack {
            Acknowledgement::Held { synced } => {
                replication.quorum.yes_if_synced(from, synced);
                if ctx.shared.keepers.has_spares()
                    && let Some(version) = replication.version()
                {
                    let has_stored = |slot| replication.quorum.is_held_by(slot) && !replication.may_lack_value(slot);
                    ctx.shared.release_if_kept(ctx.topology, &write.request.key, version, has_stored);
                }
            }
            Acknowledgement::Refused(Refusal::Epoch(_))
                if !replication.answered || replication.resends < RESENDS_MAX =>
            {
                replication.outdated = true;
                let retry_at = replication.next_timer_at(ctx.mono(), write.deadline);
                return self.writes.set_timer(retry_at, id, ctx);
            }
            Acknowledgement::Refused(_) => return self.on_replicate_lost(ctx, id, from),
            Acknowledgement::Fenced(ballot) => {
                // Raising the promised ballot ends this node's term: its own store refuses the old ballot from now on.
                replication.quorum.no(from);
                replication.fenced = true;
                ctx.shared.store.replication().raise_promised(partition, ballot);
            }
        }

        self.check_quorum(ctx, id);
    }

    /// Keeps a hint for a replica that did not accept the write.
    pub(crate) fn on_replicate_lost(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        if replication.quorum.is_held_by(from) {
            return;
        }

        replication.quorum.no(from);
        if let Some(version) = replication.version() {
            ctx.shared.repair.keep_hint(from, &write.request.key, version);
        }

        self.check_quorum(ctx, id);
    }

    /// Answers the coordinator once the quorum is reached or impossible. Drops the write when all replicas hold it or
    /// have a hint.
    fn check_quorum(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        let origin = write.origin;

        let reply = replication.take_write_reply(ctx, &write.request);
        if replication.has_nothing_left() {
            self.writes.discard(id, ctx);
        }

        if let Some(reply) = reply {
            self.answer(ctx, origin, reply);
        }
    }

    /// Resends after a change of the ring, and keeps hints for silent replicas. A coordinator that still waits is
    /// answered at its deadline.
    pub(super) fn on_replication_timer(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get(id) else { return };
        let WritePhase::Replicate(replication) = &write.phase else { return };
        let deadline = write.deadline;
        let is_overdue = ctx.mono() >= deadline;

        let may_resend = if replication.answered { replication.resends < RESENDS_MAX } else { !is_overdue };
        if replication.outdated && may_resend {
            return self.resend_in_new_ring(ctx, id);
        }

        // A replica that is still receiving a large value is not silent.
        if let Some(progress_at) = write.progress_at {
            let hint_at = progress_at.after(HINT_AFTER);
            if hint_at > ctx.mono() {
                return self.writes.set_timer(hint_at, id, ctx);
            }
        }
        replication.keep_missing_hints(ctx, &write.request);

        if replication.answered {
            self.writes.discard(id, ctx);
        } else if is_overdue {
            self.abandon_replication(ctx, id, None);
        } else {
            self.writes.set_timer(deadline, id, ctx);
        }
    }

    /// Starts the vote again, among the replicas of this node's present ring.
    fn resend_in_new_ring(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get(id) else { return };
        let WritePhase::Replicate(replication) = &write.phase else { return };

        // A single replica stores sets and deletes without a term, so it would not refuse an outdated result.
        let successor = only_replica_elsewhere(ctx.topology, write.request.key.partition());
        if successor.is_some() && !replication.answered {
            return self.abandon_replication(ctx, id, successor);
        }

        let Some(quorum) = quorum_of(ctx.topology, &write.request) else { return };
        let resends = replication.resends.saturating_add(1);
        let replication = Replication { quorum, resends, stored_by: None, ..replication.clone() };
        self.send_replication(ctx, id, replication);
    }

    /// Ends a write that has not reached its quorum, and answers its coordinator.
    #[cold]
    fn abandon_replication(&mut self, ctx: &mut Context<'_>, id: OpId, new_leader: Option<Slot>) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        replication.mark_answered(ctx, &write.request.key);
        replication.keep_lineage(ctx, &write.request.key);

        let origin = write.origin;
        let reply = replication.failure_reply(&write.request.mutations, new_leader);
        self.writes.discard(id, ctx);
        self.answer(ctx, origin, reply);
    }
}

fn quorum_of(topology: &Topology, request: &WriteRequest) -> Option<Quorum> {
    let layout = topology.layout()?;
    let partition = request.key.partition();
    Some(Quorum::for_writes(layout.replicas(partition), layout.next_replicas(partition), request.copies))
}

/// Returns the coordinator if it has offered to store the entry, and its copy and this node's meet the level in a
/// stable ring.
fn accepted_offer(ctx: &Context<'_>, request: &WriteRequest) -> Option<Slot> {
    let coordinator = request.offered_by?;
    let topology = ctx.topology;
    let layout = topology.layout()?;
    let me = topology.me()?;
    let partition = request.key.partition();
    let replicas = layout.replicas(partition);

    let is_enough = request.copies == 2 && majority(replicas.len()) == 2 && coordinator != me;
    let is_stable = layout.next_replicas(partition).is_none() && topology.agrees(request.epoch, partition);
    let are_replicas = replicas.contains(&me) && replicas.contains(&coordinator);

    // A leader whose copy is spare must learn when the keepers really hold the entry.
    let is_keeper =
        |slot| replicas.iter().take(ctx.shared.keeper_count(request.key.as_bytes())).any(|one| *one == slot);
    let needs_acknowledgement = ctx.shared.keepers.has_spares() && is_keeper(coordinator) && !is_keeper(me);

    (is_enough && is_stable && are_replicas && !needs_acknowledgement).then_some(coordinator)
}

/// Returns a partition's replica if it has only one, and that is another node.
fn only_replica_elsewhere(topology: &Topology, partition: Partition) -> Option<Slot> {
    let [replica] = *topology.layout()?.replicas(partition) else { return None };
    (Some(replica) != topology.me()).then_some(replica)
}

fn in_doubt(quorum: &Quorum) -> WriteReply {
    let byte = |count: usize| count.min(usize::from(u8::MAX)) as u8;
    WriteReply::InDoubt { acknowledged: byte(quorum.acknowledged()), needed: byte(quorum.needed()) }
}
