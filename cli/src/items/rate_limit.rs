//! Limits the rate of a copy, so that the clients of the cache hardly notice it.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Large items count as one item for each of this many bytes.
const ITEM_BYTES: u64 = 8 * 1024;

/// The most lost time that is made up for; timers fire a millisecond or two late.
const CATCH_UP_MAX: Duration = Duration::from_millis(50);

/// Delays batches so that a copy does not exceed a number of items per second.
pub(crate) struct RateLimiter {
    /// Items per second; `None` for no limit.
    rate: Option<f64>,
    next: Instant,
}

impl RateLimiter {
    /// Creates a limiter for `rate` items per second; 0 means no limit.
    pub(crate) fn new(rate: u32) -> Self {
        Self { rate: (rate > 0).then_some(f64::from(rate)), next: Instant::now() }
    }

    /// Waits until a batch is due.
    pub(crate) async fn wait(&mut self, items: usize, bytes: u64) {
        if let Some(rate) = self.rate {
            sleep_until(self.next).await;
            self.next = next_due(self.next, Instant::now(), items, bytes, rate);
        }
    }
}

/// When the batch after this one is due.
fn next_due(due: Instant, now: Instant, items: usize, bytes: u64, rate: f64) -> Instant {
    let cost = (items as u64).max(bytes / ITEM_BYTES) as f64;
    due.max(now - CATCH_UP_MAX) + Duration::from_secs_f64(cost / rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_wait_by_their_items_and_bytes() {
        let (due, ms) = (Instant::now(), Duration::from_millis);
        for (late_ms, items, bytes, next_ms) in
            [(0, 20, 100, 20), (3, 20, 100, 20), (0, 20, 8 * 1024 * 100, 100), (250, 20, 100, 220)]
        {
            assert_eq!(next_due(due, due + ms(late_ms), items, bytes, 1000.0), due + ms(next_ms), "{late_ms} ms late");
        }
    }
}
