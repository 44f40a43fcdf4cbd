//! Clients of keys that everyone changes at once through every node, by every command that changes or reads one; the same
//! commands as in the simulator. A key gives way to a new one soon, so that a search for an order of its history ends.

use bytes::Bytes;
use memring_protocol::text::{MetaLine, Response};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::clock::{now_us, pause};
use super::context::{ClientContext, UnmetReply};
use super::wire::{Framing, Wire, WireReply};
use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome};
use crate::sim::contention::{classic, meta, meta_outcome, random_action};
use crate::sim::meta::MetaReply;

/// Clients.
pub const CONTENDERS: usize = 5;

/// Keys in use at a time.
const KEYS: usize = 2;

/// A key gives way to a new one after so many operations …
const OPERATIONS_PER_KEY: usize = 60;

/// … or so many in doubt: each may take effect at any later time, so that explaining a history gets harder.
const IN_DOUBT_PER_KEY: usize = 2;

/// So many tokens of a key are remembered, to be compared with.
const TOKENS_PER_KEY: usize = 3;

/// How long a client waits before it tries a node again that did not take its connection.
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
    /// Values that were stored have numbers up to this.
    numbers: u64,
}

/// The keys, shared by all rivals.
#[derive(Debug)]
pub struct ContendedKeys(Mutex<KeyPool>);

impl Default for ContendedKeys {
    fn default() -> Self {
        let keys = (0..KEYS).map(|number| ContendedKey { number, ..ContendedKey::default() }).collect();
        Self(Mutex::new(KeyPool { keys, created: KEYS, numbers: 0 }))
    }
}

impl ContendedKeys {
    /// How many keys there have been; they are numbered from 0.
    pub fn keys(&self) -> usize {
        self.0.lock().created
    }

    /// The history of one rival, who works until the scene is over.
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

/// Readers use meta commands alone: `gets` does not say whether an item ends.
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
