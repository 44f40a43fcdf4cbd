//! Items that are written once and read after a delay, such as jobs, results and tokens.

use std::io::Result;
use std::ops::Range;

use super::{Actor, Behaviour};
use crate::applications::agenda::Agenda;
use crate::applications::turn::Turn;
use crate::requests::{Command, Value};

/// An item may expire so much before its time. memcached's clock counts whole seconds, and a late tick skips one.
const EXPIRY_MARGIN_SECONDS: f64 = 2.0;

pub(crate) struct Queue {
    pub(crate) writes_per_step: u32,
    /// The other items are never read.
    pub(crate) read_share: f64,
    /// Delays are drawn evenly from this range.
    pub(crate) delay_steps: Range<u32>,
    pub(crate) afterwards: Afterwards,
    pub(crate) value: Value,
}

/// What the consumer does with an item that it has read.
#[derive(Clone, Copy)]
pub(crate) enum Afterwards {
    Nothing,
    Delete,
    /// The second read does not count.
    ReadAgain,
}

impl Behaviour for Queue {
    fn start(self) -> Box<dyn Actor> {
        Box::new(Backlog { behaviour: self, reads: Agenda::new() })
    }
}

struct Backlog {
    behaviour: Queue,
    reads: Agenda<Job>,
}

struct Job {
    key: u64,
    /// From this time on the item may have expired, so its read does not count.
    expiry_seconds: f64,
}

impl Backlog {
    fn produce(&mut self, turn: &mut Turn) -> Result<()> {
        let Queue { writes_per_step, read_share, ref delay_steps, value, .. } = self.behaviour;
        let expiry_seconds = turn.cache.seconds() + f64::from(value.seconds) - EXPIRY_MARGIN_SECONDS;

        let count = u64::from(writes_per_step);
        let keys = u64::from(turn.step) * count..u64::from(turn.step + 1) * count;
        turn.send(Command::Set(value), keys.clone())?;

        for key in keys {
            if turn.rng.unit() < read_share {
                let delay = delay_steps.start + turn.rng.below(delay_steps.len() as u64) as u32;
                self.reads.insert(turn.step + delay, Job { key, expiry_seconds });
            }
        }
        Ok(())
    }

    fn consume(&mut self, turn: &mut Turn) -> Result<()> {
        let due = self.reads.take(turn.step);
        let keys = due.iter().map(|job| job.key);
        let found = turn.send(Command::Get, keys.clone())?;

        let now_seconds = turn.cache.seconds();
        for (job, is_hit) in due.iter().zip(found) {
            if now_seconds < job.expiry_seconds {
                turn.tally.count(is_hit);
            }
        }

        match self.behaviour.afterwards {
            Afterwards::Nothing => {}
            Afterwards::Delete => _ = turn.send(Command::Delete, keys)?,
            Afterwards::ReadAgain => _ = turn.send(Command::Get, keys)?,
        }
        Ok(())
    }
}

impl Actor for Backlog {
    fn act(&mut self, turn: &mut Turn) -> Result<()> {
        self.produce(turn)?;
        self.consume(turn)
    }
}
