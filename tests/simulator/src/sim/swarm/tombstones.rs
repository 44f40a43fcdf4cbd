//! A client that sets and deletes so many long keys that the nodes drop their earlier tombstones.

use crate::sim::cluster::Cluster;
use crate::sim::pressure::UNANSWERED;

/// The tombstones of this many keys fill a node's share of memory for them.
const KEYS_PER_NODE: usize = 450;

const KEYS_PER_STEP: usize = 12;

#[derive(Default)]
pub(super) struct TombstoneLoad {
    /// The number of the next key, and of the one after the last.
    next: usize,
    end: usize,
}

impl TombstoneLoad {
    pub(super) fn begin(&mut self, cluster: &Cluster) {
        self.end = self.next + KEYS_PER_NODE * cluster.size().div_ceil(usize::from(cluster.options().replicas));
    }

    /// Sets some keys, and deletes those of the step before.
    pub(super) fn step(&mut self, cluster: &mut Cluster) {
        let nodes: Vec<usize> = (0..cluster.size()).filter(|node| cluster.is_up(*node)).collect();
        if self.next >= self.end || nodes.is_empty() {
            return;
        }

        for number in self.next..self.next + KEYS_PER_STEP {
            let node = nodes[number % nodes.len()];
            cluster.request_line(node, UNANSWERED, &format!("set {:0240} 0 0 1\r\nx", number + KEYS_PER_STEP));
            cluster.request_line(node, UNANSWERED, &format!("delete {number:0240}"));
        }
        self.next += KEYS_PER_STEP;
    }
}
