//! Slows those down who guess passwords: after some failed logins from an address, its next ones are answered after a
//! wait.
//!
//! Nobody is ever refused for it, because a client with the right password may share its address with others. The wait is
//! shorter than clients are patient. Must not know who may log in.

use std::net::IpAddr;
use std::time::Duration;

use memring_engine::now::Mono;
use parking_lot::Mutex;

use crate::budget::{Priority, Rate, RateLimiter};
use crate::ledger::BoundedMap;

/// Failed logins of an address that slow nobody down, …
const FREE_FAILURES: u64 = 10;

/// … and how long it takes until all of them are forgotten.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(100);

/// How long a login from an address with more failures waits, whether it is right or not. Many clients give up after half
/// a second.
pub(crate) const LOGIN_WAIT: Duration = Duration::from_millis(250);

/// Failed logins by address; those by Unix sockets have none, and count together.
#[derive(Debug)]
pub(crate) struct LoginThrottle(Mutex<BoundedMap<Option<IpAddr>, RateLimiter>>);

impl LoginThrottle {
    /// None so far.
    pub(crate) fn new() -> Self {
        Self(Mutex::new(BoundedMap::new(new_limiter())))
    }

    /// Whether a login from there has to wait.
    pub(crate) fn must_delay(&self, now: Mono, from: Option<IpAddr>) -> bool {
        self.0.lock().get(&from).is_some_and(|limiter| !limiter.allows(now, Priority::High))
    }

    /// Notes a failed login; whether it is the one after which others wait.
    pub(crate) fn record_failure(&self, now: Mono, from: Option<IpAddr>) -> bool {
        let limiter = self.0.lock().get_or_insert(now, from, new_limiter);
        let was_allowed = limiter.allows(now, Priority::High);
        limiter.spend(now, 1);
        was_allowed && !limiter.allows(now, Priority::High)
    }
}

fn new_limiter() -> RateLimiter {
    RateLimiter::new(Rate::new(FREE_FAILURES, FORGOTTEN_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_with_many_failures_waits_and_others_do_not() {
        let failures = LoginThrottle::new();
        let (guesser, other) = (Some("10.0.0.1".parse().expect("legal")), Some("10.0.0.2".parse().expect("legal")));
        for failure in 1..=FREE_FAILURES {
            assert!(!failures.must_delay(Mono(5), guesser));
            assert_eq!(failures.record_failure(Mono(5), guesser), failure == FREE_FAILURES);
        }
        assert!(failures.must_delay(Mono(5), guesser));
        assert!(!failures.must_delay(Mono(5), other) && !failures.must_delay(Mono(5), None));
        assert!(!failures.record_failure(Mono(5), guesser), "told once");
        // It is forgotten in time, however many there were.
        for _ in 0..100_000 {
            failures.record_failure(Mono(5), guesser);
        }
        assert!(failures.must_delay(Mono(5).after(FORGOTTEN_AFTER), guesser));
        assert!(!failures.must_delay(Mono(5).after(10 * FORGOTTEN_AFTER), guesser));
    }
}
