//! Detects slow peers: those that answer much later than the others. They are queried last, and do not count as failed.
//!
//! Each peer's latency is averaged over windows and compared with the median of the others (as in "Gray failure", Huang
//! et al., HotOS 2017: what counts is how its users see a peer). A peer is slow if it takes `SLOW_FACTOR` times as
//! long, and at least `SLOW_MIN`. It must become much faster to count as normal again.

use std::time::Duration;

use litemap::LiteMap;

/// How long latencies are collected before each evaluation.
pub const WINDOW: Duration = Duration::from_millis(500);

/// A slow peer takes at least this many times as long as the median of the others.
const SLOW_FACTOR: u64 = 5;

/// A slow peer takes at least this long, because clients do not notice less.
const SLOW_MIN: Duration = Duration::from_millis(5);

/// A slow peer becomes normal below both limits divided by this.
const HYSTERESIS_DIVISOR: u64 = 2;

/// How many windows in a row must agree before a change.
const WINDOWS: u8 = 2;

/// One peer's smoothed latency and classification.
#[derive(Clone, Copy, Debug)]
struct PeerLatency {
    smoothed_us: u64,
    is_slow: bool,
    /// How many windows in a row have contradicted `is_slow`.
    contrary_windows: u8,
}

impl PeerLatency {
    /// Compares one window's latency with the median of the other peers.
    fn classify(&mut self, median_us: u64) {
        let mut limit_us = (SLOW_FACTOR * median_us).max(SLOW_MIN.as_micros() as u64);
        if self.is_slow {
            limit_us /= HYSTERESIS_DIVISOR;
        }

        let seems_slow = self.smoothed_us >= limit_us;
        if seems_slow == self.is_slow {
            self.contrary_windows = 0;
            return;
        }

        self.contrary_windows += 1;
        if self.contrary_windows >= WINDOWS {
            self.is_slow = seems_slow;
            self.contrary_windows = 0;
        }
    }
}

/// Classifies peers as slow or normal by their latencies.
#[derive(Clone, Debug)]
pub struct SlowPeerDetector<K> {
    peers: LiteMap<K, PeerLatency>,
}

impl<K: Ord + Copy> Default for SlowPeerDetector<K> {
    fn default() -> Self {
        Self { peers: LiteMap::new() }
    }
}

impl<K: Ord + Copy> SlowPeerDetector<K> {
    /// Records a peer's average latency in the window that ends. Call it before [`SlowPeerDetector::evaluate`].
    pub fn record(&mut self, peer: K, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX / 2);
        let fresh = PeerLatency { smoothed_us: took_us, is_slow: false, contrary_windows: 0 };
        let latency = self.peers.entry(peer).or_insert(fresh);
        latency.smoothed_us = latency.smoothed_us / 2 + took_us / 2;
    }

    /// Forgets the peers for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.peers.retain(|peer, _| keep(peer));
    }

    /// Compares all peers, once a window. [`SlowPeerDetector::slow`] gives the result.
    pub fn evaluate(&mut self) {
        let mut sorted: Vec<u64> = self.peers.values().map(|latency| latency.smoothed_us).collect();
        sorted.sort_unstable();

        for (_, latency) in &mut self.peers {
            match median_without(&sorted, latency.smoothed_us) {
                Some(median_us) => latency.classify(median_us),
                // There is no other peer to compare with.
                None => latency.is_slow = false,
            }
        }
    }

    /// The slow peers.
    pub fn slow(&self) -> impl Iterator<Item = K> {
        self.peers.iter().filter(|(_, latency)| latency.is_slow).map(|(peer, _)| *peer)
    }
}

/// The median of `sorted` without one occurrence of `own`, or the lower of the two values in the middle.
fn median_without(sorted: &[u64], own: u64) -> Option<u64> {
    let others = sorted.len().checked_sub(1).filter(|others| *others > 0)?;
    let at = (others - 1) / 2;
    let own_at = sorted.partition_point(|number| *number < own);
    Some(sorted[if at < own_at { at } else { at + 1 }])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn windows(latency: &mut SlowPeerDetector<u8>, times: &[(u8, u64)], count: usize) -> Vec<u8> {
        for _ in 0..count {
            times.iter().for_each(|(peer, us)| latency.record(*peer, Duration::from_micros(*us)));
            latency.evaluate();
        }
        latency.slow().collect()
    }

    #[test]
    fn who_takes_ten_times_as_long_is_slow_and_is_not_when_it_is_well_again() {
        let mut latency = SlowPeerDetector::default();
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 10_500)], 1), [], "one window is not enough");
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 10_500)], 1), [3]);
        // Less slow than it had to be to become so, and still slow.
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 4_000)], 20), [3]);
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 1_000)], 6), []);
    }

    #[test]
    fn what_nobody_minds_and_what_all_have_in_common_is_not_slow() {
        let mut latency = SlowPeerDetector::default();
        assert_eq!(windows(&mut latency, &[(1, 100), (2, 120), (3, 4_000)], 20), [], "four milliseconds");
        let mut latency = SlowPeerDetector::default();
        assert_eq!(windows(&mut latency, &[(1, 50_000), (2, 80_000), (3, 60_000)], 20), [], "a network far away");
        let mut latency = SlowPeerDetector::default();
        assert_eq!(windows(&mut latency, &[(1, 50_000)], 20), [], "nobody to compare it with");
        assert_eq!(windows(&mut latency, &[(1, 50_000), (2, 100)], 3), [1], "of two the other is the measure");
        latency.retain(|peer| *peer == 1);
        assert_eq!(windows(&mut latency, &[(1, 50_000)], 1), []);
    }

    #[test]
    fn the_median_leaves_out_the_one_that_is_compared() {
        for (sorted, own, expected) in [
            (&[1, 2][..], 1, Some(2)),
            (&[1, 2], 2, Some(1)),
            (&[1, 2, 3], 3, Some(1)),
            (&[1, 2, 3, 4], 1, Some(3)),
            (&[1, 2, 3, 4], 4, Some(2)),
            (&[5, 5, 5], 5, Some(5)),
            (&[1], 1, None),
        ] {
            assert_eq!(median_without(sorted, own), expected, "{sorted:?} without {own}");
        }
    }
}
