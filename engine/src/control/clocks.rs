//! Keeps this node's [`ClusterTime`] equal to that of the other nodes. Stamps, expiry and flushes depend on it.
//!
//! Each clock is represented by its base, which [`crate::cluster::clocks`] defines.
//!
//! A node that joins others adopts no ring config until it has sampled their clocks, or has got no sample for ten
//! seconds. Until then it issues no stamps, accepts no flush, and counts in no quorum. Then it is *synchronized*: it
//! follows the ring's time. A later correction of a wall clock changes only the meaning of clients' Unix times.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use memring_messages::Reply;
use memring_protocol::entry::{UnixMillis, WallOffset};
use memring_protocol::message::{ControlReply, NodeStatus};
use memring_protocol::ring::{MemberState, NodeName, RingConfig};

use crate::cluster::clocks::{
    FOLLOW_ABOVE_MS, PeerClocks, ReportedClocks, SKEW_MAX_MS, SLEW_EVERY, StartupDecision, slew_step,
};
use crate::cluster::membership::Membership;
use crate::cluster::ring::RingConsensus;
use crate::effect::Effect;
use crate::now::{ClusterTime, LocalClock, Mono, Now};
use crate::state::Shared;
use crate::state::saved::SavedCopies;

/// How often the log repeats that differing clocks prevent the founding of a ring.
const SKEW_LOG_EVERY: Duration = Duration::from_secs(10);

/// How long a node that knows of a ring waits for the clock of any of its members.
const RING_CLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest suspension of the machine that counts.
const SUSPENDED_MIN: Duration = Duration::from_millis(100);

/// How many clocks a node samples before it knows the time. If most nodes agree, most of these do, and a hundred nodes
/// that start together do not all ping each other.
const SOURCES_MAX: usize = 16;

/// Keeps this node's time equal to the cluster's, and holds ring configs back until it is.
#[derive(Debug, Default)]
pub(super) struct TimeSync {
    /// Whether the node has neither `--join` nor saved copies, and so no other clocks to wait for.
    is_standalone: bool,
    clocks: PeerClocks,
    /// `None` before the first timer.
    own: Option<OwnClocks>,
    /// The machine's suspensions that the node's time has already made up for.
    suspended: Duration,
    /// Whether the node uses the cluster's time.
    is_synchronized: bool,
    held_config: Option<HeldConfig>,
    slewed_at: Mono,
    skew_logged_at: Option<Mono>,
    /// Whether the log shows that this machine's wall clock differs from the others'.
    has_warned: bool,
}

#[derive(Clone, Copy, Debug)]
struct OwnClocks {
    /// The base of this machine's wall clock.
    wall_base: u64,
    /// The time in use.
    time: ClusterTime,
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
        Self { is_standalone: !is_joining && saved.is_none(), clocks, ..Self::default() }
    }

    pub(super) fn is_synchronized(&self) -> bool {
        self.is_synchronized
    }

    /// Keeps a ring config for [`TimeSync::take_config`], replacing any earlier one.
    pub(super) fn hold_config(&mut self, now: Now, config: Arc<RingConfig>) {
        let since = self.held_config.as_ref().map_or(now.mono, |held| held.since);
        self.held_config = Some(HeldConfig { config, since });
    }

    /// Releases the held config, once the node knows the time.
    pub(super) fn take_config(&mut self) -> Option<Arc<RingConfig>> {
        if !self.is_synchronized {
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
        // Before the first tick, `now.cluster` is this machine's wall clock.
        let reading = base_of(now.cluster, now.mono);
        let initial = OwnClocks { wall_base: reading, time: ClusterTime::of_base(reading) };
        let OwnClocks { wall_base, time } = *self.own.get_or_insert(initial);

        if self.is_synchronized {
            self.follow_peers(now, time, effects);
            self.slew(now, shared, effects);
            return self.update_wall_offset(now, shared);
        }
        if self.is_standalone {
            return self.synchronize(now, shared, wall_base, effects);
        }

        self.follow_wall_clock(now, effects);
        match self.decide_startup(now, wall_base, consensus) {
            // The node that sent the ring config has a clock: wait for it.
            _ if self.awaits_ring_clock(now) => {}
            StartupDecision::Synchronize(base) if self.clocks.has_ring_time() || self.held_config.is_some() => {
                self.synchronize(now, shared, base, effects);
            }
            // A ring exists, so it is too late to refuse founding. No clock is known to be right: use our own.
            StartupDecision::Skewed(_) if self.held_config.is_some() => {
                self.synchronize(now, shared, wall_base, effects);
            }
            StartupDecision::Skewed(reason) => self.log_skew(now, &reason),
            StartupDecision::Synchronize(_) | StartupDecision::Wait => {}
        }
    }

    /// Ends a slowdown that has met its target, and then moves towards the peers' time if that differs.
    fn follow_peers(&mut self, now: Now, time: ClusterTime, effects: &mut Vec<Effect>) {
        let mut time = time.caught_up(now.mono);
        if let Some(base) = self.clocks.follow(now.mono, time.base(now.mono)) {
            time = time.moved_to(base, now.mono);
        }
        self.set_time(time, effects);
    }

    /// Moves one step towards the wall clock, if a step is due. Nodes would keep an error that they share for ever.
    fn slew(&mut self, now: Now, shared: &Shared, effects: &mut Vec<Effect>) {
        if now.mono.since(self.slewed_at) < SLEW_EVERY {
            return;
        }
        self.slewed_at = now.mono;

        if let Some(OwnClocks { time, .. }) = self.own
            && let Some(base) = time.steady_base()
            && let Some(step_ms) = self.measure_wall_ahead(now, shared).and_then(slew_step)
        {
            self.set_time(time.moved_to(base.saturating_add_signed(step_ms), now.mono), effects);
        }
    }

    fn measure_wall_ahead(&self, now: Now, shared: &Shared) -> Option<i64> {
        let OwnClocks { wall_base, time } = self.own?;
        let members = shared.topology().layout().map_or(1, |layout| layout.config.members.len());
        self.clocks.wall_ahead(now.mono, time.base(now.mono), wall_base, members)
    }

    fn log_skew(&mut self, now: Now, reason: &str) {
        if self.skew_logged_at.is_none_or(|at| now.mono.since(at) >= SKEW_LOG_EVERY) {
            self.skew_logged_at = Some(now.mono);
            tracing::error!("{reason}");
        }
    }

    /// Accounts for a wall clock that was set, and for a suspension of this machine.
    pub(super) fn read_clock(&mut self, now: Now, shared: &Shared, clock: LocalClock, effects: &mut Vec<Effect>) {
        let Some(own) = &mut self.own else { return };
        let mut time = own.time;

        let wall_base = base_of(clock.wall, now.mono);
        let before = std::mem::replace(&mut own.wall_base, wall_base);
        if wall_base.abs_diff(before) > FOLLOW_ABOVE_MS {
            let by = wall_base.abs_diff(before) as f64 / 1000.0;
            let way = if wall_base > before { "forward" } else { "back" };
            tracing::info!("this machine's wall clock was set {way} by {by:.1} s");
        }

        let suspended = clock.suspended.saturating_sub(self.suspended);
        if suspended >= SUSPENDED_MIN {
            self.suspended = clock.suspended;
            let millis = suspended.as_millis() as u64;
            self.clocks.note_suspended(millis);
            time = time.moved_to(time.base(now.mono).saturating_add(millis), now.mono);
            tracing::info!("this machine was suspended for {:.1} s", suspended.as_secs_f64());
        }

        self.set_time(time, effects);
        if !self.is_synchronized {
            self.follow_wall_clock(now, effects);
        }
        self.update_wall_offset(now, shared);
    }

    /// Sets the time of a starting node. Nothing depends on it yet, and a ring may be founded by it.
    fn follow_wall_clock(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(OwnClocks { wall_base, time }) = self.own else { return };

        let base = wall_base.saturating_add(self.clocks.lead_ms());
        if base.abs_diff(time.base(now.mono)) > FOLLOW_ABOVE_MS {
            self.set_time(ClusterTime::of_base(base), effects);
        }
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
        match self.clocks.decide_startup(now.mono, self.own?.wall_base) {
            StartupDecision::Skewed(reason) if !self.is_synchronized => Some(reason),
            _ => None,
        }
    }

    /// Switches to the cluster's time. The node has issued no stamp yet, so its time may move either way.
    fn synchronize(&mut self, now: Now, shared: &Shared, base: u64, effects: &mut Vec<Effect>) {
        debug_assert!(!self.is_synchronized, "time may step back only before the first stamp");
        self.is_synchronized = true;
        self.set_time(ClusterTime::of_base(base), effects);
        self.update_wall_offset(now, shared);
    }

    fn set_time(&mut self, time: ClusterTime, effects: &mut Vec<Effect>) {
        let Some(own) = &mut self.own else { return };
        if own.time != time {
            own.time = time;
            effects.push(Effect::Time(time));
        }
    }

    /// Publishes two offsets: `ahead`, by which the members' median wall clock (which clients' Unix times refer to) is
    /// ahead of cluster time, and `offset`, by which that median is ahead of this machine's wall clock.
    fn update_wall_offset(&mut self, now: Now, shared: &Shared) {
        let Some(OwnClocks { wall_base, time }) = self.own else { return };
        let base = time.base(now.mono);

        let before = shared.wall_clock.ahead().0;
        let agreed = self.measure_wall_ahead(now, shared);
        let ahead = agreed.filter(|ahead| ahead.abs_diff(before) > FOLLOW_ABOVE_MS).unwrap_or(before);

        let offset = (base as i64).saturating_add(ahead).saturating_sub(wall_base as i64);
        shared.wall_clock.set(WallOffset(ahead), offset);

        let is_off = offset.unsigned_abs() > SKEW_MAX_MS;
        if is_off && !self.has_warned {
            tracing::warn!(
                "this node's clock is {:.1} s {} the clocks of the other nodes: it uses their time",
                offset.unsigned_abs() as f64 / 1000.0,
                if offset > 0 { "behind" } else { "ahead of" },
            );
        }
        self.has_warned = is_off;
    }

    pub(super) fn own_wall(&self, now: Now) -> Option<UnixMillis> {
        self.own.map(|own| UnixMillis(own.wall_base.saturating_add(now.mono.0 / 1000)))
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
        if !self.is_synchronized
            && let Some(own) = self.own
        {
            self.decide_startup(now, own.wall_base, consensus);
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
        if self.is_synchronized {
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
            Reply::Control(ControlReply::Pong(status)) if !self.is_synchronized => now.cluster.max(status.now),
            _ => now.cluster,
        }
    }
}

/// The base of a clock that shows `reading` at `now`.
fn base_of(reading: UnixMillis, now: Mono) -> u64 {
    reading.0.saturating_sub(now.0 / 1000)
}
