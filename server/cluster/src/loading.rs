//! Tracks the nodes that are loading their saved items. They take no part in gossip yet, and only send their progress.

use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::ring::NodeName;
use memring_protocol::version::SLOTS_MAX;

use crate::now::Mono;

/// A node that loads its items is waited for while its percentage changes at least this often.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// A node loads its disks and then its snapshot, each in a hundred steps. One that reports more is restarting in a loop.
const PROGRESS_STEPS_MAX: u16 = 202;

#[derive(Debug, Default)]
pub(super) struct LoadingNodes(LiteMap<NodeName, LoadingNode>);

#[derive(Debug)]
struct LoadingNode {
    percent: u8,
    changed_at: Mono,
    steps: u16,
}

impl LoadingNodes {
    /// Records a node's notice. Returns whether it shows progress.
    pub(super) fn on_notice(&mut self, now: Mono, name: NodeName, percent: u8) -> bool {
        let steps = match self.0.get(&name) {
            Some(node) if node.percent != percent && node.steps < PROGRESS_STEPS_MAX => node.steps + 1,
            None if self.0.len() < SLOTS_MAX as usize => 1,
            _ => return false,
        };

        self.0.insert(name, LoadingNode { percent, changed_at: now, steps });
        true
    }

    /// The nodes that still make progress, with their percentages.
    pub(super) fn advancing(&self, now: Mono) -> impl Iterator<Item = (&NodeName, u8)> {
        let advancing = self.0.iter().filter(move |(_, node)| now.since(node.changed_at) < PROGRESS_TIMEOUT);
        advancing.map(|(name, node)| (name, node.percent))
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&NodeName) -> bool) {
        self.0.retain(|name, _| keep(name));
    }
}
