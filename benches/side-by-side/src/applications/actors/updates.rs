//! Records that are written and read independently, with the same popularity. A miss causes no write.
//!
//! A read counts if its record was ever written.

use std::collections::BTreeSet;
use std::io::Result;

use super::{Actor, Behaviour};
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};
use crate::zipf::Zipf;

pub(crate) struct Updates {
    pub(crate) sets_per_step: u32,
    pub(crate) reads_per_step: u32,
    pub(crate) keys: u32,
    pub(crate) exponent: f64,
    pub(crate) bytes: usize,
}

impl Behaviour for Updates {
    fn start(self) -> Box<dyn Actor> {
        Box::new(Records { ranks: Zipf::new(self.keys, self.exponent), behaviour: self, written: BTreeSet::new() })
    }
}

struct Records {
    behaviour: Updates,
    ranks: Zipf,
    written: BTreeSet<u64>,
}

impl Records {
    fn draw(&self, count: u32, turn: &mut Turn) -> Vec<u64> {
        (0..count).map(|_| self.ranks.rank(turn.rng.unit()).into()).collect()
    }
}

impl Actor for Records {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        let updated = self.draw(self.behaviour.sets_per_step, turn);
        turn.send(Command::Set(Value::lasting(self.behaviour.bytes)), updated.iter().copied())?;
        self.written.extend(updated);

        let keys = self.draw(self.behaviour.reads_per_step, turn);
        let found = turn.send(Command::Get, keys.iter().copied())?;
        for (key, is_hit) in keys.iter().zip(found) {
            if self.written.contains(key) {
                turn.tally.count(is_hit);
            }
        }
        Ok(())
    }
}
