//! Simulated clients that change the same keys concurrently, with every classic and meta command and through any node.
//! `key_order` checks their history.
//!
//! No item expires, because every TTL is longer than a simulation.

use std::time::Duration;

use memring_protocol::level::majority;
use memring_protocol::text::{ErrorReply, Response};
use memring_protocol::version::Version;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::in_flight::{ENDED_WITHIN_US, InFlight, reply_time_us};
use super::key_pool::KeyPool;
use super::meta::MetaReply;
use super::pressure::{MemoryPressure, UNANSWERED, neighbour};
use crate::check::evictable::Memory;
use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome, ObservedItem, affix, expires, flags_of};

/// Keys in use at a time.
const KEYS: usize = 3;

/// How many recent cas tokens of a key are kept for `cas` requests.
const TOKENS_PER_KEY: usize = 3;

/// The first operation number, above those of other clients.
const NUMBERED_FROM: u64 = 1 << 40;

/// The TTL of items that have one, in seconds.
const TTL: &str = "8000";

/// One in this many keys is a lock, which clients only add and delete. No other write then hides a second holder.
const LOCK_EVERY: usize = 4;

/// The probability that clients race on a new key instead of using one of the pool.
const RACE_PROBABILITY: f64 = 0.03;

/// The probability that one client pipelines the next operations, so that most of them form a batch.
const PIPELINE_PROBABILITY: f64 = 0.15;

/// The most commands of a pipeline. All of them can end in doubt, which widens the search for an order.
const PIPELINED_MAX: u64 = 6;

struct OpenKeyOp {
    operation: KeyOp,
    /// The version of the item that all replicas held when the request was sent.
    held_by_all: Option<Version>,
    /// The key's evictions until then.
    evictions: u64,
}

/// Clients that contend for a few keys, and their history.
pub struct KeyWorkload {
    random: StdRng,
    keys: KeyPool,
    open: InFlight<OpenKeyOp>,
    /// The key that the next race creates.
    new_key: Option<usize>,
    /// The key of the last race.
    raced_key: Option<usize>,
    /// All finished operations.
    pub history: Vec<KeyOp>,
}

impl KeyWorkload {
    /// Clients whose choices follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let (keys, open) = (KeyPool::new(KEYS, TOKENS_PER_KEY), InFlight::new(NUMBERED_FROM..2 * NUMBERED_FROM));
        Self { random: StdRng::seed_from_u64(seed), keys, open, new_key: None, raced_key: None, history: Vec::new() }
    }

    /// Returns how many keys have been used. They are numbered from 0.
    pub fn keys(&self) -> usize {
        self.keys.created
    }

    /// Starts several concurrent operations on one key.
    pub fn issue(&mut self, cluster: &mut Cluster) {
        let all: Vec<usize> = (0..cluster.size()).collect();
        self.issue_through(cluster, &all);
    }

    /// Like [`Self::issue`], each through one of these nodes.
    pub fn issue_through(&mut self, cluster: &mut Cluster, nodes: &[usize]) {
        if self.random.random_bool(RACE_PROBABILITY) {
            return self.race_on_new_key(cluster, nodes);
        }

        let slot = self.keys.random_slot(&mut self.random);
        if self.random.random_bool(PIPELINE_PROBABILITY) {
            return self.pipeline(cluster, slot, nodes);
        }

        for _ in 0..self.random.random_range(1..5) {
            let node = nodes[self.random.random_range(0..nodes.len())];
            let (key, action) = self.choose(slot, self.open.attempts + 1);
            self.start(cluster, key, action, node);
        }
    }

    fn pipeline(&mut self, cluster: &mut Cluster, slot: usize, nodes: &[usize]) {
        let node = nodes[self.random.random_range(0..nodes.len())];

        let mut requests = Vec::new();
        for place in 1..=self.random.random_range(3..=PIPELINED_MAX) {
            let (key, action) = self.choose(slot, self.open.attempts + place);
            requests.push(self.request(cluster, key, action, node));
        }
        self.open.send_pipeline(cluster, node, requests);
    }

    /// Returns the key in a slot, and an action on it. A write stores `number`.
    fn choose(&mut self, slot: usize, number: u64) -> (usize, KeyAction) {
        let (key, token) = self.keys.begin(slot, &mut self.random);
        let action = match key.is_multiple_of(LOCK_EVERY) {
            true if self.random.random_bool(0.3) => KeyAction::Delete,
            true => KeyAction::Add(number),
            false => random_action(&mut self.random, number, token),
        };
        (key, action)
    }

    /// Sets a new key while another client changes it, and reads the result of the last such race.
    ///
    /// A full cache has evicted from every partition, so its leaders look each new key up. A simulated one is too small
    /// for that, so another key of the partition is stored one race earlier, and evicted now.
    fn race_on_new_key(&mut self, cluster: &mut Cluster, nodes: &[usize]) {
        let [reader, setter, changer] = [(); 3].map(|()| nodes[self.random.random_range(0..nodes.len())]);
        let is_full = cluster.memory() == Memory::Full;

        let next_key = self.keys.reserve();
        if is_full {
            cluster.request_line(reader, UNANSWERED, &classic(neighbour(&name_of(next_key)), KeyAction::Set(1)));
        }

        let Some(key) = self.new_key.replace(next_key) else { return };
        for node in (0..cluster.size()).filter(|node| is_full && cluster.is_up(*node)) {
            cluster.evict(node, neighbour(&name_of(key)));
        }

        let number = self.open.attempts + 1;
        let changes = [KeyAction::Increment(1), KeyAction::Append(number), KeyAction::Delete];
        let change = changes[self.random.random_range(0..changes.len())];
        self.start(cluster, key, KeyAction::Set(number), setter);
        self.start(cluster, key, change, changer);

        if let Some(last_key) = self.raced_key.replace(key) {
            self.start(cluster, last_key, KeyAction::Read, reader);
        }
    }

    /// Runs the cluster until all open operations have finished.
    pub fn finish(&mut self, cluster: &mut Cluster) {
        let until = cluster.now_us() + ENDED_WITHIN_US;
        while !self.open.is_empty() && cluster.now_us() < until {
            cluster.run_for(Duration::from_millis(50));
            self.collect(cluster);
        }
    }

    /// Reads every key used so far through every node, and waits for the replies.
    pub fn read_everything(&mut self, cluster: &mut Cluster) {
        for key in 0..self.keys.created {
            for node in 0..cluster.size() {
                self.start(cluster, key, KeyAction::Read, node);
            }
            cluster.run_for(Duration::from_millis(2));
            self.collect(cluster);
        }
        self.finish(cluster);
    }

    fn start(&mut self, cluster: &mut Cluster, key: usize, action: KeyAction, node: usize) {
        let (line, operation) = self.request(cluster, key, action, node);
        self.open.send(cluster, node, &line, operation);
    }

    fn request(&mut self, cluster: &Cluster, key: usize, action: KeyAction, node: usize) -> (String, OpenKeyOp) {
        let start_us = cluster.now_us();
        let operation = KeyOp { key, action, node, start_us, end_us: u64::MAX, outcome: KeyOutcome::InDoubt };
        let name = name_of(key);
        let line = if self.random.random_bool(0.5) { meta(&name, action) } else { classic(&name, action) };
        let held_by_all = version_held_by_all(cluster, &operation);
        let evictions = MemoryPressure::evictions_of(cluster, &name);
        (line, OpenKeyOp { operation, held_by_all, evictions })
    }

    /// Records the replies that have arrived, and the operations that have timed out.
    pub fn collect(&mut self, cluster: &mut Cluster) {
        for (OpenKeyOp { mut operation, held_by_all, evictions }, response) in self.open.take_ended(cluster) {
            operation.outcome =
                response.map_or(KeyOutcome::InDoubt, |response| outcome_of(operation.action, &response));
            // The checker does not know what was evicted, so it would excuse this miss.
            if operation.outcome == KeyOutcome::Missing && held_by_all.is_some() {
                let has_changed = version_held_by_all(cluster, &operation) != held_by_all;
                assert!(
                    has_changed || has_lost_majority(cluster, &operation, evictions),
                    "{operation:?} has missed an item that all replicas hold"
                );
            }

            let is_in_doubt = operation.outcome == KeyOutcome::InDoubt;
            operation.end_us = if is_in_doubt { u64::MAX } else { reply_time_us(operation.start_us, cluster.now_us()) };
            self.keys.end(operation.key, is_in_doubt && operation.action != KeyAction::Read, operation.outcome.token());
            self.history.push(operation);
        }
    }
}

pub(super) fn name_of(key: usize) -> String {
    format!("contest-{key}")
}

/// Returns the version of an operation's item if the cache is full, and all replicas hold it with its value.
fn version_held_by_all(cluster: &Cluster, operation: &KeyOp) -> Option<Version> {
    if cluster.memory() == Memory::Free || !cluster.is_up(operation.node) {
        return None;
    }

    let name = name_of(operation.key);
    let mut copies = cluster.replicas_of(operation.node, &name).into_iter().map(|node| cluster.held(node, &name));
    let (version, has_value) = copies.next()??;
    (has_value && copies.all(|copy| copy == Some((version, true)))).then_some(version)
}

/// Whether so many copies were evicted during an operation that no majority was left. The versions at its end do not show
/// that, because another command can have restored them.
fn has_lost_majority(cluster: &Cluster, operation: &KeyOp, evictions_before: u64) -> bool {
    let name = name_of(operation.key);
    let replicas = cluster.replicas_of(operation.node, &name).len();

    let evicted = MemoryPressure::evictions_of(cluster, &name) - evictions_before;
    evicted as usize > replicas - majority(replicas)
}

/// Chooses a client's next request. A write stores `number`, and a `cas` needs a known `token`.
pub fn random_action(random: &mut StdRng, number: u64, token: Option<u64>) -> KeyAction {
    match (random.random_range(0..100), token) {
        (0..30, _) => KeyAction::Read,
        (30..44, Some(token)) => KeyAction::Cas { to: number, token },
        (30..52, _) => KeyAction::Add(number),
        (52..57, _) => KeyAction::Replace(number),
        (57..61, _) => KeyAction::Set(number),
        (61..65, _) => KeyAction::Append(number),
        (65..69, _) => KeyAction::Prepend(number),
        (69..78, _) => KeyAction::Increment(1 + number % 9),
        (78..84, _) => KeyAction::Decrement(1 + number % 9),
        (84..88, _) => KeyAction::Touch,
        (88..91, _) => KeyAction::ReadAndTouch,
        _ => KeyAction::Delete,
    }
}

fn ttl(number: u64) -> &'static str {
    if expires(number) { TTL } else { "0" }
}

/// The request for an action, as a classic text command.
pub fn classic(key: &str, action: KeyAction) -> String {
    let store = |verb: &str, number: u64, value: String, token: &str| {
        format!("{verb} {key} {} {} {}{token}\r\n{value}", flags_of(number), ttl(number), value.len())
    };
    match action {
        KeyAction::Read => format!("gets {key}"),
        KeyAction::ReadAndTouch => format!("gats {TTL} {key}"),
        KeyAction::Set(number) => store("set", number, number.to_string(), ""),
        KeyAction::Add(number) => store("add", number, number.to_string(), ""),
        KeyAction::Replace(number) => store("replace", number, number.to_string(), ""),
        KeyAction::Cas { to, token } => store("cas", to, to.to_string(), &format!(" {token}")),
        KeyAction::Append(number) => store("append", number, affix(number), ""),
        KeyAction::Prepend(number) => store("prepend", number, affix(number), ""),
        KeyAction::Increment(by) => format!("incr {key} {by}"),
        KeyAction::Decrement(by) => format!("decr {key} {by}"),
        KeyAction::Touch => format!("touch {key} {TTL}"),
        KeyAction::Delete => format!("delete {key}"),
    }
}

/// The request for an action, as a meta command.
pub fn meta(key: &str, action: KeyAction) -> String {
    let store = |mode: &str, number: u64, value: String, token: &str| {
        let (flags, ttl) = (flags_of(number), ttl(number));
        format!("ms {key} {} c F{flags} T{ttl} M{mode}{token}\r\n{value}", value.len())
    };
    match action {
        KeyAction::Read => format!("mg {key} v c f t"),
        KeyAction::ReadAndTouch => format!("mg {key} v c f t T{TTL}"),
        KeyAction::Set(number) => store("S", number, number.to_string(), ""),
        KeyAction::Add(number) => store("E", number, number.to_string(), ""),
        KeyAction::Replace(number) => store("R", number, number.to_string(), ""),
        KeyAction::Cas { to, token } => store("S", to, to.to_string(), &format!(" C{token}")),
        KeyAction::Append(number) => store("A", number, affix(number), ""),
        KeyAction::Prepend(number) => store("P", number, affix(number), ""),
        KeyAction::Increment(by) => format!("ma {key} v c D{by}"),
        KeyAction::Decrement(by) => format!("ma {key} v c MD D{by}"),
        KeyAction::Touch => format!("mg {key} T{TTL}"),
        KeyAction::Delete => format!("md {key}"),
    }
}

pub(super) fn outcome_of(action: KeyAction, response: &Response) -> KeyOutcome {
    match (action, response) {
        (_, Response::ServerError(_) | Response::Unmet(_)) => KeyOutcome::InDoubt,
        (_, Response::Failed(ErrorReply::NonNumeric)) => KeyOutcome::NotNumeric,
        (_, Response::Values { values, .. }) => values.first().map_or(KeyOutcome::Missing, |(_, item)| {
            let value = String::from_utf8_lossy(&item.value).into_owned();
            // The fast path encodes its reply at once, and a classic reply has no TTL. That of `gats` is the new one.
            let expires = (action == KeyAction::Read && item.expiry.unix_seconds().is_some()).then_some(true);
            KeyOutcome::Saw(ObservedItem { value, flags: item.flags, token: item.cas, expires })
        }),
        (_, Response::Stored | Response::Touched | Response::Deleted) => KeyOutcome::Done(None),
        (_, Response::NotStored) => KeyOutcome::NotStored,
        (_, Response::Exists) => KeyOutcome::Exists,
        (_, Response::NotFound) => KeyOutcome::Missing,
        (_, Response::Number(number)) => KeyOutcome::Counted(*number, None),
        _ => MetaReply::parse(response).map_or(KeyOutcome::Unexpected, |answer| meta_outcome(action, &answer)),
    }
}

/// What the reply to a meta command says about its action.
pub fn meta_outcome(action: KeyAction, answer: &MetaReply) -> KeyOutcome {
    match (action, answer.code.as_str(), &answer.value) {
        (KeyAction::Increment(_) | KeyAction::Decrement(_), "VA", Some(value)) => {
            let number = std::str::from_utf8(value).ok().and_then(|text| text.trim_end().parse().ok());
            number.map_or(KeyOutcome::Unexpected, |number| KeyOutcome::Counted(number, answer.token))
        }
        (KeyAction::Read | KeyAction::ReadAndTouch, "VA", Some(value)) => {
            match (answer.token, answer.flags, answer.ttl_s) {
                (Some(token), Some(flags), Some(ttl_s)) => {
                    let value = String::from_utf8_lossy(value).into_owned();
                    KeyOutcome::Saw(ObservedItem { value, flags, token, expires: Some(ttl_s >= 0) })
                }
                _ => KeyOutcome::Unexpected,
            }
        }
        (_, "EN" | "NF", _) => KeyOutcome::Missing,
        (_, "NS", _) => KeyOutcome::NotStored,
        (_, "EX", _) => KeyOutcome::Exists,
        (KeyAction::Read | KeyAction::ReadAndTouch, ..) => KeyOutcome::Unexpected,
        (_, "HD", _) => KeyOutcome::Done(answer.token),
        _ => KeyOutcome::Unexpected,
    }
}
