//! Carries out what membership decides, above all when two processes have the same name.
//!
//! Must not judge who has a name: membership does.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::gossip::NodeId;

use super::machine::Control;
use crate::cluster::membership::{MemberView, MembershipEffect};
use crate::effect::Effect;
use crate::now::Now;
use crate::state::Topology;

/// A process that has woken and hears too few members for this time counts as cut off.
const KNOWN_WITHIN: Duration = Duration::from_secs(1);

impl Control {
    pub(super) fn apply_membership(&mut self, out: Vec<MembershipEffect>, effects: &mut Vec<Effect>) {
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
                MembershipEffect::NameContested(other) => self.doubt_copies(&other),
                MembershipEffect::NameLost { to, had_name } => self.yield_name(&to, had_name, effects),
                MembershipEffect::ForeignPacket { ring, from, is_first } => {
                    self.shared.counters.control.foreign_packets.increment();
                    if is_first {
                        tracing::warn!("ignoring gossip of another ring, {ring}, from {} at {}", from.name, from.peer);
                    }
                }
                MembershipEffect::InOldRing(name) => self.rings.in_old_ring.push(name),
                MembershipEffect::Merge(merge) => self.rings.merge = Some(merge),
            }
        }
    }

    /// A link was refused: as far as this node knows, the process at this address does not have the name that it gives.
    /// This node greets it. So a new process becomes known, and a replaced one learns who has its name.
    pub fn on_unknown_process(&mut self, now: Now, address: SocketAddr, effects: &mut Vec<Effect>) {
        let mut out = Vec::new();
        self.membership.greet_address(address, &mut out);
        self.apply_membership(out, effects);
        self.finish_input(now, effects);
    }

    /// Runs before any thread uses the new addresses, and before a new process at one of them gets an answer.
    pub(super) fn publish_addresses(&self, members: &[MemberView]) {
        let own = self.membership.me();
        let others = members.iter().map(|member| (member.id.name.clone(), member.id.peer));
        let addresses: BTreeMap<_, _> = others.chain([(own.name.clone(), own.peer)]).collect();
        self.shared.addresses().set(addresses);
    }

    /// Runs at each tick. After a long sleep this process counts again once a majority of the ring has answered it. If
    /// nobody answers, it is cut off, and is treated like any node that is.
    pub(super) fn keep_awake(&mut self, now: Now) {
        if !self.shared.has_run_recently(now.mono) {
            self.shared.note_pause();
        }
        let topology = Arc::clone(&self.shared.topology());
        let members = topology.layout().map_or(&[][..], |layout| &layout.config.members);
        if topology.was_paused() {
            let woke_at = *self.woke_at.get_or_insert(now.mono);
            let is_known = self.is_majority(|peer| self.watch.answered_at(peer).is_some_and(|at| at > woke_at));
            if !is_known && now.mono.since(woke_at) < KNOWN_WITHIN {
                return;
            }
            self.woke_at = None;
            self.shared.set_topology(topology.with_paused(false));
        }
        self.shared.note_running(now.mono, members.len() > 1);
    }

    /// The others have worked with a later process of this node's name. This node lacks the writes that went there.
    pub(super) fn doubt_copies(&mut self, other: &NodeId) {
        let (name, there) = (&other.name, other.peer);
        tracing::warn!("other nodes have used another process named {name}, at {there}: comparing all copies");
        self.distrust_copies();
    }

    /// This process must end. Until then it answers no client from its own copies.
    pub(super) fn yield_name(&mut self, to: &NodeId, had_name: bool, effects: &mut Vec<Effect>) {
        let (name, there, here) = (&to.name, to.peer, self.shared.settings().peer);
        self.shared.stopping.store(true, Ordering::Relaxed);
        self.shared.set_topology(Topology::default());
        effects.push(Effect::Exit(if had_name {
            format!(
                "while this process at {here} was silent, the one at {there} took over its name {name}: this one stops"
            )
        } else {
            format!("{name} already runs at {there}: this process at {here} stops. Give it another --name")
        }));
    }
}
