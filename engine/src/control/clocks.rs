//! Decides when this node knows the cluster's time. Stamps, expiry and flushes depend on it.
//!
//! A node that joins others adopts no ring config until it has sampled their clocks, or has got no sample for ten
//! seconds. Until then it issues no stamps, accepts no flush, and counts in no quorum. Then it is *synchronized*: it
//! follows the ring's time. A later correction of a wall clock changes only the meaning of clients' Unix times.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use memring_messages::Reply;
use memring_protocol::entry::UnixMillis;
use memring_protocol::message::{ControlReply, NodeStatus};
use memring_protocol::ring::{MemberState, NodeName, RingConfig};

use super::node_clock::NodeClock;
use crate::cluster::clocks::{PeerClocks, ReportedClocks, StartupDecision};
use crate::cluster::membership::Membership;
use crate::cluster::ring::RingConsensus;
use crate::effect::Effect;
use crate::now::{LocalClock, Mono, Now};
use crate::state::Shared;
use crate::state::saved::SavedCopies;

/// How often the log repeats that differing clocks prevent the founding of a ring.
const SKEW_LOG_EVERY: Duration = Duration::from_secs(10);

/// How long a node that knows of a ring waits for the clock of any of its members.
const RING_CLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// How many clocks a node samples before it knows the time. If most nodes agree, most of these do, and a hundred nodes
/// that start together do not all ping each other.
const SOURCES_MAX: usize = 16;

/// Keeps this node's time equal to the cluster's, and holds ring configs back until it is.
#[derive(Debug)]
pub(super) struct TimeSync {
    state: State,
    /// Whether the node has neither `--join` nor saved copies, and so no other clocks to wait for.
    is_standalone: bool,
    clocks: PeerClocks,
    held_config: Option<HeldConfig>,
    skew_logged_at: Option<Mono>,
}

#[derive(Debug)]
enum State {
    /// The first tick has yet to read a clock.
    Unstarted,
    /// The node follows this machine's wall clock, and samples those of others.
    Sampling(NodeClock),
    /// The node follows the cluster's time.
    Synchronized(NodeClock),
}

/// A config that arrived before the node knew the time.
#[derive(Debug)]
struct HeldConfig {
    config: Arc<RingConfig>,
    /// When the first such config came.
    since: Mono,
}

impl TimeSync {
    pub(super) fn new(is_joining: bool, saved: Option<&SavedCopies>) -> Self {
        let clocks = PeerClocks::after_stop(saved.map_or(0, |saved| saved.wall_ahead_ms));
        let is_standalone = !is_joining && saved.is_none();
        Self { state: State::Unstarted, is_standalone, clocks, held_config: None, skew_logged_at: None }
    }

    pub(super) fn is_synchronized(&self) -> bool {
        matches!(self.state, State::Synchronized(_))
    }

    /// Keeps a ring config for [`TimeSync::take_config`], replacing any earlier one.
    pub(super) fn hold_config(&mut self, now: Now, config: Arc<RingConfig>) {
        let since = self.held_config.as_ref().map_or(now.mono, |held| held.since);
        self.held_config = Some(HeldConfig { config, since });
    }

    /// Releases the held config, once the node knows the time.
    pub(super) fn take_config(&mut self) -> Option<Arc<RingConfig>> {
        if !self.is_synchronized() {
            return None;
        }
        self.held_config.take().map(|held| held.config)
    }

    pub(super) fn drop_config(&mut self) {
        self.held_config = None;
    }

    /// Synchronizes or adjusts cluster time. Runs at each tick, and before anything else at the start.
    pub(super) fn on_tick(
        &mut self,
        now: Now,
        shared: &Shared,
        consensus: &mut RingConsensus,
        effects: &mut Vec<Effect>,
    ) {
        if let State::Unstarted = self.state {
            self.state = State::Sampling(NodeClock::new(now));
        }

        match &mut self.state {
            State::Unstarted => {}
            State::Sampling(clock) if self.is_standalone => {
                let wall_base = clock.wall_base();
                self.synchronize(now, shared, wall_base, effects);
            }
            State::Sampling(clock) => {
                clock.follow_wall_clock(now.mono, &self.clocks, effects);

                let wall_base = clock.wall_base();
                if let Some(base) = self.choose_time(now, wall_base, consensus) {
                    self.synchronize(now, shared, base, effects);
                }
            }
            State::Synchronized(clock) => {
                clock.follow_peers(now.mono, &mut self.clocks, effects);
                clock.slew(now.mono, &self.clocks, shared, effects);
                clock.publish_wall_clock(now.mono, &self.clocks, shared);
            }
        }
    }

    /// Returns the base of the time that a sampling node adopts now, or `None` if it must wait.
    fn choose_time(&mut self, now: Now, wall_base: u64, consensus: &mut RingConsensus) -> Option<u64> {
        let decision = self.decide_startup(now, wall_base, consensus);
        if self.awaits_ring_clock(now) {
            return None;
        }

        let has_config = self.held_config.is_some();
        match decision {
            StartupDecision::Synchronize(base) => (has_config || self.clocks.has_ring_time()).then_some(base),
            // A ring exists, so it is too late to refuse founding. No clock is known to be right: use our own.
            StartupDecision::Skewed(_) if has_config => Some(wall_base),
            StartupDecision::Skewed(reason) => {
                self.log_skew(now, &reason);
                None
            }
            StartupDecision::Wait => None,
        }
    }

    fn log_skew(&mut self, now: Now, reason: &str) {
        if self.skew_logged_at.is_none_or(|at| now.mono.since(at) >= SKEW_LOG_EVERY) {
            self.skew_logged_at = Some(now.mono);
            tracing::error!("{reason}");
        }
    }

    /// Accounts for a wall clock that was set, and for a suspension of this machine.
    pub(super) fn read_clock(&mut self, now: Now, shared: &Shared, reading: LocalClock, effects: &mut Vec<Effect>) {
        let is_synchronized = self.is_synchronized();
        let (State::Sampling(clock) | State::Synchronized(clock)) = &mut self.state else { return };

        clock.on_reading(now.mono, reading, &mut self.clocks, effects);
        if !is_synchronized {
            clock.follow_wall_clock(now.mono, &self.clocks, effects);
        }
        clock.publish_wall_clock(now.mono, &self.clocks, shared);
    }

    /// Whether this node knows of a ring of others, but has heard none of their clocks.
    fn awaits_ring_clock(&self, now: Now) -> bool {
        self.held_config.as_ref().is_some_and(|HeldConfig { config, since }| {
            config.members.len() > 1
                && self.clocks.has_no_samples(now.mono)
                && now.mono.since(*since) < RING_CLOCK_TIMEOUT
        })
    }

    /// Decides which time a starting node uses, and lets it found a ring only if the sampled clocks agree.
    fn decide_startup(&self, now: Now, wall_base: u64, consensus: &mut RingConsensus) -> StartupDecision {
        let decision = self.clocks.decide_startup(now.mono, wall_base);
        consensus.hold_founding(!matches!(decision, StartupDecision::Synchronize(_)));
        decision
    }

    /// Why no ring is founded, if different clocks are the reason.
    pub(super) fn skew_reason(&self, now: Now) -> Option<String> {
        let State::Sampling(clock) = &self.state else { return None };
        match self.clocks.decide_startup(now.mono, clock.wall_base()) {
            StartupDecision::Skewed(reason) => Some(reason),
            StartupDecision::Synchronize(_) | StartupDecision::Wait => None,
        }
    }

    /// Switches a sampling node to the cluster's time. It has issued no stamp yet, so its time may move either way.
    fn synchronize(&mut self, now: Now, shared: &Shared, base: u64, effects: &mut Vec<Effect>) {
        let State::Sampling(mut clock) = self.state else { return };

        clock.step_to(base, effects);
        clock.publish_wall_clock(now.mono, &self.clocks, shared);
        self.state = State::Synchronized(clock);
    }

    pub(super) fn own_wall(&self, now: Now) -> Option<UnixMillis> {
        let (State::Sampling(clock) | State::Synchronized(clock)) = &self.state else { return None };
        Some(clock.wall(now.mono))
    }

    pub(super) fn record_clock(&mut self, now: Now, sent: Mono, status: &NodeStatus) {
        let wall = status.wall.unwrap_or(status.now);
        let reading = ReportedClocks { time: status.now, wall, is_synchronized: status.is_cluster_time };
        self.clocks.record(&status.name, &reading, sent, now.mono);
    }

    /// Chooses the nodes whose clocks count, and returns their addresses. Founding waits for a sample of each new one.
    pub(super) fn update_sources(
        &mut self,
        now: Now,
        membership: &Membership,
        consensus: &mut RingConsensus,
    ) -> Vec<SocketAddr> {
        let sources = self.clock_sources(membership);
        self.clocks.set_visible(now.mono, sources.iter().map(|(name, _)| name));
        if let State::Sampling(clock) = &self.state {
            self.decide_startup(now, clock.wall_base(), consensus);
        }
        sources.into_iter().map(|(_, peer)| peer).collect()
    }

    /// The nodes whose clocks count: all visible nodes once this node is synchronized. Before that, the few that follow
    /// it in name order, preferably members of the held ring config.
    fn clock_sources(&self, membership: &Membership) -> Vec<(NodeName, SocketAddr)> {
        let own = &membership.me().name;
        let seen = membership.members().filter(|member| {
            matches!(member.state, MemberState::Alive | MemberState::Suspect) && member.id.name != *own
        });
        let mut seen: Vec<(NodeName, SocketAddr)> = seen.map(|member| (member.id.name, member.id.peer)).collect();
        if self.is_synchronized() {
            return seen;
        }

        if let Some(HeldConfig { config, .. }) = &self.held_config {
            let is_member = |(name, _): &(NodeName, SocketAddr)| config.member_named(name).is_some();
            if seen.iter().any(is_member) {
                seen.retain(is_member);
            }
        }

        let next = seen.partition_point(|(name, _)| name < own);
        seen.rotate_left(next);
        seen.truncate(SOURCES_MAX);
        seen
    }

    /// The time against which a reply's stamps are checked. A node that does not know the time yet uses the sender's.
    pub(super) fn reference_time(&self, now: Now, reply: &Reply) -> UnixMillis {
        match reply {
            Reply::Control(ControlReply::Pong(status)) if !self.is_synchronized() => now.cluster.max(status.now),
            _ => now.cluster,
        }
    }
}
