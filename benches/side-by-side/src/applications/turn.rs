//! What an actor sees during one step: a cache, random numbers, and a tally of its hits.

use std::io::Result;

use memring_launcher::clock::seconds_since;
use memring_splitmix::SplitMix64;

use crate::pipeline::Pipeline;
use crate::requests::{Command, Request};

/// A server, or a model of one.
pub(super) trait Cache {
    /// Executes the requests in order, and returns whether each has succeeded.
    fn execute(&mut self, requests: &[Request]) -> Result<Vec<bool>>;

    /// Returns the seconds since a fixed moment.
    fn seconds(&self) -> f64;
}

impl Cache for Pipeline {
    fn execute(&mut self, requests: &[Request]) -> Result<Vec<bool>> {
        self.exchange(requests)
    }

    fn seconds(&self) -> f64 {
        seconds_since(0)
    }
}

/// The reads that count, and how many of them have found their item.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Tally {
    pub(super) reads: u64,
    pub(super) hits: u64,
}

impl Tally {
    pub(super) fn count(&mut self, is_hit: bool) {
        self.reads += 1;
        self.hits += u64::from(is_hit);
    }

    pub(super) fn share(self) -> Option<f64> {
        (self.reads > 0).then(|| self.hits as f64 / self.reads as f64)
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.reads += other.reads;
        self.hits += other.hits;
    }
}

/// One actor's part of one step.
pub(super) struct Turn<'a> {
    pub(super) step: u32,
    /// No draw may depend on a reply. Otherwise the servers would see different workloads.
    pub(super) rng: &'a mut SplitMix64,
    pub(super) cache: &'a mut dyn Cache,
    /// Is added to the actor's keys, so that actors share none.
    pub(super) first_key: u64,
    pub(super) tally: Tally,
    pub(super) written_bytes: u64,
}

impl Turn<'_> {
    /// Sends a command for each key in one pipeline, and returns whether each has succeeded.
    pub(super) fn send(&mut self, command: Command, keys: impl IntoIterator<Item = u64>) -> Result<Vec<bool>> {
        let requests: Vec<Request> =
            keys.into_iter().map(|key| Request { key: self.first_key + key, command }).collect();

        if let Command::Set(value) | Command::Add(value) = command {
            self.written_bytes += (requests.len() * value.bytes) as u64;
        }

        self.cache.execute(&requests)
    }

    /// Draws a step after this one, exponentially distributed, with a mean distance of about `mean_steps`.
    pub(super) fn after_pause(&mut self, mean_steps: u32) -> u32 {
        let pause = -f64::from(mean_steps) * (1.0 - self.rng.unit()).ln();
        self.step + 1 + pause as u32
    }
}
