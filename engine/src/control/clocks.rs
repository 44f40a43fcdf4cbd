//! This node's part in cluster time: it samples other clocks first, and then follows them.
//!
//! A node that joins others adopts no ring config until it has sampled their clocks, or has got no sample for ten
//! seconds. Until then it issues no stamps, accepts no flush, and counts in no quorum. Then it follows the ring's time,
//! whatever its own clock shows. A wall clock that is corrected later does not move cluster time, only the meaning of
//! clients' Unix times.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::entry::UnixMillis;
use memring_protocol::message::{ControlReply, NodeStatus, Reply};
use memring_protocol::ring::{NodeName, RingConfig};

use super::machine::{Control, Timekeeping};
use crate::cluster::clocks::{FOLLOW_ABOVE_MS, ReportedClocks, SKEW_MAX_MS, StartupDecision};
use crate::effect::Effect;
use crate::now::{ClusterTime, LocalClock, Mono, Now};

/// How often the log repeats why no ring is founded.
const SKEW_LOG_EVERY: Duration = Duration::from_secs(10);

/// How long a node that knows of a ring waits for the clock of any of its members.
const RING_CLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest suspension of the machine that counts.
const SUSPENDED_MIN: Duration = Duration::from_millis(100);

impl Timekeeping {
    /// The ring config that this node has heard of and not adopted yet.
    pub(super) fn held_config(&self) -> Option<&RingConfig> {
        self.held.as_ref().map(|(config, _)| &**config)
    }
}

impl Control {
    /// Synchronizes or adjusts cluster time. Runs at each tick, and before anything else at the start.
    pub(super) fn sync_time(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let shown = now.cluster.0.saturating_sub(now.mono.0 / 1000);
        let (own, time) = *self.time.own.get_or_insert((shown, ClusterTime::of_base(shown)));
        if self.time.is_synchronized {
            let time = time.caught_up(now.mono);
            let base = self.time.clocks.follow(now.mono, time.base(now.mono));
            self.set_time(base.map_or(time, |base| time.moved_to(base, now.mono)), effects);
            return self.agree_on_wall(now);
        }
        if !self.shared.settings().joining && self.returning.provenance().is_none() {
            // A node without `--join` has no other clocks to follow.
            return self.synchronize(now, own, effects);
        }
        match self.decide_startup(now, own) {
            // The node that sent the ring config has a clock: wait for it.
            _ if self.awaits_ring_clock(now) => {}
            StartupDecision::Synchronize(base) if self.time.clocks.has_ring_time() || self.time.held.is_some() => {
                self.synchronize(now, base, effects);
            }
            // The clocks agreed when the ring was founded.
            StartupDecision::Skewed(_) if self.time.held.is_some() => self.synchronize(now, own, effects),
            StartupDecision::Skewed(why)
                if self.time.skew_logged_at.is_none_or(|at| now.mono.since(at) >= SKEW_LOG_EVERY) =>
            {
                self.time.skew_logged_at = Some(now.mono);
                tracing::error!("{why}");
            }
            StartupDecision::Synchronize(_) | StartupDecision::Skewed(_) | StartupDecision::Wait => {}
        }
    }

    /// Takes in what this machine's own clocks show. Call it about once a second.
    pub fn read_clock(&mut self, now: Now, clock: LocalClock, effects: &mut Vec<Effect>) {
        let Some((before, mut time)) = self.time.own else { return };
        let own = clock.wall.0.saturating_sub(now.mono.0 / 1000);
        self.time.own = Some((own, time));
        if own.abs_diff(before) > FOLLOW_ABOVE_MS {
            let (by, way) = (own.abs_diff(before) as f64 / 1000.0, if own > before { "forward" } else { "back" });
            tracing::info!("this machine's wall clock was set {way} by {by:.1} s");
        }
        let suspended = clock.suspended.saturating_sub(self.time.suspended);
        if suspended >= SUSPENDED_MIN {
            self.time.suspended = clock.suspended;
            let millis = suspended.as_millis() as u64;
            self.time.clocks.note_suspended(millis);
            time = time.moved_to(time.base(now.mono).saturating_add(millis), now.mono);
            tracing::info!("this machine was suspended for {:.1} s", suspended.as_secs_f64());
        }
        if !self.time.is_synchronized && own.abs_diff(time.base(now.mono)) > FOLLOW_ABOVE_MS {
            // Nothing depends on this time yet, and a ring may be founded by it.
            time = ClusterTime::of_base(own);
        }
        self.set_time(time, effects);
        self.agree_on_wall(now);
    }

    /// Whether this node knows of a ring of others, but has heard none of their clocks.
    fn awaits_ring_clock(&self, now: Now) -> bool {
        self.time.held.as_ref().is_some_and(|(config, since)| {
            config.members.len() > 1
                && self.time.clocks.has_no_samples(now.mono)
                && now.mono.since(*since) < RING_CLOCK_TIMEOUT
        })
    }

    /// What a starting node may do. It founds a ring only if the clocks that it hears agree.
    fn decide_startup(&mut self, now: Now, own: u64) -> StartupDecision {
        let start = self.time.clocks.decide_startup(now.mono, own);
        self.keeper.hold_founding(!matches!(start, StartupDecision::Synchronize(_)));
        start
    }

    /// Why no ring is founded, if different clocks are the reason.
    pub(super) fn skew_reason(&self, now: Now) -> Option<String> {
        let (own, _) = self.time.own?;
        match self.time.clocks.decide_startup(now.mono, own) {
            StartupDecision::Skewed(why) if !self.time.is_synchronized => Some(why),
            _ => None,
        }
    }

    /// From now on this node's time is the cluster's. It has given no stamp yet, so its time may move either way.
    fn synchronize(&mut self, now: Now, base: u64, effects: &mut Vec<Effect>) {
        self.time.is_synchronized = true;
        self.set_time(ClusterTime::of_base(base), effects);
        self.agree_on_wall(now);
        if let Some((config, _)) = self.time.held.take() {
            self.adopt(now, config);
        }
    }

    fn set_time(&mut self, time: ClusterTime, effects: &mut Vec<Effect>) {
        let Some((_, before)) = &mut self.time.own else { return };
        if std::mem::replace(before, time) != time {
            effects.push(Effect::Time(time));
        }
    }

    /// Finds the wall clock that clients' times refer to, and how far off this node's own is.
    fn agree_on_wall(&mut self, now: Now) {
        let Some((own, time)) = self.time.own else { return };
        let base = time.base(now.mono);
        let members = self.shared.topology().layout().map_or(1, |layout| layout.config.members.len());
        let before = self.shared.wall_ahead().0;
        let agreed = self.time.clocks.wall_ahead(now.mono, base, own, members);
        let ahead = agreed.filter(|ahead| ahead.abs_diff(before) > FOLLOW_ABOVE_MS).unwrap_or(before);
        self.shared.wall_ahead_ms.store(ahead, Ordering::Relaxed);
        let offset = (base as i64).saturating_add(ahead).saturating_sub(own as i64);
        self.shared.clock_offset_ms.store(offset, Ordering::Relaxed);
        let is_off = offset.unsigned_abs() > SKEW_MAX_MS;
        if is_off && !self.time.warned {
            tracing::warn!(
                "this node's clock is {:.1} s {} the clocks of the other nodes: it uses their time",
                offset.unsigned_abs() as f64 / 1000.0,
                if offset > 0 { "behind" } else { "ahead of" },
            );
        }
        self.time.warned = is_off;
    }

    /// What this node's own wall clock shows.
    pub(super) fn own_wall(&self, now: Now) -> Option<UnixMillis> {
        self.time.own.map(|(own, _)| UnixMillis(own.saturating_add(now.mono.0 / 1000)))
    }

    /// Adopts a config as soon as the node knows the time.
    pub(super) fn adopt_when_synchronized(&mut self, now: Now, config: Arc<RingConfig>) {
        if self.time.is_synchronized {
            self.adopt(now, config);
        } else {
            let since = self.time.held.take().map_or(now.mono, |(_, since)| since);
            self.time.held = Some((config, since));
        }
    }

    /// Takes in the clocks of a node that has answered a ping.
    pub(super) fn record_clock(&mut self, now: Now, sent: Mono, status: &NodeStatus) {
        let wall = status.wall.unwrap_or(status.now);
        let shown = ReportedClocks { time: status.now, wall, is_synchronized: status.is_cluster_time };
        self.time.clocks.record(&status.name, &shown, sent, now.mono);
    }

    /// Notes which other nodes are visible. A new one must be heard before a ring is founded.
    pub(super) fn set_visible_clocks<'a>(&mut self, now: Now, names: impl Iterator<Item = &'a NodeName>) {
        self.time.clocks.set_visible(now.mono, names);
        if let (false, Some((own, _))) = (self.time.is_synchronized, self.time.own) {
            self.decide_startup(now, own);
        }
    }

    /// The time by which a reply's stamps are judged. A node that does not know the time yet uses that of the answering
    /// node.
    pub(super) fn reference_time(&self, now: Now, reply: &Reply) -> UnixMillis {
        match reply {
            Reply::Control(ControlReply::Pong(status)) if !self.time.is_synchronized => now.cluster.max(status.now),
            _ => now.cluster,
        }
    }
}
