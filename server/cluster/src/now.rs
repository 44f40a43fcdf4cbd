//! The types in which callers pass the time to the engine.
//!
//! The engine never reads a clock. The server reads the clocks once per loop iteration, and the simulator invents the
//! readings.

use std::time::Duration;

use memring_protocol::entry::UnixMillis;

/// A time on this process's monotonic clock: microseconds since its start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Mono(pub u64);

impl Mono {
    /// Returns the time `wait` later, saturating.
    pub fn after(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(wait.as_micros()).unwrap_or(u64::MAX)))
    }

    /// The time since `earlier`; zero if that is in the future.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// What cluster time shows until the node has learned it. It is earlier than every expiry and every flush, so nothing
/// that reads it can remove an item.
pub const TIME_UNKNOWN: UnixMillis = UnixMillis(0);

/// Both clocks at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// The monotonic time, for timeouts.
    pub mono: Mono,
    /// For stamps, expiry and flush: the cluster's agreed time, or [`TIME_UNKNOWN`]. It is never this machine's guess.
    pub cluster: UnixMillis,
}

impl Now {
    /// Whether the node knew the cluster's time when this was read.
    pub fn has_cluster_time(self) -> bool {
        self.cluster != TIME_UNKNOWN
    }
}

/// Cluster time as this process computes it: its monotonic clock plus a base. It never runs backwards. If it is ahead,
/// it runs at half speed until the cluster has caught up.
///
/// Every process begins with [`ClusterTime::UNKNOWN`], whatever its wall clock shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterTime {
    /// The *base*: cluster time minus monotonic time, in milliseconds. During a slowdown, the base to reach.
    base_ms: u64,
    pace: Pace,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pace {
    /// The time stands at [`TIME_UNKNOWN`].
    Stopped,
    Steady,
    Slowed(Slowdown),
}

/// A period in which cluster time runs at half speed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Slowdown {
    since: Mono,
    /// The base before it was slowed.
    base_ms: u64,
}

/// Slowing begins this long after the decision. By then every thread has the new time.
const SLOWED_AFTER: Duration = Duration::from_millis(100);

impl ClusterTime {
    /// The time of a node that has not learned the cluster's. It stands still, and cannot be moved.
    pub const UNKNOWN: Self = Self { base_ms: 0, pace: Pace::Stopped };

    /// A cluster time that shows `base_ms`, in unix milliseconds, at the monotonic clock's zero.
    pub fn of_base(base_ms: u64) -> Self {
        Self { base_ms, pace: Pace::Steady }
    }

    /// Returns the cluster time at a monotonic time.
    pub fn at(self, now: Mono) -> UnixMillis {
        let steady = self.base_ms.saturating_add(millis(now));
        let slowed = match self.pace {
            Pace::Stopped => return TIME_UNKNOWN,
            Pace::Steady => return UnixMillis(steady),
            Pace::Slowed(slowed) => slowed,
        };
        if now < slowed.since {
            return UnixMillis(slowed.base_ms.saturating_add(millis(now)));
        }

        let since = millis(slowed.since);
        let at_half_speed = slowed.base_ms.saturating_add(since + (millis(now) - since) / 2);
        UnixMillis(steady.max(at_half_speed))
    }

    /// Returns the base that is in effect at `now`.
    pub fn base(self, now: Mono) -> u64 {
        self.at(now).0.saturating_sub(millis(now))
    }

    /// Its base at full speed; `None` while it is slowed or unknown.
    pub fn steady_base(self) -> Option<u64> {
        (self.pace == Pace::Steady).then_some(self.base_ms)
    }

    /// Moves to another base: at once if that is later, and otherwise by slowing down.
    pub fn moved_to(self, base_ms: u64, now: Mono) -> Self {
        if self.pace == Pace::Stopped {
            return self;
        }

        let shown = self.base(now);
        if base_ms >= shown {
            return Self::of_base(base_ms);
        }

        // A slowdown that is under way continues, towards the new base.
        let slowdown = match self.caught_up(now).pace {
            Pace::Slowed(under_way) => under_way,
            Pace::Stopped | Pace::Steady => Slowdown { since: now.after(SLOWED_AFTER), base_ms: shown },
        };
        Self { base_ms, pace: Pace::Slowed(slowdown) }
    }

    /// Returns to full speed if the slowdown has reached its target.
    pub fn caught_up(self, now: Mono) -> Self {
        let is_slowed = matches!(self.pace, Pace::Slowed(slowed) if now >= slowed.since);
        let has_caught_up = is_slowed && self.base(now) == self.base_ms;
        if has_caught_up { Self::of_base(self.base_ms) } else { self }
    }
}

fn millis(moment: Mono) -> u64 {
    moment.0 / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_moves_forward_at_once_and_back_at_half_speed() {
        let second = |count: u64| Mono(count * 1_000_000);
        let time = ClusterTime::of_base(50_000);
        assert_eq!(time.at(second(3)), UnixMillis(53_000));
        let forward = time.moved_to(60_000, second(3));
        assert_eq!((forward.at(second(3)), forward.steady_base()), (UnixMillis(63_000), Some(60_000)));
        let back = forward.moved_to(58_000, second(4));
        for (ms, shows) in [(4_000, 64_000), (4_100, 64_100), (5_100, 64_600), (8_100, 66_100), (9_000, 67_000)] {
            assert_eq!(back.at(Mono(ms * 1000)), UnixMillis(shows), "after {ms} ms");
        }
        assert_eq!((back.steady_base(), back.caught_up(second(8)).steady_base()), (None, None));
        assert_eq!(back.caught_up(second(9)), ClusterTime::of_base(58_000));
        // Further back, on the way; and forward again.
        let further = back.moved_to(57_000, second(6));
        assert_eq!((further.at(second(6)), further.at(second(7))), (back.at(second(6)), UnixMillis(65_550)));
        assert_eq!(further.moved_to(61_000, second(7)), ClusterTime::of_base(61_000));
    }

    #[test]
    fn an_unknown_time_stands_still_and_cannot_be_moved() {
        let moved = ClusterTime::UNKNOWN.moved_to(60_000, Mono(1_000_000)).caught_up(Mono(2_000_000));
        assert_eq!((moved.at(Mono(3_000_000)), moved.steady_base()), (TIME_UNKNOWN, None));
    }

    #[test]
    fn no_time_runs_backwards_wherever_it_is_moved() {
        let (mut time, mut shown, mut seed) = (ClusterTime::of_base(1_000_000), UnixMillis(0), 7_u64);
        for step in 0..20_000_u64 {
            let now = Mono(step * 10_000);
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            match seed >> 59 {
                0 => time = time.moved_to(1_000_000 + (seed >> 40) % 4_000, now),
                1 => time = time.caught_up(now),
                _ => {}
            }
            assert!(time.at(now) >= shown, "{shown:?}, then {:?} at {now:?}", time.at(now));
            shown = time.at(now);
        }
    }
}
