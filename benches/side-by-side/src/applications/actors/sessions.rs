//! Visitors who log in, click with pauses, and leave without logging out.
//!
//! A visitor whose session is lost logs in again and gets a new key. The clicks are thus the same on every server.

use std::io::Result;

use super::{Actor, Behaviour};
use crate::applications::agenda::Agenda;
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};

/// The chance that another click follows. It gives visits of five pages on average.
const STAY_SHARE: f64 = 0.8;

pub(crate) struct Sessions {
    pub(crate) logins_per_step: u32,
    pub(crate) mean_pause_steps: u32,
    pub(crate) click: Click,
    pub(crate) bytes: usize,
}

/// What a click does after it has read its session.
#[derive(Clone, Copy)]
pub(crate) enum Click {
    Nothing,
    Rewrite,
    Touch,
}

impl Behaviour for Sessions {
    fn start(self) -> Box<dyn Actor> {
        Box::new(Visitors { behaviour: self, clicks: Agenda::new(), last_key: 0 })
    }
}

struct Visitors {
    behaviour: Sessions,
    clicks: Agenda<u64>,
    last_key: u64,
}

impl Visitors {
    fn new_key(&mut self) -> u64 {
        self.last_key += 1;
        self.last_key
    }

    fn stay_or_leave(&mut self, key: u64, turn: &mut Turn) {
        if turn.rng.unit() < STAY_SHARE {
            self.clicks.insert(turn.after_pause(self.behaviour.mean_pause_steps), key);
        }
    }

    fn log_in(&mut self, turn: &mut Turn) -> u64 {
        let key = self.new_key();
        self.stay_or_leave(key, turn);
        key
    }
}

impl Actor for Visitors {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        let due = self.clicks.take(turn.step);
        let found = turn.send(Command::Get, due.iter().copied())?;

        let mut kept = Vec::new();
        let mut logins = Vec::new();
        for (key, is_hit) in due.into_iter().zip(found) {
            turn.tally.count(is_hit);
            if is_hit {
                self.stay_or_leave(key, turn);
                kept.push(key);
            } else {
                logins.push(self.log_in(turn));
            }
        }
        logins.extend((0..self.behaviour.logins_per_step).map(|_| self.log_in(turn)));

        let set = Command::Set(Value::lasting(self.behaviour.bytes));
        match self.behaviour.click {
            Click::Nothing => {}
            Click::Rewrite => _ = turn.send(set, kept)?,
            Click::Touch => _ = turn.send(Command::Touch, kept)?,
        }

        turn.send(set, logins)?;
        Ok(())
    }
}
