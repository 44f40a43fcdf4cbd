//! Simulated clients of registers and counters, and their history.
//!
//! Each register has one writer, which writes increasing numbers and sometimes deletes. Any client reads it through any
//! node. All clients increment each counter. The requests take every form that has an entry point of its own: text, meta
//! and binary, gets of many keys, and large values if the nodes accept them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use memring_protocol::entry::Item;
use memring_protocol::limits::COPIED_VALUE_BYTES_MAX;
use memring_protocol::text::{ErrorReply, Response};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::connection::Protocol;
use super::in_flight::{ENDED_WITHIN_US, InFlight, reply_time_us};
use super::meta::MetaReply;
use super::steps::is_error;
use crate::check::registers::{RegisterAction, RegisterOp, RegisterOutcome};

/// Operation numbers stay below this, and so below those of other clients.
const NUMBERED_BELOW: u64 = 1 << 40;

/// How many registers are written to all replicas and read from one. With two, a get of several keys can be local.
const READ_AT_ONE: usize = 2;

/// A value of this size arrives in a block of its own, and the fast path declines to copy it.
const LARGE_VALUE_BYTES: usize = COPIED_VALUE_BYTES_MAX + 100;

/// More writes than a register gets in any run.
const WRITES_MAX: u64 = 1_000_000;

/// A request whose reply is awaited.
enum OpenRequest {
    Single(RegisterOp),
    /// The same read of several keys, with how often the get names each.
    MultiGet(RegisterOp, BTreeMap<usize, usize>),
}

/// Clients of registers and counters, and their history.
pub struct RegisterWorkload {
    random: StdRng,
    registers: usize,
    counters: usize,
    open: InFlight<OpenRequest>,
    /// For each register, whether its writer is waiting for a reply.
    writing: Vec<bool>,
    /// How long a writer pauses after a write in doubt.
    pub(super) pause_after_doubt: Duration,
    /// For each register, when that pause ends.
    paused_until_us: Vec<u64>,
    written: Vec<u64>,
    /// All finished operations.
    pub history: Vec<RegisterOp>,
}

impl RegisterWorkload {
    /// Creates clients for this many registers and counters.
    pub fn new(registers: usize, counters: usize, seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            registers,
            counters,
            open: InFlight::new(0..NUMBERED_BELOW),
            writing: vec![false; registers],
            pause_after_doubt: Duration::ZERO,
            paused_until_us: vec![0; registers],
            written: vec![0; registers],
            history: Vec::new(),
        }
    }

    /// Gives each register its own range of numbers, so that the checkers notice the value of another key. Call it before
    /// the first write.
    pub(super) fn use_distinct_values(&mut self) {
        self.written = (1..=self.registers as u64).map(|register| register * WRITES_MAX).collect();
    }

    /// Returns the number of registers. The key indexes of counters follow theirs.
    pub fn registers(&self) -> usize {
        self.registers
    }

    /// Returns the key indexes of the counters.
    pub fn counters(&self) -> std::ops::Range<usize> {
        self.registers..self.registers + self.counters
    }

    /// Returns how many registers, from the first on, are read at quorum. The others are written to all replicas and
    /// read from one.
    pub fn read_by_quorum(&self) -> usize {
        self.registers - READ_AT_ONE
    }

    /// Runs the cluster until all open operations have finished.
    pub fn finish(&mut self, cluster: &mut Cluster) {
        let until = cluster.now_us() + ENDED_WITHIN_US;
        while !self.open.is_empty() && cluster.now_us() < until {
            cluster.run_for(Duration::from_millis(50));
            self.collect(cluster);
        }
    }

    /// Reads every key through every node that is up, and waits for the answers.
    pub fn read_everything(&mut self, cluster: &mut Cluster) {
        for key in 0..self.registers + self.counters {
            for node in 0..cluster.size() {
                self.start(cluster, key, RegisterAction::Read, node);
            }
            cluster.run_for(Duration::from_millis(5));
            self.collect(cluster);
        }
        self.finish(cluster);
    }

    /// Starts one random operation.
    pub fn issue(&mut self, cluster: &mut Cluster) {
        let node = self.random.random_range(0..cluster.size());
        if self.random.random_bool(0.08) {
            return self.start_multi_get(cluster, node);
        }

        let key = self.random.random_range(0..self.registers + self.counters);
        let action = if self.random.random_bool(0.45) {
            RegisterAction::Read
        } else if key >= self.registers {
            RegisterAction::Increment
        } else if self.writing[key] || cluster.now_us() < self.paused_until_us[key] {
            return;
        } else {
            self.written[key] += 1;
            let number = self.written[key];
            if self.random.random_bool(0.1) { RegisterAction::Delete(number) } else { RegisterAction::Write(number) }
        };
        self.start(cluster, key, action, node);
    }

    fn start(&mut self, cluster: &mut Cluster, key: usize, action: RegisterAction, node: usize) {
        let (protocol, line) = self.random_request(key, action, cluster.options().item_bytes_max);
        let request = OpenRequest::Single(unanswered(cluster, key, action, node));

        let is_sent = self.open.send_in(protocol, cluster, node, &line, request);
        self.set_writing(key, action, is_sent);
    }

    /// Chooses one of the requests that perform an action.
    fn random_request(&mut self, key: usize, action: RegisterAction, item_bytes_max: usize) -> (Protocol, String) {
        let name = key_name(key, self.registers);

        // A set that is too large deletes the key, but its error leaves that in doubt. Only one register gets these,
        // because a delete in doubt excuses misses.
        if key == 0 && matches!(action, RegisterAction::Delete(_)) && self.random.random_bool(0.2) {
            return (Protocol::Text, format!("set {name} 0 0 {}", item_bytes_max + 1));
        }

        let is_large = name.len() + LARGE_VALUE_BYTES <= item_bytes_max && self.random.random_bool(0.03);
        let value = match action {
            RegisterAction::Write(number) if is_large => large_value(number),
            RegisterAction::Write(number) => number.to_string(),
            _ => String::new(),
        };
        match self.random.random_range(0..5) {
            0 => (Protocol::Binary, classic(&name, action, &value)),
            1 | 2 => (Protocol::Text, classic(&name, action, &value)),
            _ => (Protocol::Text, meta(&name, action, &value)),
        }
    }

    /// Starts a get of two neighbouring registers, which mostly have the same level. A long one repeats them.
    fn start_multi_get(&mut self, cluster: &mut Cluster, node: usize) {
        let first = self.random.random_range(0..self.registers - 1);
        let keys = if self.random.random_bool(0.5) { [first, first + 1] } else { [first + 1, first] };
        let count = match self.random.random_range(0..200) {
            0 => self.random.random_range(205..257),
            1..3 => self.random.random_range(257..300),
            3..30 => self.random.random_range(17..24),
            _ => self.random.random_range(2..5),
        };

        let mut line = String::from(if self.random.random_bool(0.5) { "get" } else { "gets" });
        let mut requested = BTreeMap::new();
        for key in keys.into_iter().cycle().take(count) {
            line.push(' ');
            line.push_str(&key_name(key, self.registers));
            *requested.entry(key).or_default() += 1;
        }

        let read = unanswered(cluster, first, RegisterAction::Read, node);
        self.open.send(cluster, node, &line, OpenRequest::MultiGet(read, requested));
    }

    fn set_writing(&mut self, key: usize, action: RegisterAction, is_writing: bool) {
        if matches!(action, RegisterAction::Write(_) | RegisterAction::Delete(_)) {
            self.writing[key] = is_writing;
        }
    }

    /// Records the replies that have arrived, and the operations that have timed out.
    pub fn collect(&mut self, cluster: &mut Cluster) {
        let now_us = cluster.now_us();
        for ended in self.open.take_ended(cluster) {
            match ended {
                (OpenRequest::Single(operation), Some(response)) => {
                    let outcome = outcome_of(operation.action, &response);
                    self.record(now_us, RegisterOp { outcome, ..operation });
                }
                (OpenRequest::MultiGet(read, requested), Some(Response::Values { values, .. })) => {
                    for (key, times) in requested {
                        for seen in numbers_seen(&values, &key_name(key, self.registers), times) {
                            self.record(now_us, RegisterOp { key, outcome: RegisterOutcome::Saw(seen), ..read });
                        }
                    }
                }
                (OpenRequest::Single(operation) | OpenRequest::MultiGet(operation, _), _) => {
                    self.record(now_us, operation)
                }
            }
        }
    }

    fn record(&mut self, now_us: u64, mut operation: RegisterOp) {
        if !matches!(operation.outcome, RegisterOutcome::InDoubt | RegisterOutcome::ReadFailed) {
            operation.end_us = reply_time_us(operation.start_us, now_us);
        }
        if operation.outcome == RegisterOutcome::InDoubt && operation.key < self.registers {
            self.paused_until_us[operation.key] = now_us + self.pause_after_doubt.as_micros() as u64;
        }

        self.set_writing(operation.key, operation.action, false);
        self.history.push(operation);
    }

    /// Creates the counters. The cluster must be healthy.
    pub fn create_counters(&mut self, cluster: &mut Cluster) {
        for counter in 0..self.counters {
            let name = key_name(self.registers + counter, self.registers);
            let answer = cluster.call(0, &format!("set {name} 0 0 1\r\n0"));
            assert_eq!(answer, Some(Response::Stored), "a healthy cluster did not store a counter");
        }
    }
}

/// The name of a key by number.
pub fn key_name(key: usize, registers: usize) -> String {
    if (registers - READ_AT_ONE..registers).contains(&key) {
        format!("all:register-{key}")
    } else if key < registers {
        format!("register-{key}")
    } else {
        format!("counter-{}", key - registers)
    }
}

fn classic(name: &str, action: RegisterAction, value: &str) -> String {
    match action {
        RegisterAction::Read => format!("gets {name}"),
        RegisterAction::Write(_) => format!("set {name} 0 0 {}\r\n{value}", value.len()),
        RegisterAction::Delete(_) => format!("delete {name}"),
        RegisterAction::Increment => format!("incr {name} 1"),
    }
}

fn meta(name: &str, action: RegisterAction, value: &str) -> String {
    match action {
        RegisterAction::Read => format!("mg {name} v c"),
        RegisterAction::Write(_) => format!("ms {name} {}\r\n{value}", value.len()),
        RegisterAction::Delete(_) => format!("md {name}"),
        RegisterAction::Increment => format!("ma {name} v"),
    }
}

fn outcome_of(action: RegisterAction, response: &Response) -> RegisterOutcome {
    if let Some(answer) = MetaReply::parse(response) {
        return meta_outcome(action, &answer);
    }
    match (action, response) {
        (RegisterAction::Read, Response::Values { values, .. }) => {
            RegisterOutcome::Saw(values.first().map(|(_, item)| number_of(&item.value)))
        }
        (RegisterAction::Read, _) if is_error(response) => RegisterOutcome::ReadFailed,
        (RegisterAction::Write(_), Response::Stored)
        | (RegisterAction::Delete(_), Response::Deleted | Response::NotFound)
        | (RegisterAction::Increment, Response::Number(_)) => RegisterOutcome::Acknowledged,
        (RegisterAction::Delete(_), Response::Failed(ErrorReply::ObjectTooLarge)) => RegisterOutcome::InDoubt,
        _ if is_error(response) => RegisterOutcome::InDoubt,
        _ => panic!("{action:?} was answered {response:?}"),
    }
}

fn meta_outcome(action: RegisterAction, answer: &MetaReply) -> RegisterOutcome {
    match (action, answer.code.as_str()) {
        (RegisterAction::Read, _) => RegisterOutcome::Saw(answer.value.as_deref().map(number_of)),
        (_, "HD" | "VA") | (RegisterAction::Delete(_), "NF") => RegisterOutcome::Acknowledged,
        (_, code) => panic!("{action:?} was answered {code}"),
    }
}

/// Returns an operation that starts now, as the history records it if no reply comes.
fn unanswered(cluster: &Cluster, key: usize, action: RegisterAction, node: usize) -> RegisterOp {
    let outcome = if action == RegisterAction::Read { RegisterOutcome::ReadFailed } else { RegisterOutcome::InDoubt };
    RegisterOp { key, action, node, start_us: cluster.now_us(), end_us: u64::MAX, outcome }
}

/// Returns the distinct results for a key that a get has named this many times. `None` is a miss.
fn numbers_seen(values: &[(Bytes, Item)], name: &str, times: usize) -> BTreeSet<Option<u64>> {
    let hits = values.iter().filter(|(key, _)| key == name);
    let mut seen: Vec<Option<u64>> = hits.map(|(_, item)| Some(number_of(&item.value))).collect();
    assert!(seen.len() <= times, "{name} was requested {times} times, and returned {} times", seen.len());

    seen.resize(times, None);
    seen.into_iter().collect()
}

/// Repeats a number, so that a part of the value, or a mixture of two, is no valid value.
fn large_value(number: u64) -> String {
    let word = format!("{number} ");
    word.repeat(LARGE_VALUE_BYTES / word.len())
}

fn number_of(value: &[u8]) -> u64 {
    let text = std::str::from_utf8(value).expect("clients write decimal numbers");
    let (digits, rest) = text.split_once(' ').unwrap_or((text, ""));
    let number = digits.parse().expect("clients write decimal numbers");

    assert!(rest.is_empty() || text == large_value(number), "the large value {number} is torn");
    number
}
