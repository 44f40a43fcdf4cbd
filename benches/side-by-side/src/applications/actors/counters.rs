//! A rate limiter with one counter for each client and window: `incr`, and `add` if the counter is missing.
//!
//! An `incr` counts as a read if its counter was added in an earlier step.

use std::collections::BTreeSet;
use std::io::Result;

use super::{Actor, Behaviour};
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};
use crate::zipf::Zipf;

/// The mean length of the values of Twitter's cluster 22, which has counters.
const COUNTER: Value = Value::lasting(4);

pub(crate) struct Counters {
    pub(crate) increments_per_step: u32,
    pub(crate) clients: u32,
    pub(crate) exponent: f64,
    pub(crate) window_steps: u32,
}

impl Behaviour for Counters {
    fn start(self) -> Box<dyn Actor> {
        Box::new(Limiter { ranks: Zipf::new(self.clients, self.exponent), behaviour: self, added: BTreeSet::new() })
    }
}

struct Limiter {
    behaviour: Counters,
    ranks: Zipf,
    added: BTreeSet<u64>,
}

impl Actor for Limiter {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        let Counters { increments_per_step, clients, window_steps, .. } = self.behaviour;
        let first_key = u64::from(turn.step / window_steps) * u64::from(clients);
        let draw = |_| first_key + u64::from(self.ranks.rank(turn.rng.unit()));
        let keys: Vec<u64> = (0..increments_per_step).map(draw).collect();

        let found = turn.send(Command::Incr, keys.iter().copied())?;

        let mut missing = BTreeSet::new();
        for (key, is_hit) in keys.into_iter().zip(found) {
            if self.added.contains(&key) {
                turn.tally.count(is_hit);
            }
            if !is_hit {
                missing.insert(key);
            }
        }

        turn.send(Command::Add(COUNTER), missing.iter().copied())?;
        self.added.extend(missing);
        Ok(())
    }
}
