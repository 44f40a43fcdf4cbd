//! Pages or rows that are stored again after a miss.

use std::collections::BTreeSet;
use std::io::Result;

use super::{Actor, Behaviour};
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};
use crate::zipf::Zipf;

pub(crate) struct ReadThrough {
    pub(crate) reads_per_step: u32,
    pub(crate) keys: u32,
    pub(crate) order: Order,
    pub(crate) bytes: usize,
}

pub(crate) enum Order {
    Zipf {
        exponent: f64,
    },
    /// One key after the other, and then from the start again.
    Scan,
}

impl Behaviour for ReadThrough {
    fn start(self) -> Box<dyn Actor> {
        let ranks = match self.order {
            Order::Zipf { exponent } => Some(Zipf::new(self.keys, exponent)),
            Order::Scan => None,
        };
        Box::new(Reader { behaviour: self, ranks, position: 0 })
    }
}

struct Reader {
    behaviour: ReadThrough,
    /// A scan has none.
    ranks: Option<Zipf>,
    position: u32,
}

impl Reader {
    fn next_key(&mut self, turn: &mut Turn) -> u64 {
        if let Some(ranks) = &self.ranks {
            return ranks.rank(turn.rng.unit()).into();
        }

        self.position = (self.position + 1) % self.behaviour.keys;
        self.position.into()
    }
}

impl Actor for Reader {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        let keys: Vec<u64> = (0..self.behaviour.reads_per_step).map(|_| self.next_key(turn)).collect();
        let found = turn.send(Command::Get, keys.iter().copied())?;

        let mut seen = BTreeSet::new();
        let mut missed = Vec::new();
        for (key, is_hit) in keys.into_iter().zip(found) {
            turn.tally.count(is_hit);
            if !is_hit && seen.insert(key) {
                missed.push(key);
            }
        }

        turn.send(Command::Set(Value::lasting(self.behaviour.bytes)), missed)?;
        Ok(())
    }

    fn is_refilled(&self) -> bool {
        true
    }
}
