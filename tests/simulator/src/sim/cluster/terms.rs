//! Records which terms have really begun, for a checker that must not take a failed takeover for one.

use memring_protocol::key::Partition;
use memring_protocol::version::Ballot;

use super::Cluster;

impl Cluster {
    /// Records the terms of this partition from now on.
    pub fn watch_terms(&mut self, partition: Partition) {
        self.terms.entry(partition).or_default();
    }

    /// Whether a node has led a watched partition with this ballot.
    pub fn has_had_term(&self, partition: Partition, ballot: Ballot) -> bool {
        self.terms.get(&partition).is_some_and(|ballots| ballots.contains(&ballot))
    }

    /// Call it after a node has received a promise, which is when its terms begin.
    pub(super) fn note_terms(&mut self, node: usize) {
        let Some(running) = &self.hosts[node].running else { return };

        for (partition, ballots) in &mut self.terms {
            ballots.extend(running.shared.led_term(*partition));
        }
    }
}
