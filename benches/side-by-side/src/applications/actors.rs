//! The parts of which workloads are made. An *actor* uses one kind of key, as one part of an application does.

pub(super) mod counters;
pub(super) mod heartbeats;
pub(super) mod locks;
pub(super) mod queue;
pub(super) mod read_through;
pub(super) mod sessions;
pub(super) mod updates;

use std::io::Result;

use super::turn::Turn;

pub(super) trait Actor {
    /// Sends the requests of one step, and counts its reads.
    fn act(&mut self, turn: &mut Turn) -> Result<()>;

    /// Whether a miss costs only time, because the application can compute the item again.
    fn is_refilled(&self) -> bool {
        false
    }
}

/// The parameters of an actor.
pub(super) trait Behaviour {
    fn start(self) -> Box<dyn Actor>;
}
