//! Estimates the time that a long task still needs, from its recent speed.

use std::fmt;

/// The speed is that of the last one or two periods of this length, so that it follows a change of the load.
const PERIOD_MS: u64 = 30_000;

/// Follows the remaining work of a task, in any unit. A rise of it begins a new task.
#[derive(Clone, Copy, Debug, Default)]
pub struct Forecast {
    /// The beginnings of the last period and of the current one.
    older: WorkLeft,
    newer: WorkLeft,
    latest: WorkLeft,
}

#[derive(Clone, Copy, Debug, Default)]
struct WorkLeft {
    at_ms: u64,
    amount: u64,
}

impl Forecast {
    /// Records how much work is left at a time.
    pub fn record(&mut self, at_ms: u64, amount: u64) {
        let latest = WorkLeft { at_ms, amount };
        if amount > self.latest.amount {
            self.older = latest;
            self.newer = latest;
        } else if at_ms.abs_diff(self.newer.at_ms) >= PERIOD_MS {
            self.older = std::mem::replace(&mut self.newer, latest);
        }
        self.latest = latest;
    }

    /// Returns `None` if the task is done, or has not advanced recently.
    pub fn seconds_left(&self) -> Option<u64> {
        let elapsed_ms = self.latest.at_ms.checked_sub(self.older.at_ms)?;
        let done = self.older.amount - self.latest.amount;
        let left_ms = elapsed_ms.saturating_mul(self.latest.amount).checked_div(done)?;
        (left_ms > 0).then(|| left_ms.div_ceil(1000))
    }
}

/// Continues a line about progress, as in `40 %, about 12 s left`. Without an estimate it is empty.
#[derive(Clone, Copy, Debug)]
pub struct TimeLeft(pub Option<u64>);

impl fmt::Display for TimeLeft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => Ok(()),
            Some(seconds @ ..120) => write!(f, ", about {seconds} s left"),
            Some(seconds) => write!(f, ", about {} min left", seconds.div_ceil(60)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_recent_speed() {
        let mut forecast = Forecast::default();
        let mut at = |second: u64, left| {
            forecast.record(second * 1000, left);
            TimeLeft(forecast.seconds_left()).to_string()
        };

        assert_eq!(at(100, 1000), "");
        assert_eq!(at(130, 700), ", about 70 s left");
        assert_eq!(at(160, 670), ", about 12 min left");
        assert_eq!(at(190, 670), "", "it has stalled");
        assert_eq!(at(191, 900), "", "another task has begun");
        assert_eq!(at(192, 600), ", about 2 s left");
        assert_eq!(at(194, 0), "");
    }
}
