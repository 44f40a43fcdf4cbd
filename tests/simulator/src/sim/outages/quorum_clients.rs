//! Clients that read and change a few keys at `quorum` throughout an outage.

use memring_protocol::text::{ErrorReply, Response};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::kept::KeptStates;
use super::presence::Presence;
use super::{padding, without_padding};
use crate::check::evictable::Memory;
use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome, expires, flags_of};
use crate::check::losses::{KeyEvent, check_with_losses};
use crate::check::registers::Violation;
use crate::sim::cluster::Cluster;
use crate::sim::contention::{classic, meta, outcome_of};
use crate::sim::in_flight::{InFlight, reply_time_us};

const KEYS: usize = 24;

/// One in this many keys gets large values, if there are any.
const LARGE_EVERY: usize = 3;

/// A key with this many writes in doubt or in flight is only read, because each widens the search for an order.
const UNCERTAIN_PER_KEY: usize = 5;

/// The first operation number, above those of other clients.
const NUMBERED_FROM: u64 = 1 << 44;

struct WatchedKey {
    kept: KeptStates,
    history: Vec<KeyEvent>,
    uncertain_writes: usize,
    /// How often a command is a write. A key that is seldom written keeps the traces of a fault.
    write_probability: f64,
}

pub(super) struct QuorumClients {
    random: StdRng,
    keys: Vec<WatchedKey>,
    open: InFlight<KeyOp>,
    /// By node: whether its last command has failed. Its clients then only read.
    is_failing: Vec<bool>,
    has_large_values: bool,
    updated_us: u64,
    pub(super) done: usize,
    pub(super) failed: usize,
}

impl QuorumClients {
    pub(super) fn new(cluster: &Cluster, seed: u64, has_large_values: bool) -> Self {
        let watch = |key| WatchedKey {
            kept: KeptStates::new(cluster, name_of(key)),
            history: Vec::new(),
            uncertain_writes: 0,
            write_probability: [0.03, 0.1, 0.25, 0.5][key % 4],
        };

        Self {
            random: StdRng::seed_from_u64(seed ^ 0x7175_6f72),
            keys: (0..KEYS).map(watch).collect(),
            open: InFlight::new(NUMBERED_FROM..2 * NUMBERED_FROM),
            is_failing: vec![false; cluster.size()],
            has_large_values,
            updated_us: cluster.now_us(),
            done: 0,
            failed: 0,
        }
    }

    pub(super) fn create_keys(&mut self, cluster: &mut Cluster) {
        (0..KEYS)
            .for_each(|key| self.start(cluster, key, KeyAction::Set(self.open.attempts + 1), key % cluster.size()));
    }

    pub(super) fn issue(&mut self, cluster: &mut Cluster) {
        let (key, node) = (self.random.random_range(0..KEYS), self.random.random_range(0..cluster.size()));
        let WatchedKey { uncertain_writes, write_probability, .. } = self.keys[key];

        let may_write = uncertain_writes < UNCERTAIN_PER_KEY && !self.is_failing[node];
        let action = if may_write && self.random.random_bool(write_probability) {
            self.random_write(key)
        } else {
            KeyAction::Read
        };
        self.start(cluster, key, action, node);
    }

    pub(super) fn read_everything(&mut self, cluster: &mut Cluster) {
        for key in 0..KEYS {
            (0..cluster.size()).for_each(|node| self.start(cluster, key, KeyAction::Read, node));
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Records the replies that have arrived, and the losses since the last call.
    pub(super) fn update(&mut self, cluster: &mut Cluster, presence: &Presence) {
        for (operation, response) in self.open.take_ended(cluster) {
            self.record(operation, response.as_ref(), cluster.now_us());
        }

        let span_us = std::mem::replace(&mut self.updated_us, cluster.now_us())..cluster.now_us();
        for key in &mut self.keys {
            let kept = key.kept.update(cluster, presence);
            key.history.extend(kept.into_iter().map(|kept| KeyEvent::Loss { span_us: span_us.clone(), kept }));
        }
    }

    /// Whether a re-founding has excluded a replica of any key.
    pub(super) fn has_met_refounding(&self) -> bool {
        self.keys.iter().any(|key| key.kept.has_new_era())
    }

    /// Checks the histories, and returns on how many the search gave up. With `skips_refounded`, it leaves out the keys
    /// whose re-founding has excluded a replica.
    pub(super) fn check(&self, memory: Memory, skips_refounded: bool) -> (Vec<Violation>, usize) {
        let histories = |is_large: bool| {
            let is_checked = |index: usize| {
                self.is_large(index) == is_large && !(skips_refounded && self.keys[index].kept.has_new_era())
            };
            (0..KEYS)
                .map(|index| if is_checked(index) { self.keys[index].history.clone() } else { Vec::new() })
                .collect()
        };

        // A replica that cannot store a value has evicted it.
        let (mut violations, undecided) = check_with_losses(histories(false), memory);
        let (more, more_undecided) = check_with_losses(histories(true), Memory::Full);
        violations.extend(more);
        (violations, undecided + more_undecided)
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    fn is_large(&self, key: usize) -> bool {
        self.has_large_values && key.is_multiple_of(LARGE_EVERY)
    }

    fn random_write(&mut self, key: usize) -> KeyAction {
        let number = self.open.attempts + 1;
        match self.random.random_range(0..10) {
            0..4 => KeyAction::Set(number),
            4..6 => KeyAction::Add(number),
            6..8 => KeyAction::Delete,
            8 if !self.is_large(key) => KeyAction::Increment(1),
            _ => KeyAction::Touch,
        }
    }

    fn start(&mut self, cluster: &mut Cluster, key: usize, action: KeyAction, node: usize) {
        let name = name_of(key);
        let line = match action {
            KeyAction::Set(number) if self.is_large(key) && !expires(number) && self.random.random_bool(0.7) => {
                let value = format!("{number}{}", padding());
                format!("set {name} {} 0 {}\r\n{value}", flags_of(number), value.len())
            }
            _ if self.random.random_bool(0.5) => meta(&name, action),
            _ => classic(&name, action),
        };

        let operation =
            KeyOp { key, action, node, start_us: cluster.now_us(), end_us: u64::MAX, outcome: KeyOutcome::InDoubt };
        if self.open.send(cluster, node, &line, operation) && action != KeyAction::Read {
            self.keys[key].uncertain_writes += 1;
        }
    }

    fn record(&mut self, mut operation: KeyOp, response: Option<&Response>, now_us: u64) {
        let end_us = reply_time_us(operation.start_us, now_us);
        let is_too_large = response == Some(&Response::Failed(ErrorReply::ObjectTooLarge));
        let is_set = matches!(operation.action, KeyAction::Set(_));

        operation.outcome = response
            .filter(|_| !is_too_large)
            .map_or(KeyOutcome::InDoubt, |response| outcome_of(operation.action, response));
        if let KeyOutcome::Saw(item) = &mut operation.outcome {
            item.value = without_padding(item.value.as_bytes());
        }

        let has_failed = operation.outcome == KeyOutcome::InDoubt && !(is_too_large && is_set);
        let may_have_removed = has_failed && is_set && self.is_large(operation.key);
        self.is_failing[operation.node] = has_failed;
        *(if has_failed { &mut self.failed } else { &mut self.done }) += 1;

        let key = &mut self.keys[operation.key];
        key.uncertain_writes -= usize::from(!has_failed && operation.action != KeyAction::Read);
        if may_have_removed {
            key.history.push(KeyEvent::Refusal(operation.start_us..u64::MAX));
        }

        match (has_failed, operation.action) {
            (true, KeyAction::Read) => {}
            (true, _) => key.history.push(KeyEvent::Command(operation)),
            (false, _) if is_too_large => key.history.push(KeyEvent::Refusal(operation.start_us..end_us)),
            (false, _) => key.history.push(KeyEvent::Command(KeyOp { end_us, ..operation })),
        }
    }
}

fn name_of(key: usize) -> String {
    format!("ordered-{key}")
}
