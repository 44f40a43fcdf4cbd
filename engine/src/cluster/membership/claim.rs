//! One name, one process: a node takes part in nothing until no other process has its name.
//!
//! A starting node asks the others who has its name. If it is another process, this node and the others ask that one
//! too. If it answers, this node gives way. If it is silent for [`SILENCE`], this node gets the name with a later
//! generation, and the others refuse the earlier process from then on. When that process wakes, it is told, asks the
//! later one, and gives way by the same rule.
//!
//! Two processes of one name are told apart by their addresses, because one address has one process at a time. So a
//! node of an earlier release answers a newcomer too. Must not end anything: its owner does.
//!
//! ```text
//! asking ── others know of nobody, or of an earlier life at this very address ──► held
//!    └── contested: does the other process answer? ── no ─► held      ── yes ─► gives way
//! held  ── others tell of a later process ── contested, as above
//! ```

use std::net::SocketAddr;
use std::time::Duration;

use foca::Identity;
use memring_protocol::gossip::{NodeId, Packet, PacketFlags};

use super::roster::HEARD_WITHIN;
use super::timers::TimerKind;
use super::{Membership, MembershipEffect};
use crate::now::Mono;

/// How long a process must be silent before another one takes its name.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// How often it is asked in that time, because packets get lost.
const QUERY_PERIOD: Duration = Duration::from_millis(250);

/// The silence is counted in questions. A node that slept between two of them could hear nobody.
const QUERIES_MAX: u32 = (TAKEOVER_TIMEOUT.as_millis() / QUERY_PERIOD.as_millis()) as u32;

/// From this question on the others' word counts that they hear the process: it is then about the time since the first
/// question.
const INDIRECT_REPORTS_FROM: u32 = (HEARD_WITHIN.as_millis() / QUERY_PERIOD.as_millis()) as u32 + 3;

/// If only newcomers answer, who may not know the name yet, the others get this time to answer.
const NEWCOMERS_WAIT: Duration = Duration::from_millis(200);

/// How long a node is a newcomer after it has got its name. Then gossip has told it of everybody.
const NEW_FOR: Duration = Duration::from_secs(1);

/// How far the generation of a process is above that of the one whose name it takes. That one may raise its own several
/// times before it hears of this.
const TAKEOVER_GENERATIONS: u64 = 1000;

/// How many answering nodes are remembered until the name is held. This node finds the others through them.
const HOSTS_MAX: usize = 8;

/// The state of this node's name.
#[derive(Debug, Default)]
pub(super) struct NameClaim {
    held_since: Option<Mono>,
    conflict: Option<NameConflict>,
    /// This node has received its own question, so the address that it gives to others is its own.
    owns_address: bool,
    /// The nodes that have answered, to join through them later.
    hosts: Vec<NodeId>,
}

/// According to others another process has the name.
#[derive(Debug)]
struct NameConflict {
    holder: NodeId,
    queries: u32,
}

impl NameClaim {
    /// Whether this process has the name.
    pub(super) fn is_held(&self) -> bool {
        self.held_since.is_some()
    }

    /// Adds what others must know of this node itself.
    pub(super) fn remarks(&self, now: Mono, of_others: PacketFlags, joins_others: bool) -> PacketFlags {
        let is_new = self.held_since.is_none_or(|since| now.since(since) < NEW_FOR);
        of_others
            .with(PacketFlags::RECENTLY_STARTED, is_new)
            .with(PacketFlags::CHECKING_NAME, !self.is_held() && joins_others)
    }

    fn remember(&mut self, host: NodeId) {
        self.hosts.retain(|known| known.name != host.name);
        self.hosts.truncate(HOSTS_MAX - 1);
        self.hosts.push(host);
    }
}

impl Membership {
    /// Another node speaks to this one, which does not know yet whether its name is free. It only asks.
    pub(super) fn on_contact_before_claim(&self, peer: SocketAddr, out: &mut Vec<MembershipEffect>) {
        if self.claim.hosts.is_empty() {
            self.query_own_address(out);
            self.send_hello(peer, out);
        }
    }

    /// Asks at this node's own address: the question comes back here, unless another process has the address.
    pub(super) fn query_own_address(&self, out: &mut Vec<MembershipEffect>) {
        if !self.claim.is_held() && !self.claim.owns_address {
            self.send(self.me.peer, &Packet::Hello(self.me.clone()), out);
        }
    }

    /// This node has received its own question.
    pub(super) fn on_echo(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        self.claim.owns_address = true;
        let earlier = self.claim.conflict.as_ref().map(|conflict| conflict.holder.clone());
        if let Some(earlier) = earlier.filter(|holder| !holder.is_rival_of(&self.me)) {
            self.take_over_name(now, &earlier, out);
        }
    }

    /// A node has answered, and names the process that has this node's name, if it knows one. True once the name is
    /// held.
    pub(super) fn on_claim_reply(
        &mut self,
        now: Mono,
        host: &NodeId,
        holder: Option<&NodeId>,
        remarks: PacketFlags,
        out: &mut Vec<MembershipEffect>,
    ) -> bool {
        if self.claim.is_held() {
            match holder {
                Some(holder) if !holder.is_rival_of(&self.me) => self.supersede(now, holder, out),
                Some(holder) if holder.win_addr_conflict(&self.me) => {
                    self.claim.remember(host.clone());
                    self.check_holder(now, holder, remarks, out);
                }
                _ => {}
            }
            return self.goodbye.is_none();
        }
        let is_first = self.claim.hosts.is_empty();
        self.claim.remember(host.clone());
        match holder {
            Some(holder) => self.check_holder(now, holder, remarks, out),
            None if self.claim.conflict.is_some() => {}
            None if !remarks.has(PacketFlags::RECENTLY_STARTED) => self.acquire_name(now, out),
            None if is_first => {
                self.timers.arm(TimerKind::Claim, now.after(NEWCOMERS_WAIT), None);
                self.greet(now, out);
            }
            None => {}
        }
        false
    }

    fn check_holder(&mut self, now: Mono, holder: &NodeId, remarks: PacketFlags, out: &mut Vec<MembershipEffect>) {
        let is_earlier_generation = !holder.is_rival_of(&self.me) && self.claim.owns_address;
        if is_earlier_generation || remarks.has(PacketFlags::STOPPED_CLEANLY) {
            return self.take_over_name(now, holder, out);
        }
        self.start_conflict(now, holder, out);
        let answers_others = self.claim.conflict.as_ref().is_some_and(|conflict| {
            conflict.holder.peer == holder.peer
                && conflict.queries >= INDIRECT_REPORTS_FROM
                && remarks.has(PacketFlags::RECENTLY_HEARD)
        });
        if answers_others {
            self.yield_name(holder, out);
        }
    }

    /// Another process may have this node's name: ask it. Until it answers, this node's copies are in doubt.
    pub(super) fn start_conflict(&mut self, now: Mono, holder: &NodeId, out: &mut Vec<MembershipEffect>) {
        match &mut self.claim.conflict {
            Some(conflict) if conflict.holder.win_addr_conflict(holder) => return,
            Some(conflict) if conflict.holder.peer == holder.peer => {
                conflict.holder = holder.clone();
                return;
            }
            conflict => *conflict = Some(NameConflict { holder: holder.clone(), queries: 0 }),
        }
        if self.claim.is_held() {
            out.push(MembershipEffect::NameContested(holder.clone()));
        }
        self.query_holder(now, out);
    }

    fn query_holder(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        let Some(conflict) = &mut self.claim.conflict else { return };
        conflict.queries += 1;
        let hosts = self.claim.hosts.iter().map(|host| host.peer);
        let peers: Vec<SocketAddr> = hosts.chain([conflict.holder.peer]).collect();
        for peer in peers {
            self.send(peer, &Packet::Hello(self.me.clone()), out);
        }
        self.timers.arm(TimerKind::Claim, now.after(QUERY_PERIOD), None);
    }

    /// Time has passed while the name was not certain.
    pub(super) fn on_claim_due(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        match &self.claim.conflict {
            Some(conflict) if conflict.queries >= QUERIES_MAX => {
                let silent = conflict.holder.clone();
                self.take_over_name(now, &silent, out);
            }
            Some(_) => self.query_holder(now, out),
            None if !self.claim.is_held() => self.acquire_name(now, out),
            None => {}
        }
    }

    /// A process with this node's own name has answered.
    pub(super) fn on_duplicate_name(
        &mut self,
        now: Mono,
        other: &NodeId,
        remarks: PacketFlags,
        out: &mut Vec<MembershipEffect>,
    ) {
        if *other == self.me {
            return;
        }
        let is_later = other.win_addr_conflict(&self.me);
        let other_wins = match (self.claim.is_held(), remarks.has(PacketFlags::CHECKING_NAME)) {
            (true, is_claiming) => !is_claiming && is_later,
            // If two processes ask at the same time, the one that started first goes on.
            (false, true) => !is_later,
            (false, false) => true,
        };
        if !other_wins {
            return;
        }
        // Only an answer counts, because anybody can send a packet.
        let was_queried = self.claim.conflict.as_ref().is_some_and(|conflict| conflict.holder.peer == other.peer)
            || other.peer == self.me.peer
            || self.discovery.kind_of(other.peer).is_some();
        if was_queried { self.yield_name(other, out) } else { self.start_conflict(now, other, out) }
    }

    /// The process that had the name is gone.
    fn take_over_name(&mut self, now: Mono, previous: &NodeId, out: &mut Vec<MembershipEffect>) {
        self.claim.conflict = None;
        self.timers.disarm(&TimerKind::Claim);
        let is_rival = previous.is_rival_of(&self.me);
        let least = previous.generation.checked_add(if is_rival { TAKEOVER_GENERATIONS } else { 1 });
        let outranks = self.me.win_addr_conflict(previous) && (!is_rival || Some(self.me.generation) >= least);
        if let Some(generation) = least.filter(|_| !outranks) {
            self.set_generation(now, generation, out);
        }
        if self.claim.is_held() {
            self.claim.hosts.clear();
            out.push(MembershipEffect::NameContested(previous.clone()));
        } else {
            self.acquire_name(now, out);
        }
    }

    /// This process has the name now, and takes part.
    fn acquire_name(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        self.claim.held_since = Some(now);
        for host in std::mem::take(&mut self.claim.hosts) {
            self.join_host(now, host, out);
        }
    }

    /// Another process has the name. This one no longer listens or sends.
    fn yield_name(&mut self, to: &NodeId, out: &mut Vec<MembershipEffect>) {
        self.goodbye = Some(Vec::new());
        self.timers.clear();
        out.push(MembershipEffect::NameLost { to: to.clone(), had_name: self.claim.is_held() });
    }

    /// Whether the sender's name belongs to a later process. If so, the sender is told, and its packet is ignored.
    pub(super) fn refuse_replaced(&self, now: Mono, sender: &NodeId, out: &mut Vec<MembershipEffect>) -> bool {
        let (known, remarks) = self.roster.lock().describe_holder(now, &sender.name);
        let Some(later) = known.filter(|known| known.is_rival_of(sender) && known.win_addr_conflict(sender)) else {
            return false;
        };
        let welcome = Packet::Welcome { from: self.me.clone(), known_as: Some(later) };
        self.send_with(sender.peer, &welcome, remarks, out);
        true
    }
}

/// The later process that gossip takes for another life of this node, if there is one.
pub(super) fn later_rival<'a>(me: &NodeId, mentioned: &'a [NodeId]) -> Option<&'a NodeId> {
    mentioned.iter().find(|id| id.is_rival_of(me) && id.win_addr_conflict(me))
}
