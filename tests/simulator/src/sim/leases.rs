//! Simulated clients of leases: concurrent readers, of whom one must win the right to recache, and writers that store,
//! invalidate and delete, each through any node. `lease_order` checks their history.
//!
//! No item expires, because every TTL is longer than a simulation.

use std::time::Duration;

use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::Cluster;
use super::in_flight::{ENDED_WITHIN_US, InFlight, reply_time_us};
use super::key_pool::KeyPool;
use super::meta::MetaReply;
use crate::check::lease_order::{LeaseAction, LeaseOp, LeaseOutcome, LeaseRead, ObservedLease};

/// Keys in use at a time.
const KEYS: usize = 4;

/// How many recent cas tokens of a key are kept for conditional stores.
const TOKENS_PER_KEY: usize = 4;

/// Clients of leases on a few keys, and their history.
pub struct LeaseWorkload {
    random: StdRng,
    keys: KeyPool,
    open: InFlight<LeaseOp>,
    /// All finished operations.
    pub history: Vec<LeaseOp>,
}

impl LeaseWorkload {
    /// Clients whose choices follow from `seed`.
    pub fn new(seed: u64) -> Self {
        let (keys, open) = (KeyPool::new(KEYS, TOKENS_PER_KEY), InFlight::new(0..u64::MAX));
        Self { random: StdRng::seed_from_u64(seed), keys, open, history: Vec::new() }
    }

    /// Returns how many keys have been used. They are numbered from 0.
    pub fn keys(&self) -> usize {
        self.keys.created
    }

    /// Runs the clients for this time.
    pub fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let until = cluster.now_us() + time.as_micros() as u64;
        while cluster.now_us() < until {
            let slot = self.keys.random_slot(&mut self.random);
            for _ in 0..self.random.random_range(1..6) {
                let node = self.random.random_range(0..cluster.size());
                let expires = self.random.random_bool(0.5);
                let (key, token) = self.keys.begin(slot, &mut self.random);
                let action = self.choose(expires, token);
                self.start(cluster, key, action, node);
            }
            cluster.run_for(Duration::from_micros(self.random.random_range(500..20_000)));
            self.collect(cluster);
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
                self.start(cluster, key, LeaseAction::Read(LeaseRead::Plain), node);
            }
            cluster.run_for(Duration::from_millis(5));
            self.collect(cluster);
        }
        self.finish(cluster);
    }

    fn choose(&mut self, expires: bool, token: Option<u64>) -> LeaseAction {
        let number = self.open.attempts + 1;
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
        let start_us = cluster.now_us();
        let operation = LeaseOp { key, action, node, start_us, end_us: u64::MAX, outcome: LeaseOutcome::InDoubt };
        self.open.send(cluster, node, &line(&format!("lease-{key}"), action), operation);
    }

    fn collect(&mut self, cluster: &mut Cluster) {
        for (mut operation, response) in self.open.take_ended(cluster) {
            operation.outcome =
                response.map_or(LeaseOutcome::InDoubt, |response| outcome_of(operation.action, &response));
            let is_in_doubt = operation.outcome == LeaseOutcome::InDoubt;
            operation.end_us = if is_in_doubt { u64::MAX } else { reply_time_us(operation.start_us, cluster.now_us()) };
            self.keys.end(operation.key, is_in_doubt, operation.outcome.token());
            self.history.push(operation);
        }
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
