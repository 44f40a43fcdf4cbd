//! Races and their schedules, and the text by which a schedule is replayed.

use std::fmt;

use crate::check::key_order::KeyAction;

/// One command of each class: a read, a blind write, a write that needs the key absent, one that changes the old value,
/// one that keeps it, and a removal.
pub const COMMANDS: [&str; 6] = ["get", "set", "add", "incr", "touch", "delete"];

/// What each node is to the key. A *role* is an index into this list.
pub(super) const ROLES: [&str; 4] = ["leader", "second", "third", "other"];

pub(super) const FAULTS: [RaceFault; 5] =
    [RaceFault::Eviction, RaceFault::Loss, RaceFault::Reset, RaceFault::SenderCrash, RaceFault::ReceiverCrash];

/// Two commands on one key, and the state in which they find it. It is shown as `new,full,set@second,incr@leader`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Race {
    pub(super) key_exists: bool,
    pub(super) is_full: bool,
    pub(super) clients: [RaceClient; 2],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RaceClient {
    command: &'static str,
    pub(super) role: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum RaceFault {
    Eviction,
    Loss,
    Reset,
    SenderCrash,
    ReceiverCrash,
}

/// A fault, the step that it precedes, and the roles between which that step's input travels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FaultPoint {
    pub(super) kind: RaceFault,
    pub(super) step: usize,
    pub(super) from: usize,
    pub(super) to: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RaceSchedule {
    pub(super) race: Race,
    /// The steps before which the oldest input is delayed, in ascending order. A step may be named repeatedly.
    pub(super) delays: Vec<usize>,
    pub(super) fault: Option<FaultPoint>,
}

impl Race {
    /// Returns every race once, whichever of its clients is named first.
    pub fn all() -> Vec<Self> {
        let through_each_node = |command| (0..ROLES.len()).map(move |role| RaceClient { command, role });
        let clients: Vec<RaceClient> = COMMANDS.into_iter().flat_map(through_each_node).collect();

        let mut races = Vec::new();
        for (index, first) in clients.iter().enumerate() {
            for second in &clients[index..] {
                for key_exists in [false, true] {
                    races.extend([false, true].map(|is_full| Self { key_exists, is_full, clients: [*first, *second] }));
                }
            }
        }
        races
    }

    /// Returns the race that is shown as this text.
    pub fn named(text: &str) -> Option<Self> {
        Self::all().into_iter().find(|race| race.to_string() == text)
    }
}

impl RaceClient {
    /// Returns the client's request. `number` distinguishes its effect from the other client's.
    pub(super) fn action(self, number: u64) -> KeyAction {
        match self.command {
            "get" => KeyAction::Read,
            "set" => KeyAction::Set(number),
            "add" => KeyAction::Add(number),
            "incr" => KeyAction::Increment(number),
            "touch" => KeyAction::Touch,
            "delete" => KeyAction::Delete,
            other => unreachable!("{other} is not among the commands"),
        }
    }
}

impl RaceSchedule {
    pub(super) fn fault_kind(&self) -> Option<RaceFault> {
        self.fault.map(|fault| fault.kind)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let role = |name: &str| ROLES.iter().position(|role| *role == name);

        let mut words = text.split(' ');
        let mut schedule = Self { race: Race::named(words.next()?)?, delays: Vec::new(), fault: None };
        for word in words {
            match word.split(':').collect::<Vec<_>>()[..] {
                [step, "Delay"] => schedule.delays.push(step.parse().ok()?),
                [step, name, from, to] => {
                    let kind = FAULTS.into_iter().find(|kind| format!("{kind:?}") == name)?;
                    schedule.fault =
                        Some(FaultPoint { kind, step: step.parse().ok()?, from: role(from)?, to: role(to)? });
                }
                _ => return None,
            }
        }
        Some(schedule)
    }
}

impl fmt::Display for Race {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.key_exists { "existing" } else { "new" })?;
        f.write_str(if self.is_full { ",full" } else { ",free" })?;
        self.clients.iter().try_for_each(|client| write!(f, ",{}@{}", client.command, ROLES[client.role]))
    }
}

impl fmt::Display for RaceSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.race)?;
        for step in &self.delays {
            write!(f, " {step}:Delay")?;
        }

        let Some(FaultPoint { kind, step, from, to }) = self.fault else { return Ok(()) };
        write!(f, " {step}:{kind:?}:{}:{}", ROLES[from], ROLES[to])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_parsed_as_it_is_printed() {
        let text = "existing,free,add@third,delete@second 0:Delay 4:Delay 6:Loss:leader:second";
        assert_eq!(RaceSchedule::parse(text).expect("a schedule").to_string(), text);
        assert_eq!(RaceSchedule::parse("existing,free,add@third,delete@second 6:Loss"), None);
    }
}
