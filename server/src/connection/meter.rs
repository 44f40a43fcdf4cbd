//! Counts the bytes of replies for those limits that their requests are under.
//!
//! A reply is written long after its request was let in, maybe, but in the same order. Must not know what is limited.

use std::collections::VecDeque;
use std::sync::Arc;

use memring_engine::now::Mono;
use smallvec::SmallVec;

use crate::rates::Quota;

/// Who pays for a reply.
pub(super) type Payers = SmallVec<[Arc<Quota>; 2]>;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Meter {
    /// The number of the next reply.
    next: u64,
    /// Who pays, and when that was known: from the reply of this number up to that of the one behind. No longer than what is in
    /// flight.
    paid: VecDeque<(u64, Mono, Payers)>,
}

impl Meter {
    /// Begins with the reply of this number.
    pub(super) fn new(next: u64) -> Self {
        Self { next, paid: VecDeque::new() }
    }

    /// From this reply on, these pay.
    pub(super) fn charge(&mut self, now: Mono, from: u64, payers: Payers) {
        // The one before it had no reply.
        self.paid.pop_back_if(|(last, ..)| *last == from);
        self.paid.push_back((from, now, payers));
    }

    /// The next reply was written, and has so many bytes.
    pub(super) fn count(&mut self, bytes: usize) {
        while self.paid.get(1).is_some_and(|(from, ..)| *from <= self.next) {
            self.paid.pop_front();
        }
        if let Some((from, now, payers)) = self.paid.front()
            && *from <= self.next
        {
            payers.iter().for_each(|quota| quota.count_bytes(*now, bytes));
        }
        self.next += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Priority;
    use crate::config::{LimitScope, RateLimit};
    use crate::rates::RateLimits;

    #[test]
    fn each_reply_is_paid_by_those_that_its_request_is_for() {
        let limit = |prefix: &str| {
            let (users, addresses, prefix) = (LimitScope::All, LimitScope::All, prefix.as_bytes().to_vec());
            RateLimit { users, addresses, prefix, operations: None, bytes: Some(1000) }
        };
        let now = Mono(5);
        let shares = RateLimits::new(&[limit("a"), limit("b")]).limits_for(now, None, None);
        let payers = |index: usize| shares[index].byte_quota().cloned().into_iter().collect::<Payers>();
        let mut meter = Meter::new(7);
        meter.charge(now, 7, payers(0));
        meter.charge(now, 8, payers(1));
        // The request of that number had no reply, and this one has two.
        meter.charge(now, 8, Payers::new());
        meter.charge(now, 10, payers(1));
        let left = |index: usize| [Priority::Low, Priority::High].map(|claim| shares[index].admits(now, claim));
        for (bytes, a, b) in [
            (600, [false, true], [true, true]),
            (5000, [false, true], [true, true]),
            (5000, [false, true], [true, true]),
            (400, [false, true], [true, true]),
            (700, [false, true], [false, false]),
        ] {
            meter.count(bytes);
            assert_eq!((left(0), left(1)), (a, b), "after {bytes} bytes");
        }
    }
}
