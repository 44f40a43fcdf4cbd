//! A circuit breaker for one server.
//!
//! It opens at once if no connection can be made, and after several consecutive timeouts. While it is open, callers use
//! other servers, and the client sends trial requests in the background, so no caller waits for a server that is still
//! down. It closes after several consecutive successful trials. Each failed trial doubles the wait, with jitter. The
//! wait is reset only after a long time without failures, so a flapping server is excluded for longer each time.

use std::time::Duration;

use tokio::time::Instant;

/// How many calls in a row may stay without an answer. One slow reply does not mean that the server has failed.
const SILENT_CALLS_MAX: u32 = 5;

/// How many trials in a row must succeed. One lucky answer is not enough.
const TRIALS_TO_CLOSE: u32 = 3;

/// The time between a successful trial and the next.
const NEXT_TRIAL_AFTER: Duration = Duration::from_millis(20);

/// The first wait. Each further one in a row is twice as long.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// The longest wait, so that a returning server is found within some seconds.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// After this time without a failure earlier ones are forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ServerFailure {
    /// No connection could be made.
    Unreachable,
    /// A call had no answer in time.
    Silent,
}

#[derive(Debug)]
pub(crate) struct Breaker {
    state: BreakerState,
    /// How often in a row it has opened, or a trial has failed.
    opened: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BreakerState {
    /// Callers use the server. `silent_calls` counts consecutive timeouts, and `since` is when the breaker last closed.
    Closed { silent_calls: u32, since: Option<Instant> },
    /// Callers avoid the server. The next trial is due at `trial_at`.
    Open { trial_at: Instant, succeeded: u32 },
}

impl Breaker {
    /// Closed: a server is trusted until it fails.
    pub(crate) fn new() -> Self {
        Self { state: BreakerState::Closed { silent_calls: 0, since: None }, opened: 0 }
    }

    /// Whether callers may use the server.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.state, BreakerState::Closed { .. })
    }

    /// When the next trial is due; `None` if none is.
    pub(crate) fn trial_at(&self) -> Option<Instant> {
        match self.state {
            BreakerState::Closed { .. } => None,
            BreakerState::Open { trial_at, .. } => Some(trial_at),
        }
    }

    /// A call, or a trial, was answered.
    pub(crate) fn on_success(&mut self, now: Instant) {
        self.state = match self.state {
            BreakerState::Closed { since, .. } => BreakerState::Closed { silent_calls: 0, since },
            BreakerState::Open { succeeded, .. } if succeeded + 1 >= TRIALS_TO_CLOSE => {
                BreakerState::Closed { silent_calls: 0, since: Some(now) }
            }
            BreakerState::Open { succeeded, .. } => {
                BreakerState::Open { trial_at: now + NEXT_TRIAL_AFTER, succeeded: succeeded + 1 }
            }
        };
    }

    /// Records a failed call or trial. `jitter` is a random number from 0 to 1.
    pub(crate) fn on_failure(&mut self, failure: ServerFailure, now: Instant, jitter: f64) {
        // This call was on its way when the breaker opened, so its failure is nothing new.
        if self.trial_at().is_some_and(|trial_at| now < trial_at) {
            return;
        }
        if let BreakerState::Closed { silent_calls, since } = self.state {
            if since.is_some_and(|since| now.duration_since(since) >= FORGET_AFTER) {
                self.opened = 0;
            }
            if failure == ServerFailure::Silent && silent_calls + 1 < SILENT_CALLS_MAX {
                self.state = BreakerState::Closed { silent_calls: silent_calls + 1, since };
                return;
            }
        }
        let wait = WAIT_MIN.saturating_mul(1 << self.opened.min(16)).min(WAIT_MAX);
        self.opened += 1;
        // Half of the wait is random, so that many clients do not return at the same moment.
        self.state = BreakerState::Open { trial_at: now + wait.mul_f64(0.5 + jitter / 2.0), succeeded: 0 };
    }

    /// Whether there is a failure that a success would clear.
    pub(crate) fn has_failures(&self) -> bool {
        !matches!(self.state, BreakerState::Closed { silent_calls: 0, .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Steps: milliseconds since the last one, what happens, and whether it is closed afterwards.
    fn check(steps: &[(u64, &str, bool)]) {
        let mut now = Instant::now();
        let mut breaker = Breaker::new();
        for (number, (after_ms, what, closed)) in steps.iter().enumerate() {
            now += Duration::from_millis(*after_ms);
            match *what {
                "success" => breaker.on_success(now),
                "silent" => breaker.on_failure(ServerFailure::Silent, now, 1.0),
                "unreachable" => breaker.on_failure(ServerFailure::Unreachable, now, 1.0),
                other => panic!("{other}"),
            }
            assert_eq!(breaker.is_closed(), *closed, "step {number}: {what}");
        }
    }

    #[test]
    fn it_opens_at_once_when_nobody_is_there_and_late_when_a_call_is_slow() {
        check(&[(0, "success", true), (0, "unreachable", false)]);
        let slow = [(0, "silent", true); 4];
        check(&[&slow[..], &[(0, "silent", false)]].concat());
        check(&[&slow[..], &[(0, "success", true)], &slow[..], &[(0, "silent", false)]].concat());
    }

    #[test]
    fn it_closes_after_three_trials_in_a_row() {
        check(&[
            (0, "unreachable", false),
            (100, "success", false),
            (20, "success", false),
            (20, "unreachable", false),
            (200, "success", false),
            (20, "success", false),
            (20, "success", true),
            (0, "silent", true),
        ]);
    }

    #[test]
    fn each_failure_in_a_row_makes_the_next_trial_later_and_chance_spreads_them() {
        let waits = |jitter: f64, failures: usize| {
            let (mut breaker, mut now) = (Breaker::new(), Instant::now());
            let wait = |_| {
                breaker.on_failure(ServerFailure::Unreachable, now, jitter);
                let trial_at = breaker.trial_at().expect("it is open");
                let waited = trial_at.duration_since(now).as_millis();
                now = trial_at;
                waited
            };
            (0..failures).map(wait).collect::<Vec<_>>()
        };
        assert_eq!(waits(1.0, 8), [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        assert_eq!(waits(0.0, 8), [50, 100, 200, 400, 800, 1600, 2500, 2500]);
        assert_eq!(waits(1.0, 100)[99], 5000);
    }

    #[test]
    fn a_server_that_flaps_is_let_back_later_and_one_that_stays_is_forgiven() {
        let back_after = |stays: Duration| {
            let (mut breaker, now) = (Breaker::new(), Instant::now());
            breaker.on_failure(ServerFailure::Unreachable, now, 1.0);
            (0..TRIALS_TO_CLOSE).for_each(|_| breaker.on_success(now));
            assert!(breaker.is_closed() && breaker.trial_at().is_none());
            breaker.on_failure(ServerFailure::Unreachable, now + stays, 1.0);
            breaker.trial_at().expect("it is open").duration_since(now + stays)
        };
        assert_eq!(back_after(Duration::from_secs(1)), 2 * WAIT_MIN);
        assert_eq!(back_after(FORGET_AFTER), WAIT_MIN);
    }

    #[test]
    fn calls_that_end_while_it_is_open_do_not_put_the_trial_off() {
        let (mut breaker, now) = (Breaker::new(), Instant::now());
        breaker.on_failure(ServerFailure::Unreachable, now, 1.0);
        let trial_at = breaker.trial_at();
        (0..10).for_each(|_| breaker.on_failure(ServerFailure::Silent, now + WAIT_MIN / 2, 1.0));
        assert_eq!(breaker.trial_at(), trial_at);
    }

    #[test]
    fn trouble_is_what_a_success_would_change() {
        let (mut breaker, now) = (Breaker::new(), Instant::now());
        assert!(!breaker.has_failures());
        breaker.on_failure(ServerFailure::Silent, now, 0.0);
        assert!(breaker.has_failures());
        breaker.on_success(now);
        assert!(!breaker.has_failures());
    }
}
