//! Clients that change the same keys concurrently, through every node and with every command that the simulator uses.

use std::sync::atomic::{AtomicU64, Ordering};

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
use crate::sim::key_pool::KeyPool;
use crate::sim::meta::MetaReply;

/// The number of contending clients.
pub const CONTENDERS: usize = 5;

/// Keys in use at a time.
const KEYS: usize = 2;

/// How many recent cas tokens of a key are kept for `cas` requests.
const TOKENS_PER_KEY: usize = 3;

/// How long a client waits after a failed connection attempt.
const RETRY_AFTER: std::time::Duration = std::time::Duration::from_millis(20);

/// The keys that all contending clients share.
#[derive(Debug)]
pub struct ContendedKeys {
    pool: Mutex<KeyPool>,
    /// The highest number used as a value so far.
    numbers: AtomicU64,
}

impl Default for ContendedKeys {
    fn default() -> Self {
        Self { pool: Mutex::new(KeyPool::new(KEYS, TOKENS_PER_KEY)), numbers: AtomicU64::new(0) }
    }
}

impl ContendedKeys {
    /// Returns how many keys have been used. They are numbered from 0.
    pub fn keys(&self) -> usize {
        self.pool.lock().created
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
            let (key, action) = self.choose(&mut random);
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
            self.pool.lock().end(key, outcome == KeyOutcome::InDoubt && action != KeyAction::Read, outcome.token());
            history.push(KeyOp { key, action, node, start_us, end_us, outcome });
        }
        history
    }

    fn choose(&self, random: &mut StdRng) -> (usize, KeyAction) {
        let mut pool = self.pool.lock();
        let (slot, number) = (pool.random_slot(random), self.numbers.fetch_add(1, Ordering::Relaxed) + 1);
        let (key, token) = pool.begin(slot, random);
        (key, random_action(random, number, token))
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
