//! Samples the nodes' statistics during a scenario and checks them against limits.

use std::time::Duration;

use memring_launcher::Cluster;
use memring_launcher::clock::{Deadline, pause};

use super::cluster::{NODES, stats};

pub(super) const MIB: u64 = 1024 * 1024;

/// The resident memory allowed at the default `-m 64m`: items with their overhead, up to 64 MB of hints, and the
/// program with its connections and queues.
const RESIDENT_BYTES_MAX: u64 = (64 + 64 + 32) * MIB;

/// The default limit of a node's hints.
const HINT_BYTES_MAX: u64 = 64 * MIB;

/// How often the nodes are sampled.
const POLL_PERIOD: Duration = Duration::from_millis(500);

/// The peaks and totals of the nodes' statistics since the first sample.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    pub(super) resident_bytes: u64,
    pub(super) hint_bytes: u64,
    pub(super) evictions: u64,
    unmet: [RunningTotal; NODES],
    refounded: [RunningTotal; NODES],
}

/// The total of a counter that resets when its process restarts.
#[derive(Clone, Copy, Debug, Default)]
struct RunningTotal {
    last: u64,
    sum: u64,
}

impl RunningTotal {
    fn read(&mut self, now: u64) {
        self.sum += now.checked_sub(self.last).unwrap_or(now);
        self.last = now;
    }
}

impl Monitor {
    /// Starts to monitor a new cluster. Counts from its startup are excluded.
    pub(super) fn new(cluster: &Cluster) -> Self {
        let mut monitor = Self::default();
        monitor.sample(cluster);
        for counter in monitor.unmet.iter_mut().chain(&mut monitor.refounded) {
            counter.sum = 0;
        }
        monitor
    }

    pub(super) fn sample(&mut self, cluster: &Cluster) {
        for number in 0..NODES {
            self.sample_node(cluster, number);
        }
    }

    /// Samples one node. If it does not answer, the next sample catches up.
    fn sample_node(&mut self, cluster: &Cluster, number: usize) {
        let node = &cluster.nodes[number];
        self.resident_bytes = self.resident_bytes.max(node.resident_bytes().unwrap_or(0));
        let Ok(stats) = stats(node) else { return };
        let stat = |name: &str| stats.get(name).copied().unwrap_or_default();
        self.hint_bytes = self.hint_bytes.max(stat("hint_bytes"));
        self.evictions = self.evictions.max(stat("evictions"));
        self.unmet[number].read(stat("reads_unmet"));
        self.refounded[number].read(stat("partitions_refounded"));
    }

    /// Samples all nodes periodically for this time.
    pub(super) fn watch(&mut self, cluster: &Cluster, time: Duration) {
        let deadline = Deadline::after(time);
        while !deadline.has_passed() {
            self.sample(cluster);
            pause(POLL_PERIOD.min(time));
        }
    }

    /// Whether a node has exceeded the limit of resident memory or of hints.
    pub(super) fn exceeds_limits(&self) -> bool {
        self.resident_bytes > RESIDENT_BYTES_MAX || self.hint_bytes > HINT_BYTES_MAX
    }

    /// Takes the last sample of a node before its process exits.
    pub(super) fn sample_before_exit(&mut self, cluster: &Cluster, number: usize) {
        self.sample_node(cluster, number);
        self.unmet[number].last = 0;
        self.refounded[number].last = 0;
    }

    pub(super) fn unmet(&self) -> u64 {
        self.unmet.iter().map(|counter| counter.sum).sum()
    }

    pub(super) fn refounded(&self) -> u64 {
        self.refounded.iter().map(|counter| counter.sum).sum()
    }
}
