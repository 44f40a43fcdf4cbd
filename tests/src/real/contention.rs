//! Clients that change the same keys concurrently, through every node and with every command that the simulator uses.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use memring_launcher::client::Reply;
use memring_launcher::clock::pause;
use memring_protocol::text::{MetaLine, Response};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::context::{ClientContext, UnmetReply};
use super::transcript::{Exchange, RecordingClient};
use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome};
use crate::sim::contention::{classic, meta, meta_outcome, random_action};
use crate::sim::key_pool::KeyPool;
use crate::sim::meta::MetaReply;

/// The number of contending clients.
pub(super) const CONTENDERS: usize = 5;

/// Keys in use at a time.
const KEYS: usize = 2;

/// How many recent cas tokens of a key are kept for `cas` requests.
const TOKENS_PER_KEY: usize = 3;

/// How long a client waits after a failed connection attempt.
const RETRY_AFTER: std::time::Duration = std::time::Duration::from_millis(20);

/// The keys that all contending clients share.
#[derive(Debug)]
pub(super) struct ContendedKeys {
    pool: Mutex<KeyPool>,
    /// The highest number used as a value so far.
    numbers: AtomicU64,
}

/// What contending clients did and observed, in the forms that the two checkers take.
#[derive(Default)]
pub(super) struct ContentionLog {
    pub(super) history: Vec<KeyOp>,
    pub(super) transcript: Vec<Exchange>,
}

impl Default for ContendedKeys {
    fn default() -> Self {
        Self { pool: Mutex::new(KeyPool::new(KEYS, TOKENS_PER_KEY)), numbers: AtomicU64::new(0) }
    }
}

impl ContendedKeys {
    /// Returns how many keys have been used. They are numbered from 0.
    pub(super) fn keys(&self) -> usize {
        self.pool.lock().created
    }

    /// Runs one client until the scenario stops, and returns its history.
    pub(super) fn run(&self, ctx: &ClientContext, contender: usize) -> ContentionLog {
        let mut random = StdRng::seed_from_u64(ctx.seed ^ 0x7269_7600 ^ contender as u64);
        let mut client = RecordingClient::new(&ctx.clients);
        let mut history = Vec::new();

        while !ctx.is_done() {
            let node = random.random_range(0..ctx.clients.len());
            if client.connect(node).is_err() {
                pause(RETRY_AFTER);
                continue;
            }

            let (key, action) = self.choose(&mut random);
            let name = format!("contest-{key}");
            let request = request_for(&name, action, &mut random);
            let exchange = client.request(node, &name, request).expect("it is connected");

            // This is also the reply to an `mg` that too few replicas have answered, even if it touches.
            if ctx.unmet == UnmetReply::Miss && exchange.is_answered("EN") {
                exchange.reply = None;
            }

            let outcome = exchange.reply.as_ref().map_or(KeyOutcome::InDoubt, |reply| outcome_of(action, reply));
            let end_us = if outcome == KeyOutcome::InDoubt { u64::MAX } else { exchange.end_us };
            self.pool.lock().end(key, outcome == KeyOutcome::InDoubt && action != KeyAction::Read, outcome.token());
            history.push(KeyOp { key, action, node, start_us: exchange.start_us, end_us, outcome });
        }
        ContentionLog { history, transcript: client.finish() }
    }

    fn choose(&self, random: &mut StdRng) -> (usize, KeyAction) {
        let mut pool = self.pool.lock();
        let (slot, number) = (pool.random_slot(random), self.numbers.fetch_add(1, Ordering::Relaxed) + 1);
        let (key, token) = pool.begin(slot, random);
        (key, random_action(random, number, token))
    }
}

/// Reads always use meta commands, because `gets` does not report a TTL.
fn request_for(key: &str, action: KeyAction, random: &mut StdRng) -> String {
    let reads = matches!(action, KeyAction::Read | KeyAction::ReadAndTouch);
    if reads || random.random_bool(0.5) { meta(key, action) } else { classic(key, action) }
}

fn outcome_of(action: KeyAction, reply: &Reply) -> KeyOutcome {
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
