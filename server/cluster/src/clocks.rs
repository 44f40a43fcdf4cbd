//! Cluster time: a time that all nodes agree on, derived from their clocks.
//!
//! A clock is represented by its *base*: what it would have shown when this process's monotonic clock was zero. This
//! makes samples from different moments comparable. A sample is taken to be from half way between request and reply
//! (Cristian, "Probabilistic Clock Synchronization", 1989), so its error is at most half the round-trip time. Of
//! several samples, the one with the shortest round trip is kept.
//!
//! Each node follows the median of all members' clocks, including its own. With two in the middle it takes the later
//! one, because clock faults such as a suspended machine make clocks late. It moves only as far as the samples prove:
//! a reply that was delayed by a hang would otherwise push one node ahead, and the others would follow it. This module
//! only computes the target; [`ClusterTime`](crate::now::ClusterTime) moves towards it.
//!
//! Cluster time does not jump when a wall clock is corrected, but the Unix times that clients send change their
//! meaning. So nodes also report their wall clocks, and all interpret such times by the median of these. If
//! cluster time is a little off that median, it is *slewed* back: it runs a thousandth faster or slower.

use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::entry::UnixMillis;
use memring_protocol::level::majority;
use memring_protocol::ring::NodeName;

use super::stop_time::new_ring_time;
use crate::now::Mono;

/// The largest tolerated clock skew, in milliseconds. Above it a node warns about its own clock and founds no ring.
pub const SKEW_MAX_MS: u64 = 2000;

/// What a node that founds no ring for that reason reports to operators.
pub const SKEW_REASON: &str = "the nodes' clocks differ too much";

/// How far a node's time may be from the median before it is adjusted, in milliseconds: more than network delays can
/// explain, and much less than the tolerated error of an expiry.
pub const FOLLOW_ABOVE_MS: u64 = 100;

/// Cluster time is slewed by one [`slew_step`] this often. That is twice NTP's rate, and so slow that the oldest valid
/// sample is off by less than [`FOLLOW_ABOVE_MS`].
pub const SLEW_EVERY: Duration = Duration::from_secs(5);

const SLEW_STEP_MS: i64 = 5;

/// Smaller differences from the wall clock are left alone, in milliseconds.
const SLEW_ABOVE_MS: u64 = 20;

/// A larger difference from the wall clock means that this was set. Slewing would then distort lifetimes for days.
const SLEW_MAX_MS: u64 = 60_000;

/// How long a sample is valid. Idle nodes ping two peers a second round-robin, so in a cluster of two hundred most
/// samples are renewed in time.
const SAMPLE_TTL: Duration = Duration::from_secs(60);

/// How long a starting node collects more samples after the first one of a ring's time.
const SAMPLING_TIME: Duration = Duration::from_millis(300);

/// How long a starting node waits for the clock of a visible node that does not answer.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ClockSample {
    base_ms: u64,
    wall_base_ms: u64,
    /// Whether this is the cluster's time, and not only that node's own clock.
    is_synchronized: bool,
    rtt_ms: u64,
    at: Mono,
}

impl ClockSample {
    /// Of the values that one of this sample's bases can really have, returns the one nearest to `wanted`.
    fn nearest(&self, measured: u64, wanted: u64) -> u64 {
        let error_ms = self.rtt_ms.div_ceil(2);
        wanted.clamp(measured.saturating_sub(error_ms), measured.saturating_add(error_ms))
    }

    /// The best guess of a base for a starting node: its own clock, unless the sample rules that out. After a long round
    /// trip it errs on the early side, because no other node follows a clock that is late.
    fn estimate(&self, measured: u64, own: u64) -> u64 {
        if self.nearest(measured, own) == own {
            return own;
        }
        measured.saturating_sub(self.rtt_ms.saturating_sub(FOLLOW_ABOVE_MS) / 2)
    }

    /// Whether the other node's clocks must have changed since `before`, because delays cannot explain the difference.
    fn differs_from(&self, before: &Self) -> bool {
        let by_delays_ms = (self.rtt_ms + before.rtt_ms) / 2 + 1;
        self.is_synchronized != before.is_synchronized
            || self.base_ms.abs_diff(before.base_ms) > by_delays_ms
            || self.wall_base_ms.abs_diff(before.wall_base_ms) > by_delays_ms
    }
}

/// The clocks that a node reports in its reply to a ping.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReportedClocks {
    /// The time that it uses.
    pub time: UnixMillis,
    /// Its wall clock, or `time` if it reports none.
    pub wall: UnixMillis,
    /// Whether `time` is the cluster's time.
    pub is_synchronized: bool,
}

/// What a starting node should do about its time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StartupDecision {
    /// Wait for more samples.
    Wait,
    /// Use the time with this base.
    Synchronize(u64),
    /// Found no ring, because the clocks differ too much. Holds the message for the log.
    Skewed(String),
}

/// Samples of the other nodes' clocks.
#[derive(Clone, Debug, Default)]
pub struct PeerClocks {
    samples: LiteMap<NodeName, ClockSample>,
    /// When the first sample of a ring's time arrived.
    ring_time_seen_at: Option<Mono>,
    /// Since when each node is visible.
    seen_since: LiteMap<NodeName, Mono>,
    lead_ms: u64,
    /// The cluster times at which this node and the others have saved their items.
    stops: Vec<UnixMillis>,
}

impl PeerClocks {
    /// Creates the state of a node whose saved items are from a ring with this [lead](PeerClocks::lead_ms).
    pub fn after_stop(lead_ms: u64) -> Self {
        Self { lead_ms: significant_lead(lead_ms), ..Self::default() }
    }

    /// Sets when the nodes have saved their items. A new ring begins no earlier, if the clocks are only a little behind.
    pub fn set_stops(&mut self, stops: Vec<UnixMillis>) {
        self.stops = stops;
    }

    /// The *lead*: how far the time of this node's last ring was ahead of the wall clock. A new ring begins with it,
    /// because saved expiry times and stamps are in that time. A starting node shows it in the time that it reports.
    pub fn lead_ms(&self) -> u64 {
        self.lead_ms
    }

    /// Records the clocks in the reply to a ping that was sent at `sent`.
    pub fn record(&mut self, name: &NodeName, reported: &ReportedClocks, sent: Mono, now: Mono) {
        let rtt_ms = now.since(sent).as_millis() as u64;
        let base = |time: UnixMillis| (time.0.saturating_add(rtt_ms / 2)).saturating_sub(now.0 / 1000);
        let ReportedClocks { time, wall, is_synchronized } = *reported;
        let sample = ClockSample { base_ms: base(time), wall_base_ms: base(wall), is_synchronized, rtt_ms, at: now };

        // An earlier sample with a shorter round trip is more exact, as long as it is still true.
        let known = self.samples.get(name).filter(|known| is_fresh(known, now) && !sample.differs_from(known));
        if known.is_none_or(|known| rtt_ms <= known.rtt_ms) {
            self.samples.insert(name.clone(), sample);
        }

        if is_synchronized {
            self.ring_time_seen_at.get_or_insert(now);
        }
    }

    /// Sets which other nodes are visible, and drops the samples of all others.
    pub fn set_visible<'a>(&mut self, now: Mono, names: impl Iterator<Item = &'a NodeName>) {
        let before = std::mem::take(&mut self.seen_since);
        self.seen_since = names.map(|name| (name.clone(), before.get(name).copied().unwrap_or(now))).collect();
        self.samples.retain(|name, _| self.seen_since.contains_key(name));

        // A ring whose members have vanished must not keep this node from founding one.
        if self.samples.values().all(|sample| !sample.is_synchronized) {
            self.ring_time_seen_at = None;
        }
    }

    /// Whether any node has reported a ring's time.
    pub fn has_ring_time(&self) -> bool {
        self.ring_time_seen_at.is_some()
    }

    /// Whether there is no valid sample of any other clock.
    pub fn has_no_samples(&self, now: Mono) -> bool {
        self.fresh(now).next().is_none()
    }

    /// Decides which time a starting node uses; `own_wall` is the base of its wall clock.
    ///
    /// If a ring is visible, the node uses the ring's time, whatever its own clock shows. Otherwise more than half of
    /// all wall clocks must be near their median, because nobody can know which of two clocks is right.
    pub fn decide_startup(&self, now: Mono, own_wall: u64) -> StartupDecision {
        match self.ring_time_seen_at {
            Some(seen_at) if now.since(seen_at) < SAMPLING_TIME => StartupDecision::Wait,
            Some(_) => self.decide_by_ring(now, own_wall),
            None => self.decide_by_wall_clocks(now, own_wall),
        }
    }

    fn decide_by_ring(&self, now: Mono, own_wall: u64) -> StartupDecision {
        let synchronized = self.fresh(now).filter(|sample| sample.is_synchronized);
        let base = median(synchronized.map(|sample| sample.estimate(sample.base_ms, own_wall)).collect());
        base.map_or(StartupDecision::Wait, StartupDecision::Synchronize)
    }

    fn decide_by_wall_clocks(&self, now: Mono, own_wall: u64) -> StartupDecision {
        let is_awaited = |(name, since): (&NodeName, &Mono)| {
            let heard = self.samples.get(name).is_some_and(|sample| is_fresh(sample, now));
            !heard && now.since(*since) < SAMPLE_TIMEOUT
        };
        if self.seen_since.iter().any(is_awaited) {
            return StartupDecision::Wait;
        }

        match self.agreed_wall_base(now, own_wall) {
            Some(wall_base) => StartupDecision::Synchronize(self.new_ring_base(now, wall_base)),
            None => StartupDecision::Skewed(self.describe_skew(now, own_wall)),
        }
    }

    /// The median of all wall clocks, if more than half of them are near it. `own_wall` is the base of this node's.
    pub fn agreed_wall_base(&self, now: Mono, own_wall: u64) -> Option<u64> {
        let all: Vec<u64> =
            self.fresh(now).map(|sample| sample.estimate(sample.wall_base_ms, own_wall)).chain([own_wall]).collect();
        let base = median(all.clone())?;

        let near = all.iter().filter(|other| other.abs_diff(base) <= SKEW_MAX_MS).count();
        (near * 2 > all.len()).then_some(base)
    }

    /// The base that a synchronized node should move to, or `None` if it is close enough to the median.
    pub fn follow(&self, now: Mono, own_base: u64) -> Option<u64> {
        let synchronized = self.fresh(now).filter(|sample| sample.is_synchronized);
        let base =
            median(synchronized.map(|sample| sample.nearest(sample.base_ms, own_base)).chain([own_base]).collect())?;
        (base.abs_diff(own_base) > FOLLOW_ABOVE_MS).then_some(base)
    }

    /// How far the clients' wall clock is ahead of a time with this base, or `None` if there are too few samples.
    /// `own_wall` is the base of this node's wall clock, and `members` is the size of the ring. All nodes compute the
    /// same result.
    ///
    /// The clients' wall clock is the median of the nodes' wall clocks. With two in the middle it is the value between
    /// them that is nearest to cluster time, so that one of two nodes cannot move it alone.
    pub fn wall_ahead(&self, now: Mono, base: u64, own_wall: u64, members: usize) -> Option<i64> {
        let others = self.fresh(now).map(|sample| sample.nearest(sample.wall_base_ms, base));
        let mut walls: Vec<u64> = others.chain([own_wall]).collect();
        if walls.len() < majority(members) {
            return None;
        }

        walls.sort_unstable();
        let lower_median = walls[(walls.len() - 1) / 2];
        let upper_median = walls[walls.len() / 2];
        let agreed = base.clamp(lower_median, upper_median);
        Some((agreed as i64).saturating_sub(base as i64))
    }

    /// The base of the time of a ring that is founded now, by wall clocks with this base.
    pub fn new_ring_base(&self, now: Mono, wall_base: u64) -> u64 {
        let others = self.fresh(now).map(|sample| sample.base_ms.saturating_sub(sample.wall_base_ms));
        let leads_ms = others.map(significant_lead).chain([self.lead_ms]);

        let uptime_ms = now.0 / 1000;
        let wall = UnixMillis(wall_base.saturating_add(uptime_ms));
        new_ring_time(wall, leads_ms, &self.stops).0.saturating_sub(uptime_ms)
    }

    fn fresh(&self, now: Mono) -> impl Iterator<Item = &ClockSample> {
        self.samples.values().filter(move |sample| is_fresh(sample, now))
    }

    fn describe_skew(&self, now: Mono, own_wall: u64) -> String {
        let mut skews = Vec::new();
        for (name, sample) in self.samples.iter().filter(|(_, sample)| is_fresh(sample, now)) {
            let seconds = (sample.wall_base_ms as f64 - own_wall as f64) / 1000.0;
            let direction = if seconds < 0.0 { "behind" } else { "ahead" };
            skews.push(format!("{name} {:.1} s {direction}", seconds.abs()));
        }

        format!(
            "no ring can be founded while clocks differ by more than {} s ({}): correct them, for example with NTP",
            SKEW_MAX_MS / 1000,
            skews.join(", ")
        )
    }
}

/// By how many milliseconds to move a cluster time that the wall clock is this far ahead of, at each [`SLEW_EVERY`].
pub fn slew_step(wall_ahead_ms: i64) -> Option<i64> {
    let is_slewed = (SLEW_ABOVE_MS..=SLEW_MAX_MS).contains(&wall_ahead_ms.unsigned_abs());
    is_slewed.then_some(wall_ahead_ms.signum() * SLEW_STEP_MS)
}

/// Returns 0 for a lead that may be a measuring error.
fn significant_lead(lead_ms: u64) -> u64 {
    if lead_ms > FOLLOW_ABOVE_MS { lead_ms } else { 0 }
}

fn is_fresh(sample: &ClockSample, now: Mono) -> bool {
    now.since(sample.at) < SAMPLE_TTL
}

/// The median, or the later of the two values in the middle.
fn median(mut bases: Vec<u64>) -> Option<u64> {
    bases.sort_unstable();
    bases.get(bases.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    const OWN: u64 = 1_800_000_000_000;

    fn name(number: usize) -> NodeName {
        NodeName::new(&format!("n{number}")).expect("a legal name")
    }

    /// The same on both clocks.
    fn shown(time: u64, is_synchronized: bool) -> ReportedClocks {
        ReportedClocks { time: UnixMillis(time), wall: UnixMillis(time), is_synchronized }
    }

    /// Other nodes whose clocks are off by so much, heard at a second.
    fn heard(offsets: &[i64], is_synchronized: bool) -> PeerClocks {
        let mut clocks = PeerClocks::default();
        let names: Vec<NodeName> = (1..=offsets.len()).map(name).collect();
        clocks.set_visible(Mono(0), names.iter());
        for (name, offset) in names.iter().zip(offsets) {
            let shows = UnixMillis((OWN + 1000).saturating_add_signed(*offset));
            clocks.record(name, &shown(shows.0, is_synchronized), Mono(1_000_000), Mono(1_000_000));
        }
        clocks
    }

    #[test]
    fn a_node_that_starts_goes_by_the_median_of_a_ring() {
        let late = Mono(1_300_000);
        for (offsets, base) in [
            (&[0][..], OWN),
            (&[3_600_000], OWN + HOUR_MS),
            (&[-3_600_000, -3_600_010], OWN - HOUR_MS),
            (&[0, 5, 3_600_000], OWN + 5),
        ] {
            let clocks = heard(offsets, true);
            assert_eq!(
                clocks.decide_startup(Mono(1_299_999), OWN),
                StartupDecision::Wait,
                "{offsets:?}: others may answer yet"
            );
            assert_eq!(clocks.decide_startup(late, OWN), StartupDecision::Synchronize(base), "{offsets:?}");
        }
        assert_eq!(
            heard(&[0], true).decide_startup(Mono(61_100_000), OWN),
            StartupDecision::Wait,
            "what it heard is too old"
        );
    }

    #[test]
    fn a_ring_that_vanishes_while_it_is_sampled_is_forgotten() {
        let mut clocks = heard(&[3_600_000], true);
        clocks.set_visible(Mono(1_100_000), [].iter());
        assert_eq!(clocks.decide_startup(Mono(1_300_000), OWN), StartupDecision::Synchronize(OWN));
    }

    #[test]
    fn without_a_ring_most_clocks_must_be_near_each_other() {
        let now = Mono(1_000_000);
        for (offsets, base) in [
            (&[][..], Some(OWN)),
            (&[1_900], Some(OWN + 1_900)),
            (&[-1_900], Some(OWN)),
            (&[2_100], None),
            (&[-3_600_000], None),
            (&[3_600_000, 0], Some(OWN)),
            // This node's own clock is the one that is off.
            (&[-3_600_000, -3_600_500], Some(OWN - HOUR_MS)),
            (&[-3_600_000, 3_600_000], None),
            (&[0, 3_600_000, 3_600_000], None),
        ] {
            let start = heard(offsets, false).decide_startup(now, OWN);
            match base {
                Some(base) => assert_eq!(start, StartupDecision::Synchronize(base), "{offsets:?}"),
                None => assert!(matches!(start, StartupDecision::Skewed(_)), "{offsets:?}: {start:?}"),
            }
        }
        let StartupDecision::Skewed(why) = heard(&[-3_600_000], false).decide_startup(now, OWN) else {
            panic!("an hour apart")
        };
        assert_eq!(
            why,
            "no ring can be founded while clocks differ by more than 2 s (n1 3600.0 s behind): correct them, for example \
             with NTP"
        );
    }

    #[test]
    fn a_node_that_is_seen_is_listened_to_for_a_while() {
        let mut clocks = PeerClocks::default();
        clocks.set_visible(Mono(0), [name(1), name(2)].iter());
        clocks.record(&name(1), &shown(OWN + 1000, false), Mono(1_000_000), Mono(1_000_000));
        assert_eq!(clocks.decide_startup(Mono(1_999_999), OWN), StartupDecision::Wait);
        assert_eq!(
            clocks.decide_startup(Mono(2_000_000), OWN),
            StartupDecision::Synchronize(OWN),
            "n2 may never answer"
        );
        clocks.set_visible(Mono(1_000_000), [name(1)].iter());
        assert_eq!(
            clocks.decide_startup(Mono(1_000_000), OWN),
            StartupDecision::Synchronize(OWN),
            "n2 is not seen any more"
        );
    }

    #[test]
    fn a_node_follows_the_median_and_not_what_is_near_it_anyway() {
        let now = Mono(1_000_000);
        for (offsets, base) in [
            (&[][..], None),
            (&[100], None),
            (&[101], Some(OWN + 101)),
            // Of two the later one is right.
            (&[-5_000], None),
            (&[-5_000, -6_000], Some(OWN - 5_000)),
            (&[-5_000, 6_000], None),
            (&[300, 400, 500], Some(OWN + 400)),
        ] {
            assert_eq!(heard(offsets, true).follow(now, OWN), base, "{offsets:?}");
            assert_eq!(heard(offsets, false).follow(now, OWN), None, "{offsets:?}: no cluster's time");
        }
    }

    #[test]
    fn a_sample_counts_only_as_precisely_as_its_round_trip() {
        let now = Mono(6_000_000);
        let after_a_hang = |ahead_ms: u64| {
            let mut clocks = PeerClocks::default();
            clocks.record(&name(1), &shown(OWN + 6000 + ahead_ms, true), Mono(1_000_000), now);
            clocks
        };

        assert_eq!(after_a_hang(0).follow(now, OWN), None);
        assert_eq!(after_a_hang(700).follow(now, OWN), Some(OWN + 700));

        let started = now.after(SAMPLING_TIME);
        assert_eq!(after_a_hang(0).decide_startup(started, OWN), StartupDecision::Synchronize(OWN));
        assert_eq!(after_a_hang(0).decide_startup(started, OWN + HOUR_MS), StartupDecision::Synchronize(OWN + 50));
    }

    #[test]
    fn the_quickest_of_several_readings_counts_until_it_is_old() {
        let mut clocks = PeerClocks::default();
        clocks.set_visible(Mono(0), [name(1)].iter());
        let base = |clocks: &PeerClocks| clocks.samples[&name(1)].base_ms;
        clocks.record(&name(1), &shown(OWN + 1000, true), Mono(1_000_000), Mono(1_020_000));
        assert_eq!(base(&clocks), OWN - 10);
        clocks.record(&name(1), &shown(OWN + 1100, true), Mono(1_100_000), Mono(1_500_000));
        assert_eq!(base(&clocks), OWN - 10, "this one was long on its way");
        clocks.record(&name(1), &shown(OWN + 1602, true), Mono(1_600_000), Mono(1_604_000));
        assert_eq!(base(&clocks), OWN);
        clocks.record(&name(1), &shown(OWN + 71_000, true), Mono(71_000_000), Mono(71_400_000));
        assert_eq!(base(&clocks), OWN - 200);
    }

    #[test]
    fn a_clock_that_was_set_is_noticed_at_once_though_the_answer_was_slow() {
        let mut clocks = heard(&[0], true);
        let corrected = ReportedClocks { wall: UnixMillis(OWN + 2000 - HOUR_MS), ..shown(OWN + 2000, true) };
        clocks.record(&name(1), &corrected, Mono(1_900_000), Mono(2_100_000));
        assert_eq!(clocks.samples[&name(1)].wall_base_ms, OWN - HOUR_MS);
        assert_eq!(clocks.samples[&name(1)].base_ms, OWN);
    }

    #[test]
    fn dates_go_by_the_median_of_wall_clocks_and_by_cluster_time_where_half_of_them_say_so() {
        let (now, hour) = (Mono(1_000_000), HOUR_MS as i64);
        for (own, others, members, ahead) in [
            (0, &[][..], 1, Some(0)),
            (-hour, &[], 1, Some(-hour)),
            (-hour, &[0], 2, Some(0)),
            (0, &[hour], 2, Some(0)),
            (-hour, &[-hour + 5], 2, Some(-hour + 5)),
            (-hour, &[0, 0], 3, Some(0)),
            (-hour, &[0, -hour], 3, Some(-hour)),
            (0, &[hour, hour], 3, Some(hour)),
            (hour, &[-hour, 7], 3, Some(7)),
            // Cut off from the others it says nothing.
            (-hour, &[], 2, None),
            (-hour, &[-hour], 4, None),
        ] {
            let agreed = heard(others, true).wall_ahead(now, OWN, OWN.saturating_add_signed(own), members);
            assert_eq!(agreed, ahead, "{own} {others:?} of {members}");
        }
    }
}
