//! One node of the table. It combines what the cluster reports about the node with the node's own statistics.
//!
//! The cluster reports a state, such as `alive`, `suspect` or `failed`; it is empty for a server without a cluster.
//! Polling the node directly adds `silent` (no answer in time) and `unreachable` (it runs, but this host cannot use
//! it).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::format::sanitize;
use super::query::{PollError, PollErrorKind, StatsGroup, StatsReply};
use super::sample::{CounterSample, RateTracker, Rates, Stats, parse_stat};
use crate::remote::members::MemberReport;

/// The time within which all members detect a failure. If they still report a node alive that does not answer here, the
/// fault is in the path from this host.
const FAILURE_DETECTION_TIME: Duration = Duration::from_secs(5);

/// One row of the node table. Unknown values are `None`.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub(super) struct NodeRow {
    pub(super) name: String,
    pub(super) state: String,
    pub(super) zone: String,
    pub(super) items: Option<u64>,
    pub(super) bytes: Option<u64>,
    pub(super) limit_bytes: Option<u64>,
    /// The three disk fields are set only for a node with disks.
    pub(super) disk_bytes: Option<u64>,
    pub(super) disk_limit_bytes: Option<u64>,
    pub(super) disks_failing: Option<u64>,
    pub(super) operations_per_s: Option<f64>,
    pub(super) hits_per_s: Option<f64>,
    #[serde(skip)]
    pub(super) misses_per_s: Option<f64>,
    pub(super) hit_rate: Option<f64>,
    pub(super) p99_us: Option<u64>,
    pub(super) evictions_per_s: Option<f64>,
    /// Why the node cannot be polled directly.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "trouble")]
    pub(super) error: Option<String>,
}

/// The result of the last direct query to a node.
#[derive(Clone, PartialEq, Debug, Default)]
enum Reachability {
    #[default]
    NotPolled,
    Reachable,
    Failing {
        error: PollError,
        since: Duration,
        /// Whether it was answering before the errors began.
        was_reachable: bool,
    },
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct NodeMonitor {
    pub(super) member: MemberReport,
    /// The address at which this node answered the cluster query: an alternative to its advertised address.
    pub(super) seed_address: Option<String>,
    /// Whether to query the node as soon as no query is in flight.
    pub(super) is_due: bool,
    pub(super) is_pending: bool,
    /// Selects one of `addresses()`, modulo their number. Each error advances it.
    address_index: usize,
    reach: Reachability,
    /// Rates from the node's own statistics. `reported`, from the cluster status, is the fallback.
    direct: RateTracker,
    reported: RateTracker,
    /// The latest reply for each group of statistics.
    answers: BTreeMap<StatsGroup, StatsReply>,
    /// When the latest counters arrived. `earlier` holds the previous ones, and the time between the two.
    counted_at: Duration,
    earlier: Option<(Stats, Duration)>,
}

impl NodeMonitor {
    /// Creates a node that is queried at once, without waiting for the next round.
    pub(super) fn due_now() -> Self {
        Self { is_due: true, ..Self::default() }
    }

    /// Returns the addresses to try, each with whether a different node might answer there.
    fn addresses(&self) -> Vec<(&str, bool)> {
        let seed = self.seed_address.iter().filter(|seed| self.member.client.as_ref() != Some(*seed));
        let client = self.member.client.iter().map(|client| (client.as_str(), false));
        client.chain(seed.map(|seed| (seed.as_str(), true))).collect()
    }

    /// Returns the entry of `addresses` that is currently in use.
    pub(super) fn address(&self) -> Option<(&str, bool)> {
        let addresses = self.addresses();
        addresses.get(self.address_index % addresses.len().max(1)).copied()
    }

    /// Whether the node has refused a group, which is then not requested again.
    pub(super) fn refuses(&self, group: StatsGroup) -> bool {
        self.answers.get(&group).is_some_and(Result::is_err)
    }

    pub(super) fn on_member(&mut self, member: MemberReport, now: Duration) {
        match member.load {
            Some(load) => self.reported.push(CounterSample { at: now, load, evictions: None }),
            None => self.reported = RateTracker::default(),
        }
        self.member = member;
    }

    pub(super) fn on_answer(&mut self, groups: Vec<(StatsGroup, StatsReply)>, now: Duration) {
        let stats_of = |requested| groups.iter().find(|(group, _)| *group == requested)?.1.as_ref().ok();
        let other = stats_of(StatsGroup::Settings).and_then(|stats| {
            let (_, name) = stats.iter().find(|(name, _)| name == "node_name")?;
            (sanitize(name.as_bytes()) != self.member.name).then_some(name)
        });
        if let Some(other) = other {
            let why = format!("{other} answers there instead");
            return self.on_error(PollError { kind: PollErrorKind::Rejected, why }, now);
        }
        let Some(sample) = stats_of(StatsGroup::Counts).and_then(|stats| CounterSample::from_stats(stats, now)) else {
            let why = "its statistics are not those of memcached".to_owned();
            return self.on_error(PollError { kind: PollErrorKind::Rejected, why }, now);
        };
        self.reach = Reachability::Reachable;
        for (group, stats) in groups {
            if group == StatsGroup::Counts {
                let elapsed = now.saturating_sub(std::mem::replace(&mut self.counted_at, now));
                self.earlier = self.answers.remove(&group).and_then(Result::ok).map(|before| (before, elapsed));
                self.direct.push(sample);
            }
            self.answers.insert(group, stats);
        }
    }

    /// Records a failed query, and switches to the next address.
    pub(super) fn on_error(&mut self, error: PollError, now: Duration) {
        let (since, was_reachable) = match &self.reach {
            Reachability::Failing { since, was_reachable, .. } => (*since, *was_reachable),
            Reachability::Reachable => (now, true),
            Reachability::NotPolled => (now, false),
        };
        self.reach = Reachability::Failing { error, since, was_reachable };
        self.address_index += 1;
        // If there is another address, try it at once.
        self.is_due |= !self.address_index.is_multiple_of(self.addresses().len().max(1));
        // The node may restart before it answers again, so discard its counters and refusals.
        (self.direct, self.earlier) = (RateTracker::default(), None);
        self.answers.clear();
    }

    /// Returns the state to display: the one that the cluster reports, unless direct polling shows a failure. `seen_at`
    /// is the time of the last cluster status; `None` if that query is failing.
    fn state(&self, seen_at: Option<Duration>) -> &str {
        let reported = self.member.state.as_str();
        let (kind, since, was_reachable) = match &self.reach {
            Reachability::Failing { error, since, was_reachable } if ["alive", "suspect", ""].contains(&reported) => {
                (error.kind, *since, *was_reachable)
            }
            Reachability::Reachable if reported.is_empty() => return "alive",
            _ if reported.is_empty() => return "-",
            _ => return reported,
        };
        // A lost connection usually means that the node has died, and the cluster has not noticed yet. So trust the
        // cluster's report only if it has had time to notice, or if this host has never reached the node.
        let trusts_report = !reported.is_empty()
            && seen_at.is_some_and(|seen_at| !was_reachable || seen_at >= since + FAILURE_DETECTION_TIME);
        match kind {
            PollErrorKind::Disconnected if !trusts_report => "failed",
            _ if reported == "suspect" => reported,
            PollErrorKind::TimedOut => "silent",
            _ => "unreachable",
        }
    }

    /// Returns why the node cannot be polled, for display.
    pub(super) fn error(&self) -> Option<String> {
        match &self.reach {
            Reachability::Failing { error, .. } => Some(sanitize(error.why.as_bytes())),
            _ if self.address().is_none() => Some("it has no address for clients".to_owned()),
            _ => None,
        }
    }

    /// Whether further polling would not fill any more cells of the node's row.
    pub(super) fn is_measured(&self) -> bool {
        match &self.reach {
            Reachability::NotPolled => self.address().is_none(),
            Reachability::Reachable => self.direct.rates.is_some(),
            Reachability::Failing { .. } => {
                !self.is_due && (self.reported.last.is_none() || self.reported.rates.is_some())
            }
        }
    }

    /// Returns the latest reply for a group, which may be a refusal.
    pub(super) fn answer(&self, group: StatsGroup) -> Option<&StatsReply> {
        self.answers.get(&group)
    }

    pub(super) fn stats(&self, group: StatsGroup) -> Option<&Stats> {
        self.answer(group)?.as_ref().ok()
    }

    /// Returns the rate per second of a counter; `None` if it has not grown.
    pub(super) fn growth(&self, name: &str) -> Option<f64> {
        let (earlier, elapsed) = self.earlier.as_ref()?;
        let now = parse_stat(self.stats(StatsGroup::Counts)?, name)?;
        let grown = now.checked_sub(parse_stat(earlier, name)?)?;
        (grown > 0 && !elapsed.is_zero()).then(|| grown as f64 / elapsed.as_secs_f64())
    }

    pub(super) fn row(&self, seen_at: Option<Duration>) -> NodeRow {
        let state = self.state(seen_at).to_owned();
        // The last report of a stopped process is obsolete.
        let is_running = self.reach == Reachability::Reachable || !matches!(state.as_str(), "failed" | "restarting");
        let series = if self.direct.last.is_some() { self.direct } else { self.reported };
        let load = series.last.filter(|_| is_running).map(|sample| sample.load);
        let rates = series.rates.filter(|_| is_running);
        let disks = load.filter(|load| load.disk_limit_bytes > 0 || load.disks_failing > 0);
        let latency = self.stats(StatsGroup::Latency).filter(|_| is_running);
        NodeRow {
            name: self.member.name.clone(),
            state,
            zone: self.member.zone.clone(),
            items: load.map(|load| load.items),
            bytes: load.map(|load| load.bytes),
            limit_bytes: load.map(|load| load.limit_bytes),
            disk_bytes: disks.map(|load| load.disk_bytes),
            disk_limit_bytes: disks.map(|load| load.disk_limit_bytes),
            disks_failing: disks.map(|load| load.disks_failing),
            operations_per_s: rates.map(|rates| rates.operations),
            hits_per_s: rates.map(|rates| rates.hits),
            misses_per_s: rates.map(|rates| rates.misses),
            hit_rate: rates.as_ref().and_then(Rates::hit_rate),
            p99_us: latency.and_then(|stats| parse_stat(stats, "p99_us")),
            evictions_per_s: rates.and_then(|rates| rates.evictions),
            error: self.error(),
        }
    }
}
