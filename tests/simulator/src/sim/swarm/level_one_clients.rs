//! Clients that set, delete and get keys at level one throughout the faults. Each stays with one node.
//!
//! A key is soon replaced by a new one, so that many keys have their last writes during a fault. Commands for other keys of
//! their partitions cause takeovers.

use std::ops::Range;
use std::sync::Arc;

use memring_engine::state::Shared;
use memring_protocol::entry::Body;
use memring_protocol::key::Key;
use memring_protocol::ring::Epoch;
use memring_protocol::text::{ErrorReply, Response};
use memring_protocol::version::{Ballot, EvictionMark, Version};
use memring_store::Access;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::padding::{padding, without_padding};
use super::presence::Presence;
use crate::check::evictable::Memory;
use crate::check::last_write::{Observation, Write, check_last_write};
use crate::check::registers::Violation;
use crate::sim::cluster::Cluster;
use crate::sim::in_flight::{InFlight, reply_time_us};
use crate::sim::meta::MetaReply;
use crate::sim::pressure::{UNANSWERED, neighbour};
use crate::sim::steps::key_of;

/// The keys in use at a time.
const ACTIVE_KEYS: usize = 8;

/// No run uses more keys. After the last ones, clients only read.
const KEYS_MAX: usize = 384;

/// A key gets up to this many writes.
const WRITES_PER_KEY: usize = 7;

/// How long after its reply a write is looked for on the replicas.
const REPLICATED_WITHIN_US: u64 = 200_000;

/// The operation numbers, above those of other clients.
pub(super) const OPERATIONS: Range<u64> = 1 << 46..1 << 47;

struct RecordedKey {
    name: String,
    key: Key,
    writes: Vec<Write>,
    /// For each write, the copies that were seen.
    copies: Vec<Vec<SeenCopy>>,
    reads: Vec<Observation>,
    writes_left: usize,
    has_large_value: bool,
    /// The highest ballot of any entry that was seen, among those of terms that have begun.
    term_ballot: Ballot,
}

/// The copy of a write on one node.
struct SeenCopy {
    node: usize,
    version: Version,
    state: CopyState,
}

#[derive(Clone, Copy, PartialEq)]
enum CopyState {
    Held,
    Evicted {
        at_us: u64,
    },
    /// It has gone in another way, which excuses nothing by itself.
    Gone,
}

#[derive(Clone, Copy)]
struct OpenCommand {
    key: usize,
    node: usize,
    start_us: u64,
    /// The index of the write; `None` for a get.
    write: Option<usize>,
}

/// An acknowledged write that may still be on its way to replicas.
struct RecentWrite {
    key: usize,
    write: usize,
    version: Version,
}

pub(super) struct LevelOneClients {
    random: StdRng,
    keys: Vec<RecordedKey>,
    active: Vec<usize>,
    open: InFlight<OpenCommand>,
    /// By node: the keys for which its client awaits a reply.
    busy: Vec<Vec<usize>>,
    recent: Vec<RecentWrite>,
    /// By node: when it was seen without its items.
    losses_us: Vec<Vec<u64>>,
    /// By node: its epoch at the last update. A new config can take copies away.
    epochs: Vec<Epoch>,
    has_large_values: bool,
    pub(super) done: usize,
}

impl LevelOneClients {
    /// Call it before the nodes start: a term that begins and ends before a key's first write still decides its order.
    pub(super) fn watch_terms(cluster: &mut Cluster) {
        (0..KEYS_MAX).for_each(|number| cluster.watch_terms(key_of(&key_name(number)).partition()));
    }

    pub(super) fn new(cluster: &mut Cluster, seed: u64, has_large_values: bool) -> Self {
        let mut clients = Self {
            random: StdRng::seed_from_u64(seed ^ 0x006f_6e65),
            keys: Vec::new(),
            active: Vec::new(),
            open: InFlight::new(OPERATIONS),
            busy: vec![Vec::new(); cluster.size()],
            recent: Vec::new(),
            losses_us: vec![Vec::new(); cluster.size()],
            epochs: vec![Epoch(1); cluster.size()],
            has_large_values,
            done: 0,
        };

        clients.active = (0..ACTIVE_KEYS).map(|_| clients.create_key(cluster)).collect();
        clients
    }

    pub(super) fn issue(&mut self, cluster: &mut Cluster) {
        let slot = self.random.random_range(0..ACTIVE_KEYS);
        let key = self.active[slot];

        // The client that has last written a key often goes on with it.
        let last_writer = self.keys[key].writes.last().map(|write| write.node).filter(|_| self.random.random_bool(0.5));
        let node = last_writer.unwrap_or_else(|| self.random.random_range(0..cluster.size()));
        if !cluster.is_up(node) || self.busy[node].contains(&key) {
            return;
        }

        match self.random.random_range(0..10) {
            0 => drop(cluster.request_line(node, UNANSWERED, &format!("touch {} 0", neighbour(&self.keys[key].name)))),
            1..4 => self.start_read(cluster, key, node),
            _ if self.keys[key].writes_left == 0 && self.keys.len() == KEYS_MAX => self.start_read(cluster, key, node),
            _ if self.keys[key].writes_left == 0 => self.active[slot] = self.create_key(cluster),
            _ => self.start_write(cluster, key, node),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Records the replies that have arrived, and which nodes have the recent writes.
    pub(super) fn update(&mut self, cluster: &mut Cluster, presence: &Presence) {
        for &node in &presence.exited {
            self.losses_us[node].push(cluster.now_us());
        }
        for node in 0..cluster.size() {
            let Some(epoch) = cluster.shared(node).map(|shared| shared.topology().epoch()) else { continue };
            if std::mem::replace(&mut self.epochs[node], epoch) != epoch {
                self.losses_us[node].push(cluster.now_us());
            }
        }

        for (command, response) in self.open.take_ended(cluster) {
            self.busy[command.node].retain(|key| *key != command.key);
            match (command.write, response) {
                (Some(write), Some(response)) => self.on_written(cluster, command, write, &response),
                (None, Some(Response::Values { values, .. })) => {
                    let value = values.first().map(|(_, item)| number_of(&item.value));
                    self.on_read(cluster, presence, command, value);
                }
                _ => {}
            }
        }

        let now_us = cluster.now_us();
        self.recent
            .retain(|recent| self.keys[recent.key].writes[recent.write].span_us.end + REPLICATED_WITHIN_US > now_us);
        for RecentWrite { key, write, version } in &self.recent {
            self.keys[*key].note_holders(cluster, *write, *version);
        }

        if cluster.memory() == Memory::Full {
            self.keys.iter_mut().for_each(|key| key.note_evictions(cluster));
        }
    }

    /// Checks the gets, and what each replica holds after the faults.
    pub(super) fn check(&mut self, cluster: &Cluster, viewer: usize, may_evict: bool) -> Vec<Violation> {
        let mut violations = Vec::new();

        for key in &mut self.keys {
            key.note_losses(&self.losses_us);
            key.note_term(cluster);

            let span_us = cluster.now_us()..cluster.now_us();
            for replica in cluster.replicas_of(viewer, &key.name) {
                let (term_ballot, value) = (key.term_ballot, value_on(cluster, replica, &key.name));
                let span_us = span_us.clone();
                key.reads.push(Observation {
                    node: None,
                    value,
                    span_us,
                    term_ballot,
                    may_miss: false,
                    unreachable: Vec::new(),
                });
            }

            let may_miss = may_evict || key.may_be_evicted(cluster);
            key.reads.iter_mut().for_each(|read| read.may_miss = may_miss);
            violations.extend(check_last_write(&key.name, &key.writes, &key.reads));
        }
        violations
    }

    /// Finds a key whose replicas have different values, although none has evicted it.
    pub(super) fn differing_key(&self, cluster: &Cluster, viewer: usize) -> Option<&str> {
        let mut names = self.keys.iter().filter(|key| !key.may_be_evicted(cluster)).map(|key| key.name.as_str());
        let differs = |name: &&str| {
            let mut values = cluster.replicas_of(viewer, name).into_iter().map(|node| value_on(cluster, node, name));
            let first = values.next();
            values.any(|value| Some(value) != first)
        };
        names.find(differs)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        self.keys.iter().map(|key| key.name.clone())
    }

    fn create_key(&mut self, cluster: &mut Cluster) -> usize {
        let name = key_name(self.keys.len());

        // Half of the partitions have a leader from the start.
        if self.random.random_bool(0.5) {
            let node = self.random.random_range(0..cluster.size());
            cluster.request_line(node, UNANSWERED, &format!("set {} 0 0 1\r\nx", neighbour(&name)));
        }

        self.keys.push(RecordedKey {
            key: key_of(&name),
            name,
            writes: Vec::new(),
            copies: Vec::new(),
            reads: Vec::new(),
            writes_left: self.random.random_range(2..=WRITES_PER_KEY),
            has_large_value: false,
            term_ballot: Ballot::NONE,
        });
        self.keys.len() - 1
    }

    fn start_read(&mut self, cluster: &mut Cluster, key: usize, node: usize) {
        let line = format!("get {}", self.keys[key].name);
        self.send(cluster, &line, OpenCommand { key, node, start_us: cluster.now_us(), write: None });
    }

    fn start_write(&mut self, cluster: &mut Cluster, index: usize, node: usize) {
        let (key, number) = (&mut self.keys[index], self.open.attempts + 1);
        let is_large = self.has_large_values && self.random.random_bool(0.1);
        let text = format!("{number}{}", if is_large { padding() } else { String::new() });

        let (line, value) = match self.random.random_range(0..4) {
            0 => (format!("delete {}", key.name), None),
            1 => (format!("ms {} {} E7\r\n{text}", key.name, text.len()), Some(number)),
            _ => (format!("set {} 0 0 {}\r\n{text}", key.name, text.len()), Some(number)),
        };

        let start_us = cluster.now_us();
        let seen_ballot = key.seen_ballot(cluster);
        key.writes.push(Write { node, value, span_us: start_us..u64::MAX, seen_ballot, lost_us: u64::MAX });
        key.copies.push(Vec::new());
        key.writes_left -= 1;
        key.has_large_value |= is_large;

        let write = Some(key.writes.len() - 1);
        self.send(cluster, &line, OpenCommand { key: index, node, start_us, write });
    }

    fn send(&mut self, cluster: &mut Cluster, line: &str, command: OpenCommand) {
        if self.open.send(cluster, command.node, line, command) {
            self.busy[command.node].push(command.key);
        }
    }

    fn on_written(&mut self, cluster: &mut Cluster, command: OpenCommand, write: usize, response: &Response) {
        let key = &mut self.keys[command.key];
        let is_stored =
            *response == Response::Stored || MetaReply::parse(response).is_some_and(|reply| reply.code == "HD");

        if *response == Response::Failed(ErrorReply::ObjectTooLarge) {
            key.writes[write].value = None;
        } else if !is_stored && *response != Response::Deleted {
            return;
        }
        key.writes[write].span_us.end = reply_time_us(command.start_us, cluster.now_us());
        self.done += 1;

        // Without an entry, the write is already replaced, or its copy is lost.
        let value = key.writes[write].value;
        let holders = (0..cluster.size()).filter(|node| value_on(cluster, *node, &key.name) == value);
        if let Some((version, _)) = holders.filter_map(|node| cluster.held(node, &key.name)).max() {
            key.note_holders(cluster, write, version);
            self.recent.push(RecentWrite { key: command.key, write, version });
        }

        if self.random.random_bool(0.5) {
            self.start_read(cluster, command.key, command.node);
        }
    }

    fn on_read(&mut self, cluster: &Cluster, presence: &Presence, command: OpenCommand, value: Option<u64>) {
        let (key, now_us) = (&mut self.keys[command.key], cluster.now_us());
        key.note_term(cluster);
        self.done += 1;

        let partition = key_of(&key.name).partition();
        let counts =
            |node: usize| cluster.shared(node).is_some_and(|shared| shared.synced_copy_id(partition).is_some());
        let seems_absent = |node: usize| {
            presence.may_seem_absent(now_us, command.node, node)
                || presence.is_falsely_reported(cluster, command.node, node)
        };
        let can_serve = |copy: &SeenCopy| counts(copy.node) && !seems_absent(copy.node);
        let unreachable = (0..key.writes.len()).filter(|write| !key.copies[*write].iter().any(can_serve)).collect();

        let (node, span_us) = (Some(command.node), command.start_us..now_us);
        key.reads.push(Observation {
            node,
            value,
            span_us,
            term_ballot: key.term_ballot,
            may_miss: false,
            unreachable,
        });
    }
}

impl RecordedKey {
    fn note_holders(&mut self, cluster: &Cluster, write: usize, version: Version) {
        // A copy that has yet to be complete for the first time may start again.
        let partition = key_of(&self.name).partition();
        let is_copy = |shared: &Arc<Shared>| shared.synced_copy_id(partition).is_some();

        for node in (0..cluster.size()).filter(|node| cluster.shared(*node).is_some_and(is_copy)) {
            let is_held = cluster.held(node, &self.name).is_some_and(|(held, _)| held.stamp == version.stamp);
            if is_held && self.copies[write].iter().all(|copy| copy.node != node) {
                self.copies[write].push(SeenCopy { node, version, state: CopyState::Held });
            }
        }
    }

    /// Records when a node is first seen without a copy that its eviction mark covers, and without a newer version.
    fn note_evictions(&mut self, cluster: &Cluster) {
        for copy in self.copies.iter_mut().flatten().filter(|copy| copy.state == CopyState::Held) {
            let Some(shared) = cluster.shared(copy.node) else { continue };
            let held = shared.store.held_version(cluster.cluster_time(copy.node), &self.key, Access::Peek);
            let is_covered = || shared.store.replication().eviction_mark(self.key.partition()).covers(copy.version);

            copy.state = match held {
                Some(held) if held.version.stamp == copy.version.stamp => CopyState::Held,
                None if is_covered() => CopyState::Evicted { at_us: cluster.now_us() },
                _ => CopyState::Gone,
            };
        }
    }

    /// Finds for each write when its last copy was evicted, or lost with the items of its node.
    fn note_losses(&mut self, losses_us: &[Vec<u64>]) {
        for (write, copies) in self.writes.iter_mut().zip(&self.copies) {
            let lost_us = |copy: &SeenCopy| {
                let with_node_us = losses_us[copy.node].iter().copied().find(|at_us| *at_us >= write.span_us.start);
                let evicted_us = if let CopyState::Evicted { at_us } = copy.state { at_us } else { u64::MAX };
                evicted_us.min(with_node_us.unwrap_or(u64::MAX))
            };
            write.lost_us = copies.iter().map(lost_us).max().unwrap_or(0);
        }
    }

    /// Even with free memory, a replica evicts a value above its `-I`, and a saved item whose order it cannot tell.
    fn may_be_evicted(&self, cluster: &Cluster) -> bool {
        let partition = key_of(&self.name).partition();
        let mut nodes = (0..cluster.size()).filter_map(|node| cluster.shared(node));

        self.has_large_value
            || nodes.any(|shared| shared.store.replication().eviction_mark(partition) != EvictionMark::NONE)
    }

    fn note_term(&mut self, cluster: &Cluster) {
        let partition = key_of(&self.name).partition();
        let ballots = (0..cluster.size()).filter_map(|node| Some(cluster.held(node, &self.name)?.0.ballot));

        // A replica that continues without lost copies begins a term of its own, with the ballot of its mark.
        let nodes = || (0..cluster.size()).filter_map(|node| cluster.shared(node));
        let is_of_mark =
            |ballot| nodes().any(|shared| shared.store.replication().eviction_mark(partition).ballot == ballot);

        let terms = ballots.filter(|ballot| cluster.has_had_term(partition, *ballot) || is_of_mark(*ballot));
        self.term_ballot = terms.fold(self.term_ballot, Ballot::max);
    }

    fn seen_ballot(&self, cluster: &Cluster) -> Ballot {
        let partition = key_of(&self.name).partition();
        let replicas = (0..cluster.size())
            .filter_map(|node| cluster.shared(node))
            .filter(|shared| shared.digest(partition).is_some());

        replicas.map(|shared| shared.store.replication().established(partition)).min().unwrap_or_default()
    }
}

fn key_name(number: usize) -> String {
    format!("fast:last-{number}")
}

fn value_on(cluster: &Cluster, node: usize, name: &str) -> Option<u64> {
    match cluster.shared(node)?.store.peek(cluster.cluster_time(node), &key_of(name))?.body {
        Body::Item(item) => Some(number_of(&item.value)),
        Body::Tombstone => None,
    }
}

fn number_of(value: &[u8]) -> u64 {
    without_padding(value).parse().expect("clients store only numbers")
}
