//! Members that set their status in turn, and a monitor that reads the status of random members.

use std::io::Result;

use super::{Actor, Behaviour};
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};

pub(crate) struct Heartbeats {
    pub(crate) members: u64,
    pub(crate) sets_per_step: u64,
    pub(crate) reads_per_step: u32,
    pub(crate) bytes: usize,
}

impl Behaviour for Heartbeats {
    fn start(self) -> Box<dyn Actor> {
        Box::new(Members { behaviour: self, sets: 0 })
    }
}

struct Members {
    behaviour: Heartbeats,
    sets: u64,
}

impl Actor for Members {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        let Heartbeats { members, sets_per_step, reads_per_step, bytes } = self.behaviour;

        let due = (self.sets..self.sets + sets_per_step).map(|number| number % members);
        turn.send(Command::Set(Value::lasting(bytes)), due)?;
        self.sets += sets_per_step;

        let joined = self.sets.min(members);
        let keys: Vec<u64> = (0..reads_per_step).map(|_| turn.rng.below(joined)).collect();
        for is_hit in turn.send(Command::Get, keys)? {
            turn.tally.count(is_hit);
        }
        Ok(())
    }
}
