//! Pings peers: those in use often, the others round-robin. Before there is a ring, it pings a few nodes for their
//! clocks.
//!
//! A ping and its reply carry clocks, flushes, and how complete the copies are. A node whose status has changed pings
//! every peer once, so that no node must poll all others.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use memring_protocol::message::{ControlRequest, NodeStatus, Request};
use memring_protocol::ring::{MemberState, NodeName};

use super::machine::{CallKind, Control, StatusVersion};
use crate::cluster::health::{PING_EVERY, Trust};
use crate::cluster::ping_schedule::PingCandidate;
use crate::effect::Effect;
use crate::now::{Mono, Now};
use crate::state::Topology;
use crate::state::peers::CALL_TIMEOUT;

/// How long a peer counts as in use after a question: until no operation can wait for the answer any more.
const USED_FOR: Duration = CALL_TIMEOUT;

/// How many clocks a node samples before it knows the time. If most nodes agree, most of these do, and a hundred nodes
/// that start together do not all ping each other.
const LISTENED_MAX: usize = 16;

/// How often those clocks are sampled again. A sample stays valid for longer.
const LISTEN_EVERY: Duration = Duration::from_secs(1);

impl Control {
    /// Sends the pings that are due, at each tick. Returns whether any peer needs more than the idle rate.
    pub(super) fn ping_peers(&mut self, now: Now, effects: &mut Vec<Effect>) -> bool {
        let topology = Arc::clone(&self.shared.topology());
        let (due, watches) = match topology.layout() {
            Some(_) => self.due_members(now, &topology),
            None => (self.due_clocks(now), true),
        };
        if due.is_empty() {
            return watches;
        }
        let (status, status_version) = (self.status(now), self.status_version.number);
        for peer in due {
            self.watch.on_ping(now.mono, peer);
            let request = Request::Control(ControlRequest::Ping(status.clone()));
            self.call(now, peer, CallKind::Ping { sent: now.mono, status_version }, request, effects);
        }
        watches
    }

    fn due_members(&mut self, now: Now, topology: &Topology) -> (Vec<SocketAddr>, bool) {
        self.update_status_version();
        let members = topology.layout().map_or(&[][..], |layout| &layout.config.members);
        // Each node begins its list after itself: see `PingSchedule::due`.
        let own = members.iter().position(|member| Some(member.slot) == topology.me()).map_or(0, |index| index + 1);
        let others = members[own..].iter().chain(&members[..own]).map(|member| member.slot);
        let up = others.filter_map(|slot| Some((slot, topology.peer(slot)?)));
        let up = up.filter(|(_, peer)| !matches!(peer.state, MemberState::Failed | MemberState::Restarting));
        let counted_since = Mono(now.mono.0.saturating_sub(self.round_time().as_micros() as u64 / 2));
        let pinged = up.map(|(slot, peer)| {
            let peer = peer.address;
            let is_counted =
                || !self.counts_majority || self.watch.answered_at(peer).is_some_and(|at| at >= counted_since);
            PingCandidate {
                peer,
                last_ping: self.watch.last_ping(peer),
                is_used: self.shared.peers.used_at(slot).is_some_and(|at| now.mono.since(at) < USED_FOR),
                is_doubted: self.watch.is_awaited(peer) || self.shared.peers.trust_of(peer) != Trust::Trusted,
                is_urgent: !self.watch.is_up_to_date(peer, self.status_version.number) || !is_counted(),
            }
        });
        let pinged: Vec<PingCandidate<SocketAddr>> = pinged.collect();
        let watches = pinged.iter().any(|peer| peer.is_used || peer.is_doubted || peer.is_urgent);
        (self.rounds.due(now.mono, &pinged), watches)
    }

    fn due_clocks(&mut self, now: Now) -> Vec<SocketAddr> {
        let clock_sources = self.clock_sources();
        self.set_visible_clocks(now, clock_sources.iter().map(|(name, _)| name));
        let is_due = |peer: &SocketAddr| {
            let every = if self.watch.is_awaited(*peer) { PING_EVERY } else { LISTEN_EVERY };
            self.watch.last_ping(*peer).is_none_or(|last| now.mono.since(last) >= every)
        };
        clock_sources.into_iter().map(|(_, peer)| peer).filter(is_due).collect()
    }

    /// The nodes whose clocks count. With the cluster's time these are all visible nodes. Before, they are the next
    /// ones by name, and members of the ring if this node has heard of one.
    pub(super) fn clock_sources(&self) -> Vec<(NodeName, SocketAddr)> {
        let own = &self.shared.settings().name;
        let seen = self.membership.members().filter(|member| {
            matches!(member.state, MemberState::Alive | MemberState::Suspect) && member.id.name != *own
        });
        let mut seen: Vec<(NodeName, SocketAddr)> = seen.map(|member| (member.id.name, member.id.peer)).collect();
        if self.time.is_synchronized {
            return seen;
        }
        if let Some(config) = self.time.held_config() {
            let is_member = |(name, _): &(NodeName, SocketAddr)| config.member_named(name).is_some();
            if seen.iter().any(is_member) {
                seen.retain(is_member);
            }
        }
        let next = seen.partition_point(|(name, _)| name < own);
        seen.rotate_left(next);
        seen.truncate(LISTENED_MAX);
        seen
    }

    fn update_status_version(&mut self) {
        let synced_permille = self.shared.synced_permille.load(std::sync::atomic::Ordering::Relaxed);
        let current = (synced_permille, self.shared.store.flush(), self.shared.store.prefixes().digest());
        if self.status_version.number == 0 || self.status_version.advertised != current {
            self.status_version = StatusVersion { number: self.status_version.number + 1, advertised: current };
        }
    }

    /// A peer has pinged this node and gets an answer. If gossip has not named the peer yet, this node pings it later:
    /// its news could not be stored.
    pub(super) fn note_pinged(&mut self, status: &NodeStatus) {
        let topology = self.shared.topology();
        let member = topology.layout().and_then(|layout| layout.config.member_named(&status.name));
        if let Some(peer) = member.and_then(|member| topology.peer(member.slot)) {
            self.watch.note_exchange(peer.address, self.status_version.number);
        }
    }
}
