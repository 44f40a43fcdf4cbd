//! Decides whether a ring's time fits the items that a node has saved.
//!
//! Saved expiry times are in the time of the ring that has stopped. So no node may serve them at a time before that
//! stop, or items that had expired would return. If the clocks are a little behind the stop, the new ring continues
//! from it. If they are far behind, either they or the file are wrong, and the items are dropped.

use std::time::Duration;

use memring_protocol::entry::{UnixMillis, WallOffset};
use memring_protocol::version::STAMP_EPOCH_UNIX_MS;

/// The earliest time of a ring, because stamps begin in 2025. The extra day gives ages and margins room before it.
pub const RING_TIME_MIN: UnixMillis = UnixMillis(STAMP_EPOCH_UNIX_MS + 24 * 60 * 60 * 1000);

/// How far a new ring's time may be moved ahead of the clocks for the sake of saved items, in milliseconds. It covers
/// a hardware clock that has drifted, and limits what a file from the future can do.
pub const CLOCKS_BEHIND_MAX_MS: u64 = 15 * 60 * 1000;

/// If a ring's time is at most this far behind a stop, the saved copies wait for it to catch up, in milliseconds.
pub const CATCH_UP_MAX_MS: u64 = 10_000;

/// How much later than in the old ring saved items may expire in a new one, in milliseconds.
const EXPIRY_DELAY_MAX_MS: i64 = 1000;

/// How far a right clock can be behind a stop, in milliseconds: a node ignores small changes of its wall clock.
const STOP_ERROR_MAX_MS: u64 = 1000;

/// When a node has saved its items.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StopTime {
    /// The cluster time of the stop.
    pub at: UnixMillis,
    /// How far the wall clock was ahead of it.
    pub wall_ahead: WallOffset,
}

/// Why saved items do not fit the present time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StopTimeError {
    /// The stop was too long ago.
    #[error(
        "it is {} s old, more than --remove-after ({} s), unless a wrong clock makes it seem so",
        age.as_secs(),
        age_max.as_secs()
    )]
    TooOld {
        /// The time between the stop and the start.
        age: Duration,
        /// `--remove-after`.
        age_max: Duration,
    },
    /// The stop lies this far in the future.
    #[error("a clock is or was wrong: the time is now {} s before the stop, so expired items could return", .0.as_secs())]
    InFuture(Duration),
    /// The old ring's time was this much further ahead of the wall clocks than the new one's is.
    #[error("the clocks were set back by {} s while the cluster ran, so the items would expire too late", .0.as_secs())]
    SetBack(Duration),
}

/// The clocks of a node that has got its first ring config.
#[derive(Clone, Copy, Debug)]
pub struct RingClocks {
    /// The ring's time.
    pub now: UnixMillis,
    /// How far the members' wall clocks are ahead of it.
    pub wall_ahead: WallOffset,
    /// How long the process has run. Loading the items and waiting for the others do not make a file older.
    pub uptime: Duration,
    /// Whether the items were saved in this ring, whose time has then run on.
    pub is_ring_of_stop: bool,
}

impl StopTime {
    /// The stop of a ring's only member, which saves all times by its wall clock.
    pub fn of_wall(wall: UnixMillis) -> Self {
        let at = wall.max(RING_TIME_MIN);
        Self { at, wall_ahead: WallOffset(-((at.0 - wall.0) as i64)) }
    }

    /// The time of the stop by the wall clock.
    pub fn wall(self) -> UnixMillis {
        self.wall_ahead.to_wall(self.at)
    }

    /// The *lead*: how far the ring's time was ahead of the wall clock, in milliseconds.
    pub fn lead_ms(self) -> u64 {
        self.wall_ahead.0.min(0).unsigned_abs()
    }

    /// Checks that a start at this wall-clock time is within `age_max` of the stop.
    pub fn check_age(self, started: UnixMillis, age_max: Option<Duration>) -> Result<(), StopTimeError> {
        check_age(self.wall(), started, age_max)
    }

    /// Checks the stop against a wall clock that no other node can correct.
    pub fn check_standalone(self, wall: UnixMillis, age_max: Option<Duration>) -> Result<(), StopTimeError> {
        self.check_age(wall, age_max)?;
        check_not_ahead(self.wall(), wall, CLOCKS_BEHIND_MAX_MS)
    }

    /// Whether a wall clock is behind the stop. It is or was wrong then, so the downtime may have had any length.
    pub fn hides_downtime(self, wall: UnixMillis) -> bool {
        check_not_ahead(self.wall(), wall, STOP_ERROR_MAX_MS).is_err()
    }

    /// Checks the stop against the first ring that the node has found.
    pub fn check_in_ring(self, ring: RingClocks, age_max: Option<Duration>) -> Result<(), StopTimeError> {
        check_not_ahead(self.at, ring.now, CATCH_UP_MAX_MS)?;

        let started = UnixMillis(ring.now.0.saturating_sub(ring.uptime.as_millis() as u64));
        if ring.is_ring_of_stop {
            return check_age(self.at, started, age_max);
        }
        self.check_age(ring.wall_ahead.to_wall(started), age_max)?;

        // All clocks before 2025 give a ring the same time, so that time does not show how far they are behind.
        check_not_ahead(self.at.min(self.wall()), ring.wall_ahead.to_wall(ring.now), CLOCKS_BEHIND_MAX_MS)?;

        let delay_ms = ring.wall_ahead.0.min(0).saturating_sub(self.wall_ahead.0);
        if delay_ms > EXPIRY_DELAY_MAX_MS {
            return Err(StopTimeError::SetBack(Duration::from_millis(delay_ms.unsigned_abs())));
        }
        Ok(())
    }
}

/// Returns the time at which a new ring begins. `wall` is the time on which the founders' wall clocks agree. `leads_ms`
/// and `stops` describe their saved items.
pub fn new_ring_time(wall: UnixMillis, leads_ms: impl IntoIterator<Item = u64>, stops: &[UnixMillis]) -> UnixMillis {
    // Before 2025, every ring is far ahead of the wall clocks.
    let lead_max_ms = if wall < RING_TIME_MIN { u64::MAX } else { CLOCKS_BEHIND_MAX_MS };

    // The items of a node with a smaller lead expire early, and none late.
    let lead_ms = leads_ms.into_iter().filter(|lead_ms| *lead_ms <= lead_max_ms).max().unwrap_or(0);
    let by_clocks = UnixMillis(wall.0.saturating_add(lead_ms)).max(RING_TIME_MIN);

    let is_near = |stop: &UnixMillis| stop.0.saturating_sub(by_clocks.0) <= CLOCKS_BEHIND_MAX_MS;
    stops.iter().copied().filter(is_near).fold(by_clocks, Ord::max)
}

/// Checks that a saved time is at most `margin_ms` later than `now`.
pub fn check_not_ahead(saved: UnixMillis, now: UnixMillis, margin_ms: u64) -> Result<(), StopTimeError> {
    let ahead_ms = saved.0.saturating_sub(now.0);
    if ahead_ms > margin_ms { Err(StopTimeError::InFuture(Duration::from_millis(ahead_ms))) } else { Ok(()) }
}

fn check_age(stopped: UnixMillis, started: UnixMillis, age_max: Option<Duration>) -> Result<(), StopTimeError> {
    let age = Duration::from_millis(started.0.saturating_sub(stopped.0));
    match age_max {
        Some(age_max) if age > age_max => Err(StopTimeError::TooOld { age, age_max }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const AGE_MAX: Option<Duration> = Some(Duration::from_secs(900));

    fn at(minutes: i64) -> UnixMillis {
        UnixMillis(1_800_000_000_000_u64.saturating_add_signed(minutes * MINUTE))
    }

    fn minutes(count: u64) -> Duration {
        Duration::from_secs(60 * count)
    }

    #[test]
    fn a_new_ring_continues_from_a_stop_that_is_minutes_ahead_and_from_no_later_one() {
        assert_eq!(new_ring_time(at(0), [], &[at(-3)]), at(0));
        assert_eq!(new_ring_time(at(0), [], &[at(3), at(15), at(16)]), at(15));
        assert_eq!(new_ring_time(at(0), [2, 5, 16].map(|lead| lead * MINUTE as u64), &[at(4)]), at(5));
    }

    #[test]
    fn a_ring_begins_in_2025_and_keeps_its_lead_over_earlier_clocks() {
        let wall = UnixMillis(5000);
        assert_eq!(new_ring_time(wall, [], &[at(0)]), RING_TIME_MIN);

        let stop = StopTime::of_wall(UnixMillis(2000));
        assert_eq!((stop.at, stop.wall()), (RING_TIME_MIN, UnixMillis(2000)));
        assert_eq!(new_ring_time(wall, [stop.lead_ms()], &[stop.at]), UnixMillis(RING_TIME_MIN.0 + 3000));
    }

    #[test]
    fn a_stop_is_judged_by_the_time_of_its_own_ring_or_else_by_the_wall_clocks() {
        let too_old = |age| Err(StopTimeError::TooOld { age: minutes(age), age_max: minutes(15) });

        for (ahead_then, now, ahead_now, is_ring_of_stop, verdict) in [
            (0, 16, 120, true, Ok(())),
            (0, 17, -120, true, too_old(16)),
            (120, 136, 0, false, Ok(())),
            (0, 17, 0, false, too_old(16)),
            (0, -1, 0, false, Err(StopTimeError::InFuture(minutes(1)))),
            (-5, 3, -5, false, Ok(())),
            (-20, 3, -18, false, Err(StopTimeError::SetBack(minutes(2)))),
        ] {
            let stop = StopTime { at: at(0), wall_ahead: WallOffset(ahead_then * MINUTE) };
            let wall_ahead = WallOffset(ahead_now * MINUTE);
            let ring = RingClocks { now: at(now), wall_ahead, uptime: minutes(1), is_ring_of_stop };
            assert_eq!(stop.check_in_ring(ring, AGE_MAX), verdict, "{stop:?} {ring:?}");
        }
    }
}
