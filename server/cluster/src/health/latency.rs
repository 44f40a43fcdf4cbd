//! Averages a peer's latency over windows, and compares it with the median of the others (as in "Gray failure", Huang et
//! al., HotOS 2017: what counts is how its users see a peer).

use std::time::Duration;

use super::{SLOW_FACTOR, SLOW_US_MIN};

/// If the workers got fewer replies from a peer in a window, its latency is taken from pings instead.
const REPLIES_MIN: u64 = 8;

/// After this many windows without a sample, a faster sample replaces the average. An idle peer in a large ring is pinged
/// so rarely that one late reply would otherwise make it slow for minutes.
const STALE_AFTER_WINDOWS: u32 = 20;

/// How many replies were measured, and how long they took together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LatencySums {
    /// The number of replies.
    pub count: u64,
    /// Their total latency.
    pub took_us: u64,
}

/// One peer's latency.
#[derive(Clone, Copy, Debug, Default)]
pub struct Latency {
    /// The workers' sums when the last window ended.
    replies_before: LatencySums,
    /// The pings of this window.
    pings: LatencySums,
    smoothed_us: Option<u64>,
    windows_without_sample: u32,
    is_slow: bool,
    /// The result of the last comparison. Two in a row must agree before `is_slow` changes.
    seemed_slow: bool,
}

impl Latency {
    /// Ends a window. `replies` are the workers' sums since the start of the process.
    pub fn end_window(&mut self, replies: LatencySums) {
        let before = std::mem::replace(&mut self.replies_before, replies);
        let pings = std::mem::take(&mut self.pings);

        let mean_us = match replies.count.saturating_sub(before.count) {
            count @ REPLIES_MIN.. => Some(replies.took_us.saturating_sub(before.took_us) / count),
            _ => pings.took_us.checked_div(pings.count),
        };
        let Some(mean_us) = mean_us else {
            self.windows_without_sample = self.windows_without_sample.saturating_add(1);
            return;
        };

        let is_stale = std::mem::take(&mut self.windows_without_sample) >= STALE_AFTER_WINDOWS;
        let smoothed_us = self.smoothed_us.unwrap_or(mean_us).midpoint(mean_us);
        self.smoothed_us = Some(if is_stale { smoothed_us.min(mean_us) } else { smoothed_us });
    }

    /// Whether the peer is slow, or will be if the next window is like the last.
    pub fn is_suspected(&self) -> bool {
        self.is_slow || self.seemed_slow
    }

    pub(super) fn on_pong(&mut self, took: Duration) {
        self.pings.count += 1;
        self.pings.took_us += took.as_micros() as u64;
    }

    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }
}

/// Decides which peers are slow. Call it after each window.
pub fn compare_latencies(peers: Vec<&mut Latency>) {
    let mut sorted: Vec<u64> = peers.iter().filter_map(|peer| peer.smoothed_us).collect();
    sorted.sort_unstable();

    for peer in peers {
        let Some(own_us) = peer.smoothed_us else { continue };
        let Some(median_us) = median_without(&sorted, own_us) else {
            peer.is_slow = false;
            continue;
        };

        // A slow peer must become twice as fast as the limit, so that its verdict does not flap.
        let limit_us = (SLOW_FACTOR * median_us).max(SLOW_US_MIN);
        let seems_slow = own_us >= if peer.is_slow { limit_us / 2 } else { limit_us };
        if seems_slow == peer.seemed_slow {
            peer.is_slow = seems_slow;
        }
        peer.seemed_slow = seems_slow;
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
    use std::collections::BTreeMap;

    use super::*;

    fn windows(peers: &mut BTreeMap<u8, Latency>, times: &[(u8, u64)], count: usize) -> Vec<u8> {
        for _ in 0..count {
            for (peer, us) in times {
                let latency = peers.entry(*peer).or_default();
                latency.on_pong(Duration::from_micros(*us));
                latency.end_window(LatencySums::default());
            }
            compare_latencies(peers.values_mut().collect());
        }
        peers.iter().filter(|(_, latency)| latency.is_slow).map(|(peer, _)| *peer).collect()
    }

    #[test]
    fn who_takes_ten_times_as_long_is_slow_and_is_not_when_it_is_well_again() {
        let mut latency = BTreeMap::new();
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 10_500)], 1), [], "one window is not enough");
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 10_500)], 1), [3]);
        // Less slow than it had to be to become so, and still slow.
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 4_000)], 20), [3]);
        assert_eq!(windows(&mut latency, &[(1, 1_000), (2, 1_100), (3, 1_000)], 6), []);
    }

    #[test]
    fn a_rarely_pinged_peer_is_slow_only_until_its_next_fast_reply() {
        let mut latency = BTreeMap::new();
        assert_eq!(windows(&mut latency, &[(1, 200), (2, 200), (3, 300_000)], 2), [3]);

        for (next_us, is_slow) in [(300_000, true), (200, false)] {
            let idle = latency.get_mut(&3).unwrap();
            (0..STALE_AFTER_WINDOWS).for_each(|_| idle.end_window(LatencySums::default()));

            windows(&mut latency, &[(3, next_us)], 1);
            assert_eq!(windows(&mut latency, &[], 1).contains(&3), is_slow);
        }
    }

    #[test]
    fn what_nobody_minds_and_what_all_have_in_common_is_not_slow() {
        let mut latency = BTreeMap::new();
        assert_eq!(windows(&mut latency, &[(1, 100), (2, 120), (3, 4_000)], 20), [], "four milliseconds");
        let mut latency = BTreeMap::new();
        assert_eq!(windows(&mut latency, &[(1, 50_000), (2, 80_000), (3, 60_000)], 20), [], "a network far away");
        let mut latency = BTreeMap::new();
        assert_eq!(windows(&mut latency, &[(1, 50_000)], 20), [], "nobody to compare it with");
        assert_eq!(windows(&mut latency, &[(1, 50_000), (2, 100)], 3), [1], "of two the other is the measure");
        latency.retain(|peer, _| *peer == 1);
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
