//! A sequential model of one key with leases. Client histories must be linearizable against it.
//!
//! The key is absent, or holds a value with its cas token, whether it is stale, whether a reader has won the right to
//! recache it, and whether it has a TTL. Exactly one reader wins if the item is stale, expires too soon for the reader,
//! or is created by the read. All others lose until the item is stored or invalidated again. So:
//!
//! - between two stores, creations or invalidations at most one client gets `W`, and none without cause;
//! - a `Z` follows a `W` that was returned, or whose read is in doubt;
//! - `X` is on every value served between an invalidation and a store, and on no other;
//! - after a store is acknowledged nobody sees `W`, `Z` or `X` before the next invalidation.
//!
//! An operation in doubt may take effect at any time after it began, once or never. Any other takes effect exactly
//! once, as in one memcached.

use std::ops::Range;

use super::evictable::{Memory, OnEvictableKey};
use super::histories::{by_key, check_orders};
use super::order::Linearizable;
use super::registers::Violation;

/// The command that reads a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseRead {
    /// `mg`.
    Plain,
    /// `mg` with `N`: creates the item if it is absent.
    Creates,
    /// `mg` with `R`, with a threshold above every TTL that these clients set.
    Recaches,
    /// `gets`: sees no marks.
    Classic,
    /// `gats`: sees no marks, and gives the item a TTL.
    Touches,
}

/// A request on a key with leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseAction {
    /// A read with this command.
    Read(LeaseRead),
    /// `ms`, or `set`.
    Store {
        /// The value's number.
        number: u64,
        /// Whether by `set`.
        classic: bool,
        /// Whether the item has a TTL.
        expires: bool,
    },
    /// `ms` with `C`, and with `I` if an older token is accepted.
    StoreIf {
        /// The value's number.
        number: u64,
        /// The cas token the item must have.
        token: u64,
        /// Whether the item may have a newer token.
        older: bool,
        /// Whether the item has a TTL.
        expires: bool,
    },
    /// `ms` with `ME`.
    Add {
        /// The value's number.
        number: u64,
    },
    /// `md` with `I`, and with `T` to set a TTL.
    Invalidate {
        /// Whether it sets a TTL.
        expires: bool,
    },
    /// `md`.
    Remove,
}

/// The item and the lease flags that a read returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ObservedLease {
    /// The value's number.
    pub number: u64,
    /// The cas token.
    pub token: u64,
    /// `W`: this reader must recache the item.
    pub won: bool,
    /// `X`: the item is stale.
    pub stale: bool,
    /// `Z`: another reader has already won.
    pub lost: bool,
}

/// The result of a request on a key with leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseOutcome {
    /// The request may or may not have been applied: there was no reply, or an error.
    InDoubt,
    /// A read returned this item.
    Saw(ObservedLease),
    /// Applied; with the new cas token, if the reply has one.
    Done(Option<u64>),
    /// Not applied, because the key holds another item.
    Conflict,
    /// The key is absent.
    Missing,
    /// A reply that is not valid for the command, or a torn value.
    Unexpected,
}

impl LeaseOutcome {
    /// Returns the cas token in the reply.
    pub fn token(self) -> Option<u64> {
        match self {
            Self::Saw(saw) => Some(saw.token),
            Self::Done(token) => token,
            _ => None,
        }
    }
}

/// A recorded operation on a key with leases.
pub type LeaseOp = super::Operation<LeaseAction, LeaseOutcome>;

/// The item that the model holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ModelLease {
    number: u64,
    /// `None` until a reply has revealed it.
    token: Option<u64>,
    stale: bool,
    won: bool,
    expires: bool,
}

impl ModelLease {
    fn new(number: u64, token: Option<u64>, expires: bool) -> Self {
        Self { number, token, stale: false, won: false, expires }
    }
}

impl Linearizable for LeaseOp {
    type State = Option<ModelLease>;

    fn span_us(&self) -> Range<u64> {
        self.start_us..self.end_us
    }

    fn is_in_doubt(&self) -> bool {
        self.outcome == LeaseOutcome::InDoubt
    }

    fn changed_nothing(&self) -> bool {
        match self.outcome {
            LeaseOutcome::Saw(saw) => !saw.won && self.action != LeaseAction::Read(LeaseRead::Touches),
            outcome => matches!(outcome, LeaseOutcome::Conflict | LeaseOutcome::Missing),
        }
    }

    fn effect(&self, item: &Self::State) -> Option<Self::State> {
        let store = |after: ModelLease| match self.outcome {
            LeaseOutcome::Done(token) => Some(Some(ModelLease { token, ..after })),
            LeaseOutcome::InDoubt => Some(Some(after)),
            _ => None,
        };
        let refused = |outcome: LeaseOutcome| (self.outcome == outcome).then(|| item.clone());
        match (self.action, item) {
            (LeaseAction::Read(reader), _) => self.read(reader, item),
            (LeaseAction::Store { number, expires, .. }, _) => store(ModelLease::new(number, None, expires)),
            (LeaseAction::StoreIf { .. }, None) => refused(LeaseOutcome::Missing),
            (LeaseAction::StoreIf { number, token, older, expires }, Some(item)) => {
                if item.token == Some(token) {
                    store(ModelLease::new(number, None, expires))
                } else if older && item.token.is_none_or(|newer| token < newer) {
                    // Tokens increase, so one that no reply has revealed is newer than any that a client knows.
                    store(ModelLease { stale: true, won: item.won, ..ModelLease::new(number, None, item.expires) })
                } else {
                    refused(LeaseOutcome::Conflict)
                }
            }
            (LeaseAction::Add { number }, None) => store(ModelLease::new(number, None, false)),
            (LeaseAction::Add { .. }, Some(_)) => refused(LeaseOutcome::Conflict),
            (LeaseAction::Invalidate { .. } | LeaseAction::Remove, None) => refused(LeaseOutcome::Missing),
            (LeaseAction::Invalidate { expires }, Some(item)) => {
                let expires = expires || item.expires;
                store(ModelLease { stale: true, won: false, expires, token: None, ..item.clone() })
            }
            (LeaseAction::Remove, Some(_)) => {
                matches!(self.outcome, LeaseOutcome::Done(_) | LeaseOutcome::InDoubt).then_some(None)
            }
        }
    }
}

impl LeaseOp {
    fn read(&self, reader: LeaseRead, item: &Option<ModelLease>) -> Option<Option<ModelLease>> {
        let (before, creates) = match (item, reader) {
            (Some(item), _) => (item.clone(), false),
            (None, LeaseRead::Creates) => (ModelLease::new(0, None, true), true),
            (None, _) => return matches!(self.outcome, LeaseOutcome::Missing | LeaseOutcome::InDoubt).then_some(None),
        };
        let cause = creates || before.stale || (reader == LeaseRead::Recaches && before.expires);
        let ignores_marks = matches!(reader, LeaseRead::Classic | LeaseRead::Touches);
        let wins = cause && !before.won && !ignores_marks;
        let expires = before.expires || reader == LeaseRead::Touches;
        let after = ModelLease { won: before.won || wins, expires, ..before.clone() };
        match self.outcome {
            LeaseOutcome::InDoubt => Some(Some(after)),
            LeaseOutcome::Saw(saw) => {
                let marks = if ignores_marks { (false, false, false) } else { (wins, before.stale, before.won) };
                let explained = (saw.number, (saw.won, saw.stale, saw.lost)) == (before.number, marks)
                    && before.token.is_none_or(|token| token == saw.token);
                explained.then_some(Some(ModelLease { token: Some(saw.token), ..after }))
            }
            _ => None,
        }
    }
}

impl OnEvictableKey for LeaseOp {
    fn is_read_miss(&self) -> bool {
        matches!(self.action, LeaseAction::Read(reader) if reader != LeaseRead::Touches)
            && self.outcome == LeaseOutcome::Missing
    }

    fn changes_or_creates(&self) -> bool {
        self.action == LeaseAction::Read(LeaseRead::Creates)
    }
}

/// Checks that each key's history is linearizable.
///
/// Also returns on how many keys the search gave up.
pub fn check_leases(history: &[LeaseOp], keys: usize, memory: Memory) -> (Vec<Violation>, usize) {
    check_orders("lease", &by_key(history, keys), memory)
}

#[cfg(test)]
mod tests;
