//! Tracks whether this node is in contact with a majority of the ring, and for how long members have been absent.
//!
//! When a replica has been absent for `--refound-after`, the majority declares it lost and continues without it. This
//! has two consequences. Only a node that is in contact with a majority may declare a replica lost. And the copies of a node
//! that is itself cut off must stop counting before then, until other replicas have confirmed them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use memring_cluster::now::{Mono, Now};
use memring_cluster::ping_schedule::FAST_PING_EVERY;
use memring_cluster::recovery::SourceStatus;
use memring_protocol::level::majority;
use memring_protocol::version::Slot;

use super::{PeerMonitor, ring_members};
use crate::state::flush::FLUSH_SYNC_TTL;

/// A process that resumes after a pause, and gets too few replies within this time, counts as cut off.
const RESUME_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the others may have continued without this node. `since` is when it was last in contact with them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::control) enum Isolation {
    /// This node has no majority, and the `silent` members have not answered for nearly `--refound-after`. They may
    /// re-found the partitions of which they are most replicas.
    Ongoing { since: Mono, silent: Vec<Slot> },
    /// They are a majority, and one has not answered for nearly `--remove-after`. They may give all of this node's
    /// partitions to other members.
    MayBeRemoved { since: Mono },
    /// This node has just regained a majority after about `--refound-after` or longer. A replica may have restarted
    /// meanwhile, or have had to drop tombstones.
    Ended { since: Mono },
}

impl Isolation {
    pub(in crate::control) fn since(&self) -> Mono {
        let (Self::Ongoing { since, .. } | Self::MayBeRemoved { since } | Self::Ended { since }) = self;
        *since
    }
}

impl PeerMonitor {
    /// Records since when each member that is not up has been absent.
    pub(super) fn note_absent(&mut self, now: Now) {
        let topology = self.shared.topology();
        let Some(layout) = topology.layout() else { return };

        for member in &layout.config.members {
            if topology.is_up(member.slot) {
                self.absent_since.remove(&member.slot);
            } else {
                self.absent_since.entry(member.slot).or_insert(now.mono);
            }
        }
        self.absent_since.retain(|slot, _| layout.config.member(*slot).is_some());
    }

    /// Forgets which members are absent, because their slots belong to a ring that this node has left.
    pub(in crate::control) fn forget_absent(&mut self) {
        self.absent_since.clear();
        self.contacts.clear();
    }

    /// Detects a long pause of this process, at each tick. The others may have continued without it meanwhile, so its
    /// copies do not count in quorums until a majority of the ring has answered it. If too few answer within
    /// [`RESUME_TIMEOUT`], the pause ends anyway, and the node is treated like any that is cut off.
    pub(in crate::control) fn check_pause(&mut self, now: Now) {
        if !self.shared.heartbeat.is_recent(now.mono) {
            self.shared.topologies.note_pause();
        }

        let topology = Arc::clone(&self.shared.topology());
        if topology.was_paused() {
            let woke_at = *self.woke_at.get_or_insert(now.mono);
            let majority_answered = self.is_majority(|peer| self.answered_at(peer).is_some_and(|at| at > woke_at));
            if !majority_answered && now.mono.since(woke_at) < RESUME_TIMEOUT {
                return;
            }
            self.woke_at = None;
            self.shared.set_topology(topology.with_paused(false));
        }

        let has_peers = ring_members(&topology).len() > 1;
        self.shared.heartbeat.note_running(now.mono, has_peers);
    }

    /// Whether a majority of the ring has answered within the last round of pings.
    fn has_recent_majority(&self, now: Now) -> bool {
        let since = Mono(now.mono.0.saturating_sub(self.round_time().as_micros() as u64));
        self.is_majority(|peer| self.answered_at(peer).is_some_and(|at| at >= since))
    }

    /// Whether this node and the members that are up and for which `holds` is true are a majority.
    fn is_majority(&self, holds: impl Fn(SocketAddr) -> bool) -> bool {
        let topology = self.shared.topology();
        let Some(layout) = topology.layout() else { return true };
        let Some(me) = topology.me() else { return true };

        let members = &layout.config.members;
        let others = members.iter().filter(|member| member.slot != me && topology.is_up(member.slot));
        let count = others.filter_map(|member| topology.peer(member.slot)).filter(|peer| holds(peer.address)).count();
        1 + count >= majority(members.len())
    }

    /// How long it may take to ping all members once: a fixed part, plus one ping interval for each member.
    pub(super) fn round_time(&self) -> Duration {
        let members = ring_members(&self.shared.topology()).len();
        (FLUSH_SYNC_TTL + FAST_PING_EVERY * members as u32).min(self.shared.settings().refound_after / 2)
    }

    pub(in crate::control) fn majority_seen_at(&self) -> Mono {
        self.majority_seen_at
    }

    pub(in crate::control) fn reset_isolation(&mut self, now: Now) {
        self.majority_seen_at = now.mono;
    }

    /// Returns this node's isolation when it begins, changes or ends. Runs at each tick.
    pub(in crate::control) fn poll_isolation(&mut self, now: Now) -> Option<Isolation> {
        // This comes first, because a process that was paused still takes its peers for responsive.
        let ongoing = self.ongoing_isolation(now);
        self.update_contacts(now);

        let has_changed = ongoing != self.isolation;
        self.isolation = ongoing;

        match self.poll_regained_majority(now) {
            Some(since) => Some(Isolation::Ended { since }),
            None if has_changed => self.isolation.clone(),
            None => None,
        }
    }

    /// Whether the others may have removed this node without its knowledge. Their ring config arrives after their pings.
    pub(in crate::control) fn may_be_removed(&self, was_so: bool) -> bool {
        matches!(self.isolation, Some(Isolation::MayBeRemoved { .. })) || (was_so && self.has_outdated_ring())
    }

    fn has_outdated_ring(&self) -> bool {
        let topology = self.shared.topology();
        let members = ring_members(&topology);

        let in_contact = members.iter().filter(|member| topology.is_up(member.slot));
        let mut reports = in_contact.filter_map(|member| self.shared.cluster.ping_report(&member.name));
        reports.any(|report| report.epoch > topology.epoch())
    }

    fn ongoing_isolation(&self, now: Now) -> Option<Isolation> {
        let silent_for = |least: Duration| self.contacts.iter().filter(move |(_, at)| now.mono.since(**at) >= least);
        let is_majority = |members: usize| members >= majority(self.contacts.len() + 1);

        // A member needs a majority only at the moment when it continues without this node.
        if !is_majority(silent_for(FLUSH_SYNC_TTL).count()) {
            return None;
        }

        let settings = self.shared.settings();
        let long_silent = || silent_for(self.nearly(self.timeouts.refound_after(settings)));
        let since = long_silent().map(|(_, at)| *at).max()?;
        let silent: Vec<Slot> = long_silent().map(|(slot, _)| *slot).collect();

        // One member proposes a removal, and the new replicas then wait for this node's side until it is lost.
        let remove_after = self.timeouts.remove_after(settings);
        let may_be_proposed = remove_after.is_some_and(|limit| silent_for(self.nearly(limit)).next().is_some());
        if may_be_proposed && is_majority(silent.len()) {
            return Some(Isolation::MayBeRemoved { since });
        }
        Some(Isolation::Ongoing { since, silent })
    }

    /// Returns the shortest absence that the others may find as long as `limit`. A node that is cut off needs one round of
    /// pings to notice. A gap shorter than [`FLUSH_SYNC_TTL`] never counts.
    fn nearly(&self, limit: Duration) -> Duration {
        limit.saturating_sub(self.round_time()).max(FLUSH_SYNC_TTL)
    }

    fn update_contacts(&mut self, now: Now) {
        let topology = Arc::clone(&self.shared.topology());
        let Some(layout) = topology.layout().filter(|_| topology.me().is_some()) else { return self.contacts.clear() };
        self.contacts.retain(|slot, _| layout.config.member(*slot).is_some());

        for member in layout.config.members.iter().filter(|member| Some(member.slot) != topology.me()) {
            let peer = topology.peer(member.slot).filter(|_| topology.is_up(member.slot)).map(|peer| peer.address);
            let answered_at = peer.and_then(|peer| self.answered_at(peer)).unwrap_or_default();

            // An idle peer is seldom pinged, so its last answer holds until a ping fails or this process is paused.
            let is_current = peer.is_some_and(|peer| self.is_responsive(peer)) && answered_at >= self.awake_since;
            let contact = self.contacts.entry(member.slot).or_insert(now.mono);
            *contact = if is_current { now.mono } else { answered_at.max(*contact) };
        }
    }

    /// Detects that this node has just regained contact with a majority after about `--refound-after` or longer, and
    /// then returns the time of its previous contact.
    fn poll_regained_majority(&mut self, now: Now) -> Option<Mono> {
        if !self.is_majority(|peer| self.is_responsive(peer)) {
            return None;
        }

        // The time counts from the last contact, because a frozen process notices its absence only when it runs again.
        let seen_at = std::mem::replace(&mut self.majority_seen_at, now.mono);
        let alone = now.mono.since(seen_at);
        if ring_members(&self.shared.topology()).len() <= 1 {
            // Nobody can have continued without the only member.
            return None;
        }

        let is_long = alone >= self.nearly(self.timeouts.refound_after(self.shared.settings()));
        is_long.then_some(seen_at)
    }

    /// The status of each member as a source for recovery. If one has been absent for `--refound-after`, all members
    /// are pinged from now on, because only a node in contact with a majority may declare it lost.
    pub(in crate::control) fn source_statuses(&mut self, now: Now) -> LiteMap<Slot, SourceStatus> {
        let topology = Arc::clone(&self.shared.topology());
        let members = ring_members(&topology);
        self.is_proving_majority = members.iter().any(|member| self.is_long_absent(now, member.slot));
        members.iter().map(|member| (member.slot, self.source_status(now, member.slot))).collect()
    }

    /// Ends the additional pings that [`PeerMonitor::source_statuses`] has started.
    pub(in crate::control) fn stop_proving_majority(&mut self) {
        self.is_proving_majority = false;
    }

    /// Whether a member has been absent for at least `--refound-after`.
    pub(in crate::control) fn is_long_absent(&self, now: Now, slot: Slot) -> bool {
        let refound_after = self.shared.settings().refound_after;
        self.absent_since.get(&slot).is_some_and(|since| now.mono.since(*since) >= refound_after)
    }

    fn source_status(&self, now: Now, slot: Slot) -> SourceStatus {
        let topology = self.shared.topology();
        if self.shared.peers.is_usable(&topology, slot) {
            return SourceStatus::Reachable;
        }

        let is_lost = self.is_long_absent(now, slot) && self.has_recent_majority(now);
        if is_lost { SourceStatus::Lost } else { SourceStatus::Down }
    }
}
