//! Linearizability of a key that may be evicted at any time.
//!
//! Any operation may find the key absent. From then on it is absent for all clients, so a value that reappears after a
//! write was answered "not found" is a violation. A read that misses proves nothing.

use std::ops::Range;

use super::order::{Linearizable, OrderVerdict, check_order};

/// Whether the nodes had enough memory for every key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Memory {
    /// Nothing is evicted, so nothing may be missing.
    Free,
    /// Any key may be evicted.
    Full,
}

#[derive(Clone)]
struct Evictable<T> {
    operation: T,
    /// The position of the operation in the history.
    index: usize,
    /// Whether the key is evicted right before the operation, even if the operation would fit without that.
    evicts: bool,
    may_be_evicted: bool,
}

impl<T: Linearizable> Linearizable for Evictable<T> {
    type State = T::State;

    fn span_us(&self) -> Range<u64> {
        self.operation.span_us()
    }

    fn is_in_doubt(&self) -> bool {
        self.operation.is_in_doubt()
    }

    fn changed_nothing(&self) -> bool {
        self.operation.changed_nothing()
    }

    fn is_alternative_to(&self, other: &Self) -> bool {
        self.index == other.index
    }

    fn effect(&self, state: &Self::State) -> Option<Self::State> {
        // An operation in doubt need not take effect at all, so only a change is of interest.
        let fits = |after: &Self::State| !self.evicts && (!self.is_in_doubt() || after != state);
        let after_eviction = || self.may_be_evicted.then(|| self.operation.effect(&Self::State::default()))?;
        self.operation.effect(state).filter(fits).or_else(after_eviction)
    }
}

/// What the checker must know of an operation on an evictable key.
pub trait OnEvictableKey: Linearizable {
    /// Whether the operation is a read that found nothing.
    fn is_read_miss(&self) -> bool;

    /// Whether the key may have been evicted by the time of the operation.
    fn may_find_evicted(&self) -> bool {
        true
    }

    /// Whether the operation changes an existing item, and creates one if there is none.
    fn changes_or_creates(&self) -> bool {
        false
    }
}

/// Like [`check_order`], but with `Memory::Full` the key may be evicted before any operation.
pub fn check_order_with<T: OnEvictableKey>(memory: Memory, operations: &[T]) -> OrderVerdict<T> {
    if memory == Memory::Free {
        return check_order(operations);
    }
    let mut evictable = Vec::new();
    let is_evidence = |operation: &&T| !(operation.is_read_miss() && operation.may_find_evicted());
    for (index, operation) in operations.iter().filter(is_evidence).enumerate() {
        let may_be_evicted = operation.may_find_evicted();
        evictable.push(Evictable { operation: operation.clone(), index, evicts: false, may_be_evicted });
        // Without a reply, it is unknown whether the operation changed the item or created it.
        if operation.is_in_doubt() && operation.changes_or_creates() {
            evictable.push(Evictable { operation: operation.clone(), index, evicts: true, may_be_evicted });
        }
    }
    match check_order(&evictable) {
        OrderVerdict::Valid => OrderVerdict::Valid,
        OrderVerdict::Unknown => OrderVerdict::Unknown,
        OrderVerdict::Invalid(stuck) => OrderVerdict::Invalid(stuck.operation),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome, ObservedItem, check_keys, flags_of};

    fn is_explained(memory: Memory, steps: &[(KeyAction, KeyOutcome)]) -> bool {
        let operation = |(start_us, (action, outcome)): (u64, &(KeyAction, KeyOutcome))| KeyOp {
            key: 0,
            action: *action,
            node: 0,
            start_us,
            end_us: start_us + 5,
            outcome: outcome.clone(),
        };
        check_keys(&(0..).step_by(10).zip(steps).map(operation).collect::<Vec<_>>(), 1, memory) == (Vec::new(), 0)
    }

    #[test]
    fn a_value_may_be_missed_but_never_returns_after_a_newer_write_or_a_write_that_did_not_find_it() {
        let set = |number| (KeyAction::Set(number), KeyOutcome::Done(None));
        let saw = ObservedItem { value: "1".to_owned(), flags: flags_of(1), token: 1, expires: Some(false) };
        let (hit, miss) = ((KeyAction::Read, KeyOutcome::Saw(saw)), (KeyAction::Read, KeyOutcome::Missing));
        let missed_once = [set(1), miss.clone(), hit.clone()];
        assert!(is_explained(Memory::Full, &missed_once) && !is_explained(Memory::Free, &missed_once));
        assert!(is_explained(Memory::Full, &[set(1), (KeyAction::Touch, KeyOutcome::Missing), miss]));
        assert!(!is_explained(Memory::Full, &[set(1), (KeyAction::Touch, KeyOutcome::Missing), hit.clone()]));
        assert!(!is_explained(Memory::Full, &[set(1), set(2), hit]));
    }
}
