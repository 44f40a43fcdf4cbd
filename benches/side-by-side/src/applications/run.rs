//! Takes the actors of a workload through its steps on one cache, and adds up their hits after the warm-up.

use std::io::{Error, Result};

use memring_splitmix::SplitMix64;

use super::actors::{Actor, Behaviour};
use super::turn::{Cache, Tally, Turn};
use crate::random::seeded;

/// Far more keys than an actor uses, and few enough for the digits of a key.
const KEYS_PER_ROLE: u64 = 1_000_000_000;

/// The length of a run.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    pub(super) warm_up_steps: u32,
    pub(super) measured_steps: u32,
}

impl Plan {
    /// About four fills of the memory, and six that are measured.
    pub(crate) const FULL: Self = Self { warm_up_steps: 400, measured_steps: 600 };
    /// For trying it out: the bars are for the full one.
    pub(crate) const QUICK: Self = Self { warm_up_steps: 200, measured_steps: 150 };

    pub(super) fn steps(self) -> u32 {
        self.warm_up_steps + self.measured_steps
    }
}

/// An actor in a workload.
pub(super) struct Role {
    /// The name of its keys in the table.
    kind: &'static str,
    phase: Phase,
    actor: Box<dyn Actor>,
}

/// When a role acts.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    Always,
    WarmUp,
    Measurement,
}

impl Role {
    pub(super) fn new(kind: &'static str, behaviour: impl Behaviour) -> Self {
        Self { kind, phase: Phase::Always, actor: behaviour.start() }
    }

    pub(super) fn only_in(self, phase: Phase) -> Self {
        Self { phase, ..self }
    }
}

/// The measured reads of one kind of key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Score {
    pub(super) kind: &'static str,
    pub(super) is_refilled: bool,
    pub(super) tally: Tally,
}

pub(super) struct Run {
    plan: Plan,
    roles: Vec<RunningRole>,
    written_bytes: u64,
}

struct RunningRole {
    role: Role,
    rng: SplitMix64,
    tally: Tally,
}

impl Run {
    /// A role's seed is its position, from 1.
    pub(super) fn new(roles: Vec<Role>, plan: Plan) -> Self {
        let start = |(role, seed)| RunningRole { role, rng: seeded(seed), tally: Tally::default() };
        Self { plan, roles: roles.into_iter().zip(1..).map(start).collect(), written_bytes: 0 }
    }

    pub(super) fn step(&mut self, step: u32, cache: &mut dyn Cache) -> Result<()> {
        let phase = if step < self.plan.warm_up_steps { Phase::WarmUp } else { Phase::Measurement };

        for (position, RunningRole { role, rng, tally }) in self.roles.iter_mut().enumerate() {
            if role.phase != Phase::Always && role.phase != phase {
                continue;
            }

            let first_key = position as u64 * KEYS_PER_ROLE;
            let mut turn = Turn { step, rng, cache, first_key, tally: Tally::default(), written_bytes: 0 };
            role.actor.act(&mut turn)?;

            self.written_bytes += turn.written_bytes;
            if phase == Phase::Measurement {
                *tally += turn.tally;
            }
        }
        Ok(())
    }

    /// The bytes of all values that were sent.
    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Fails if no read of a measured role has counted, because its bar would then pass unchecked.
    pub(super) fn scores(&self) -> Result<Vec<Score>> {
        let score = |RunningRole { role, tally, .. }: &RunningRole| {
            if tally.reads == 0 {
                return Err(Error::other(format!("{}: no read came before its item could expire", role.kind)));
            }
            Ok(Score { kind: role.kind, is_refilled: role.actor.is_refilled(), tally: *tally })
        };

        self.roles.iter().filter(|running| running.role.phase != Phase::WarmUp).map(score).collect()
    }
}
