//! The steps in which scenarios are written: one client's commands, waits, and questions about a node.

use std::time::Duration;

use memring_protocol::entry::Body;
use memring_protocol::key::Key;
use memring_protocol::text::Response;
use memring_protocol::version::Version;
use memring_store::Access;

use super::cluster::Cluster;
use super::meta::MetaReply;

/// The nodes of a cluster with the default options.
pub const ALL: [usize; 3] = [0, 1, 2];

/// Short for [`Duration::from_secs`].
pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Short for [`Duration::from_millis`].
pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Whether a reply is a server error, which includes an unmet level.
pub fn is_error(response: &Response) -> bool {
    matches!(response, Response::ServerError(_) | Response::Unmet(_))
}

pub(super) fn key_of(name: &str) -> Key {
    Key::copy_from(name.as_bytes()).expect("a legal key")
}

impl Cluster {
    /// Sends a `set` without a TTL, and returns the reply.
    pub fn try_set(&mut self, node: usize, key: &str, value: &str) -> Option<Response> {
        self.call(node, &format!("set {key} 0 0 {}\r\n{value}", value.len()))
    }

    /// Like [`Cluster::try_set`], and asserts that the value is stored.
    #[track_caller]
    pub fn set(&mut self, node: usize, key: &str, value: &str) {
        assert_eq!(self.try_set(node, key, value), Some(Response::Stored), "{key} through node {node}");
    }

    /// Returns a key's value, or `None` for a miss. Panics if the read fails.
    #[track_caller]
    pub fn get(&mut self, node: usize, key: &str) -> Option<String> {
        let answer = self.call(node, &format!("get {key}"));
        let Some(Response::Values { values, .. }) = &answer else { panic!("{key} through node {node}: {answer:?}") };
        assert!(values.len() <= 1, "{key} through node {node}: {values:?}");
        values.first().map(|(_, item)| String::from_utf8_lossy(&item.value).into_owned())
    }

    /// Whether a `get` is a hit. A read that fails is not.
    pub fn finds(&mut self, node: usize, key: &str) -> bool {
        matches!(self.call(node, &format!("get {key}")), Some(Response::Values { values, .. }) if !values.is_empty())
    }

    /// Sends a meta command. Returns `None` if it fails.
    pub fn meta(&mut self, node: usize, line: &str) -> Option<MetaReply> {
        MetaReply::parse(&self.call(node, line)?)
    }

    /// Like [`Cluster::call`], and also returns how long the reply took.
    pub fn timed(&mut self, node: usize, line: &str) -> (Option<Response>, Duration) {
        let began_us = self.now_us();
        (self.call(node, line), Duration::from_micros(self.now_us() - began_us))
    }

    /// Like [`Cluster::stat`], but panics if the node does not report the statistic.
    #[track_caller]
    pub fn count(&mut self, node: usize, name: &str) -> u64 {
        self.stat(node, name).unwrap_or_else(|| panic!("node {node} does not report {name}"))
    }

    /// Sums a statistic over these nodes.
    pub fn sum(&mut self, nodes: &[usize], name: &str) -> u64 {
        nodes.iter().map(|node| self.count(*node, name)).sum()
    }

    /// Returns all hosts but one.
    pub fn others(&self, node: usize) -> Vec<usize> {
        (0..self.size()).filter(|other| *other != node).collect()
    }

    /// Cuts a node off from all other hosts, and returns them.
    pub fn isolate(&mut self, node: usize) -> Vec<usize> {
        let others = self.others(node);
        self.network.split(&[node], &others);
        others
    }

    /// Starts these nodes.
    pub fn start_all(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.start(*node));
    }

    /// Kills a node, and starts it again after `downtime`.
    pub fn restart_after(&mut self, node: usize, downtime: Duration) {
        self.crash(node);
        self.run_for(downtime);
        self.start(node);
    }

    /// Runs until these nodes are a healthy ring. Panics on timeout.
    #[track_caller]
    pub fn await_healthy(&mut self, nodes: &[usize], within: Duration) {
        let is_healthy = self.run_until(within, |cluster| cluster.is_healthy(nodes));
        assert!(is_healthy, "nodes {nodes:?} are not a healthy ring after {within:?}");
    }

    /// Runs until these nodes have exited. Panics on timeout.
    #[track_caller]
    pub fn await_exit(&mut self, nodes: &[usize], within: Duration) {
        let have_exited = self.run_until(within, |cluster| nodes.iter().all(|node| !cluster.is_running(*node)));
        let drains =
            || Vec::from_iter(nodes.iter().map(|node| self.shared(*node).map(|shared| shared.lifecycle.drain_view())));
        assert!(have_exited, "nodes {nodes:?} have not exited after {within:?}: {:?}", drains());
    }

    /// Runs until the digests of these nodes are equal. Panics on timeout.
    #[track_caller]
    pub fn await_equal(&mut self, nodes: &[usize], within: Duration) {
        let are_equal = self.run_until(within, |cluster| cluster.differing(nodes) == 0);
        assert!(are_equal, "{} partitions differ after {within:?}", self.differing(nodes));
    }

    /// Returns the state in which a running `viewer` sees a member.
    pub fn state_of(&self, viewer: usize, member: usize) -> &'static str {
        let (view, name) = (self.view(viewer).expect("the viewer runs"), format!("n{}", self.names[member]));
        view.members.iter().find(|row| row.name == name).map_or("unknown", |row| row.state)
    }

    /// Returns the epoch of a node's ring config, or 0 if it has none or does not run.
    pub fn epoch(&self, node: usize) -> u64 {
        self.view(node).map_or(0, |view| view.epoch)
    }

    /// Whether a node that does not run has saved its items.
    pub fn has_saved_items(&self, node: usize) -> bool {
        !self.data_dirs[node].is_empty()
    }

    /// Whether a node runs and has recovered its copies.
    pub fn is_synced(&self, node: usize) -> bool {
        self.shared(node).is_some_and(|shared| shared.is_synced())
    }

    /// Returns the version of a key that a running node holds, and whether it is an item with its value.
    pub fn held(&self, node: usize, key: &str) -> Option<(Version, bool)> {
        let store = &self.shared(node)?.store;
        let now = self.cluster_time(node);
        let key = key_of(key);

        let is_tombstone = store.peek(now, &key).is_some_and(|entry| entry.body == Body::Tombstone);
        let held = store.held_version(now, &key, Access::Peek);
        held.map(|held| (held.version, !is_tombstone && !held.is_witness))
    }

    /// Whether a node holds an item of this key. Panics if it does not run.
    pub fn holds(&self, node: usize, key: &str) -> bool {
        assert!(self.is_running(node), "node {node} does not run");
        self.held(node, key).is_some_and(|(_, is_item)| is_item)
    }

    /// Replaces a running node's item by a witness record.
    pub fn drop_value(&self, node: usize, key: &str) {
        self.shared(node).expect("it runs").store.spare_copies().drop_value(self.cluster_time(node), &key_of(key));
    }

    /// Evicts a key on a running node.
    pub fn evict(&self, node: usize, key: &str) {
        self.shared(node).expect("it runs").store.evict(self.cluster_time(node), &key_of(key));
    }
}
