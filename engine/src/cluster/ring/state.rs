//! What a node knows of its ring, and how decided configs spread.
//!
//! A decided config is sent to all members, and again to those that do not confirm it. Members also advertise their
//! *epoch* (the config's number) to a few others, and a node with an older one gets the newer config. During a *move*,
//! such as a join, that message also says whether the sender is *synced*: it has copied its new share of the data.
//!
//! Configs are decided by Paxos among the *voters*: all members but a joining one. A node's *generation* rises with
//! each restart, which loses its votes. A minority that an operator forces to go on is a *successor* ring, with a new
//! id.
//!
//! Membership keeps rings apart and merges them, so messages of another ring arrive here only from or through earlier
//! releases. A member then logs an error. With `--rejoin-empty` a node that is alone in its ring *yields*: it leaves
//! for the other one. A node without `--join` founds a ring at every start, and returns to its old ring if it hears of
//! that within a minute.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::level::majority;
use memring_protocol::ring::{Epoch, LABEL_BYTES_MAX, MemberStatus, NodeName, RingConfig, RingId};
use memring_protocol::ring_message::{Generations, RingMessage};
use memring_protocol::version::Slot;

use super::acceptor::{Acceptor, VoterRecovery, VotingRight};
use super::agreement::JoinRequest;
use super::bootstrap::RingSearch;
use super::proposal::Proposal;
use super::{GOSSIP_FANOUT, NAMES_MAX, RETURN_TIME, RingConsensus, RingEffect, cancel, change, send, successor};
use crate::now::Mono;

/// How long to wait before resending a new config to the members that have not confirmed it.
const ANNOUNCE_PERIOD: Duration = Duration::from_millis(250);

/// How often it is sent again. After that, gossip must reach the missing nodes.
const ANNOUNCE_TRIES: u32 = 20;

/// The longest time between two checks of the members: more than gossip's interval. A longer gap means that this node
/// was paused.
pub(super) const WATCH_GAP_MAX: Duration = Duration::from_secs(5);

/// How many members, besides the moving one, collect the reports that copies are complete: two, so that one may fail.
const COLLECTORS: usize = 2;

pub(super) struct RingState {
    pub(super) config: Arc<RingConfig>,
    /// The slots (member numbers) that this config has removed. The next newcomer must not reuse them.
    pub(super) freed: Vec<Slot>,
    /// The latest known generation of each member that has reported one.
    pub(super) generations: LiteMap<NodeName, u64>,
    pub(super) acceptor: Acceptor,
    pub(super) voting_right: VotingRight,
    /// When to request the other voters' acceptor states again.
    pub(super) recover_at: Option<Mono>,
    pub(super) proposal: Option<Proposal>,
    /// When to propose, if there is a move to propose.
    pub(super) propose_at: Option<Mono>,
    /// How many attempts in a row have failed.
    pub(super) attempts: u32,
    /// The highest Paxos round that this node has seen. Its next proposal uses a higher one.
    pub(super) round: u64,
    pub(super) joins: LiteMap<NodeName, JoinRequest>,
    pub(super) removals: BTreeSet<NodeName>,
    /// Members that have reported that they have copied all the data that they hold after the current move.
    pub(super) synced: BTreeSet<NodeName>,
    /// Members that gossip does not have as alive, and since when.
    pub(super) absent: LiteMap<NodeName, Mono>,
    /// Whether this node has withdrawn its request to leave. It is reset when the leave is aborted or completed.
    pub(super) stays: bool,
    announcement: Option<Announcement>,
}

/// A config that is resent until all members have confirmed it.
struct Announcement {
    message: RingMessage,
    waiting: BTreeSet<NodeName>,
    tries: u32,
    resend_at: Mono,
}

impl RingState {
    pub(super) fn new(config: Arc<RingConfig>) -> Self {
        Self {
            config,
            freed: Vec::new(),
            generations: LiteMap::new(),
            acceptor: Acceptor::default(),
            voting_right: VotingRight::None,
            recover_at: None,
            proposal: None,
            propose_at: None,
            attempts: 0,
            round: 0,
            joins: LiteMap::new(),
            removals: BTreeSet::new(),
            synced: BTreeSet::new(),
            absent: LiteMap::new(),
            stays: false,
            announcement: None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Mono> {
        let proposal = self.proposal.as_ref().map(|proposal| proposal.resend_at.min(proposal.give_up_at));
        let announcement = self.announcement.as_ref().map(|announcement| announcement.resend_at);
        [proposal, announcement, self.propose_at, self.recover_at].into_iter().flatten().min()
    }

    pub(super) fn generations_by_slot(&self) -> Generations {
        let slot = |(name, generation): (&NodeName, &u64)| Some((self.config.member_named(name)?.slot, *generation));
        self.generations.iter().filter_map(slot).collect()
    }

    /// The members that decide the next config.
    pub(super) fn voters(&self) -> Vec<NodeName> {
        self.config.voters().map(|member| member.name.clone()).collect()
    }
}

impl RingConsensus {
    /// Answers a query for the config, if this node is a member. A node that left long ago would lead others to a ring
    /// that may no longer exist.
    pub(super) fn on_query(&mut self, from: &NodeName, cluster: &str, out: &mut Vec<RingEffect>) {
        let Some(ring) = self.ring.as_ref().filter(|_| self.is_member()) else { return };
        let message = if cluster == ring.config.cluster {
            RingMessage::Config((*ring.config).clone())
        } else {
            RingMessage::OtherCluster { cluster: ring.config.cluster.clone() }
        };
        out.push(send(from, message));
    }

    pub(super) fn on_config(&mut self, now: Mono, from: &NodeName, config: RingConfig, out: &mut Vec<RingEffect>) {
        if config.check().is_err() {
            return;
        }
        if config.cluster != self.own.cluster {
            return self.on_other_cluster(from, &config.cluster, out);
        }
        match &self.ring {
            Some(ring) if ring.config.ring_id == config.ring_id => {
                if config.epoch < ring.config.epoch {
                    return self.send_config(from, out);
                }
                if config.epoch > ring.config.epoch {
                    self.adopt(now, config, out);
                }
                self.send_epoch(from, out);
            }
            Some(ring)
                if !self.yields()
                    && !self.returns_to(&config)
                    && !successor::follows(&self.own.name, &ring.config, &config) =>
            {
                self.report_foreign_ring(from, config.ring_id, out);
            }
            _ => {
                self.ring = None;
                self.adopt(now, config, out);
                self.send_epoch(from, out);
            }
        }
    }

    pub(super) fn on_position(
        &mut self,
        from: &NodeName,
        ring_id: RingId,
        epoch: Epoch,
        synced: bool,
        out: &mut Vec<RingEffect>,
    ) {
        if !self.check_epoch(from, ring_id, epoch, out) {
            return;
        }
        let Some(ring) = &mut self.ring else { return };
        if let Some(announcement) = &mut ring.announcement {
            announcement.waiting.remove(from);
        }
        if !synced {
            ring.synced.remove(from);
        } else if ring.config.member_named(from).is_some() {
            ring.synced.insert(from.clone());
        }
    }

    /// Returns whether a message's ring and epoch match this node's config. If not, sends or requests the newer config.
    pub(super) fn check_epoch(
        &mut self,
        from: &NodeName,
        ring_id: RingId,
        epoch: Epoch,
        out: &mut Vec<RingEffect>,
    ) -> bool {
        let Some(ring) = &self.ring else {
            out.push(self.query(from));
            return false;
        };
        let own = ring.config.epoch;
        if ring.config.ring_id != ring_id {
            let was_forced = successor::is_successor(ring.config.ring_id, ring_id);
            if self.yields() || self.has_just_founded_alone() || was_forced {
                out.push(self.query(from));
            } else if ring.config.member_named(from).is_some() {
                // That node does not know yet that it belongs here. If it stays in its ring, it reports that.
                self.send_config(from, out);
            } else {
                self.report_foreign_ring(from, ring_id, out);
            }
            return false;
        }
        if epoch < own {
            self.send_config(from, out);
        } else if epoch > own {
            out.push(self.query(from));
        }
        epoch == own
    }

    /// Adopts a config of the same ring with a higher epoch, or the first config of a ring.
    pub(super) fn adopt(&mut self, now: Mono, config: RingConfig, out: &mut Vec<RingEffect>) {
        let config = Arc::new(config);
        let old = self.ring.take();
        debug_assert!(
            old.as_ref().is_none_or(|old| old.config.ring_id != config.ring_id || old.config.epoch < config.epoch),
            "the epochs of a ring only rise"
        );
        if old.is_none() {
            self.warn_of_differences(&config, out);
        }
        let mut ring = RingState::new(Arc::clone(&config));
        // Votes and `synced` apply to one epoch. Open requests and what is known about the members carry over.
        let was_permanent_voter = match old {
            None => false,
            Some(old) => {
                let is_removed = |slot: &Slot| config.member(*slot).is_none();
                ring.freed = old.config.members.iter().map(|member| member.slot).filter(is_removed).collect();
                let stays = |name: &NodeName| config.member_named(name).is_some();
                ring.generations = old.generations.into_iter().filter(|(name, _)| stays(name)).collect();
                ring.joins = old.joins.into_iter().filter(|(name, _)| !stays(name)).collect();
                ring.removals = old.removals.into_iter().filter(stays).collect();
                ring.absent = old.absent;
                ring.stays = old.stays && !cancel::is_leaving(&old.config, &self.own.name);
                old.voting_right == VotingRight::Voting { is_permanent: true }
            }
        };
        let status = config.member_named(&self.own.name).map(|member| &member.standing);
        if status.is_some() {
            ring.generations.insert(self.own.name.clone(), self.generation);
        }
        // Unless no earlier generation can have voted here, first query the other voters for what one may have promised.
        ring.voting_right = match status {
            None | Some(MemberStatus::Joining) => VotingRight::None,
            Some(_) if was_permanent_voter => VotingRight::Voting { is_permanent: true },
            Some(_) => {
                ring.recover_at = Some(now);
                VotingRight::Recovering(VoterRecovery::default())
            }
        };
        self.ring = Some(ring);
        self.search = match (status, self.leaving) {
            (None, false) => {
                self.search.take().or_else(|| Some(RingSearch::new(now, now))).map(RingSearch::without_founding)
            }
            _ => None,
        };
        self.note_absent(now);
        out.push(RingEffect::Adopted(config));
    }

    /// Sends a config that this node has made or decided to all nodes, and schedules resends until members confirm it.
    pub(super) fn announce(&mut self, now: Mono, message: RingMessage, out: &mut Vec<RingEffect>) {
        let waiting: BTreeSet<NodeName> = self.visible.keys().cloned().chain(self.other_members()).collect();
        out.extend(waiting.iter().map(|name| send(name, message.clone())));
        let members: BTreeSet<NodeName> = self.other_members().collect();
        if let Some(ring) = &mut self.ring {
            let resend_at = now.after(ANNOUNCE_PERIOD);
            ring.announcement = Some(Announcement { message, waiting: members, tries: ANNOUNCE_TRIES, resend_at });
        }
    }

    pub(super) fn tick_announcement(&mut self, now: Mono, out: &mut Vec<RingEffect>) {
        let Some(ring) = &mut self.ring else { return };
        let Some(announcement) = ring.announcement.as_mut().filter(|announcement| announcement.resend_at <= now) else {
            return;
        };
        if announcement.tries == 0 || announcement.waiting.is_empty() {
            ring.announcement = None;
            return;
        }
        announcement.tries -= 1;
        announcement.resend_at = now.after(ANNOUNCE_PERIOD);
        out.extend(announcement.waiting.iter().map(|name| send(name, announcement.message.clone())));
    }

    /// Advertises this node's epoch to a few others, including non-members, so that two rings learn of each other.
    pub(super) fn gossip(&mut self, out: &mut Vec<RingEffect>) {
        let others = self.alive().cloned().collect();
        for name in self.pick(others, GOSSIP_FANOUT) {
            self.send_epoch(&name, out);
        }
        self.notify_collectors(out);
    }

    /// Reports to the collectors that this node's copies are complete, if a move is in progress.
    pub(super) fn notify_collectors(&self, out: &mut Vec<RingEffect>) {
        let Some(ring) = &self.ring else { return };
        if ring.config.is_in_transition() && ring.synced.contains(&self.own.name) {
            let others = self.collectors().into_iter().filter(|name| *name != self.own.name);
            others.for_each(|name| self.send_epoch(&name, out));
        }
    }

    /// The members that collect the reports of complete copies: the moving one, and the first live ones of the others.
    pub(super) fn collectors(&self) -> Vec<NodeName> {
        let Some(ring) = &self.ring else { return Vec::new() };
        let mover = change::mover(&ring.config).map(|member| member.name.clone());
        let is_present = |name: &NodeName| *name == self.own.name || self.is_alive(name);
        let others = ring.voters().into_iter().filter(|name| Some(name) != mover.as_ref() && is_present(name));
        others.take(COLLECTORS).chain(mover.clone()).collect()
    }

    /// Sends this node's ring and epoch, and whether its copies are complete.
    pub(super) fn send_epoch(&self, to: &NodeName, out: &mut Vec<RingEffect>) {
        if let Some(ring) = &self.ring {
            let synced = ring.synced.contains(&self.own.name);
            let (ring, epoch) = (ring.config.ring_id, ring.config.epoch);
            out.push(send(to, RingMessage::Position { ring, epoch, synced }));
        }
    }

    /// Sends the config to a member that is still in the ring that this one has replaced.
    pub fn offer_config(&self, to: &NodeName, out: &mut Vec<RingEffect>) {
        self.send_config(to, out);
    }

    pub(super) fn send_config(&self, to: &NodeName, out: &mut Vec<RingEffect>) {
        if let Some(ring) = &self.ring {
            out.push(send(to, RingMessage::Config((*ring.config).clone())));
        }
    }

    pub(super) fn query(&self, to: &NodeName) -> RingEffect {
        send(to, RingMessage::Query { cluster: self.own.cluster.clone() })
    }

    /// Updates since when each member has been absent, and since when this node has watched without a break.
    pub(super) fn note_absent(&mut self, now: Mono) {
        let Some(ring) = &mut self.ring else { return };
        let is_present =
            |name: &NodeName| *name == self.own.name || self.visible.get(name).is_some_and(|seen| seen.alive);
        let present = ring.config.members.iter().filter(|member| is_present(&member.name)).count();
        // While it is paused or in a minority, this node may miss a return, so that time must not lead to a removal.
        if present < majority(ring.config.members.len()) || now.since(self.watched_at) > WATCH_GAP_MAX {
            self.watching_since = now;
        }
        self.watched_at = now;
        let before = std::mem::take(&mut ring.absent);
        for member in ring.config.members.iter().filter(|member| !is_present(&member.name)) {
            let since = before.get(&member.name).copied().unwrap_or(now);
            ring.absent.insert(member.name.clone(), since);
        }
    }

    fn other_members(&self) -> impl Iterator<Item = NodeName> {
        let members = self.ring.iter().flat_map(|ring| &ring.config.members);
        members.map(|member| member.name.clone()).filter(|name| *name != self.own.name)
    }

    /// Whether this node leaves its ring for another one that it hears of: if it is not a member and sees none, or if
    /// it is alone in the ring and was started with `--rejoin-empty`.
    fn yields(&self) -> bool {
        let Some(ring) = &self.ring else { return true };
        if self.is_member() {
            return self.own.rejoin_empty && ring.config.members.len() == 1;
        }
        !ring.config.members.iter().any(|member| self.is_alive(&member.name))
    }

    /// Whether this node is a returning member of that ring. The first node of a cluster often has no `--join`, founds
    /// a ring at each start, and hears of its old ring from the others.
    fn returns_to(&self, config: &RingConfig) -> bool {
        self.has_just_founded_alone() && config.member_named(&self.own.name).is_some()
    }

    fn has_just_founded_alone(&self) -> bool {
        let is_alone = self.ring.as_ref().is_some_and(|ring| ring.config.members.len() == 1);
        let was_forced = self.ring.as_ref().is_some_and(|ring| successor::is_established(&ring.config));
        is_alone && !was_forced && self.is_member() && self.watched_at.since(self.started_at) < RETURN_TIME
    }

    fn report_foreign_ring(&mut self, from: &NodeName, theirs: RingId, out: &mut Vec<RingEffect>) {
        let Some(ring) = self.ring.as_ref().filter(|_| self.is_member()) else { return };
        if self.foreign_peers.len() < NAMES_MAX && self.foreign_peers.insert(from.clone()) {
            let ours = ring.config.ring_id;
            out.push(RingEffect::Error(format!(
                "{from} is in ring {theirs}, this node in ring {ours}, and rings never merge unless both run this release \
                 and reach each other through --join. Otherwise stop all nodes of one ring, then start them again"
            )));
        }
    }

    pub(super) fn on_other_cluster(&mut self, from: &NodeName, cluster: &str, out: &mut Vec<RingEffect>) {
        if let Some(search) = &mut self.search {
            search.note_foreign_node(from);
        }
        if self.foreign_peers.len() < NAMES_MAX && self.foreign_peers.insert(from.clone()) {
            let theirs: String = cluster.chars().take(LABEL_BYTES_MAX).collect();
            let ours = &self.own.cluster;
            out.push(RingEffect::Error(format!("{from} belongs to cluster {theirs:?}, this node to {ours:?}")));
        }
    }
}
