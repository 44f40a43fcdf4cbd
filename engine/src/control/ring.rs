//! Connects *membership* (gossip: who is alive) and the *consensus* (agreement on the ring config) to the rest of a node.
//!
//! This file carries out their effects and *adopts* new configs: it makes them the topology that all threads use. It
//! also performs a *merge*: if `--join` leads to a second ring, the nodes of one ring drop their items and join the
//! other. If clients have written to the abandoned ring, the other may hold outdated values, so it is flushed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::flush::FlushState;
use memring_protocol::frame::LinkRing;
use memring_protocol::gossip::NodeId;
use memring_protocol::message::{ControlRequest, Request};
use memring_protocol::ring::{MemberState, NodeName, RingConfig};
use memring_protocol::version::{Slot, Stamp};

use super::calls::CallKind;
use super::repair::AntiEntropy;
use super::{Control, ring_log};
use crate::cluster::membership::{MemberView, Membership, MembershipEffect, MergeFlush, RingMerge};
use crate::cluster::repair::Agreements;
use crate::cluster::ring::{RingConsensus, RingEffect, VisibleNode, inherits_copies};
use crate::effect::Effect;
use crate::now::Now;
use crate::replica::plausible::AHEAD_MAX_MS;
use crate::state::{Layout, Topology};

/// How far the flush of a merge is ahead of the clocks that this node has seen. It covers the other members' clocks,
/// and requests that are still in flight.
const FLUSH_MARGIN: Duration = Duration::from_secs(1);

/// What membership has requested while handling the current input, and what a merge must know.
#[derive(Debug, Default)]
pub(super) struct RingChanges {
    merge: Option<RingMerge>,
    /// Nodes that are still in the ring that this one has replaced. They are offered the new config.
    in_old_ring: Vec<NodeName>,
    /// The count of write commands when this node got its ring. Only later ones can have stored anything.
    writes_before: u64,
}

impl Control {
    pub(super) fn with_membership(
        &mut self,
        effects: &mut Vec<Effect>,
        call: impl FnOnce(&mut Membership, &mut Vec<MembershipEffect>),
    ) {
        let mut out = Vec::new();
        call(&mut self.membership, &mut out);
        for effect in out {
            match effect {
                MembershipEffect::Send { to, packet } => effects.push(Effect::Packet(to, packet)),
                MembershipEffect::Changed(id, state) => {
                    tracing::debug!(member = %id.name, generation = id.generation, ?state, "membership changed");
                    self.members_changed = true;
                }
                MembershipEffect::Renewed(id) => {
                    tracing::warn!(
                        generation = id.generation,
                        "others counted this node as failed: it joins them again"
                    );
                }
                MembershipEffect::NameContested(other) => self.recover_after_name_conflict(&other),
                MembershipEffect::NameLost { to, had_name } => self.yield_name(&to, had_name, effects),
                MembershipEffect::ForeignPacket { ring, from, is_first } => {
                    self.shared.telemetry.counters.control.foreign_packets.increment();
                    if is_first {
                        tracing::warn!("ignoring gossip of another ring, {ring}, from {} at {}", from.name, from.peer);
                    }
                }
                MembershipEffect::InOldRing(name) => self.rings.in_old_ring.push(name),
                MembershipEffect::Merge(merge) => self.rings.merge = Some(merge),
            }
        }
    }

    pub(super) fn with_consensus(
        &mut self,
        now: Now,
        effects: &mut Vec<Effect>,
        call: impl FnOnce(&mut RingConsensus, &mut Vec<RingEffect>),
    ) {
        let mut out = Vec::new();
        call(&mut self.consensus, &mut out);
        for effect in out {
            match effect {
                RingEffect::Send { to, message } => {
                    let from = self.shared.settings().name.clone();
                    if let Some(peer) = self.address_of(&to) {
                        let request = Request::Control(ControlRequest::Ring { from, message });
                        self.calls.send(now, peer, CallKind::Notification, request, effects);
                    }
                }
                RingEffect::Adopted(config) => self.adopt_when_synchronized(now, config),
                RingEffect::Error(reason) => tracing::error!("{reason}"),
                RingEffect::Warn(reason) => tracing::warn!("{reason}"),
            }
        }
    }

    pub(super) fn address_of(&self, name: &NodeName) -> Option<SocketAddr> {
        self.membership.members().find(|member| member.id.name == *name).map(|member| member.id.peer)
    }

    pub(super) fn adopt_when_synchronized(&mut self, now: Now, config: Arc<RingConfig>) {
        self.time.hold_config(now, config);
        self.adopt_held(now);
    }

    /// Adopts the config that was held back until this node knows cluster time, and adapts copies and repair to it.
    pub(super) fn adopt_held(&mut self, now: Now) {
        let Some(config) = self.time.take_config() else { return };
        let before = self.shared.topology().epoch();
        let ring_before = self.shared.topology().layout().map(|layout| layout.config.ring_id);
        // A sealed node is saving its copies for a stop, and must keep the config that they belong to.
        if self.is_sealed || (ring_before == Some(config.ring_id) && config.epoch <= before) {
            return;
        }
        let old = self.shared.topology().layout().map(|layout| Arc::clone(&layout.config));
        let change = ring_log::describe(old.as_deref(), &config, &self.shared.settings().name);
        tracing::info!(epoch = config.epoch.0, members = config.members.len(), ring = %config.ring_id, "{change}");
        for level in self.shared.levels_above(config.replicas) {
            tracing::error!(
                "{level}: this ring has only {} copies of each key, so such requests always fail",
                config.replicas
            );
        }
        if let Some(uneven) = ring_log::uneven_zones(&config) {
            tracing::warn!("{uneven}");
        }
        let layout = Arc::new(Layout::of(config));
        self.copies.check_saved(now, &layout);
        let topology = self.shared.topology().with_layout(Arc::clone(&layout), &self.shared.settings().name);
        let me = topology.me();
        self.shared.set_topology(topology);
        // The record of which members have reported their flushes is by member number, so it holds in one ring only.
        if ring_before != Some(layout.config.ring_id) {
            self.shared.flush_sync.forget();
        }
        // Items that this node saved while it was a ring of one are valid only if it is still alone.
        self.shared.keep_or_drop_restored(me.is_some() && layout.config.members.len() == 1);
        self.peers.publish_flush_sync();
        // Slots may have changed: find the peers' new slots before anyone sends to them.
        self.refresh_members(now);
        if ring_before.is_some_and(|before| inherits_copies(before, &layout.config)) {
            // An operator has forced a minority to continue. Its copies are the truth, however long it was cut off.
            self.peers.reset_isolation(now);
        } else if ring_before.is_some_and(|before| before != layout.config.ring_id) {
            // A copy made in another ring is worthless in this one.
            self.copies.disown_all(&layout);
        }
        self.copies.set_layout(&layout, me);
        self.repair.set_layout(now, &layout, me);
        self.copies.publish_synced_share();
        self.members_changed = true;
    }

    /// Publishes gossip's members to all threads, and returns them.
    fn refresh_members(&mut self, now: Now) -> Vec<MemberView> {
        let members: Vec<_> = self.membership.members().collect();
        // Links check a peer's name against this table, so update it before the topology shows the new addresses.
        let ids = members.iter().map(|member| &member.id).chain([self.membership.me()]);
        self.shared.addresses().set(ids.map(|id| (id.name.clone(), id.peer)).collect());
        let stopped = members.iter().filter(|member| member.state == MemberState::Restarting);
        self.consensus.note_stopped(stopped.map(|member| member.id.name.clone()).collect());
        self.peers.set_members(now, &members);
        members
    }

    /// Passes a change of gossip's members on to the topology, the clocks and the consensus.
    pub(super) fn on_members_changed(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let visible = |MemberView { id, state, .. }| {
            let alive = matches!(state, MemberState::Alive | MemberState::Suspect);
            VisibleNode { name: id.name, peer: id.peer, generation: id.generation, alive }
        };
        let visible: Vec<_> = self.refresh_members(now).into_iter().map(visible).collect();
        self.time.update_sources(now, &self.membership, &mut self.consensus);
        self.with_consensus(now, effects, |consensus, out| consensus.on_members(now.mono, &visible, out));
        self.availability.update(now.mono, &self.shared, &self.membership);
    }

    /// Recovers all copies, because the others have sent writes to a later process with this node's name.
    fn recover_after_name_conflict(&mut self, other: &NodeId) {
        let (name, there) = (&other.name, other.peer);
        tracing::warn!("other nodes have used another process named {name}, at {there}: comparing all copies");
        self.copies.recover_after_name_conflict();
    }

    /// Makes this process exit, because another has its name. Until then it answers no client from its own copies.
    fn yield_name(&mut self, to: &NodeId, had_name: bool, effects: &mut Vec<Effect>) {
        let (name, there, here) = (&to.name, to.peer, self.shared.settings().peer);
        self.shared.lifecycle.stopping.store(true, Ordering::Relaxed);
        self.shared.set_topology(Topology::default());
        effects.push(Effect::Exit(if had_name {
            format!(
                "while this process at {here} was silent, the one at {there} took over its name {name}: this one stops"
            )
        } else {
            format!("{name} already runs at {there}: this process at {here} stops. Give it another --name")
        }));
    }

    /// Keeps gossip, links and the consensus in the same ring. Runs after every input, before its messages are sent.
    pub(super) fn align_rings(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if let Some(merge) = self.rings.merge.take().filter(|_| !self.departure.is_active()) {
            self.carry_out_merge(now, merge, effects);
        }
        for name in std::mem::take(&mut self.rings.in_old_ring) {
            self.with_consensus(now, effects, |consensus, out| consensus.offer_config(&name, out));
        }
        self.membership.follow_ring(self.consensus.config());
        let (ring, predecessor) = self.membership.ring_ids();
        self.shared.addresses().set_ring(LinkRing { ring, predecessor });
    }

    /// Publishes and logs the other rings that `--join` leads to. Runs at each tick.
    pub(super) fn watch_rings(&mut self, now: Now) {
        self.note_activity(now);
        self.consensus.note_join(now.mono, self.membership.joins_nobody(), self.membership.sees_another_ring());
        let rings = self.membership.other_rings();
        let mut shown = self.shared.cluster.other_rings.lock();
        for ring in rings.iter().filter(|ring| shown.iter().all(|known| known.ring_id != ring.ring_id)) {
            tracing::warn!("--join leads to another ring, {}, through {} at {}", ring.ring_id, ring.node, ring.peer);
        }
        *shown = rings;
    }

    /// Passes this node's time, and whether its ring has seen writes, to membership, which reports both to other rings.
    fn note_activity(&mut self, now: Now) {
        let has_ring = self.shared.topology().layout().is_some();
        if !has_ring {
            // A node without a ring refuses all writes.
            self.rings.writes_before = self.shared.telemetry.counters.write_commands();
        }
        let has_writes = has_ring
            && (self.membership.ring_has_writes()
                || self.shared.telemetry.counters.write_commands() > self.rings.writes_before
                || self.shared.store.stats().curr_items > 0);
        let time_ms = now.cluster.0.max(self.shared.clock.latest().unix_ms());
        self.membership.set_activity(now.mono, time_ms, has_writes);
    }

    /// Leaves this ring for another, and flushes that one if clients have written here.
    fn carry_out_merge(&mut self, now: Now, mut merge: RingMerge, effects: &mut Vec<Effect>) {
        self.note_activity(now);
        if merge.flush == MergeFlush::IfWritten && self.membership.ring_has_writes() {
            merge.flush = MergeFlush::Always;
        }
        self.drop_ring_state();
        if merge.flush == MergeFlush::Always {
            tracing::warn!(
                "merging into ring {}: clients have written to both rings, so the cache is emptied",
                merge.into
            );
            // Flush everything up to the later of the two rings' times, but distrust a time far ahead of ours. Pings
            // spread the flush before the other ring admits this node.
            let own_ms = now.cluster.0.max(self.shared.clock.latest().unix_ms());
            let latest_ms = merge.time_ms.clamp(own_ms, own_ms.saturating_add(AHEAD_MAX_MS));
            let floor = Stamp::end_of(latest_ms.saturating_add(FLUSH_MARGIN.as_millis() as u64));
            self.shared.merge_flush(FlushState { floor, ..FlushState::default() });
        } else {
            tracing::warn!("merging into ring {}: this node drops its items and joins it", merge.into);
        }
        self.consensus.forget_ring(now.mono);
        self.with_membership(effects, |membership, out| membership.merge_into(now.mono, merge, out));
        self.members_changed = true;
    }

    /// Forgets everything that refers to the slots, epochs or items of this ring.
    fn drop_ring_state(&mut self) {
        let shared = &self.shared;
        let config = shared.topology().layout().map(|layout| layout.config.clone());
        shared.set_topology(Topology::default());
        shared.cluster.synced_permille.store(0, Ordering::Relaxed);
        shared.flush_sync.forget();
        self.copies.clear();
        let slots: Vec<Slot> = config.iter().flat_map(|config| &config.members).map(|member| member.slot).collect();
        for queue in [&shared.repair.hints, &shared.repair.queue] {
            let mut queue = queue.lock();
            slots.iter().for_each(|slot| queue.forget(*slot));
        }
        shared.repair.hint_gaps.lock().clear();
        *shared.repair.agreements.lock() = Agreements::default();
        self.repair = AntiEntropy::new(Arc::clone(shared));
        self.calls.clear();
        self.peers.forget_absent();
        self.time.drop_config();
    }

    /// Publishes what this node waits for while it is not a member of a ring. Runs at each tick.
    pub(super) fn publish_wait_reason(&self, now: Now) {
        if self.shared.topology().me().is_some() {
            return self.shared.set_waiting(None);
        }
        let mut waiting = self.consensus.waiting(now.mono);
        if let (Some(waiting), Some(skew)) = (&mut waiting, self.time.skew_reason(now)) {
            waiting.reason = "the nodes' clocks differ too much".to_owned();
            waiting.details = format!(": {skew}");
        }
        if let Some(waiting) = &mut waiting {
            let is_alone = !waiting.knows_ring && waiting.present.len() == 1;
            if let Some(foreign) = self.membership.foreign_nodes().next().filter(|_| is_alone) {
                waiting.reason = "--join may lead to another cluster".to_owned();
                waiting.details = format!(
                    ": {} at {} has another --join or another ring than other nodes there; this node joins it in about a minute \
                     at most, unless DNS changes",
                    foreign.name, foreign.peer
                );
            }
            waiting.present.extend(self.membership.foreign_nodes().map(|foreign| foreign.name.clone()));
        }
        self.shared.set_waiting(waiting);
    }
}
