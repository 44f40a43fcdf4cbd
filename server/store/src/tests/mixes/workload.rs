//! Generates mixes of what applications do with a cache, and runs them.
//!
//! The unit of time is a *fill*: about the time in which the new items of all kinds add up to the memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hashbrown::HashSet;
use memring_protocol::entry::{Expiry, UnixMillis};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::lru::Cache;
use crate::tests::at;

/// Longer than a fill has requests, so that each has a millisecond and a stamp of its own.
const FILL_MS: f64 = 2e5;

const FILLS: f64 = 12.0;
const WARM_UP_FILLS: f64 = 4.0;

/// The chance that a visitor clicks again.
const STAY_CHANCE: f64 = 0.8;

/// A rate limiter starts new counters after this time.
const WINDOW_FILLS: f64 = 2.0;

#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern {
    /// Skewed reads, each miss refilled.
    Pages { keys: f64, skew: f64 },
    /// Keys that are missed, stored and never read.
    Scan,
    /// Items that are written once, read three times while they are young, and refilled.
    Chunks { mean_age: f64 },
    /// Read after pauses. A visitor whose session is gone leaves.
    Sessions { mean_pause: f64, is_rewritten: bool },
    /// Written once, and read once after a delay.
    Jobs { delay_max: f64, spread: f64, ending: JobEnding },
    /// Counters of a rate limiter.
    Counters { keys: f64 },
    /// Written in turn, and read now and then.
    Heartbeats { keys: f64 },
    /// Skewed writes with a few reads.
    Stream { keys: f64, read_share: f64 },
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum JobEnding {
    Forgotten,
    Deleted,
    Expires,
}

/// One kind of key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    pub(super) pattern: Pattern,
    /// Arrivals in a fill.
    pub(super) rate: f64,
    pub(super) mean_len: f64,
}

impl Kind {
    pub(super) fn is_refilled(&self) -> bool {
        matches!(self.pattern, Pattern::Pages { .. } | Pattern::Scan | Pattern::Chunks { .. })
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Reads {
    pub(super) hits: u64,
    pub(super) all: u64,
}

impl Reads {
    pub(super) fn percent(self) -> f64 {
        100.0 * self.hits as f64 / self.all.max(1) as f64
    }
}

/// Returns two to four kinds that share a cache of `memory` bytes.
pub(super) fn generate(seed: u64, memory: usize) -> Vec<Kind> {
    let mut random = SmallRng::seed_from_u64(seed);
    let weights: Vec<f64> = (0..random.random_range(2..=4)).map(|_| log_uniform(&mut random, 0.05, 1.0)).collect();
    let total: f64 = weights.iter().sum();
    weights.iter().map(|weight| generate_kind(&mut random, memory, weight / total)).collect()
}

fn generate_kind(random: &mut SmallRng, memory: usize, share: f64) -> Kind {
    let mean_len = log_uniform(random, 300.0, 7000.0);
    let capacity = memory as f64 / (mean_len + 80.0);
    let rate = share * capacity;
    let endings = [JobEnding::Forgotten, JobEnding::Deleted, JobEnding::Expires];

    let pattern = match random.random_range(0..8) {
        0 => Pattern::Pages { keys: capacity * log_uniform(random, 1.0, 20.0), skew: random.random_range(0.6..0.99) },
        1 => Pattern::Scan,
        2 => Pattern::Chunks { mean_age: log_uniform(random, 0.02, 0.7) },
        3 => Pattern::Sessions { mean_pause: log_uniform(random, 0.02, 1.0), is_rewritten: random.random() },
        4 => Pattern::Jobs {
            delay_max: log_uniform(random, 0.02, 1.5),
            spread: random.random(),
            ending: endings[random.random_range(0..endings.len())],
        },
        5 => Pattern::Counters { keys: rate * log_uniform(random, 0.2, 4.0) },
        6 => Pattern::Heartbeats { keys: rate * log_uniform(random, 0.05, 1.0) },
        _ => Pattern::Stream {
            keys: capacity * log_uniform(random, 0.5, 10.0),
            read_share: log_uniform(random, 0.02, 0.5),
        },
    };

    // Most of these requests store nothing new.
    let factor = if matches!(pattern, Pattern::Pages { .. } | Pattern::Counters { .. }) { 2.5 } else { 1.0 };
    Kind { pattern, rate: rate * factor, mean_len }
}

/// Runs a mix, and returns the reads of each kind after the warm-up.
pub(super) fn run(kinds: &[Kind], cache: &mut impl Cache) -> Vec<Reads> {
    let arrivals = (0..kinds.len()).map(|kind| Reverse(Event { at_ms: 0, kind, number: 0, visit: 0 }));
    let reads = vec![Reads::default(); kinds.len()];
    let mut clients = Clients { kinds, cache, events: arrivals.collect(), written: HashSet::new(), reads, now_ms: 0 };

    while let Some(Reverse(event)) = clients.events.pop()
        && (event.at_ms as f64) < FILLS * FILL_MS
    {
        clients.now_ms = event.at_ms.max(clients.now_ms + 1);
        clients.handle(event);
    }
    clients.reads
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    at_ms: u64,
    kind: usize,
    /// The number of the arrival, and how often its client has come back.
    number: u64,
    visit: u64,
}

impl Event {
    fn key(self, number: u64) -> u64 {
        (self.kind as u64) << 48 | number
    }
}

struct Clients<'a, C> {
    kinds: &'a [Kind],
    cache: &'a mut C,
    events: BinaryHeap<Reverse<Event>>,
    written: HashSet<u64>,
    reads: Vec<Reads>,
    now_ms: u64,
}

impl<C: Cache> Clients<'_, C> {
    fn handle(&mut self, event: Event) {
        // Each event has its own randomness, so that a miss in one cache does not change the other requests.
        let random = &mut SmallRng::seed_from_u64(event.key(event.number) ^ event.visit << 40);
        let Kind { pattern, rate, .. } = self.kinds[event.kind];
        if event.visit == 0 {
            self.schedule(Event { number: event.number + 1, ..event }, exponential(random, 1.0 / rate));
        }

        match pattern {
            Pattern::Pages { keys, skew } => self.read_through(event, zipf(random, keys, skew)),
            Pattern::Scan => self.read_through(event, event.number),
            Pattern::Chunks { mean_age } => {
                self.set(event, event.number, Expiry::NEVER);
                for _ in 0..3 {
                    self.read_through(event, event.number.saturating_sub(exponential(random, mean_age * rate) as u64));
                }
            }
            Pattern::Sessions { mean_pause, is_rewritten } => {
                let is_logged_in = event.visit == 0 || self.get(event, event.number);
                if is_logged_in && (event.visit == 0 || is_rewritten) {
                    self.set(event, event.number, Expiry::NEVER);
                }
                if is_logged_in && random.random_bool(STAY_CHANCE) {
                    self.schedule(Event { visit: event.visit + 1, ..event }, exponential(random, mean_pause));
                }
            }
            Pattern::Jobs { delay_max, spread, ending } => {
                self.handle_job(event, delay_max * (1.0 - spread * random.random::<f64>()), ending);
            }
            Pattern::Counters { keys } => {
                let window = (event.at_ms as f64 / FILL_MS / WINDOW_FILLS) as u64;
                self.increment(event, window << 32 | zipf(random, keys, 0.7));
            }
            Pattern::Heartbeats { keys } => {
                let members = keys as u64 + 1;
                self.set(event, event.number % members, Expiry::NEVER);
                self.get(event, random.random_range(0..members));
            }
            Pattern::Stream { keys, read_share } => {
                let number = zipf(random, keys, 0.7);
                if !random.random_bool(read_share) {
                    self.written.insert(event.key(number));
                    self.set(event, number, Expiry::NEVER);
                } else if self.written.contains(&event.key(number)) {
                    self.get(event, number);
                }
            }
        }
    }

    fn handle_job(&mut self, event: Event, delay: f64, ending: JobEnding) {
        if event.visit == 0 {
            let end = Expiry::at_millis(self.now().0 + (1.1 * delay * FILL_MS) as u64);
            self.set(event, event.number, if ending == JobEnding::Expires { end } else { Expiry::NEVER });
            self.schedule(Event { visit: 1, ..event }, delay);
        } else if self.get(event, event.number) && ending == JobEnding::Deleted {
            self.cache.delete(self.now(), event.key(event.number));
        }
    }

    fn increment(&mut self, event: Event, number: u64) {
        let exists = self.cache.increment(self.now(), event.key(number));
        let is_first = self.written.insert(event.key(number));
        if !is_first {
            self.count(event, exists);
        }
        if !exists {
            self.set(event, number, Expiry::NEVER);
        }
    }

    fn read_through(&mut self, event: Event, number: u64) {
        if !self.get(event, number) {
            self.set(event, number, Expiry::NEVER);
        }
    }

    fn get(&mut self, event: Event, number: u64) -> bool {
        let is_hit = self.cache.get(self.now(), event.key(number));
        self.count(event, is_hit);
        is_hit
    }

    fn set(&mut self, event: Event, number: u64, expiry: Expiry) {
        let key = event.key(number);
        let value_len = self.kinds[event.kind].mean_len * SmallRng::seed_from_u64(key).random_range(0.7..1.3);
        self.cache.set(self.now(), key, value_len as usize, expiry);
    }

    fn count(&mut self, event: Event, is_hit: bool) {
        if event.at_ms as f64 > WARM_UP_FILLS * FILL_MS {
            self.reads[event.kind].hits += u64::from(is_hit);
            self.reads[event.kind].all += 1;
        }
    }

    fn schedule(&mut self, event: Event, after_fills: f64) {
        self.events.push(Reverse(Event { at_ms: event.at_ms + (after_fills * FILL_MS) as u64, ..event }));
    }

    fn now(&self) -> UnixMillis {
        UnixMillis(at(0).0 + self.now_ms)
    }
}

fn log_uniform(random: &mut SmallRng, low: f64, high: f64) -> f64 {
    low * (high / low).powf(random.random())
}

fn exponential(random: &mut SmallRng, mean: f64) -> f64 {
    -(1.0 - random.random::<f64>()).ln() * mean
}

/// Draws a rank from the continuous form of Zipf's distribution, for a skew below 1.
fn zipf(random: &mut SmallRng, keys: f64, skew: f64) -> u64 {
    let power = 1.0 - skew;
    (random.random::<f64>() * ((keys + 1.0).powf(power) - 1.0) + 1.0).powf(1.0 / power) as u64
}
