//! Runs the linearizability search on each key of a history, and limits the share of keys on which it may give up.

use std::fmt::Debug;

use super::Operation;
use super::evictable::{Memory, OnEvictableKey, check_order_with};
use super::order::OrderVerdict;
use super::registers::Violation;

/// A run fails if the search gives up on more of its keys, because a violation could hide in any of them.
const UNDECIDED_PERCENT_MAX: usize = 2;

/// Checks that the search has decided enough of a run's keys.
pub fn check_decided(undecided: usize, keys: usize) -> Result<(), Violation> {
    if undecided * 100 <= keys * UNDECIDED_PERCENT_MAX {
        return Ok(());
    }
    Err(Violation(format!("{undecided} of {keys} keys are undecided, and at most {UNDECIDED_PERCENT_MAX} % may be")))
}

/// Splits a history into those of its keys.
pub(super) fn by_key<A: Clone, O: Clone>(history: &[Operation<A, O>], keys: usize) -> Vec<Vec<Operation<A, O>>> {
    let mut histories = vec![Vec::new(); keys];
    for operation in history {
        histories[operation.key].push(operation.clone());
    }
    histories
}

/// Returns a violation for each key without a valid order, and the number of undecided keys. Messages call a key `kind`.
pub(super) fn check_orders<T: OnEvictableKey + Debug>(
    kind: &str,
    histories: &[Vec<T>],
    memory: Memory,
) -> (Vec<Violation>, usize) {
    let mut violations = Vec::new();
    let mut undecided = 0;
    for (key, operations) in histories.iter().enumerate() {
        match check_order_with(memory, operations) {
            OrderVerdict::Valid => {}
            OrderVerdict::Unknown => undecided += 1,
            OrderVerdict::Invalid(stuck) => {
                let preceding = operations.iter().filter(|other| other.span_us().start <= stuck.span_us().end);
                let preceding: String = preceding.map(|other| format!("\n    {other:?}")).collect();
                let text = format!("{kind} {key}: no order of operations explains {stuck:?}; so far: {preceding}");
                violations.push(Violation(text));
            }
        }
    }
    (violations, undecided)
}
