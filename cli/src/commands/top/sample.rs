//! Samples of a node's counters, and the rates derived from them.

use std::time::Duration;

use memring_daemon::OPERATIONS;

use crate::remote::members::MemberLoad;

/// Names and values of `stats`.
pub(super) type Stats = Vec<(String, String)>;

/// Samples that are closer together than this give no meaningful rate.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

pub(super) fn parse_stat(stats: &[(String, String)], stat: &str) -> Option<u64> {
    stats.iter().find(|(name, _)| name == stat)?.1.parse().ok()
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct CounterSample {
    pub(super) at: Duration,
    pub(super) load: MemberLoad,
    /// `None` for a sample from the cluster status, which lacks evictions.
    pub(super) evictions: Option<u64>,
}

impl CounterSample {
    /// Builds a sample from a node's `stats`; `None` if they lack `curr_items`.
    pub(super) fn from_stats(stats: &[(String, String)], at: Duration) -> Option<Self> {
        let count = |name| parse_stat(stats, name).unwrap_or_default();
        let load = MemberLoad {
            items: parse_stat(stats, "curr_items")?,
            bytes: count("bytes"),
            limit_bytes: count("limit_maxbytes"),
            get_hits: count("get_hits"),
            get_misses: count("get_misses"),
            operations: OPERATIONS.into_iter().map(count).fold(0, u64::saturating_add),
            disk_bytes: count("extstore_bytes_used"),
            disk_limit_bytes: count("extstore_limit_maxbytes"),
            disks_failing: count("disks_failing"),
        };
        Some(Self { at, load, evictions: parse_stat(stats, "evictions") })
    }
}

/// Counter increments per second.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct Rates {
    pub(super) operations: f64,
    pub(super) hits: f64,
    pub(super) misses: f64,
    pub(super) evictions: Option<f64>,
}

impl Rates {
    /// Returns `None` if a counter has decreased, which means that it was reset.
    fn between(then: &CounterSample, now: &CounterSample) -> Option<Self> {
        let seconds = now.at.saturating_sub(then.at).as_secs_f64();
        let rate = |now: u64, then: u64| Some(now.checked_sub(then)? as f64 / seconds);
        Some(Self {
            operations: rate(now.load.operations, then.load.operations)?,
            hits: rate(now.load.get_hits, then.load.get_hits)?,
            misses: rate(now.load.get_misses, then.load.get_misses)?,
            evictions: now.evictions.zip(then.evictions).and_then(|(now, then)| rate(now, then)),
        })
    }

    /// The share of gets that found a value; `None` if there were none.
    pub(super) fn hit_rate(&self) -> Option<f64> {
        let gets = self.hits + self.misses;
        (gets > 0.0).then(|| self.hits / gets)
    }
}

/// The last sample of a node, and its rates since the one before.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct RateTracker {
    pub(super) last: Option<CounterSample>,
    pub(super) rates: Option<Rates>,
}

impl RateTracker {
    /// Adds a sample, and updates the rates.
    pub(super) fn push(&mut self, next: CounterSample) {
        let Some(last) = self.last.replace(next) else { return };
        if next.at.saturating_sub(last.at) < INTERVAL_MIN {
            // Keep the earlier sample as the base of the next rate.
            self.last = Some(last);
            return;
        }
        self.rates = Rates::between(&last, &next);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The answer of a node to `stats`, with so many gets, hits and evictions.
    pub(in super::super) fn stats(gets: u64, hits: u64, evictions: u64) -> Stats {
        let counts = [
            ("curr_items", 12),
            ("bytes", 1 << 20),
            ("limit_maxbytes", 64 << 20),
            ("cmd_get", gets),
            ("get_hits", hits),
            ("get_misses", gets - hits),
            ("cmd_set", 5),
            ("evictions", evictions),
        ];
        counts.map(|(name, count)| (name.to_owned(), count.to_string())).to_vec()
    }

    #[test]
    fn a_speed_counts_from_the_sample_before() {
        let mut series = RateTracker::default();
        let mut push = |ms, gets, hits| {
            series.push(
                CounterSample::from_stats(&stats(gets, hits, gets), Duration::from_millis(ms)).expect("a sample"),
            );
            series.rates.map(|rates| (rates.operations, rates.hits, rates.hit_rate(), rates.evictions))
        };
        assert_eq!(push(0, 100, 90), None);
        assert_eq!(push(500, 200, 180), Some((200.0, 180.0, Some(0.9), Some(200.0))));
        assert_eq!(push(510, 201, 181), Some((200.0, 180.0, Some(0.9), Some(200.0))), "too close");
        assert_eq!(push(1500, 200, 180), Some((0.0, 0.0, None, Some(0.0))));
        assert_eq!(push(2500, 10, 10), None, "the node has started anew");
        assert_eq!(push(3500, 20, 20), Some((10.0, 10.0, Some(1.0), Some(10.0))));
        assert_eq!(CounterSample::from_stats(&[], Duration::ZERO), None);
    }
}
