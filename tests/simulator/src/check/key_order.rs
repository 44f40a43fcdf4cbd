//! A sequential model of one key under memcached's commands. Client histories must be linearizable against it.
//!
//! The key is absent, or holds a value with its flags, its cas token and whether it has a TTL. Every reply is compared
//! with the model, so a lost or duplicated change, a torn value, a reused token and a stale reply all leave a history
//! without a valid order. An operation in doubt may take effect at any time after it began, once or never. Any other
//! takes effect exactly once, as in one memcached.

use std::collections::BTreeMap;
use std::ops::Range;

use super::evictable::{Memory, OnEvictableKey};
use super::histories::{by_key, check_orders};
use super::order::Linearizable;
use super::registers::Violation;

/// A request on a key that all clients change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyAction {
    /// Read the item.
    Read,
    /// Read the item and give it a TTL.
    ReadAndTouch,
    /// Store this number unconditionally.
    Set(u64),
    /// Store this number if the key is absent.
    Add(u64),
    /// Store this number if the key is present.
    Replace(u64),
    /// Store a number if the item has this cas token.
    Cas {
        /// The number to store.
        to: u64,
        /// The expected cas token.
        token: u64,
    },
    /// Append the [`affix`] of this number.
    Append(u64),
    /// Prepend the [`affix`] of this number.
    Prepend(u64),
    /// Increment by this amount.
    Increment(u64),
    /// Decrement by this amount, but not below 0.
    Decrement(u64),
    /// Give the item a TTL.
    Touch,
    /// Delete the item.
    Delete,
}

/// The item that a read returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObservedItem {
    /// The value.
    pub value: String,
    /// The client's flags.
    pub flags: u32,
    /// The cas token.
    pub token: u64,
    /// Whether the item had a TTL before the request, if the reply shows it. `mg` does so if `t` precedes `T`.
    pub expires: Option<bool>,
}

/// The result of a request on a key that all clients change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyOutcome {
    /// The request may or may not have been applied: there was no reply, or an error.
    InDoubt,
    /// A read returned this item.
    Saw(ObservedItem),
    /// Applied; with the new cas token, if the reply has one.
    Done(Option<u64>),
    /// Incremented or decremented: the new number, and the new cas token if the reply has one.
    Counted(u64, Option<u64>),
    /// Not applied, because the key was present or absent against the command's condition.
    NotStored,
    /// Not applied, because the cas token differs.
    Exists,
    /// The key is absent.
    Missing,
    /// The value is not a number.
    NotNumeric,
    /// A reply that is not valid for the command.
    Unexpected,
}

impl KeyOutcome {
    /// Returns the cas token in the reply.
    pub fn token(&self) -> Option<u64> {
        match self {
            Self::Saw(saw) => Some(saw.token),
            Self::Done(token) | Self::Counted(_, token) => *token,
            _ => None,
        }
    }
}

/// A recorded operation on a key that all clients change.
pub type KeyOp = super::Operation<KeyAction, KeyOutcome>;

/// The item that the model holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ModelItem {
    value: String,
    flags: u32,
    /// `None` until a reply has revealed it.
    token: Option<u64>,
    expires: bool,
}

/// Returns the flags stored with a number. They reveal an item that mixes the value and the flags of two writes.
pub fn flags_of(number: u64) -> u32 {
    (number % 1_000_003) as u32 + 7
}

/// Whether the item stored with this number has a TTL.
pub fn expires(number: u64) -> bool {
    number.is_multiple_of(3)
}

/// Returns the text that an append or prepend of this number adds.
pub fn affix(number: u64) -> String {
    format!("<{number}>")
}

fn stored(number: u64) -> ModelItem {
    ModelItem { value: number.to_string(), flags: flags_of(number), token: None, expires: expires(number) }
}

impl KeyAction {
    /// Returns the model's next item and the expected outcome, without cas tokens and read values.
    fn apply(self, item: Option<&ModelItem>) -> (Option<ModelItem>, KeyOutcome) {
        let done = |after: ModelItem| (Some(after), KeyOutcome::Done(None));
        let unchanged = |outcome: KeyOutcome| (item.cloned(), outcome);
        let missing = match self {
            Self::Replace(_) | Self::Append(_) | Self::Prepend(_) => KeyOutcome::NotStored,
            _ => KeyOutcome::Missing,
        };
        match (self, item) {
            (Self::Set(number), _) | (Self::Add(number), None) => done(stored(number)),
            (_, None) => unchanged(missing),
            (Self::Add(_), Some(_)) => unchanged(KeyOutcome::NotStored),
            (Self::Replace(number), Some(_)) => done(stored(number)),
            (Self::Cas { to, token }, Some(item)) if item.token == Some(token) => done(stored(to)),
            (Self::Cas { .. }, Some(_)) => unchanged(KeyOutcome::Exists),
            (Self::Append(number), Some(item)) => {
                done(ModelItem { value: format!("{}{}", item.value, affix(number)), token: None, ..item.clone() })
            }
            (Self::Prepend(number), Some(item)) => {
                done(ModelItem { value: format!("{}{}", affix(number), item.value), token: None, ..item.clone() })
            }
            (Self::Increment(by), Some(item)) => count(item, |number| number.wrapping_add(by)),
            (Self::Decrement(by), Some(item)) => count(item, |number| number.saturating_sub(by)),
            (Self::Touch, Some(item)) => done(ModelItem { expires: true, ..item.clone() }),
            (Self::ReadAndTouch, Some(item)) => done(ModelItem { expires: true, ..item.clone() }),
            (Self::Read, Some(item)) => done(item.clone()),
            (Self::Delete, Some(_)) => (None, KeyOutcome::Done(None)),
        }
    }
}

/// Applies `incr` or `decr`. The number ends at the first space, and the value is padded with spaces so that it never
/// shrinks.
fn count(item: &ModelItem, step: impl Fn(u64) -> u64) -> (Option<ModelItem>, KeyOutcome) {
    let digits = item.value.split(' ').next().unwrap_or_default();
    let Ok(number) = digits.parse().map(step) else {
        return (Some(item.clone()), KeyOutcome::NotNumeric);
    };
    let value = format!("{:<width$}", number, width = item.value.len());
    (Some(ModelItem { value, token: None, ..item.clone() }), KeyOutcome::Counted(number, None))
}

impl Linearizable for KeyOp {
    type State = Option<ModelItem>;

    fn span_us(&self) -> Range<u64> {
        self.start_us..self.end_us
    }

    fn is_in_doubt(&self) -> bool {
        self.outcome == KeyOutcome::InDoubt
    }

    fn changed_nothing(&self) -> bool {
        match self.outcome {
            KeyOutcome::Saw(_) => self.action == KeyAction::Read,
            KeyOutcome::Missing | KeyOutcome::NotStored | KeyOutcome::Exists | KeyOutcome::NotNumeric => true,
            _ => false,
        }
    }

    fn effect(&self, item: &Self::State) -> Option<Self::State> {
        let (after, expected_outcome) = self.action.apply(item.as_ref());
        let explained = match (&self.outcome, &expected_outcome) {
            (KeyOutcome::InDoubt, _) => return Some(after),
            (KeyOutcome::Done(_), KeyOutcome::Done(_)) => {
                !matches!(self.action, KeyAction::Read | KeyAction::ReadAndTouch)
            }
            (KeyOutcome::Counted(number, _), KeyOutcome::Counted(expected, _)) => number == expected,
            (KeyOutcome::Saw(saw), KeyOutcome::Done(_)) => item.as_ref().is_some_and(|item| item.is_shown_by(saw)),
            (outcome, other) => outcome == other,
        };
        let token = self.outcome.token();
        explained.then(|| after.map(|item| ModelItem { token: token.or(item.token), ..item }))
    }
}

impl From<ObservedItem> for ModelItem {
    fn from(item: ObservedItem) -> Self {
        Self { value: item.value, flags: item.flags, token: Some(item.token), expires: item.expires == Some(true) }
    }
}

impl ModelItem {
    fn is_shown_by(&self, saw: &ObservedItem) -> bool {
        (&self.value, self.flags) == (&saw.value, saw.flags)
            && saw.expires.is_none_or(|expires| expires == self.expires)
            && self.token.is_none_or(|token| token == saw.token)
    }
}

impl OnEvictableKey for KeyOp {
    fn is_read_miss(&self) -> bool {
        self.action == KeyAction::Read && self.outcome == KeyOutcome::Missing
    }
}

/// Checks that each key's history is linearizable and that no cas token identifies two values.
///
/// Also returns on how many keys the search gave up.
pub fn check_keys(history: &[KeyOp], keys: usize, memory: Memory) -> (Vec<Violation>, usize) {
    let histories = by_key(history, keys);
    let (mut violations, undecided) = check_orders("key", &histories, memory);
    for (key, operations) in histories.iter().enumerate() {
        violations.extend(check_tokens(key, operations));
    }
    (violations, undecided)
}

/// Checks that no cas token identifies two values. This works even if the search for an order gives up.
fn check_tokens(key: usize, operations: &[KeyOp]) -> Vec<Violation> {
    let mut values = BTreeMap::new();
    let mut violations = Vec::new();
    for operation in operations {
        let KeyOutcome::Saw(saw) = &operation.outcome else { continue };
        let shown = (saw.value.clone(), saw.flags);
        let before = values.entry(saw.token).or_insert_with(|| shown.clone());
        if *before != shown {
            let token = saw.token;
            violations
                .push(Violation(format!("key {key}: cas token {token} stood for {before:?}, then for {shown:?}")));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    type Line = (KeyAction, u64, u64, KeyOutcome);

    fn history_of(lines: &[Line]) -> Vec<KeyOp> {
        lines
            .iter()
            .cloned()
            .map(|(action, start_us, end_us, outcome)| KeyOp { key: 0, action, node: 0, start_us, end_us, outcome })
            .collect()
    }

    fn check(lines: &[Line], legal: bool) {
        let history = history_of(lines);
        assert_eq!(check_keys(&history, 1, Memory::Free).0.is_empty(), legal, "{history:#?}");
    }

    fn done(action: KeyAction, at: u64) -> Line {
        (action, at, at + 5, KeyOutcome::Done(None))
    }

    fn not(action: KeyAction, at: u64, outcome: KeyOutcome) -> Line {
        (action, at, at + 5, outcome)
    }

    fn doubtful(action: KeyAction, at: u64) -> Line {
        (action, at, u64::MAX, KeyOutcome::InDoubt)
    }

    fn saw(value: &str, number: u64, token: u64, at: u64) -> Line {
        let (flags, expires) = (flags_of(number), Some(expires(number)));
        not(KeyAction::Read, at, KeyOutcome::Saw(ObservedItem { value: value.to_owned(), flags, token, expires }))
    }

    #[test]
    fn of_two_swaps_of_one_token_one_wins() {
        let (first, second) = (KeyAction::Cas { to: 2, token: 9 }, KeyAction::Cas { to: 4, token: 9 });
        let begin = || vec![done(KeyAction::Add(1), 0), saw("1", 1, 9, 10)];
        let with = |one: KeyOutcome, other: KeyOutcome| {
            [begin(), vec![(first, 20, 30, one), (second, 20, 30, other)]].concat()
        };
        check(&with(KeyOutcome::Done(None), KeyOutcome::Exists), true);
        check(&with(KeyOutcome::Done(None), KeyOutcome::Done(None)), false);
        check(&with(KeyOutcome::Exists, KeyOutcome::Exists), false);
    }

    #[test]
    fn what_is_in_doubt_explains_what_comes_after_and_may_never_have_been() {
        let doubt = doubtful(KeyAction::Add(1), 0);
        check(&[doubt.clone(), not(KeyAction::Add(2), 10, KeyOutcome::NotStored)], true);
        check(&[doubt, done(KeyAction::Add(2), 10)], true);
        check(&[not(KeyAction::Add(2), 10, KeyOutcome::NotStored)], false);
    }

    #[test]
    fn an_add_does_not_come_true_beside_what_is_there_and_a_delete_is_seen() {
        let begin = || vec![done(KeyAction::Add(1), 0), done(KeyAction::Delete, 10)];
        check(&[begin(), vec![saw("1", 1, 9, 30)]].concat(), false);
        check(&[begin(), vec![not(KeyAction::Read, 30, KeyOutcome::Missing), saw("1", 1, 9, 40)]].concat(), false);
        check(&[begin(), vec![not(KeyAction::Delete, 30, KeyOutcome::Missing)]].concat(), true);
        check(&[done(KeyAction::Add(1), 0), done(KeyAction::Add(2), 10)], false);
        check(&[done(KeyAction::Add(1), 0), not(KeyAction::Replace(2), 10, KeyOutcome::NotStored)], false);
    }

    #[test]
    fn counts_and_pieces_are_neither_lost_nor_doubled() {
        let counted =
            |by: u64, number: u64, at: u64| not(KeyAction::Increment(by), at, KeyOutcome::Counted(number, None));
        let begin = || vec![done(KeyAction::Set(10), 0)];
        check(&[begin(), vec![counted(1, 11, 10), counted(1, 12, 20)]].concat(), true);
        check(&[begin(), vec![counted(1, 11, 10), counted(1, 11, 20)]].concat(), false);
        check(&[begin(), vec![doubtful(KeyAction::Increment(1), 10), counted(1, 12, 20)]].concat(), true);
        check(&[begin(), vec![doubtful(KeyAction::Increment(1), 10), counted(1, 13, 20)]].concat(), false);
        let fewer = not(KeyAction::Decrement(1), 10, KeyOutcome::Counted(9, None));
        check(&[begin(), vec![fewer.clone(), saw("9 ", 10, 5, 20)]].concat(), true);
        check(&[begin(), vec![fewer, saw("9", 10, 5, 20)]].concat(), false);
        let joined = || [begin(), vec![done(KeyAction::Append(4), 10), done(KeyAction::Prepend(5), 20)]].concat();
        check(&[joined(), vec![saw("<5>10<4>", 10, 5, 30)]].concat(), true);
        check(&[joined(), vec![saw("<5>10<4><4>", 10, 5, 30)]].concat(), false);
        check(&[joined(), vec![saw("10<4>", 10, 5, 30)]].concat(), false);
        check(&[joined(), vec![not(KeyAction::Increment(1), 30, KeyOutcome::NotNumeric)]].concat(), true);
    }

    #[test]
    fn a_value_comes_with_its_own_flags_expiry_and_token() {
        let two = || vec![done(KeyAction::Set(1), 0), saw("1", 1, 8, 5), done(KeyAction::Set(2), 10)];
        check(&[two(), vec![saw("2", 2, 9, 20)]].concat(), true);
        check(&[two(), vec![saw("2", 1, 9, 20)]].concat(), false);
        check(&[two(), vec![saw("2", 2, 8, 20)]].concat(), false);
        check(&[two(), vec![done(KeyAction::Touch, 20), saw("2", 2, 9, 30)]].concat(), false);
        let doubt: Vec<Line> = (0..40).map(|number| doubtful(KeyAction::Increment(number), 1)).collect();
        let torn = [doubt, two(), vec![saw("1", 1, 8, 20), saw("2", 2, 8, 21)]].concat();
        assert_eq!(check_tokens(0, &history_of(&torn)).len(), 1, "this needs no search for an order");
    }

    #[test]
    fn a_set_does_not_undo_a_write_that_has_seen_it() {
        let counted = not(KeyAction::Increment(1), 10, KeyOutcome::Counted(11, None));
        for set in [(KeyAction::Set(10), 0, 50, KeyOutcome::Done(None)), doubtful(KeyAction::Set(10), 0)] {
            check(&[set.clone(), counted.clone(), saw("11", 10, 5, 60)], true);
            check(&[set, counted.clone(), saw("10", 10, 5, 60)], false);
        }
    }

    #[test]
    fn a_delete_removes_exactly_one_item() {
        check(&[done(KeyAction::Delete, 0)], false);

        for unlock in [(KeyAction::Delete, 10, 50, KeyOutcome::Done(None)), doubtful(KeyAction::Delete, 10)] {
            let mut lines = vec![done(KeyAction::Add(1), 0), unlock, done(KeyAction::Add(2), 20)];
            check(&lines, true);

            lines.push(done(KeyAction::Add(4), 60));
            check(&lines, false);
        }
    }

    #[test]
    fn a_read_that_touches_shows_the_old_ttl() {
        for expires in [false, true] {
            let item = ObservedItem { value: "1".to_owned(), flags: flags_of(1), token: 8, expires: Some(expires) };
            check(&[done(KeyAction::Set(1), 0), not(KeyAction::ReadAndTouch, 10, KeyOutcome::Saw(item))], !expires);
        }
    }
}
