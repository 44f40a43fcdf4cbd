//! What the manual promises for saved items when all nodes stop, and start with other clocks.

use memring_engine::state::LossCause;

const MINUTE_MS: i64 = 60_000;

/// `--remove-after`, and how far clocks may be behind a stop.
const LIMIT_MS: i64 = 15 * MINUTE_MS;

/// Nodes stop and start some seconds apart, so either outcome is right this near to a limit.
const NEAR_LIMIT_MS: i64 = 30_000;

/// The earliest time of a ring: 2025-01-02.
pub(super) const RING_TIME_MIN_MS: i64 = 1_735_776_000_000;

/// The clocks at one moment, in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clocks {
    /// The time in which the items expire.
    pub(super) cluster_ms: i64,
    /// What most wall clocks show.
    pub(super) wall_ms: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Kept,
    Dropped(LossCause),
}

/// Returns what must happen to the items of `stop` at a start with this wall clock, or `None` if that is open.
pub(super) fn outcome(stop: Clocks, wall_ms: i64) -> Option<Outcome> {
    let age_ms = wall_ms - stop.wall_ms;
    let lead_ms = if wall_ms < RING_TIME_MIN_MS { 0 } else { stop.cluster_ms - stop.wall_ms };
    let behind_ms = stop.cluster_ms - wall_ms - (stop.cluster_ms - stop.wall_ms).max(0);

    let [is_old, has_led, is_behind] = [age_ms, lead_ms, behind_ms].map(|ms| ms > LIMIT_MS);
    if [age_ms, lead_ms, behind_ms].iter().any(|ms| (ms - LIMIT_MS).abs() < NEAR_LIMIT_MS) {
        return None;
    }

    match (is_old, has_led || is_behind) {
        (false, false) => Some(Outcome::Kept),
        (false, true) => Some(Outcome::Dropped(LossCause::Clock)),
        (true, false) => Some(Outcome::Dropped(LossCause::TooOld)),
        (true, true) => None,
    }
}

/// Checks the time of a new ring against its wall clocks, and against the stop whose items it has kept.
pub(super) fn check_new_time(kept: Option<Clocks>, now: Clocks) -> Result<(), String> {
    let lead_ms = now.cluster_ms - now.wall_ms;
    if now.wall_ms >= RING_TIME_MIN_MS && !(-1000..=2 * LIMIT_MS).contains(&lead_ms) {
        return Err(format!("the new ring is {lead_ms} ms ahead of the wall clocks"));
    }

    let Some(stop) = kept else { return Ok(()) };
    let downtime_ms = now.cluster_ms - stop.cluster_ms;
    if downtime_ms < 0 || downtime_ms < now.wall_ms - stop.wall_ms - 1000 {
        return Err(format!("the items are prolonged: they were saved at {stop:?}, and are served at {now:?}"));
    }
    Ok(())
}
