//! Membership: who is there. It is SWIM by foca (Das et al., 2002; suspicion as in their section 4.2), with a verdict
//! that needs two members.
//!
//! foca probes, suspects and spreads what it learns. This machine adds what a cache cluster needs. A failure counts
//! only if two members report it. Nodes greet addresses before they know names. A suspect that speaks is told of the
//! suspicion, so that it can refute it. A node that leaves says so. Packets and time come in, and effects go out. Packets
//! name their ring, and those of other rings are ignored. Must not change the ring: a failed member stays a member until the
//! ring removes it.
//!
//! ```text
//! on_packet, on_timer ──► foca ──► Wishes ──► settle ──► MembershipEffect
//!                          │                    │
//!                       Rumours ──► Roster ◄────┘ (mirror of foca's list, reports, farewells)
//! ```

mod claim;
mod config;
mod discovery;
mod greet;
mod hearing;
mod identity;
mod oversize;
mod rings;
mod roster;
mod rumours;
mod split;
#[cfg(test)]
mod tests;
mod timers;
mod verdict;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use foca::{Foca, State};
use memring_protocol::gossip::{Envelope, GossipCodec, NodeId, Packet, PacketFlags, Rumour};
use memring_protocol::ring::{MemberState, NodeName, RingId};
use memring_protocol::version::SLOTS_MAX;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;

use self::claim::Claim;
pub use self::config::MembershipConfig;
use self::discovery::Discovery;
pub use self::discovery::{JoinKind, JoinList};
use self::identity::{Releases, RingIdentity};
use self::rings::Merges;
pub use self::roster::MemberView;
use self::roster::{Liveness, Roster};
use self::rumours::{Rumours, Wishes};
pub use self::split::{Flush, MERGE_AFTER, Merge, OtherRing};
use self::timers::{Due, Slot, Timers};
use crate::now::Mono;

/// The most members that a node knows, with failed ones: as many as a ring can number.
pub const MEMBERS_MAX: usize = SLOTS_MAX as usize;

/// How long to wait before another new generation. Nodes that have not heard of the last one still report this node as
/// failed, and a process of an earlier release with the same name takes a new generation in turn.
const RENEWAL_PAUSE: Duration = Duration::from_millis(500);

/// An action or an event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MembershipEffect {
    /// Send this packet by UDP.
    Send {
        /// Where.
        to: SocketAddr,
        /// What.
        packet: Vec<u8>,
    },
    /// A member is new, has restarted, or its health has changed.
    Changed(NodeId, MemberState),
    /// Others counted this node as failed, or knew a later life with its name. It goes on with this identity.
    Renewed(NodeId),
    /// Others know this later process by this node's name and may have worked with it. So this node's copies may be
    /// old.
    Doubted(NodeId),
    /// Another process has this node's name, and this one must end. The machine no longer listens or sends.
    GaveWay {
        /// The other process.
        to: NodeId,
        /// Whether this node had the name before.
        had_name: bool,
    },
    /// A packet of another ring was ignored.
    Foreign {
        /// That ring.
        ring: RingId,
        /// The sender.
        from: NodeId,
        /// Whether it is the first packet of that ring.
        is_first: bool,
    },
    /// This member has not heard that the ring continues under a new id.
    InOldRing(NodeName),
    /// This node should leave its ring: see [`Membership::merge_into`].
    Merge(Merge),
}

/// The membership machine of one node.
pub struct Membership {
    foca: Foca<NodeId, GossipCodec, StdRng, Rumours>,
    roster: Arc<Mutex<Roster>>,
    config: MembershipConfig,
    envelope: Envelope,
    timers: Timers,
    discovery: Discovery,
    identity: RingIdentity,
    releases: Releases,
    merges: Merges,
    /// The generation with which this process started.
    started: u64,
    seed: u64,
    claim: Claim,
    /// Whether foca has live peers that know this identity. Otherwise it does nothing by itself.
    takes_part: bool,
    /// The last identity that was reported, to notice when foca changes it.
    me: NodeId,
    renewed_at: Option<Mono>,
    /// The last packets of a node that has left. From then on it ignores all packets, because any answer would call it
    /// back.
    farewell: Option<Vec<MembershipEffect>>,
    packets_refused: u64,
}

impl Membership {
    /// A node that knows nobody yet. The same seed and inputs give the same effects.
    ///
    /// # Panics
    ///
    /// When the periods of `config` contradict each other.
    pub fn new(mut id: NodeId, cluster: &str, config: MembershipConfig, seed: u64) -> Self {
        assert!(config.is_sound(), "contradicting periods: {config:?}");
        if let SocketAddr::V6(peer) = &mut id.peer {
            // These mean something only on this host. Peers would see another identity.
            peer.set_flowinfo(0);
            peer.set_scope_id(0);
        }
        let roster = Arc::new(Mutex::new(Roster::new(id.name.clone())));
        Self {
            foca: new_foca(&id, &config, seed, &roster),
            roster,
            config,
            envelope: Envelope::new(cluster),
            timers: Timers::default(),
            discovery: Discovery::default(),
            identity: RingIdentity::default(),
            releases: Releases::default(),
            merges: Merges::default(),
            started: id.generation,
            seed,
            claim: Claim::default(),
            takes_part: false,
            me: id,
            renewed_at: None,
            farewell: None,
            packets_refused: 0,
        }
    }

    /// Sets `--rejoin-empty`.
    pub fn set_rejoin_empty(&mut self, rejoin_empty: bool) {
        self.merges.rejoin_empty = rejoin_empty;
    }

    /// This node's identity. Its generation may have changed.
    pub fn me(&self) -> &NodeId {
        self.foca.identity()
    }

    /// All known nodes except this one, by name.
    pub fn members(&self) -> impl Iterator<Item = MemberView> {
        self.roster.lock().views().into_iter()
    }

    /// Packets refused since the start: they were broken, of another cluster, or too many.
    pub fn packets_refused(&self) -> u64 {
        self.packets_refused
    }

    /// When [`Membership::on_timer`] has something to do.
    pub fn next_deadline(&self) -> Option<Mono> {
        self.timers.next()
    }

    /// Does everything that is due, however late.
    pub fn on_timer(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        while let Some(due) = self.timers.pop_due(now) {
            match due.slot {
                Slot::Greet => self.greet(now, out),
                Slot::ProbeJoin => self.probe_join(now, out),
                Slot::Claim => self.on_claim_due(now, out),
                Slot::Forget => self.forget_old(now, out),
                Slot::Verdict(_) => self.on_verdict_due(now, due, out),
                _ => self.fire_foca_timer(now, due, out),
            }
        }
    }

    /// Tells everyone, with this packet and all later ones, that this node is stopping. From then on nobody relies on
    /// its copies. It is one feature bit, which earlier releases ignore. Call it again to repeat the packet, which may
    /// get lost.
    pub fn say_stopping(&mut self, out: &mut Vec<MembershipEffect>) {
        if self.farewell.is_some() {
            return;
        }
        self.envelope.set_stopping();
        let others: Vec<SocketAddr> = self.roster.lock().active().map(|id| id.peer).collect();
        for other in others {
            self.send(other, &Packet::Hello(self.me.clone()), out);
        }
    }

    /// Says goodbye to everyone, so that they see a restart and not a failure. Afterwards the machine no longer listens
    /// or sends. Call it again to repeat the last packets, which may get lost.
    pub fn leave(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        if self.farewell.is_none() {
            let me = self.me().clone();
            let rumour = Rumour::Restarting { subject: me.name, generation: me.generation };
            let mut wishes = Wishes::default();
            // None of these fails: the periods stay, the rumour is legal, and identities fit into packets.
            let _ = self.foca.set_config(self.config.to_foca_farewell());
            let _ = self.foca.add_broadcast(&rumour.to_bytes());
            let _ = self.foca.leave_cluster(&mut wishes);
            let mut last_words = Vec::new();
            self.settle(now, wishes, &mut last_words);
            last_words.retain(|effect| matches!(effect, MembershipEffect::Send { .. }));
            self.farewell = Some(last_words);
            self.timers.clear();
        }
        out.extend(self.farewell.iter().flatten().cloned());
    }

    /// Forgets a member that is not alive, for example when the ring has removed it. If it is alive, this node hears of
    /// it again.
    pub fn forget(&mut self, now: Mono, name: &NodeName, out: &mut Vec<MembershipEffect>) {
        let known = self.roster.lock().id_of(name).cloned();
        let Some(id) = known.filter(|id| !self.roster.lock().is_active(&id.name)) else {
            return;
        };
        let mut wishes = Wishes::default();
        let _ = self.foca.handle_timer(foca::Timer::RemoveDown(id.clone()), &mut wishes);
        self.roster.lock().remove(&id.name);
        self.settle(now, wishes, out);
    }

    /// Starts again with the next generation, as a process that knows nobody and has not claimed its name.
    fn forget_everybody(&mut self) {
        self.me.generation = self.me.generation.saturating_add(1);
        *self.roster.lock() = Roster::new(self.me.name.clone());
        self.foca = new_foca(&self.me, &self.config, self.seed ^ self.me.generation, &self.roster);
        (self.claim, self.takes_part) = (Claim::default(), false);
        self.timers.clear();
    }

    fn has_just_renewed(&self, now: Mono) -> bool {
        self.renewed_at.is_some_and(|at| now.since(at) < RENEWAL_PAUSE)
    }

    fn fire_foca_timer(&mut self, now: Mono, due: Due, out: &mut Vec<MembershipEffect>) {
        if let Some(timer) = due.timer {
            let mut wishes = Wishes::default();
            // The only possible error is a probe that was cut short, and foca recovers from it.
            let _ = self.foca.handle_timer(timer, &mut wishes);
            self.settle(now, wishes, out);
        }
    }

    fn forget_old(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) {
        let forget_after = self.config.forget_after;
        let is_old = |since: Mono| since.after(forget_after) <= now;
        let old: Vec<NodeName> =
            self.roster.lock().down().filter(|(_, since)| is_old(*since)).map(|(id, _)| id.name.clone()).collect();
        for name in old {
            self.forget(now, &name, out);
        }
        self.arm_forget();
    }

    /// Runs after every call of foca: does what it wants, copies its list, and reports changes.
    fn settle(&mut self, now: Mono, mut wishes: Wishes, out: &mut Vec<MembershipEffect>) {
        for (after, timer) in wishes.timers.drain(..) {
            self.arm_foca(now.after(after), timer);
        }
        for (to, body) in wishes.sends.drain(..) {
            // foca's list may have an earlier life of this node, at the same address.
            if to.peer != self.me.peer {
                self.send(to.peer, &Packet::Gossip(&body), out);
            }
        }
        if let Some(takes_part) = wishes.takes_part {
            self.take_part(now, takes_part);
        }
        let rival = self.mirror(now, out);
        if self.me != *self.foca.identity() {
            self.me = self.foca.identity().clone();
            self.renewed_at = Some(now);
            out.push(MembershipEffect::Renewed(self.me.clone()));
        }
        if let Some(rival) = rival {
            self.outrank(now, &rival, out);
        }
    }

    fn arm_foca(&mut self, at: Mono, timer: foca::Timer<NodeId>) {
        match (Slot::of(&timer), &timer) {
            (Some(slot), foca::Timer::ChangeSuspectToDown { .. }) => self.suspect(slot, at, timer),
            (Some(slot), _) => self.timers.arm(slot, at, Some(timer)),
            (None, _) => {}
        }
    }

    /// Updates the roster from foca's list. Returns a life with this node's own name and a higher generation, if there
    /// is one.
    fn mirror(&mut self, now: Mono, out: &mut Vec<MembershipEffect>) -> Option<NodeId> {
        let mut roster = self.roster.lock();
        let mut rival = None;
        let mut has_failed = false;
        for member in self.foca.iter_membership_state() {
            if member.id().name == self.me.name {
                rival = Some(member.id().clone());
                continue;
            }
            let liveness = match member.state() {
                State::Alive => Liveness::Alive,
                State::Suspect => Liveness::Suspect,
                State::Down => Liveness::Down,
            };
            if let Some((id, state)) = roster.update(now, member.id(), member.incarnation(), liveness) {
                self.releases.forget_release(id.peer);
                has_failed |= liveness == Liveness::Down;
                out.push(MembershipEffect::Changed(id, state));
            }
        }
        drop(roster);
        if has_failed {
            self.arm_forget();
        }
        rival
    }

    fn arm_forget(&mut self) {
        let oldest = self.roster.lock().down().map(|(_, since)| since).min();
        match oldest {
            Some(since) => self.timers.arm(Slot::Forget, since.after(self.config.forget_after), None),
            None => self.timers.disarm(&Slot::Forget),
        }
    }

    fn send(&self, to: SocketAddr, packet: &Packet<'_>, out: &mut Vec<MembershipEffect>) {
        self.send_with(to, packet, PacketFlags::default(), out);
    }

    /// Sends a packet in each form that the process at the address may need. A greeting is meant for whichever process is there.
    fn send_with(&self, to: SocketAddr, packet: &Packet<'_>, remarks: PacketFlags, out: &mut Vec<MembershipEffect>) {
        let knows_tags = self.releases.knows_tags(to).filter(|_| !matches!(packet, Packet::Hello(_)));
        if knows_tags != Some(false) {
            let packet = self.envelope.seal_tagged(packet, remarks, self.identity.ring_tag());
            out.push(MembershipEffect::Send { to, packet });
        }
        if knows_tags != Some(true) {
            let packet = self.envelope.seal_with(packet, remarks.with(PacketFlags::FALLBACK, true));
            out.push(MembershipEffect::Send { to, packet });
        }
    }

    /// Sends a packet of a kind that earlier releases do not have.
    fn send_tagged(&self, to: SocketAddr, packet: &Packet<'_>, out: &mut Vec<MembershipEffect>) {
        let packet = self.envelope.seal_tagged(packet, PacketFlags::default(), self.identity.ring_tag());
        out.push(MembershipEffect::Send { to, packet });
    }
}

fn new_foca(
    id: &NodeId,
    config: &MembershipConfig,
    seed: u64,
    roster: &Arc<Mutex<Roster>>,
) -> Foca<NodeId, GossipCodec, StdRng, Rumours> {
    let rumours = Rumours(Arc::clone(roster));
    Foca::with_custom_broadcast(id.clone(), config.to_foca(), StdRng::seed_from_u64(seed), GossipCodec, rumours)
}
