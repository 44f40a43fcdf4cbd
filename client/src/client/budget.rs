//! The retry budget: a token bucket that limits retries. Calls fill it, and so does time, slowly.
//!
//! Without it, clients would multiply the load on servers that are already overloaded (Google's "Site Reliability
//! Engineering", chapter 22).

use std::time::Duration;

/// Limits how many requests a client retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetryBudget {
    /// Retries allowed per hundred calls. The default is 10.
    pub percent: u32,
    /// Retries allowed per second, however few calls there are. The default is 10.
    pub floor_per_second: u32,
    /// The most retries that can accumulate, and the initial number. The default of 1,000 is enough to retry everything
    /// in flight to a server that dies.
    pub saved_max: u32,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self { percent: 10, floor_per_second: 10, saved_max: 1000 }
    }
}

/// The cost of one retry in tokens. At one percent, each call adds one token.
const RETRY_COST: u64 = 100;

#[derive(Debug)]
pub(crate) struct RetryBucket {
    config: RetryBudget,
    tokens: u64,
    calls: u64,
    filled_at: Duration,
}

impl RetryBucket {
    pub(crate) fn new(config: RetryBudget) -> Self {
        Self { config, tokens: u64::from(config.saved_max) * RETRY_COST, calls: 0, filled_at: Duration::ZERO }
    }

    /// Takes one retry if the budget allows it. `now` is the time since a fixed start, and `calls` is the total number
    /// of calls so far.
    pub(crate) fn take(&mut self, now: Duration, calls: u64) -> bool {
        let by_calls = calls.saturating_sub(self.calls).saturating_mul(u64::from(self.config.percent));
        self.calls = calls;
        let waited_ms = u64::try_from(now.saturating_sub(self.filled_at).as_millis()).unwrap_or(u64::MAX);
        let by_time = waited_ms.saturating_mul(u64::from(self.config.floor_per_second) * RETRY_COST) / 1000;
        // If too little time has passed to earn a token, leave `filled_at` unchanged, so that short intervals add up.
        if by_time > 0 {
            self.filled_at = now;
        }
        let capacity = u64::from(self.config.saved_max) * RETRY_COST;
        self.tokens = self.tokens.saturating_add(by_calls).saturating_add(by_time).min(capacity);
        match self.tokens.checked_sub(RETRY_COST) {
            Some(tokens) => {
                self.tokens = tokens;
                true
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: RetryBudget = RetryBudget { percent: 10, floor_per_second: 5, saved_max: 20 };

    fn granted(budget: &mut RetryBucket, tries: usize, at_ms: u64, calls: u64) -> usize {
        (0..tries).filter(|_| budget.take(Duration::from_millis(at_ms), calls)).count()
    }

    #[test]
    fn what_is_saved_is_granted_then_a_share_of_the_calls_then_a_floor() {
        let mut budget = RetryBucket::new(TERMS);
        assert_eq!(granted(&mut budget, 100, 0, 0), 20, "saved up at the start");
        assert_eq!(granted(&mut budget, 100, 0, 90), 9, "a tenth of the calls");
        assert_eq!(granted(&mut budget, 100, 0, 95), 0);
        assert_eq!(granted(&mut budget, 100, 0, 100), 1, "halves add up");
        assert_eq!(granted(&mut budget, 100, 1000, 100), 5, "a second's floor");
        assert_eq!(granted(&mut budget, 100, 1_000_000, 1_000_000), 20, "no more is saved");
    }

    #[test]
    fn a_floor_that_is_polled_often_still_fills() {
        let mut budget = RetryBucket::new(TERMS);
        granted(&mut budget, 100, 0, 0);
        let all: usize = (0..2000).map(|at_ms| granted(&mut budget, 1, at_ms, 0)).sum();
        assert!((9..=10).contains(&all), "{all} in two seconds at five a second");
    }

    #[test]
    fn no_budget_repeats_nothing() {
        let mut budget = RetryBucket::new(RetryBudget { percent: 0, floor_per_second: 0, saved_max: 0 });
        assert_eq!(granted(&mut budget, 10, 1_000_000, 1_000_000), 0);
    }
}
