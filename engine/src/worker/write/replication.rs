//! Replicates a write from the leader to the other replicas, and counts their acknowledgements.
//!
//! The message carries a *fence*: the ballot that numbers the leader's term. A replica that knows a higher ballot
//! answers `Fenced`, so a replaced leader cannot reach a quorum. For a replica that does not acknowledge, the leader
//! keeps a *hint*: a note to send it the key later.
//!
//! While a partition moves to other replicas, the write needs a quorum of both the old and the new set. The *ring* (the
//! placement of partitions, numbered by an *epoch*) is checked after the entry was stored. If it is unchanged, a
//! replica that joins later will copy the entry. Otherwise one may have copied the partition too early, so the write is
//! resent with the new ring. The *coordinator* is the node that sent the write to the leader and waits for the answer.

use std::time::Duration;

use memring_protocol::entry::Entry;
use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::message::{
    Acknowledgement, Mutation, MutationOutcome, Refusal, Replicate, Request, Resend, TouchRequest, WriteReply,
    WriteRequest,
};
use memring_protocol::version::{Ballot, Slot, Stamp, Version};

use super::leader::{Leader, LeaderWrite, WritePhase};
use crate::cluster::mutation::is_idempotent;
use crate::cluster::quorum::{Quorum, QuorumState, Slots};
use crate::effect::{Effect, Receivers};
use crate::state::Topology;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::peer_load::write_bytes;
use crate::worker::runtime::purpose::Purpose;

/// A replica that has not acknowledged a write after this time gets a hint, whatever the client's answer was. A large
/// write gets none while it makes progress.
const HINT_AFTER: Duration = Duration::from_millis(1000);

/// How long to wait before sending again to replicas with another ring config.
const RESEND_AFTER: Duration = Duration::from_millis(15);

/// How often an answered write is sent again before the remaining replicas get hints: for about [`HINT_AFTER`]. A hint
/// alone is worth little if this node is about to drop its copy.
const RESENDS_MAX: u8 = 60;

#[derive(Clone, Debug)]
pub(crate) struct Replication {
    quorum: Quorum,
    /// `None` for a write at level one, which needs no leader.
    fence: Option<Ballot>,
    outcome: MutationOutcome,
    entry: Option<Entry>,
    /// Replaces the entry for a touch whose value is on disk: the old and the new version.
    touched: Option<Box<(Version, Version)>>,
    /// Set if the entry is not new: the stamp at which it was the newest of its key.
    newest_at: Option<Stamp>,
    /// False if the write changed nothing, so that the replicas only confirm the term.
    changed: bool,
    /// Whether the coordinator has its answer. Replication to the remaining replicas goes on after that.
    answered: bool,
    /// A replica has another ring config, or this node's has changed: send again when both have the same.
    outdated: bool,
    /// A replica has promised a later term and has no hint yet.
    fenced: bool,
    resends: u8,
    /// The coordinator, if it stores the entry itself (`short`). Its vote is assumed here, and checked by it.
    stored_by: Option<Slot>,
}

impl Replication {
    fn new(quorum: Quorum, fence: Option<Ballot>, outcome: MutationOutcome, entry: Option<Entry>) -> Self {
        Self {
            quorum,
            fence,
            outcome,
            entry,
            touched: None,
            newest_at: None,
            changed: true,
            answered: false,
            outdated: false,
            fenced: false,
            resends: 0,
            stored_by: None,
        }
    }

    /// The version that the other replicas must hold.
    pub(super) fn version(&self) -> Option<Version> {
        self.entry.as_ref().map(|entry| entry.version).or(self.touched.as_deref().map(|(_, to)| *to))
    }
}

impl Leader {
    pub(super) fn replicate_change(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        ballot: Ballot,
        outcome: MutationOutcome,
        entry: Entry,
    ) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let stored_by = self.writes.get(id).and_then(|write| accepted_offer(ctx, &write.request));
        let replication = Replication { stored_by, ..Replication::new(quorum, Some(ballot), outcome, Some(entry)) };
        self.send_replication(ctx, id, replication);
    }

    /// Has the other replicas confirm the term of a write that changed nothing, and restores their copies of the entry.
    pub(super) fn confirm(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        ballot: Ballot,
        outcome: MutationOutcome,
        newest: Option<(Entry, Stamp)>,
    ) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let (entry, newest_at) = newest.unzip();
        let replication =
            Replication { newest_at, changed: false, ..Replication::new(quorum, Some(ballot), outcome, entry) };
        self.send_replication(ctx, id, replication);
    }

    /// Sends a write at level one, which has no order. `answered`: the client has its answer already.
    pub(crate) fn replicate_unordered(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        outcome: MutationOutcome,
        entry: Entry,
        answered: bool,
    ) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let replication = Replication::new(quorum, None, outcome, Some(entry));
        self.send_replication(ctx, id, Replication { answered, ..replication });
    }

    pub(super) fn replicate_touch(&mut self, ctx: &mut Context<'_>, id: OpId, from: Version, to: Version) {
        let Some(quorum) = self.quorum(ctx, id) else { return };
        let touched = Some(Box::new((from, to)));
        let replication = Replication::new(quorum, Some(to.ballot), MutationOutcome::Touched, None);
        self.send_replication(ctx, id, Replication { touched, ..replication });
    }

    fn quorum(&self, ctx: &Context<'_>, id: OpId) -> Option<Quorum> {
        quorum_of(ctx.topology, &self.writes.get(id)?.request)
    }

    #[cold]
    fn send_touch(&mut self, ctx: &mut Context<'_>, id: OpId, replicas: &[Slot]) {
        let Some(LeaderWrite { request, phase: WritePhase::Replicate(replication), .. }) = self.writes.get(id) else {
            return;
        };
        let (&Mutation::Touch(expiry), Some(&(from, to))) = (&request.mutation, replication.touched.as_deref()) else {
            return;
        };
        let touch = Box::new(TouchRequest { epoch: ctx.topology.epoch(), key: request.key.clone(), from, to, expiry });
        for &slot in replicas.iter().filter(|slot| Some(**slot) != ctx.topology.me()) {
            let can_answer = ctx.shared.can_answer(ctx.topology, slot);
            if !can_answer || !ctx.call(slot, Purpose::Touch(id), Request::Touch(touch.clone())) {
                self.on_replicate_lost(ctx, id, slot);
            }
        }
        self.check_quorum(ctx, id);
    }

    /// Sends the write to all other replicas in the current topology. This node may no longer be a replica.
    fn send_replication(&mut self, ctx: &mut Context<'_>, id: OpId, mut replication: Replication) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let key = write.request.key.clone();
        let resend = replication.newest_at.filter(|_| !write.request.is_background).map(Resend::Restore);
        let me = ctx.topology.me();
        if let Some(me) = me {
            replication.quorum.yes(me, true); // true: this node's copy is complete
        }
        replication.outdated = !ctx.shared.is_current(ctx.topology);
        let stored_by = replication.stored_by.filter(|_| !replication.outdated);
        replication.stored_by = stored_by;
        if let Some(coordinator) = stored_by {
            replication.quorum.yes(coordinator, true);
        }
        let (replicas, answered, outdated) =
            (replication.quorum.replicas(), replication.answered, replication.outdated);
        let (epoch, is_touch) = (ctx.topology.epoch(), replication.touched.is_some());
        let replicate = Replicate { epoch, fence: replication.fence, key, entry: replication.entry.clone(), resend };
        write.phase = WritePhase::Replicate(replication);
        let wait = if outdated { RESEND_AFTER } else { HINT_AFTER };
        let at = ctx.mono().after(wait);
        let timer = if answered { at } else { at.min(write.deadline) };
        self.writes.set_timer(timer, id, ctx);
        if outdated {
            return;
        }
        if is_touch {
            return self.send_touch(ctx, id, &replicas);
        }
        let bytes = write_bytes(replicate.entry.as_ref().map_or(0, Entry::value_len));
        let (mut receivers, mut avoided) = (Receivers::new(), Slots::new());
        for &slot in replicas.iter().filter(|slot| Some(**slot) != me && Some(**slot) != stored_by) {
            if ctx.shared.is_usable(ctx.topology, slot) && !ctx.calls.peers.is_lagging(slot) {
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

    /// Handles replicas that are `avoided` because they are down, have failed recently or lag. One that may still answer
    /// gets the write if the quorum cannot do without it. All others get a hint at once.
    fn replicate_to_avoided(
        &mut self,
        ctx: &mut Context<'_>,
        id: OpId,
        avoided: Slots,
        bytes: u32,
        receivers: &mut Receivers,
    ) {
        let (may_answer, lost): (Slots, Slots) =
            avoided.into_iter().partition(|slot| ctx.shared.can_answer(ctx.topology, *slot));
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

    fn replicate_to(&mut self, ctx: &mut Context<'_>, id: OpId, slot: Slot, bytes: u32, receivers: &mut Receivers) {
        match ctx.open_call(slot, Purpose::Replicate(id), bytes) {
            Ok(receiver) => receivers.push(receiver),
            Err(_) => self.on_replicate_lost(ctx, id, slot),
        }
    }

    fn is_dispensable(&self, id: OpId, slot: Slot) -> bool {
        match self.writes.get(id) {
            Some(LeaderWrite { phase: WritePhase::Replicate(Replication { quorum, answered, .. }), .. }) => {
                let mut without = quorum.clone();
                without.no(slot);
                *answered || without.state() != QuorumState::Impossible
            }
            _ => true,
        }
    }

    pub(crate) fn on_acknowledgement(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot, ack: Acknowledgement) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let partition = write.request.key.partition();
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        match ack {
            Acknowledgement::Held { synced } => {
                replication.quorum.yes(from, synced);
                if ctx.shared.has_spares()
                    && let Some(version) = replication.version()
                {
                    let has_stored = |slot| replication.quorum.is_held_by(slot);
                    ctx.shared.release_if_kept(ctx.topology, &write.request.key, version, has_stored);
                }
            }
            Acknowledgement::Refused(Refusal::Epoch(_))
                if !replication.answered || replication.resends < RESENDS_MAX =>
            {
                replication.outdated = true;
                let retry_at = ctx.mono().after(RESEND_AFTER);
                let retry_at = if replication.answered { retry_at } else { retry_at.min(write.deadline) };
                return self.writes.set_timer(retry_at, id, ctx);
            }
            Acknowledgement::Refused(_) => return self.on_replicate_lost(ctx, id, from),
            Acknowledgement::Fenced(ballot) => {
                // Raising the promised ballot ends this node's term: its own store refuses the old ballot from now on.
                replication.quorum.no(from);
                replication.fenced = true;
                ctx.shared.store.raise_promised(partition, ballot);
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
        let partition = write.request.key.partition();
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        let version = replication.version();
        let Replication { quorum, outcome, changed, answered, stored_by, fenced, outdated, .. } = replication;
        let origin = write.origin;
        let mut reply = None;
        if !*answered && let verdict @ (QuorumState::Reached | QuorumState::Impossible) = quorum.state() {
            *answered = true;
            if version.is_some() {
                ctx.shared.roles.end_change(partition); // pairs with `begin_change` when the write was applied
            }
            reply = Some(match verdict {
                QuorumState::Reached => match stored_by.and(version) {
                    Some(version) => WriteReply::Ordered(version),
                    None => WriteReply::Done(outcome.clone()),
                },
                _ => {
                    let holder = ctx.shared.store.promised(partition).holder();
                    let new_leader = holder.filter(|slot| Some(*slot) != ctx.topology.me());
                    failure_reply(&write.request.mutation, *changed, new_leader, quorum)
                }
            });
        }
        let needs_timer = !*answered || *fenced || *outdated;
        if quorum.has_all_votes() && (!needs_timer || quorum.is_held_by_all()) {
            self.writes.discard(id, ctx);
        }
        if let Some(reply) = reply {
            self.answer(ctx, origin, reply);
        }
    }

    /// Resends after a change of the ring, and keeps hints for silent replicas. A coordinator that still waits is
    /// answered at its deadline.
    pub(crate) fn on_replication_timer(&mut self, ctx: &mut Context<'_>, id: OpId, overdue: bool) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let deadline = write.deadline;
        let hint_at = write.progress_at.map(|at| at.after(HINT_AFTER)).filter(|at| *at > ctx.mono());
        let WritePhase::Replicate(replication) = &mut write.phase else { return };
        let may_resend = if replication.answered { replication.resends < RESENDS_MAX } else { !overdue };
        if replication.outdated && may_resend {
            // A single replica stores sets and deletes without a term, so it would not refuse an outdated result.
            let successor = only_replica_elsewhere(ctx.topology, write.request.key.partition());
            if successor.is_some() && !replication.answered {
                return self.abandon_replication(ctx, id, successor);
            }

            let Some(quorum) = quorum_of(ctx.topology, &write.request) else { return };
            let resends = replication.resends.saturating_add(1);
            let replication = Replication { quorum, resends, stored_by: None, ..replication.clone() };
            return self.send_replication(ctx, id, replication);
        }
        if let Some(hint_at) = hint_at {
            return self.writes.set_timer(hint_at, id, ctx);
        }
        if let Some(version) = replication.version() {
            let Replication { quorum, fenced, .. } = replication;
            // Lost replicas have a hint already. A second one would take disk space.
            let needs_hint = |slot: &Slot| !quorum.is_held_by(*slot) && (*fenced || !quorum.is_refused_by(*slot));
            for slot in quorum.replicas().into_iter().filter(needs_hint) {
                ctx.shared.repair.keep_hint(slot, &write.request.key, version);
            }
        }
        if replication.answered {
            self.writes.discard(id, ctx);
        } else if overdue {
            self.abandon_replication(ctx, id, None);
        } else {
            self.writes.set_timer(deadline, id, ctx);
        }
    }

    /// Ends a write that has not reached its quorum, and answers its coordinator.
    #[cold]
    fn abandon_replication(&mut self, ctx: &mut Context<'_>, id: OpId, new_leader: Option<Slot>) {
        let Some(write) = self.writes.get(id) else { return };
        let WritePhase::Replicate(replication) = &write.phase else { return };
        debug_assert!(!replication.answered, "a coordinator gets one answer");

        if replication.version().is_some() {
            ctx.shared.roles.end_change(write.request.key.partition());
        }

        let origin = write.origin;
        let reply = failure_reply(&write.request.mutation, replication.changed, new_leader, &replication.quorum);
        self.writes.discard(id, ctx);
        self.answer(ctx, origin, reply);
    }
}

fn quorum_of(topology: &Topology, request: &WriteRequest) -> Option<Quorum> {
    let (layout, partition) = (topology.layout()?, request.key.partition());
    Some(Quorum::for_writes(layout.replicas(partition), layout.next_replicas(partition), request.copies))
}

/// Returns the coordinator if it has offered to store the entry, and its copy and this node's meet the level in a stable
/// ring. With spare copies, the leader must know who really holds the entry.
fn accepted_offer(ctx: &Context<'_>, request: &WriteRequest) -> Option<Slot> {
    let (coordinator, topology, partition) = (request.offered_by?, ctx.topology, request.key.partition());
    let (layout, me) = (topology.layout()?, topology.me()?);
    let replicas = layout.replicas(partition);
    let is_enough = request.copies == 2 && majority(replicas.len()) == 2 && coordinator != me;
    let is_stable = layout.next_replicas(partition).is_none() && topology.agrees(request.epoch, partition);
    let are_replicas = replicas.contains(&me) && replicas.contains(&coordinator);
    (is_enough && is_stable && are_replicas && !ctx.shared.has_spares()).then_some(coordinator)
}

/// Returns a partition's replica if it has only one, and that is another node.
fn only_replica_elsewhere(topology: &Topology, partition: Partition) -> Option<Slot> {
    let [replica] = *topology.layout()?.replicas(partition) else { return None };
    (Some(replica) != topology.me()).then_some(replica)
}

/// Returns the reply to a write that cannot reach its quorum. If another node leads now, a write that changed nothing
/// or is repeatable can be retried there.
fn failure_reply(mutation: &Mutation, changed: bool, new_leader: Option<Slot>, quorum: &Quorum) -> WriteReply {
    match new_leader {
        Some(slot) if !changed => WriteReply::Redirect(slot),
        Some(slot) if is_idempotent(mutation) => WriteReply::Deposed(slot),
        _ => in_doubt(quorum),
    }
}

fn in_doubt(quorum: &Quorum) -> WriteReply {
    let byte = |count: usize| count.min(usize::from(u8::MAX)) as u8;
    WriteReply::InDoubt { acknowledged: byte(quorum.acknowledged()), needed: byte(quorum.needed()) }
}
