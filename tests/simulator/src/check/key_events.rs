//! Linearizability of one key through faults that may cost its item, and through flushes.
//!
//! A lost item is an evicted item: commands may find the key absent, and it stays so until it is written. No loss excuses
//! an old value or a second winner. Only a [`Gap`] does.

use std::fmt;
use std::ops::Range;

use super::evictable::{Memory, OnEvictableKey, check_order_with};
use super::excuses::Excuse;
use super::key_order::{KeyAction, KeyOp, KeyOutcome, ModelItem};
use super::order::{Linearizable, OrderVerdict};

/// How many answered events before the unexplained one a violation shows, apart from repeated reads.
const SHOWN_EVENTS: usize = 14;

/// What has happened to a key.
#[derive(Clone, Debug)]
pub enum KeyEvent {
    /// A client's command.
    Command(KeyOp),
    /// An acknowledged flush, or a set that was refused as too large. It is in doubt if it ends with `u64::MAX`.
    Removal(Range<u64>),
}

/// A reason for which an item may be missing.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// The reason.
    pub excuse: Excuse,
    /// No command that has ended before this time is affected.
    pub from_us: u64,
    /// No item whose write has begun after this time is affected.
    pub written_until_us: u64,
}

/// A time in which an assumption of the manual does not hold. Nothing is guaranteed for the keys that exist in it.
#[derive(Clone, Debug)]
pub struct Gap {
    /// The assumption.
    pub excuse: Excuse,
    /// The time.
    pub span_us: Range<u64>,
}

/// The result of [`check_key`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyVerdict {
    /// One memcached could have given these replies.
    Valid,
    /// The history is valid only with this excuse.
    Excused(Excuse),
    /// The search has given up.
    Undecided,
    /// No order explains the history, which this text shows.
    Invalid(String),
}

#[derive(Clone)]
struct ExcusedEvent {
    event: KeyEvent,
    /// Why it may find the item gone.
    excuse: Option<Excuse>,
}

/// Checks the history of a key.
pub fn check_key(history: &[KeyEvent], losses: &[Loss], gaps: &[Gap]) -> KeyVerdict {
    let excused = |event: &KeyEvent| ExcusedEvent { event: event.clone(), excuse: excuse_of(event, history, losses) };
    let events: Vec<ExcusedEvent> = history.iter().map(excused).collect();

    // The strict search only tells whether an excuse was needed.
    let needed = match check_order_with(Memory::Free, &events) {
        OrderVerdict::Valid => return KeyVerdict::Valid,
        OrderVerdict::Invalid(stuck) => stuck.excuse,
        OrderVerdict::Unknown => None,
    };

    let gap_before = |end_us: u64| {
        let created_us = history.iter().map(|event| event.span_us().start).min().unwrap_or(0);
        let gap = gaps.iter().find(|gap| gap.span_us.start <= end_us && created_us <= gap.span_us.end);
        gap.map(|gap| KeyVerdict::Excused(gap.excuse))
    };
    match check_order_with(Memory::Full, &events) {
        OrderVerdict::Valid => {
            needed.or(events.iter().find_map(|event| event.excuse)).map_or(KeyVerdict::Valid, KeyVerdict::Excused)
        }
        OrderVerdict::Unknown => gap_before(u64::MAX).unwrap_or(KeyVerdict::Undecided),
        OrderVerdict::Invalid(stuck) => {
            gap_before(stuck.span_us().end).unwrap_or_else(|| KeyVerdict::Invalid(describe(&stuck, events)))
        }
    }
}

/// Finds a loss that has begun, and after which no acknowledged command has stored a new item.
fn excuse_of(event: &KeyEvent, history: &[KeyEvent], losses: &[Loss]) -> Option<Excuse> {
    let span_us = event.span_us();
    let earlier_stores = history.iter().filter(|other| other.has_stored() && other.span_us().end < span_us.start);
    let stored_us = earlier_stores.map(|store| store.span_us().start).max().unwrap_or(0);

    let loss = losses.iter().find(|loss| loss.from_us <= span_us.end && stored_us <= loss.written_until_us);
    loss.map(|loss| loss.excuse)
}

/// Shows the unexplained event, the last answered ones before it, and all that are in doubt.
fn describe(stuck: &ExcusedEvent, mut events: Vec<ExcusedEvent>) -> String {
    events.retain(|event| event.span_us().start <= stuck.span_us().end);
    events.sort_by_key(|event| event.span_us().start);

    let is_repeated = |index: usize| {
        let read = |index: usize| events.get(index).and_then(|event| event.event.read_result());
        index > 0 && read(index).is_some() && read(index - 1) == read(index) && read(index + 1) == read(index)
    };
    let distinct: Vec<_> = (0..events.len()).filter(|index| !is_repeated(*index)).map(|index| &events[index]).collect();

    let first = distinct.len().saturating_sub(SHOWN_EVENTS);
    let shown = distinct.iter().enumerate().filter(|(index, event)| *index >= first || event.is_in_doubt());
    let lines: String = shown.map(|(_, event)| format!("\n    {event}")).collect();
    format!("no order explains {stuck}{lines}")
}

impl KeyEvent {
    fn span_us(&self) -> Range<u64> {
        match self {
            Self::Command(operation) => operation.span_us(),
            Self::Removal(span_us) => span_us.clone(),
        }
    }

    fn has_stored(&self) -> bool {
        use KeyAction::{Add, Cas, Replace, Set};
        matches!(
            self,
            Self::Command(KeyOp {
                action: Set(_) | Add(_) | Replace(_) | Cas { .. },
                outcome: KeyOutcome::Done(_),
                ..
            })
        )
    }

    /// If this is a read that was answered, returns the cas token that it has found.
    fn read_result(&self) -> Option<Option<u64>> {
        let Self::Command(KeyOp { action: KeyAction::Read, outcome, .. }) = self else { return None };
        matches!(outcome, KeyOutcome::Saw(_) | KeyOutcome::Missing).then(|| outcome.token())
    }
}

impl Linearizable for ExcusedEvent {
    type State = Option<ModelItem>;

    fn span_us(&self) -> Range<u64> {
        self.event.span_us()
    }

    fn is_in_doubt(&self) -> bool {
        self.span_us().end == u64::MAX
    }

    fn changed_nothing(&self) -> bool {
        matches!(&self.event, KeyEvent::Command(operation) if operation.changed_nothing())
    }

    fn effect(&self, state: &Self::State) -> Option<Self::State> {
        match &self.event {
            KeyEvent::Command(operation) => operation.effect(state),
            KeyEvent::Removal(_) => Some(None),
        }
    }
}

impl OnEvictableKey for ExcusedEvent {
    fn is_read_miss(&self) -> bool {
        self.event.read_result() == Some(None)
    }

    fn may_find_evicted(&self) -> bool {
        self.excuse.is_some()
    }
}

impl fmt::Display for ExcusedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time_us: u64| time_us as f64 / 1e6;
        let Range { start, end } = self.span_us();

        write!(f, "{:.6}..", seconds(start))?;
        if end < u64::MAX {
            write!(f, "{:.6}", seconds(end))?;
        }
        match &self.event {
            KeyEvent::Command(KeyOp { node, action, outcome: KeyOutcome::Saw(item), .. }) => {
                write!(f, " node {node} {action:?}: {:?}, cas {}", item.value, item.token)?;
            }
            KeyEvent::Command(KeyOp { node, action, outcome, .. }) => {
                write!(f, " node {node} {action:?}: {outcome:?}")?
            }
            KeyEvent::Removal(_) => write!(f, " flushed or refused")?,
        }
        self.excuse.map_or(Ok(()), |excuse| write!(f, " (may miss: {excuse:?})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::key_order::{ObservedItem, flags_of};

    #[derive(Clone, Copy)]
    enum Step {
        Set(u64),
        Add(u64),
        Read(Option<u64>),
        Flush,
        Lose,
        Force,
    }
    use Step::{Add, Flush, Force, Lose, Read, Set};

    fn verdict(steps: &[Step]) -> KeyVerdict {
        let item = |number: u64| ObservedItem {
            value: number.to_string(),
            flags: flags_of(number),
            token: number,
            expires: None,
        };

        let (mut history, mut losses, mut gaps) = (Vec::new(), Vec::new(), Vec::new());
        for (start_us, step) in (10..).step_by(10).zip(steps) {
            let end_us = start_us + 5;
            let command =
                |action, outcome| KeyEvent::Command(KeyOp { key: 0, action, node: 0, start_us, end_us, outcome });
            let found = |number: Option<u64>| number.map(item).map_or(KeyOutcome::Missing, KeyOutcome::Saw);

            match *step {
                Set(number) => history.push(command(KeyAction::Set(number), KeyOutcome::Done(None))),
                Add(number) => history.push(command(KeyAction::Add(number), KeyOutcome::Done(None))),
                Read(number) => history.push(command(KeyAction::Read, found(number))),
                Flush => history.push(KeyEvent::Removal(start_us..end_us)),
                Lose => losses.push(Loss { excuse: Excuse::LostCopies, from_us: start_us, written_until_us: end_us }),
                Force => gaps.push(Gap { excuse: Excuse::ForcedRemoval, span_us: start_us..end_us }),
            }
        }
        check_key(&history, &losses, &gaps)
    }

    fn is_invalid(steps: &[Step]) -> bool {
        matches!(verdict(steps), KeyVerdict::Invalid(_))
    }

    #[test]
    fn a_loss_excuses_a_miss_and_no_old_value() {
        assert_eq!(verdict(&[Set(1), Lose, Read(Some(1))]), KeyVerdict::Valid);
        assert_eq!(verdict(&[Set(1), Lose, Read(None), Read(Some(1))]), KeyVerdict::Excused(Excuse::LostCopies));
        assert!(is_invalid(&[Set(1), Set(2), Lose, Read(Some(1))]));
        assert!(is_invalid(&[Add(1), Lose, Add(2), Read(Some(1))]));
    }

    #[test]
    fn a_loss_excuses_nothing_before_it_and_no_later_item() {
        assert!(is_invalid(&[Set(1), Read(None), Lose]));
        assert!(is_invalid(&[Set(1), Lose, Set(2), Read(None)]));
        assert!(is_invalid(&[Lose, Add(1), Add(2)]));
    }

    #[test]
    fn no_item_outlives_a_flush() {
        assert_eq!(verdict(&[Set(1), Flush, Read(None), Add(2)]), KeyVerdict::Valid);
        assert!(is_invalid(&[Set(1), Lose, Flush, Read(Some(1))]));
    }

    #[test]
    fn a_gap_excuses_an_old_value_only_afterwards_and_for_a_key_that_existed() {
        assert_eq!(verdict(&[Set(1), Set(2), Force, Read(Some(1))]), KeyVerdict::Excused(Excuse::ForcedRemoval));
        assert!(is_invalid(&[Set(1), Set(2), Read(Some(1)), Force]));
        assert!(is_invalid(&[Force, Set(1), Set(2), Read(Some(1))]));
    }
}
