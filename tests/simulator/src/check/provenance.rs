//! Checks that a read returns only a value that clients' commands could have produced for its key. This holds at every
//! consistency level, so the checker assumes no order of the writes, and any write may be lost.
//!
//! Each value tells how it was made. Its words are the prepended parts, a number unless the value was empty, and the
//! appended parts, as in `<12 7000002999998 >9 >15`. The number holds the id of the write that stored it, and counts the
//! increments and the decrements since then in separate digits.

use std::collections::{BTreeMap, BTreeSet};

use super::Operation;
use super::registers::Violation;

/// What an increment adds. A decrement subtracts one.
pub const INCREMENT: u64 = 1_000_000;

/// What a command may do to its key's value. Each number is an id that no other command has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueAction {
    /// Stores [`stored_number`], with the id as its flags.
    Store(u64),
    /// Appends ` >ID`.
    Append(u64),
    /// The same, and takes a missing item for an empty one.
    AppendOrCreate(u64),
    /// Prepends `<ID `.
    Prepend(u64),
    /// Adds [`INCREMENT`].
    Increment,
    /// The same, and creates a missing item with [`stored_number`].
    IncrementOrCreate(u64),
    /// Subtracts one.
    Decrement,
    /// Stores an empty value.
    Empty,
    /// Makes no new value: it reads, touches or removes.
    Other,
}

/// The reply to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ValueOutcome {
    /// An error, or no reply.
    InDoubt,
    /// The reply says that the command has changed nothing.
    Declined,
    /// The command has succeeded, and returned no value.
    Done,
    /// The command has returned a value.
    Saw {
        /// The value, or the new number.
        value: String,
        /// The client flags, if the reply has them.
        flags: Option<u32>,
    },
}

/// One command of one client.
pub type ValueOp = Operation<ValueAction, ValueOutcome>;

/// Returns the number that the write with this id stores.
pub fn stored_number(id: u64) -> u64 {
    id * INCREMENT * INCREMENT + (INCREMENT - 1)
}

/// Returns a violation for each value that the commands of its key cannot have produced.
pub fn check_provenance(history: &[ValueOp]) -> Vec<Violation> {
    let mut keys: BTreeMap<usize, KeyWrites<'_>> = BTreeMap::new();
    for operation in history {
        keys.entry(operation.key).or_default().add(operation);
    }

    let check = |read: &ValueOp| {
        let ValueOutcome::Saw { value, flags } = &read.outcome else { return None };
        let reason = keys[&read.key].explain(read, value, *flags).err()?;
        Some(Violation(format!("{reason}: {read:?}")))
    };
    history.iter().filter_map(check).collect()
}

/// The parts of a value. Those of each side are in the order in which they were added.
#[derive(Default)]
struct ParsedValue {
    prepended: Vec<u64>,
    number: Option<Number>,
    appended: Vec<u64>,
}

#[derive(Clone, Copy)]
struct Number {
    stored_by: u64,
    increments: u64,
    decrements: u64,
}

impl ParsedValue {
    fn parse(value: &str) -> Option<Self> {
        let mut parsed = Self::default();
        let mut words = value.split_ascii_whitespace().peekable();

        while let Some(word) = words.next_if(|word| word.starts_with('<')) {
            parsed.prepended.insert(0, word[1..].parse().ok()?);
        }
        if let Some(word) = words.next_if(|word| !word.starts_with('>')) {
            parsed.number = Some(Number::of(word.parse().ok()?));
        }
        for word in words {
            parsed.appended.push(word.strip_prefix('>')?.parse().ok()?);
        }
        Some(parsed)
    }
}

impl Number {
    fn of(number: u64) -> Self {
        Self {
            stored_by: number / INCREMENT / INCREMENT,
            increments: number / INCREMENT % INCREMENT,
            decrements: INCREMENT - 1 - number % INCREMENT,
        }
    }
}

/// The commands that may have changed one key.
#[derive(Default)]
struct KeyWrites<'a> {
    stores: BTreeMap<u64, &'a ValueOp>,
    appends: BTreeMap<u64, &'a ValueOp>,
    prepends: BTreeMap<u64, &'a ValueOp>,
    /// The increments and decrements, by the write that stored the number that they changed. `None` if they are in doubt.
    arithmetic: BTreeMap<Option<u64>, Vec<&'a ValueOp>>,
    /// When the first command began that can leave an empty value.
    first_empty_us: Option<u64>,
}

impl<'a> KeyWrites<'a> {
    fn add(&mut self, write: &'a ValueOp) {
        if write.outcome == ValueOutcome::Declined {
            return;
        }

        match write.action {
            ValueAction::Store(id) => _ = self.stores.insert(id, write),
            ValueAction::Append(id) => _ = self.appends.insert(id, write),
            ValueAction::Prepend(id) => _ = self.prepends.insert(id, write),
            ValueAction::AppendOrCreate(id) => {
                self.appends.insert(id, write);
                self.add_empty(write);
            }
            ValueAction::Increment | ValueAction::Decrement => self.add_arithmetic(write),
            ValueAction::IncrementOrCreate(id) => {
                self.stores.insert(id, write);
                self.add_arithmetic(write);
            }
            ValueAction::Empty => self.add_empty(write),
            ValueAction::Other => {}
        }
    }

    fn add_arithmetic(&mut self, write: &'a ValueOp) {
        let stored_by = match &write.outcome {
            ValueOutcome::Saw { value, .. } => value.parse().ok().map(|number| Number::of(number).stored_by),
            _ => None,
        };

        let has_created = stored_by.is_some_and(|id| write.action == ValueAction::IncrementOrCreate(id));
        if !has_created {
            self.arithmetic.entry(stored_by).or_default().push(write);
        }
    }

    fn add_empty(&mut self, write: &ValueOp) {
        self.first_empty_us = Some(write.start_us.min(self.first_empty_us.unwrap_or(u64::MAX)));
    }

    /// Fails with the reason why the writes cannot have produced what `read` saw.
    fn explain(&self, read: &ValueOp, value: &str, flags: Option<u32>) -> Result<(), &'static str> {
        let parsed = ParsedValue::parse(value).ok_or("a malformed value")?;

        let stored_us = match parsed.number {
            Some(number) => self.explain_number(read, number, flags)?,
            None => self.first_empty_us.filter(|at| *at <= read.end_us).ok_or("an empty value that nobody stored")?,
        };

        explain_parts(&self.prepends, &parsed.prepended, stored_us, read)?;
        explain_parts(&self.appends, &parsed.appended, stored_us, read)
    }

    /// Returns when the write that stored the number began.
    fn explain_number(&self, read: &ValueOp, number: Number, flags: Option<u32>) -> Result<u64, &'static str> {
        let store = self.stores.get(&number.stored_by).filter(|store| store.start_us <= read.end_us);
        let store = store.ok_or("a number that nobody stored")?;

        let stored_flags = if let ValueAction::Store(id) = store.action { id } else { 0 };
        if flags.is_some_and(|flags| u64::from(flags) != stored_flags) {
            return Err("the flags of another write");
        }

        let candidates = [Some(number.stored_by), None].into_iter().filter_map(|id| self.arithmetic.get(&id));
        let earlier = candidates.flatten().filter(|write| write.start_us <= read.end_us);
        let decrements = earlier.clone().filter(|write| write.action == ValueAction::Decrement).count() as u64;
        let increments = earlier.count() as u64 - decrements;
        if number.increments > increments || number.decrements > decrements {
            return Err("a number that has changed too often");
        }

        Ok(store.start_us)
    }
}

/// Checks the parts of one side of a value that was stored at `stored_us` or later.
fn explain_parts(
    writes: &BTreeMap<u64, &ValueOp>,
    parts: &[u64],
    stored_us: u64,
    read: &ValueOp,
) -> Result<(), &'static str> {
    if BTreeSet::from_iter(parts).len() < parts.len() {
        return Err("a part that was added twice");
    }

    let mut earliest_us = stored_us;
    for part in parts {
        let write = writes.get(part).filter(|write| write.start_us <= read.end_us);
        let write = write.ok_or("a part that nobody added")?;
        if write.end_us < earliest_us {
            return Err("a part that was added before the value that it extends");
        }

        earliest_us = earliest_us.max(write.start_us);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::ValueAction::{Append, Decrement, Empty, Increment, Other, Prepend, Store};
    use super::ValueOutcome::{Declined, Done, InDoubt};
    use super::*;

    fn saw(value: impl ToString) -> ValueOutcome {
        ValueOutcome::Saw { value: value.to_string(), flags: None }
    }

    fn in_sequence(commands: &[(ValueAction, ValueOutcome)]) -> Vec<ValueOp> {
        let operation = |(start_us, (action, outcome)): (u64, &(ValueAction, ValueOutcome))| {
            let end_us = if *outcome == InDoubt { u64::MAX } else { start_us + 1 };
            ValueOp { key: 0, action: *action, node: 0, start_us, end_us, outcome: outcome.clone() }
        };
        (0..).step_by(10).zip(commands).map(operation).collect()
    }

    /// Whether a read may return `value` after these writes.
    fn allows(writes: &[(ValueAction, ValueOutcome)], value: impl ToString) -> bool {
        check_provenance(&in_sequence(&[writes, &[(Other, saw(value))]].concat())).is_empty()
    }

    #[test]
    fn a_value_comes_from_an_earlier_write_of_its_key_that_was_not_declined() {
        let writes = [(Store(1), Done), (Store(2), InDoubt), (Store(3), Declined), (Store(4), Done)];
        assert_eq!([1, 2, 3, 4, 5].map(|id| allows(&writes, stored_number(id))), [true, true, false, true, false]);
        assert_eq!(["", "text"].map(|value| allows(&writes, value)), [false; 2]);
        assert!(allows(&[(Empty, Done)], ""));

        let read = (Other, saw(stored_number(1)));
        assert_eq!(check_provenance(&in_sequence(&[read.clone(), (Store(1), Done)])).len(), 1);

        let mut of_two_keys = in_sequence(&[(Store(1), Done), read]);
        of_two_keys[1].key = 1;
        assert_eq!(check_provenance(&of_two_keys).len(), 1);
    }

    #[test]
    fn flags_belong_to_the_write_of_the_value() {
        let violations = |flags| {
            let read = ValueOutcome::Saw { value: stored_number(1).to_string(), flags: Some(flags) };
            check_provenance(&in_sequence(&[(Store(1), Done), (Store(2), Done), (Other, read)])).len()
        };
        assert_eq!([1, 2].map(violations), [0, 1]);
    }

    #[test]
    fn an_increment_counts_at_most_once_and_only_for_the_number_that_it_returned() {
        let [one, two] = [1, 2].map(stored_number);
        let writes = [(Store(1), Done), (Store(2), Done), (Increment, saw(one + INCREMENT)), (Decrement, InDoubt)];

        for value in [one, one + INCREMENT, one + INCREMENT - 1, two - 1] {
            assert!(allows(&writes, value), "{value}");
        }
        for value in [one + 2 * INCREMENT, one - 2, two + INCREMENT] {
            assert!(!allows(&writes, value), "{value}");
        }
    }

    #[test]
    fn parts_may_be_lost_but_are_neither_repeated_nor_reordered() {
        let actions = [Append(1), Store(2), Append(3), Append(4), Prepend(5), Prepend(6)];
        let writes = actions.map(|action| (action, Done));
        let is_allowed = |value: &str| allows(&writes, value.replace('N', &stored_number(2).to_string()));

        assert_eq!(["<6 <5 N >3 >4", "N >4", "<5 N"].map(is_allowed), [true; 3]);
        assert_eq!(["N >3 >3", "N >4 >3", "<5 <6 N", "N >1", "N >5", "N >7", ">3"].map(is_allowed), [false; 7]);
    }
}
