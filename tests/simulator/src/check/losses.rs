//! Linearizability of a key whose partition may be re-founded.
//!
//! A loss excuses only the writes that no reachable replica has kept. So it is an operation like any other, which may
//! take the key back to a state that such a replica holds. The history must be linearizable before and after it.

use std::ops::Range;

use super::evictable::{Memory, OnEvictableKey};
use super::histories::check_orders;
use super::key_order::{KeyOp, ModelItem};
use super::order::Linearizable;
use super::registers::Violation;

/// What has happened to a key.
#[derive(Clone, Debug)]
pub enum KeyEvent {
    /// A client's command.
    Command(KeyOp),
    /// A set that was refused as too large, which removes the item.
    Refusal(Range<u64>),
    /// A re-founding that may start from `kept`.
    Loss {
        /// Ends with the first reply that must show the loss: see [`check_with_losses`].
        span_us: Range<u64>,
        /// The state on one of the reachable replicas.
        kept: Option<ModelItem>,
    },
}

impl Linearizable for KeyEvent {
    type State = Option<ModelItem>;

    fn span_us(&self) -> Range<u64> {
        match self {
            Self::Command(operation) => operation.span_us(),
            Self::Refusal(span_us) | Self::Loss { span_us, .. } => span_us.clone(),
        }
    }

    fn is_in_doubt(&self) -> bool {
        match self {
            Self::Command(operation) => operation.is_in_doubt(),
            Self::Refusal(span_us) => span_us.end == u64::MAX,
            Self::Loss { .. } => true,
        }
    }

    /// The search would put such an operation first, and so pass the time at which a loss can take effect.
    fn changed_nothing(&self) -> bool {
        false
    }

    fn effect(&self, state: &Self::State) -> Option<Self::State> {
        match self {
            Self::Command(operation) => operation.effect(state),
            Self::Refusal(_) => Some(None),
            Self::Loss { kept, .. } => Some(kept.clone()),
        }
    }
}

impl OnEvictableKey for KeyEvent {
    fn is_read_miss(&self) -> bool {
        matches!(self, Self::Command(operation) if operation.is_read_miss())
    }
}

/// Checks each key's history, and also returns on how many keys the search gave up. A loss takes effect before the first
/// command that begins after it is answered, or never.
pub fn check_with_losses(mut histories: Vec<Vec<KeyEvent>>, memory: Memory) -> (Vec<Violation>, usize) {
    for history in &mut histories {
        // In a full cache a miss shows nothing.
        let is_evidence = |event: &&KeyEvent| !event.is_in_doubt() && (memory == Memory::Free || !event.is_read_miss());
        let answered: Vec<Range<u64>> = history.iter().filter(is_evidence).map(KeyEvent::span_us).collect();

        for event in history {
            if let KeyEvent::Loss { span_us, .. } = event {
                let later = answered.iter().filter(|answered| answered.start >= span_us.end);
                span_us.end = later.map(|answered| answered.end).min().unwrap_or(u64::MAX);
            }
        }
    }
    check_orders("key", &histories, memory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::key_order::{KeyAction, KeyOutcome, ObservedItem, flags_of};

    enum Step {
        Set(u64),
        Read(Option<u64>),
        Loss(Option<u64>),
    }
    use Step::{Loss, Read, Set};

    fn is_explained(steps: &[Step]) -> bool {
        let item = |number: u64| ObservedItem {
            value: number.to_string(),
            flags: flags_of(number),
            token: number,
            expires: None,
        };
        let event = |(start_us, step): (u64, &Step)| {
            let end_us = start_us + 5;
            let command =
                |action, outcome| KeyEvent::Command(KeyOp { key: 0, action, node: 0, start_us, end_us, outcome });
            match *step {
                Set(number) => command(KeyAction::Set(number), KeyOutcome::Done(None)),
                Read(number) => command(KeyAction::Read, number.map(item).map_or(KeyOutcome::Missing, KeyOutcome::Saw)),
                Loss(kept) => KeyEvent::Loss { span_us: start_us..end_us, kept: kept.map(item).map(ModelItem::from) },
            }
        };

        let history = (0..).step_by(10).zip(steps).map(event).collect();
        check_with_losses(vec![history], Memory::Free) == (Vec::new(), 0)
    }

    #[test]
    fn a_loss_excuses_only_what_was_not_kept() {
        assert!(is_explained(&[Set(1), Set(2), Loss(Some(1)), Read(Some(1))]));
        assert!(!is_explained(&[Set(1), Set(2), Loss(Some(2)), Read(Some(1))]));
        assert!(!is_explained(&[Set(1), Set(2), Loss(Some(1)), Read(None)]));
    }

    #[test]
    fn the_history_after_a_loss_is_linearizable() {
        assert!(!is_explained(&[Set(1), Loss(None), Read(None), Read(Some(1))]));
        assert!(!is_explained(&[Set(1), Loss(None), Read(Some(1)), Read(None)]));
    }
}
