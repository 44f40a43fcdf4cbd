//! The handshake by which nodes that know only addresses meet, and how a node supersedes an earlier run of itself.
//!
//! foca, the gossip library, can announce itself only to an identity: a name, an address and a *generation*, which
//! rises with each restart. So a node greets an address with a `Hello`, and the process there (the *host*) replies with
//! its identity in a `Welcome`. That also names the known holder of the greeter's name, to detect a *rival*: a process
//! with the same name at another address. Its *remarks* are flags, such as whether that holder was heard recently.

use std::net::SocketAddr;

use foca::Identity;
use memring_protocol::gossip::{NodeId, Packet, PacketFlags};

use super::discovery::{JoinKind, JoinList};
use super::foca_hooks::FocaOutput;
use super::timers::TimerKind;
use super::{Membership, MembershipEffect};
use crate::now::Mono;

impl Membership {
    /// Replaces the addresses of `--join`, and greets them now and later whenever no known node is there.
    pub fn set_join_list(&mut self, now: Mono, list: &JoinList, out: &mut Vec<MembershipEffect>) {
        if self.goodbye.is_some() {
            return;
        }
        self.discovery.set_list(now, list, self.me.peer);
        if !list.addresses.is_empty() {
            self.greet(now, out);
            self.probe_join(now, out);
        }
    }

    /// Adds one address to `--join` and greets it. The node's own address does no harm here.
    pub fn announce(&mut self, now: Mono, to: SocketAddr, out: &mut Vec<MembershipEffect>) {
        self.set_join_list(now, &self.discovery.list_with(to), out);
    }

    /// Sends a `Hello` to find out which process is at an address.
    pub fn greet_address(&self, address: SocketAddr, out: &mut Vec<MembershipEffect>) {
        if self.goodbye.is_none() {
            self.send_hello(address, out);
        }
    }

    /// Greets the join addresses without a live peer, where a node of this ring may have started. While foca is
    /// inactive it sends nothing, so the node then greets every address that it has ever known.
    pub(super) fn greet(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        let mut addresses: Vec<SocketAddr> = self.discovery.others().chain(self.identity.chosen_member()).collect();
        {
            let roster = self.roster.lock();
            if self.is_active {
                addresses.retain(|address| roster.active().all(|id| id.peer != *address));
            } else {
                addresses.extend(roster.active().chain(roster.down().map(|(id, _)| id)).map(|id| id.peer));
            }
        }
        addresses.sort_unstable();
        addresses.dedup();
        self.query_own_address(out);
        let has_ring = self.identity.ring_tag().ring.is_some();
        for address in addresses {
            if has_ring || self.discovery.kind_of(address).is_none_or(|kind| kind == JoinKind::Address) {
                self.send_hello(address, out);
            } else {
                // The DNS name may be stale, so this release is queried for its ring first, with a probe. Earlier
                // releases do not answer probes. They get this `Hello`, which `FALLBACK` makes all later releases
                // ignore.
                let packet = self.envelope.seal_with(&Packet::Hello(self.me.clone()), PacketFlags::FALLBACK);
                out.push(MembershipEffect::Send { to: address, packet });
            }
        }
        let period = if self.is_active { self.config.greet_period_with_peers } else { self.config.greet_period };
        self.timers.arm(TimerKind::Greet, now.after(period), None);
    }

    /// Records whether foca is active. If it no longer is, greetings reactivate it.
    pub(super) fn set_active(&mut self, now: Mono, is_active: bool) {
        self.is_active = is_active;
        if !is_active {
            self.timers.arm(TimerKind::Greet, now.after(self.config.greet_period), None);
        }
    }

    pub(super) fn send_hello(&self, to: SocketAddr, out: &mut Vec<MembershipEffect>) {
        if to != self.me.peer {
            self.send(to, &Packet::Hello(self.me.clone()), out);
        }
    }

    /// Like the other packet handlers, this returns false if the packet counts as refused.
    pub(super) fn on_hello(
        &mut self,
        now: Mono,
        from: SocketAddr,
        greeter: &NodeId,
        out: &mut Vec<MembershipEffect>,
    ) -> bool {
        if *greeter == self.me {
            self.on_echo(now, out);
            return true;
        }
        let (known_as, remarks) = if greeter.name == self.me.name {
            // Two processes with one name meet. This is one of them.
            (Some(self.me.clone()), PacketFlags::default())
        } else {
            let mut roster = self.roster.lock();
            roster.note_heard(now, greeter);
            roster.describe_holder(now, &greeter.name)
        };
        if let Some(holder) = known_as.as_ref().filter(|holder| holder.is_rival_of(greeter)) {
            // Query the holder, so that the sender gets newer information with its next query.
            self.send_hello(holder.peer, out);
        }
        let welcome = Packet::Welcome { from: self.me.clone(), known_as };
        self.send_with(from, &welcome, self.claim.remarks(now, remarks, !self.discovery.resolves_only_to_self()), out);
        if !self.claim.is_held() && greeter.name != self.me.name {
            self.on_contact_before_claim(greeter.peer, out);
        }
        true
    }

    pub(super) fn on_welcome(
        &mut self,
        now: Mono,
        host: NodeId,
        known_as: Option<NodeId>,
        remarks: PacketFlags,
        out: &mut Vec<MembershipEffect>,
    ) -> bool {
        if host.name == self.me.name {
            self.on_duplicate_name(now, &host, remarks, out);
            return true;
        }
        if self.refuse_replaced(now, &host, out) {
            return true;
        }
        self.roster.lock().note_heard(now, &host);
        let holder = known_as.filter(|holder| holder.name == self.me.name);
        if !self.on_claim_reply(now, &host, holder.as_ref(), remarks, out) {
            return true;
        }
        self.join_host(now, host, out)
    }

    /// Announces this node to one that has answered, unless both are already in one cluster.
    pub(super) fn join_host(&mut self, now: Mono, host: NodeId, out: &mut Vec<MembershipEffect>) -> bool {
        let is_known = {
            let roster = self.roster.lock();
            roster.is_active(&host.name) && roster.id_of(&host.name) == Some(&host)
        };
        if is_known && self.is_active {
            return true;
        }
        let mut output = FocaOutput::default();
        let is_accepted = self.foca.announce(host, &mut output).is_ok();
        self.apply_foca_output(now, output, out);
        is_accepted
    }

    /// Takes a later generation than `earlier`, a previous process at this address. If its clock was ahead, its
    /// generation is higher, and this node could otherwise never join.
    pub(super) fn supersede(&mut self, now: Mono, earlier: &NodeId, out: &mut Vec<MembershipEffect>) {
        if self.has_just_renewed(now) {
            return;
        }
        if let Some(generation) = earlier.generation.checked_add(1).filter(|_| earlier.win_addr_conflict(&self.me)) {
            self.set_generation(now, generation, out);
        }
    }

    pub(super) fn set_generation(&mut self, now: Mono, generation: u64, out: &mut Vec<MembershipEffect>) {
        let mut output = FocaOutput::default();
        let later = NodeId { generation, ..self.me.clone() };
        // This fails only if the identity stays the same.
        let _ = self.foca.change_identity(later, &mut output);
        output.is_active = Some(false);
        self.apply_foca_output(now, output, out);
    }
}
