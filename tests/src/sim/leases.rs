//! Simulated clients of leases: concurrent readers, of whom one must win the right to recache, and writers that store,
//! invalidate and delete, each through any node. `lease_order` checks their history.
//!
//! No item expires, because every TTL is longer than a simulation.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::meta::MetaReply;
use crate::check::lease_order::{LeaseAction, LeaseOp, LeaseOutcome, LeaseRead, ObservedLease};

/// How long a client waits before it counts its operation as in doubt: longer than any node retries.
const TIMEOUT_US: u64 = 6_000_000;

/// Keys in use at a time.
const KEYS: usize = 4;

/// A key is replaced after this many operations.
const OPERATIONS_PER_KEY: usize = 60;

/// A key is replaced after this many operations in doubt. Each may take effect at any later time, which widens the
/// search.
const IN_DOUBT_PER_KEY: usize = 2;

/// How many recent cas tokens of a key are kept for conditional stores.
const TOKENS_PER_KEY: usize = 4;

#[derive(Default)]
struct LeasedKey {
    number: usize,
    operations: usize,
    in_doubt: usize,
    tokens: Vec<u64>,
}

/// Clients of leases on a few keys, and their history.
pub struct LeaseWorkload {
    random: StdRng,
    next: u64,
    keys: Vec<LeasedKey>,
    keys_created: usize,
    open: BTreeMap<u64, LeaseOp>,
    /// All finished operations.
    pub history: Vec<LeaseOp>,
}

impl LeaseWorkload {
    /// Clients whose choices follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let keys = (0..KEYS).map(|number| LeasedKey { number, ..LeasedKey::default() }).collect();
        let random = StdRng::seed_from_u64(seed);
        Self { random, next: 0, keys, keys_created: KEYS, open: BTreeMap::new(), history: Vec::new() }
    }

    /// Returns how many keys have been used. They are numbered from 0.
    pub fn keys(&self) -> usize {
        self.keys_created
    }

    /// Runs the clients for this time.
    pub fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let until = cluster.now_us() + time.as_micros() as u64;
        while cluster.now_us() < until {
            let key = self.random.random_range(0..self.keys.len());
            for _ in 0..self.random.random_range(1..6) {
                let node = self.random.random_range(0..cluster.size());
                let action = self.choose(key);
                self.start(cluster, self.keys[key].number, action, node);
                self.keys[key].operations += 1;
            }
            cluster.run_for(Duration::from_micros(self.random.random_range(500..20_000)));
            self.collect(cluster);
        }
    }

    /// Runs the cluster until all open operations have finished.
    pub fn finish(&mut self, cluster: &mut Cluster) {
        let until = cluster.now_us() + TIMEOUT_US + 1_000_000;
        while !self.open.is_empty() && cluster.now_us() < until {
            cluster.run_for(Duration::from_millis(50));
            self.collect(cluster);
        }
    }

    /// Reads every key used so far through every node, and waits for the replies.
    pub fn read_everything(&mut self, cluster: &mut Cluster) {
        for key in 0..self.keys_created {
            for node in 0..cluster.size() {
                self.start(cluster, key, LeaseAction::Read(LeaseRead::Plain), node);
            }
            cluster.run_for(Duration::from_millis(5));
            self.collect(cluster);
        }
        self.finish(cluster);
    }

    fn choose(&mut self, key: usize) -> LeaseAction {
        let number = self.next + 1;
        let expires = self.random.random_bool(0.5);
        let tokens = &self.keys[key].tokens;
        let token = tokens.get(self.random.random_range(0..TOKENS_PER_KEY)).or(tokens.last()).copied();
        match (self.random.random_range(0..100), token) {
            (0..30, _) => LeaseAction::Read(LeaseRead::Plain),
            (30..55, _) => LeaseAction::Read(LeaseRead::Creates),
            (55..62, _) => LeaseAction::Read(LeaseRead::Recaches),
            (62..64, _) => LeaseAction::Read(LeaseRead::Classic),
            (64..66, _) => LeaseAction::Read(LeaseRead::Touches),
            (66..78, Some(token)) => LeaseAction::StoreIf { number, token, older: expires, expires },
            (78..82, _) => LeaseAction::Store { number, classic: expires, expires: false },
            (82..86, _) => LeaseAction::Store { number, classic: false, expires },
            (86..89, _) => LeaseAction::Add { number },
            (89..92, _) => LeaseAction::Remove,
            _ => LeaseAction::Invalidate { expires },
        }
    }

    fn start(&mut self, cluster: &mut Cluster, key: usize, action: LeaseAction, node: usize) {
        self.next += 1;
        let start_us = cluster.now_us();
        let operation = LeaseOp { key, action, node, start_us, end_us: u64::MAX, outcome: LeaseOutcome::InDoubt };
        if cluster.request_line(node, self.next, &line(&format!("lease-{key}"), action)) {
            self.open.insert(self.next, operation);
        }
    }

    fn collect(&mut self, cluster: &mut Cluster) {
        for answer in cluster.take_answers() {
            let Some(mut operation) = self.open.remove(&answer.operation) else { continue };
            operation.outcome = outcome_of(operation.action, &answer.response);
            if operation.outcome != LeaseOutcome::InDoubt {
                operation.end_us = cluster.now_us();
            }
            self.record(operation);
        }
        let now = cluster.now_us();
        let is_lost =
            |operation: &LeaseOp| now - operation.start_us > TIMEOUT_US || !cluster.is_running(operation.node);
        let lost: Vec<u64> =
            self.open.iter().filter(|(_, operation)| is_lost(operation)).map(|(number, _)| *number).collect();
        for number in lost {
            let operation = self.open.remove(&number).expect("just listed");
            self.record(operation);
        }
    }

    fn record(&mut self, operation: LeaseOp) {
        if let Some(key) = self.keys.iter_mut().find(|key| key.number == operation.key) {
            key.in_doubt += usize::from(operation.outcome == LeaseOutcome::InDoubt);
            if let Some(token) = operation.outcome.token().filter(|token| !key.tokens.contains(token)) {
                key.tokens.push(token);
                let surplus = key.tokens.len().saturating_sub(TOKENS_PER_KEY);
                key.tokens.drain(..surplus);
            }
            if key.operations >= OPERATIONS_PER_KEY || key.in_doubt >= IN_DOUBT_PER_KEY {
                *key = LeasedKey { number: self.keys_created, ..LeasedKey::default() };
                self.keys_created += 1;
            }
        }
        self.history.push(operation);
    }
}

/// Formats a request. The TTL of 8,000 s outlasts the simulation, and is below the recache threshold of 90,000 s on
/// every clock.
fn line(key: &str, action: LeaseAction) -> String {
    let ttl = |expires: bool| if expires { " T8000" } else { "" };
    let (first, value) = match action {
        LeaseAction::Read(LeaseRead::Plain) => (format!("mg {key} v c"), None),
        LeaseAction::Read(LeaseRead::Creates) => (format!("mg {key} v c N8000"), None),
        LeaseAction::Read(LeaseRead::Recaches) => (format!("mg {key} v c R90000"), None),
        LeaseAction::Read(LeaseRead::Classic) => (format!("gets {key}"), None),
        LeaseAction::Read(LeaseRead::Touches) => (format!("gats 8000 {key}"), None),
        LeaseAction::Invalidate { expires } => (format!("md {key} I{}", ttl(expires)), None),
        LeaseAction::Remove => (format!("md {key}"), None),
        LeaseAction::Store { number, classic: true, .. } => {
            let value = value_of(number);
            (format!("set {key} 0 0 {}", value.len()), Some(value))
        }
        LeaseAction::Store { number, expires, .. } => {
            let value = value_of(number);
            (format!("ms {key} {} c{}", value.len(), ttl(expires)), Some(value))
        }
        LeaseAction::StoreIf { number, token, older, expires } => {
            let value = value_of(number);
            let older = if older { " I" } else { "" };
            (format!("ms {key} {} c C{token}{older}{}", value.len(), ttl(expires)), Some(value))
        }
        LeaseAction::Add { number } => {
            let value = value_of(number);
            (format!("ms {key} {} c ME", value.len()), Some(value))
        }
    };
    value.map_or(first.clone(), |value| format!("{first}\r\n{value}"))
}

/// Returns the value for a number. A part of it, or a mixture of two, is not a valid value.
fn value_of(number: u64) -> String {
    let word = format!("{number}.");
    format!("{}{word}", word.len()).repeat(1 + number as usize % 60)
}

/// The number in a value; 0 for the empty one of an item that a reader created; `None` if it is torn.
fn number_of(value: &[u8]) -> Option<u64> {
    if value.is_empty() {
        return Some(0);
    }
    let text = std::str::from_utf8(value).ok()?;
    let number = text.get(1..)?.split('.').next()?.parse().ok()?;
    (value_of(number) == text).then_some(number)
}

fn outcome_of(action: LeaseAction, response: &Response) -> LeaseOutcome {
    let saw = |value: &[u8], token, answer: &MetaReply| match number_of(value) {
        Some(number) => {
            LeaseOutcome::Saw(ObservedLease { number, token, won: answer.won, stale: answer.stale, lost: answer.lost })
        }
        None => LeaseOutcome::Unexpected,
    };
    if let Response::ServerError(_) | Response::Unmet(_) = response {
        return LeaseOutcome::InDoubt;
    }
    if let Response::Values { values, .. } = response {
        return values
            .first()
            .map_or(LeaseOutcome::Missing, |(_, item)| saw(&item.value, item.cas, &MetaReply::default()));
    }
    if *response == Response::Stored {
        return LeaseOutcome::Done(None);
    }
    let Some(answer) = MetaReply::parse(response) else { return LeaseOutcome::Unexpected };
    match (action, answer.code.as_str()) {
        (LeaseAction::Read(_), "VA") => match (&answer.value, answer.token) {
            (Some(value), Some(token)) => saw(value, token, &answer),
            _ => LeaseOutcome::Unexpected,
        },
        (LeaseAction::Read(_), "EN") | (_, "NF") => LeaseOutcome::Missing,
        (LeaseAction::Read(_), _) => LeaseOutcome::Unexpected,
        (_, "HD") => LeaseOutcome::Done(answer.token),
        (_, "EX" | "NS") => LeaseOutcome::Conflict,
        _ => LeaseOutcome::Unexpected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_value_is_no_number() {
        for number in [1, 59, 60, 12_345] {
            let value = value_of(number);
            assert_eq!(number_of(value.as_bytes()), Some(number));
            assert_eq!(number_of(&value.as_bytes()[1..]), None);
            assert_eq!(number_of(format!("{value}{}", value_of(number + 1)).as_bytes()), None);
        }
        assert_eq!((number_of(b""), number_of(b"x")), (Some(0), None));
    }
}
