//! This node's own departure: the process must stop, or the node leaves the ring for good.
//!
//! A node that stops waits until the others have a quorum for everything that it holds, and a majority of the ring's
//! votes. If a member is absent, that takes its return or its removal, which this node proposes. Nodes that stop at the
//! same time exit in the order of their names, each as if the earlier ones had exited. If all stop, none waits.
//!
//! If it has the only copy (N is 1), or the other member of a ring of two would be left without a majority, it leaves
//! the ring and joins again at its next start: the others copy its share while it serves. That costs four ring configs
//! for a restart, but needs no mechanism besides moves. If `--stop-wait` ends first, the move continues without this
//! node, and what was not copied is lost.
//!
//! Other replicas are checked with an anti-entropy query without entries: a replica answers it only if its copy is
//! complete, and every release supports it. `cluster::departure` decides which copies are needed, and the server ends
//! the process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::message::{
    AntiEntropyQuery, AntiEntropyReply, AntiEntropyRequest, AntiEntropyResult, Refusal, Request, VersionList,
};
use memring_protocol::ring::{MemberState, MemberStatus, RingMember};
use memring_protocol::version::{Slot, Stamp};

use super::machine::{CallKind, Control, Departing};
use crate::cluster::departure::{CopyRequirement, needed_to_stop};
use crate::cluster::quorum::Slots;
use crate::effect::Effect;
use crate::now::Now;
use crate::state::{DrainState, Layout, Topology};

/// How often this node announces that it is stopping, because packets get lost.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);

/// How long a stopping node listens for others that stop at the same time. Meanwhile it announces its own stop at each tick.
const ANNOUNCE_FOR: Duration = Duration::from_millis(300);

/// How often a node that has to wait checks its partitions again. That takes a millisecond.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The fewest members of which one can be away.
const FAULT_TOLERANT_MEMBERS: usize = 3;

/// How long a node that has left the ring still answers. From its refusals others learn that its keys have moved.
const LINGER: Duration = Duration::from_millis(300);

/// The other members, as a departing node sees them.
struct OtherMembers {
    /// They are up, and neither stop nor leave.
    staying: BTreeSet<Slot>,
    /// The same, and those that wait for this node before they stop.
    outlasting: BTreeSet<Slot>,
    /// Nobody stays. If some members seem to have failed, a majority must be stopping with this node, or it may merely be cut off.
    is_shutdown: bool,
}

impl Control {
    /// The process must stop. It may end when [`Shared::may_stop`](crate::state::Shared::may_stop) says so, after
    /// `wait` at the latest, and serves until then. A node with the only copies leaves the ring, and joins again at its
    /// next start.
    pub fn depart(&mut self, now: Now, wait: Duration, effects: &mut Vec<Effect>) {
        let departing = self.departing.get_or_insert_default();
        (departing.requested_at, departing.give_up_at) = (now.mono, Some(now.mono.after(wait)));
        self.keeper.want_replicas(None);
        self.advance_departure(now, effects);
        self.finish_input(now, effects);
    }

    /// Leaves the ring for good: the others take over this node's share. From then on it forwards clients until it is
    /// stopped. The last member of a ring stays.
    pub fn drain(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.departing.get_or_insert_default().is_leaving = true;
        let mut out = Vec::new();
        self.keeper.leave(now.mono, &mut out);
        self.apply_ring(now, out, effects);
        self.advance_departure(now, effects);
        self.finish_input(now, effects);
    }

    /// Runs at each tick.
    pub(super) fn check_departure(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_due = |departing: &Departing| {
            let is_waiting = departing.has_logged_wait && departing.give_up_at.is_some_and(|at| now.mono < at);
            !is_waiting || departing.check_at <= now.mono
        };
        if self.departing.as_ref().is_none_or(is_due) {
            self.advance_departure(now, effects);
        }
    }

    pub(super) fn advance_departure(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.shared.drain_requested.swap(false, Ordering::Relaxed) {
            tracing::info!("a client has asked this node to leave the ring");
            return self.drain(now, effects);
        }
        let Some(mut departing) = self.departing.take() else { return };
        departing.check_at = now.mono.after(CHECK_EVERY);
        self.evaluate_departure(now, &mut departing, effects);
        let state = match (departing.is_leaving, departing.out_since) {
            (false, _) => DrainState::None,
            (true, None) => DrainState::Draining,
            (true, Some(_)) => DrainState::Drained,
        };
        self.shared.note_departure(state, (departing.left, departing.total), departing.may_stop);
        self.departing = Some(departing);
    }

    fn evaluate_departure(&mut self, now: Now, departing: &mut Departing, effects: &mut Vec<Effect>) {
        let is_announcing = now.mono.since(departing.requested_at) < ANNOUNCE_FOR;
        if departing.give_up_at.is_some() && departing.announce_at <= now.mono {
            departing.announce_at = now.mono.after(if is_announcing { ANNOUNCE_FOR / 6 } else { ANNOUNCE_EVERY });
            let mut out = Vec::new();
            self.membership.announce_stopping(&mut out);
            self.apply_membership(out, effects);
        }
        let topology = Arc::clone(&self.shared.topology());
        let (Some(layout), Some(me)) = (topology.layout(), topology.me()) else {
            let since = *departing.out_since.get_or_insert(now.mono);
            departing.left = 0;
            departing.may_stop = !departing.is_leaving || now.mono.since(since) >= LINGER;
            return;
        };
        departing.out_since = None;
        let others = self.others(&topology, layout, me, &mut departing.seen_up);
        let must_leave = layout.replica_count() == 1 || (!is_announcing && self.leaves_ring_of_two(layout, me));
        let hands_over = departing.is_leaving || (must_leave && !others.staying.is_empty());
        let moves_itself = layout.config.member(me).is_some_and(|member| member.standing != MemberStatus::Active);
        if hands_over && !departing.is_leaving && (moves_itself || !layout.config.is_in_transition()) {
            departing.is_leaving = true;
            let reason = match layout.replica_count() {
                1 => "this node has the only copy of some data",
                _ => "the other member would have no majority alone",
            };
            tracing::info!("{reason}: this node leaves the ring until its next start");
            let mut out = Vec::new();
            self.keeper.leave(now.mono, &mut out);
            self.apply_ring(now, out, effects);
        }
        let requirements = self.requirements(layout, me, hands_over, &others.outlasting);
        departing.copies.set_epoch(layout.config.epoch);
        departing.copies.retain(|slot| topology.is_up(slot));
        for slot in &others.outlasting {
            let holds_all = layout.config.member(*slot).is_some_and(|member| self.shared.has_synced(member, layout));
            departing.copies.set_all_complete(*slot, holds_all);
        }
        (departing.total, departing.left) = (requirements.len(), departing.copies.unmet(&requirements));
        // A node that lends its share is safe to stop once it is no member.
        let has_successors = !hands_over && departing.left == 0 && keeps_majority(layout, me, &others.outlasting);
        let is_safe = others.is_shutdown || (has_successors && !is_announcing && layout.replica_count() > 1);
        let is_joiner = layout.config.voters().all(|voter| voter.slot != me);
        self.decide_stop(now, departing, is_safe || is_joiner, layout, &others);
        self.query_copies(now, departing, &topology, &requirements, effects);
    }

    /// Lets a stopping node end if that is safe or its time is over. Until then it has absent members removed where that helps.
    fn decide_stop(
        &mut self,
        now: Now,
        departing: &mut Departing,
        is_safe: bool,
        layout: &Layout,
        others: &OtherMembers,
    ) {
        let Some(give_up_at) = departing.give_up_at else { return };
        let (waited, time_left) = (now.mono.since(departing.requested_at), give_up_at.since(now.mono));
        let Departing { left, total, .. } = *departing;
        let lack = || match left {
            0 => "the other nodes are not enough for a majority of the ring".to_owned(),
            _ => format!("{left} of {total} partitions have too few copies on other nodes"),
        };
        let is_late = time_left.is_zero();
        if !is_safe && is_late && !departing.may_stop {
            tracing::warn!("{}: stopping anyway", lack());
        } else if !is_safe && waited >= ANNOUNCE_EVERY && !std::mem::replace(&mut departing.has_logged_wait, true) {
            let seconds = time_left.as_secs();
            tracing::info!("{}: waiting for up to {seconds} s (--stop-wait); a second signal stops at once", lack());
        }
        departing.may_stop |= is_late || is_safe;
        let remaining = 1 + others.outlasting.len();
        let are_enough = remaining >= usize::from(layout.config.replicas).max(FAULT_TOLERANT_MEMBERS);
        // A ring with fewer copies is better than one without a majority. But nodes that keep their items are expected back.
        let is_last_resort = waited >= time_left && !self.shared.settings().keeps_items;
        self.keeper.replace_absent(!departing.may_stop && waited >= ANNOUNCE_FOR && (are_enough || is_last_resort));
    }

    /// Whether this node leaves a ring of two when it stops. Without `--join` it would not find the ring again. If no level
    /// needs both members, a node that keeps its items can stay.
    fn leaves_ring_of_two(&self, layout: &Layout, me: Slot) -> bool {
        let voters: Vec<Slot> = layout.config.voters().map(|voter| voter.slot).collect();
        let can_stay =
            || self.shared.settings().keeps_items && self.shared.needs_only_one_copy(&self.shared.topology());
        voters.len() == 2 && voters.contains(&me) && self.shared.settings().joining && !can_stay()
    }

    /// `seen_up` collects the members that were up during this departure. One that had stopped before does not stop with this node.
    fn others(&self, topology: &Topology, layout: &Layout, me: Slot, seen_up: &mut BTreeSet<Slot>) -> OtherMembers {
        let stopping: BTreeSet<_> =
            self.membership.members().filter(|member| member.is_stopping).map(|member| member.id.name).collect();
        let (mut staying, mut outlasting, mut going, mut has_failed) = (BTreeSet::new(), BTreeSet::new(), 1, false);
        for RingMember { name, slot, standing: status, .. } in
            layout.config.members.iter().filter(|member| member.slot != me)
        {
            if self.shared.is_down(topology, *slot) {
                let has_stopped = topology.peer(*slot).is_some_and(|peer| peer.state == MemberState::Restarting);
                has_failed |= !has_stopped;
                going += usize::from(has_stopped && seen_up.contains(slot));
                continue;
            }
            seen_up.insert(*slot);
            if *status == MemberStatus::Leaving {
                going += 1;
            } else if stopping.contains(name) {
                going += 1;
                outlasting.extend(Some(*slot).filter(|_| *name > self.shared.settings().name));
            } else {
                staying.insert(*slot);
                outlasting.insert(*slot);
            }
        }
        let is_shutdown = staying.is_empty() && (!has_failed || going >= majority(layout.config.members.len()));
        OtherMembers { staying, outlasting, is_shutdown }
    }

    /// The partitions that this node holds, and the replicas that must hold them when it goes.
    fn requirements(
        &self,
        layout: &Layout,
        me: Slot,
        hands_over: bool,
        staying: &BTreeSet<Slot>,
    ) -> Vec<CopyRequirement> {
        let requirement = |partition: Partition| {
            let replicas = layout.replicas(partition);
            if !replicas.contains(&me) {
                return None;
            }
            if !hands_over {
                let others: Slots = replicas.iter().copied().filter(|slot| staying.contains(slot)).collect();
                let is_held = self.shared.roles.is_synced(partition);
                return is_held.then(|| CopyRequirement::for_stop(partition, replicas.len(), others));
            }
            match layout.next_replicas(partition) {
                Some(next) => {
                    let successors = next.iter().copied().filter(|slot| !replicas.contains(slot)).collect();
                    Some(CopyRequirement::for_leave(partition, successors))
                }
                // The move has not begun, or another member's move is under way.
                None => Some(CopyRequirement { partition, others: Slots::new(), needed: 1 }),
            }
        };
        Partition::all().filter_map(requirement).collect()
    }

    fn query_copies(
        &mut self,
        now: Now,
        departing: &mut Departing,
        topology: &Topology,
        requirements: &[CopyRequirement],
        effects: &mut Vec<Effect>,
    ) {
        let Some(me) = topology.me() else { return };
        for (slot, partitions) in departing.copies.next_queries(now.mono, requirements) {
            let Some(peer) = topology.peer(slot).filter(|_| self.shared.is_usable(topology, slot)) else {
                departing.copies.on_lost(now.mono, slot);
                continue;
            };
            let (epoch, latest) = (topology.epoch(), self.shared.clock.latest());
            let what = AntiEntropyQuery::Lists(partitions.iter().map(|partition| empty_list(*partition)).collect());
            let request = AntiEntropyRequest { epoch, sender: me, latest, query: what };
            self.copy_queries.insert(slot, (epoch, partitions));
            self.call(now, peer.address, CallKind::Copies(slot), Request::AntiEntropy(request), effects);
        }
    }

    /// The answer of a replica; `None` if it is lost or of the wrong kind.
    pub(super) fn on_copies(
        &mut self,
        now: Now,
        from: Slot,
        reply: Option<AntiEntropyReply>,
        effects: &mut Vec<Effect>,
    ) {
        let Some((epoch, partitions)) = self.copy_queries.remove(&from) else { return };
        let Some(departing) = &mut self.departing else { return };
        let Some(AntiEntropyReply { latest, result: AntiEntropyResult::Lists(found) }) = reply else {
            return departing.copies.on_lost(now.mono, from);
        };
        self.shared.clock.observe(latest);
        // Only a replica with a complete copy can be busy.
        let holds = |result: &Result<_, Refusal>| matches!(result, Ok(_) | Err(Refusal::Busy));
        let answers: Vec<(Partition, bool)> = partitions.into_iter().zip(found.iter().map(holds)).collect();
        departing.copies.on_reply(now.mono, epoch, from, &answers);
        self.advance_departure(now, effects);
    }
}

/// Whether the members that outlast this node can still change the ring.
fn keeps_majority(layout: &Layout, me: Slot, outlasting: &BTreeSet<Slot>) -> bool {
    let remaining = layout.config.voters().filter(|voter| voter.slot != me && outlasting.contains(&voter.slot));
    remaining.count() >= needed_to_stop(layout.config.voters().count())
}

/// A list that has no entries and requests none.
fn empty_list(partition: Partition) -> VersionList {
    let (agreed, evicted, upto) = (Stamp::ZERO, Stamp::ZERO, Stamp::ZERO);
    VersionList { partition, buckets: 0, first: 0, last: 0, agreed, evicted, upto, all: false, entries: Vec::new() }
}
