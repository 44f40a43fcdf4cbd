//! Locks that are taken by `add`, tried by other workers, and released by `delete`.
//!
//! An attempt on a held lock counts as a read. It is a hit if the server refuses it.

use std::io::Result;

use super::{Actor, Behaviour};
use crate::applications::agenda::Agenda;
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};

/// Enough for the name of the owner.
const LOCK: Value = Value::lasting(16);

pub(crate) struct Locks {
    pub(crate) taken_per_step: u32,
    pub(crate) held_steps: u32,
    /// Between two attempts on a lock.
    pub(crate) mean_pause_steps: u32,
}

impl Behaviour for Locks {
    fn start(self) -> Box<dyn Actor> {
        Box::new(Workers { behaviour: self, attempts: Agenda::new(), releases: Agenda::new() })
    }
}

struct Workers {
    behaviour: Locks,
    attempts: Agenda<Lock>,
    releases: Agenda<u64>,
}

#[derive(Clone, Copy)]
struct Lock {
    key: u64,
    release_step: u32,
}

impl Workers {
    fn schedule_attempt(&mut self, lock: Lock, turn: &mut Turn) {
        let step = turn.after_pause(self.behaviour.mean_pause_steps);
        if step < lock.release_step {
            self.attempts.insert(step, lock);
        }
    }
}

impl Actor for Workers {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        let due = self.attempts.take(turn.step);
        let taken = turn.send(Command::Add(LOCK), due.iter().map(|lock| lock.key))?;
        for (lock, is_taken_twice) in due.into_iter().zip(taken) {
            turn.tally.count(!is_taken_twice);
            self.schedule_attempt(lock, turn);
        }

        turn.send(Command::Delete, self.releases.take(turn.step))?;

        let count = u64::from(self.behaviour.taken_per_step);
        let keys = u64::from(turn.step) * count..u64::from(turn.step + 1) * count;
        turn.send(Command::Add(LOCK), keys.clone())?;

        let release_step = turn.step + self.behaviour.held_steps;
        for key in keys {
            self.releases.insert(release_step, key);
            self.schedule_attempt(Lock { key, release_step }, turn);
        }
        Ok(())
    }
}
