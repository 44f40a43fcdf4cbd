//! Simulated clients of registers and counters, and their history.
//!
//! Each register has one writer, which writes increasing numbers and sometimes deletes. Any client reads it through any
//! node. All clients increment each counter.

use std::time::Duration;

use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::in_flight::{ENDED_WITHIN_US, InFlight};
use super::meta::MetaReply;
use crate::check::registers::{RegisterAction, RegisterOp, RegisterOutcome};

/// Operation numbers stay below this, and so below those of other clients.
const NUMBERED_BELOW: u64 = 1 << 40;

/// Clients of registers and counters, and their history.
pub struct RegisterWorkload {
    random: StdRng,
    registers: usize,
    counters: usize,
    open: InFlight<RegisterOp>,
    /// For each register, whether its writer is waiting for a reply.
    writing: Vec<bool>,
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
            written: vec![0; registers],
            history: Vec::new(),
        }
    }

    /// Returns the number of registers. The key indexes of counters follow theirs.
    pub fn registers(&self) -> usize {
        self.registers
    }

    /// Returns how many registers, from the first on, are read at quorum. The last is written to all replicas and read
    /// from one.
    pub fn read_by_quorum(&self) -> usize {
        self.registers - 1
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
        let key = self.random.random_range(0..self.registers + self.counters);
        let action = if self.random.random_bool(0.45) {
            RegisterAction::Read
        } else if key >= self.registers {
            RegisterAction::Increment
        } else if self.writing[key] {
            return;
        } else {
            self.written[key] += 1;
            let number = self.written[key];
            if self.random.random_bool(0.1) { RegisterAction::Delete(number) } else { RegisterAction::Write(number) }
        };
        self.start(cluster, key, action, node);
    }

    /// Starts an operation as a classic or a meta command, chosen at random.
    fn start(&mut self, cluster: &mut Cluster, key: usize, action: RegisterAction, node: usize) {
        let name = key_name(key, self.registers);
        let line = if self.random.random_bool(0.5) { meta(&name, action) } else { classic(&name, action) };
        let start_us = cluster.now_us();
        let outcome =
            if action == RegisterAction::Read { RegisterOutcome::ReadFailed } else { RegisterOutcome::InDoubt };
        let operation = RegisterOp { key, action, node, start_us, end_us: u64::MAX, outcome };
        let is_sent = self.open.send(cluster, node, &line, operation);
        self.set_writing(key, action, is_sent);
    }

    fn set_writing(&mut self, key: usize, action: RegisterAction, is_writing: bool) {
        if matches!(action, RegisterAction::Write(_) | RegisterAction::Delete(_)) {
            self.writing[key] = is_writing;
        }
    }

    /// Records the replies that have arrived, and the operations that have timed out.
    pub fn collect(&mut self, cluster: &mut Cluster) {
        for (mut operation, response) in self.open.take_ended(cluster) {
            operation.outcome = response.map_or(operation.outcome, |response| outcome_of(operation.action, &response));
            if !matches!(operation.outcome, RegisterOutcome::InDoubt | RegisterOutcome::ReadFailed) {
                operation.end_us = cluster.now_us();
            }
            self.set_writing(operation.key, operation.action, false);
            self.history.push(operation);
        }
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
    if key + 1 == registers {
        format!("all:register-{key}")
    } else if key < registers {
        format!("register-{key}")
    } else {
        format!("counter-{}", key - registers)
    }
}

fn classic(name: &str, action: RegisterAction) -> String {
    match action {
        RegisterAction::Read => format!("gets {name}"),
        RegisterAction::Write(number) => format!("set {name} 0 0 {}\r\n{number}", number.to_string().len()),
        RegisterAction::Delete(_) => format!("delete {name}"),
        RegisterAction::Increment => format!("incr {name} 1"),
    }
}

fn meta(name: &str, action: RegisterAction) -> String {
    match action {
        RegisterAction::Read => format!("mg {name} v c"),
        RegisterAction::Write(number) => format!("ms {name} {}\r\n{number}", number.to_string().len()),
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
        (RegisterAction::Read, _) => RegisterOutcome::ReadFailed,
        (RegisterAction::Write(_), Response::Stored)
        | (RegisterAction::Delete(_), Response::Deleted | Response::NotFound)
        | (RegisterAction::Increment, Response::Number(_)) => RegisterOutcome::Acknowledged,
        (RegisterAction::Increment, Response::NotFound) => panic!("a counter was lost"),
        _ => RegisterOutcome::InDoubt,
    }
}

fn meta_outcome(action: RegisterAction, answer: &MetaReply) -> RegisterOutcome {
    match (action, answer.code.as_str()) {
        (RegisterAction::Read, _) => RegisterOutcome::Saw(answer.value.as_deref().map(number_of)),
        (_, "HD" | "VA") | (RegisterAction::Delete(_), "NF") => RegisterOutcome::Acknowledged,
        (_, code) => panic!("{action:?} was answered {code}"),
    }
}

fn number_of(value: &[u8]) -> u64 {
    let text = std::str::from_utf8(value).expect("clients write decimal numbers");
    text.trim_end().parse().expect("clients write decimal numbers")
}
