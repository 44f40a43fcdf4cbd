//! Clients that change the same keys concurrently, through every node and with every command that the simulator uses.
//!
//! Keys are soon replaced by new ones, so that the linearizability search of each history stays short.

use bytes::Bytes;
use memring_launcher::clock::{now_us, pause};
use memring_protocol::text::{MetaLine, Response};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::context::{ClientContext, UnmetReply};
use super::wire::{Framing, Wire, WireReply};
use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome};
use crate::sim::contention::{classic, meta, meta_outcome, random_action};
use crate::sim::meta::MetaReply;

/// The number of contending clients.
pub const CONTENDERS: usize = 5;

/// Keys in use at a time.
const KEYS: usize = 2;

/// A key is replaced after this many operations.
const OPERATIONS_PER_KEY: usize = 60;

/// A key is replaced after this many operations in doubt. Each may take effect at any later time, which widens the
/// search.
const IN_DOUBT_PER_KEY: usize = 2;

/// How many recent cas tokens of a key are kept for `cas` requests.
const TOKENS_PER_KEY: usize = 3;

/// How long a client waits after a failed connection attempt.
const RETRY_AFTER: std::time::Duration = std::time::Duration::from_millis(20);

#[derive(Debug, Default)]
struct ContendedKey {
    number: usize,
    operations: usize,
    in_doubt: usize,
    tokens: Vec<u64>,
}

#[derive(Debug)]
struct KeyPool {
    keys: Vec<ContendedKey>,
    created: usize,
    /// The highest number used as a value so far.
    numbers: u64,
}

/// The keys that all contending clients share.
#[derive(Debug)]
pub struct ContendedKeys(Mutex<KeyPool>);

impl Default for ContendedKeys {
    fn default() -> Self {
        let keys = (0..KEYS).map(|number| ContendedKey { number, ..ContendedKey::default() }).collect();
        Self(Mutex::new(KeyPool { keys, created: KEYS, numbers: 0 }))
    }
}

impl ContendedKeys {
    /// Returns how many keys have been used. They are numbered from 0.
    pub fn keys(&self) -> usize {
        self.0.lock().created
    }

    /// Runs one client until the scenario stops, and returns its history.
    pub fn run(&self, ctx: &ClientContext, contender: usize) -> Vec<KeyOp> {
        let mut random = StdRng::seed_from_u64(ctx.seed ^ 0x7269_7600 ^ contender as u64);
        let mut conns: Vec<Option<Wire>> = ctx.clients.iter().map(|_| None).collect();
        let mut history = Vec::new();
        while !ctx.is_done() {
            let node = random.random_range(0..conns.len());
            let Ok(mut conn) = conns[node].take().map_or_else(|| Wire::connect(ctx.clients[node]), Ok) else {
                pause(RETRY_AFTER);
                continue;
            };
            let (slot, key, action) = self.choose(&mut random);
            let start_us = now_us();
            let reply = request(&mut conn, &format!("contest-{key}"), action, random.random_bool(0.5));
            let mut outcome = reply.as_ref().map_or(KeyOutcome::InDoubt, |reply| outcome_of(action, reply));
            if reply.is_ok() {
                conns[node] = Some(conn);
            }
            // `mg` touches, too.
            let may_miss = matches!(action, KeyAction::Read | KeyAction::ReadAndTouch | KeyAction::Touch);
            if may_miss && outcome == KeyOutcome::Missing && ctx.unmet == UnmetReply::Miss {
                outcome = KeyOutcome::InDoubt;
            }
            let end_us = if outcome == KeyOutcome::InDoubt { u64::MAX } else { now_us() };
            let operation = KeyOp { key, action, node, start_us, end_us, outcome };
            self.record(slot, &operation);
            history.push(operation);
        }
        history
    }

    fn choose(&self, random: &mut StdRng) -> (usize, usize, KeyAction) {
        let mut pool = self.0.lock();
        pool.numbers += 1;
        let (slot, number) = (random.random_range(0..KEYS), pool.numbers);
        let key = &mut pool.keys[slot];
        key.operations += 1;
        let token = key.tokens.get(random.random_range(0..TOKENS_PER_KEY)).or(key.tokens.last()).copied();
        (slot, key.number, random_action(random, number, token))
    }

    fn record(&self, slot: usize, operation: &KeyOp) {
        let pool = &mut *self.0.lock();
        let key = &mut pool.keys[slot];
        if key.number != operation.key {
            return;
        }
        key.in_doubt += usize::from(operation.outcome == KeyOutcome::InDoubt && operation.action != KeyAction::Read);
        if let Some(token) = operation.outcome.token().filter(|token| !key.tokens.contains(token)) {
            key.tokens.push(token);
            let surplus = key.tokens.len().saturating_sub(TOKENS_PER_KEY);
            key.tokens.drain(..surplus);
        }
        if key.operations >= OPERATIONS_PER_KEY || key.in_doubt >= IN_DOUBT_PER_KEY {
            *key = ContendedKey { number: pool.created, ..ContendedKey::default() };
            pool.created += 1;
        }
    }
}

/// Sends one request. Reads always use meta commands, because `gets` does not report a TTL.
fn request(conn: &mut Wire, key: &str, action: KeyAction, is_meta: bool) -> std::io::Result<WireReply> {
    let reads = matches!(action, KeyAction::Read | KeyAction::ReadAndTouch);
    let line = if is_meta || reads { meta(key, action) } else { classic(key, action) };
    conn.request(&line, Framing::Single)
}

fn outcome_of(action: KeyAction, reply: &WireReply) -> KeyOutcome {
    let number = reply.line.parse::<u64>();
    match (reply.line.as_str(), number) {
        (line, _) if line.starts_with("SERVER_ERROR") => KeyOutcome::InDoubt,
        (line, _) if line.starts_with("CLIENT_ERROR cannot increment") => KeyOutcome::NotNumeric,
        ("STORED" | "TOUCHED" | "DELETED", _) => KeyOutcome::Done(None),
        ("NOT_STORED", _) => KeyOutcome::NotStored,
        ("EXISTS", _) => KeyOutcome::Exists,
        ("NOT_FOUND", _) => KeyOutcome::Missing,
        (_, Ok(number)) => KeyOutcome::Counted(number, None),
        (line, _) => {
            let response = Response::Meta(MetaLine::from_slice(line.as_bytes()), reply.block.clone().map(Bytes::from));
            MetaReply::parse(&response).map_or(KeyOutcome::Unexpected, |answer| meta_outcome(action, &answer))
        }
    }
}
