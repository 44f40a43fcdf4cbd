//! A linearizability checker for the operations of one key.
//!
//! The search builds an order from the front, as in Wing and Gong, "Testing and Verifying Concurrent Objects" (1993): an
//! operation may come next if it began before all remaining ones ended. Like Lowe, "Testing for Linearizability" (2017),
//! it skips prefixes that lead to a state that it has seen. An operation in doubt may take effect at any time after it
//! began, or never.
//!
//! One valid order is enough, so the search tries the most plausible prefixes first. It takes turns among the prefixes
//! of each length, because a depth-first search would spend all its steps behind one wrong choice. A history is invalid
//! only if no prefix is left.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

/// The search gives up after it has extended this many prefixes.
const STEPS_MAX: usize = 200_000;

/// What makes a prefix less plausible: an operation in doubt that took effect, and one that overtook an earlier reply.
const IN_DOUBT_COST: u32 = 4;
const OVERTAKING_COST: u32 = 1;

/// A recorded operation with its reply, and its effect on a sequential model of the key.
pub trait Linearizable: Clone {
    /// The state of the key in the model; absent by default.
    type State: Clone + Ord + Default;

    /// From the request to its reply. The end is `u64::MAX` if there was no reply, or the operation is in doubt.
    fn span_us(&self) -> Range<u64>;

    /// Whether it is unknown if the operation took effect.
    fn is_in_doubt(&self) -> bool;

    /// Whether the reply shows that the operation changed nothing.
    fn changed_nothing(&self) -> bool;

    /// Whether both stand for the same request in doubt, so that at most one of them takes effect.
    fn is_alternative_to(&self, _other: &Self) -> bool {
        false
    }

    /// Returns the state after the operation, or `None` if its reply is impossible in `state`.
    fn effect(&self, state: &Self::State) -> Option<Self::State>;
}

/// The result of the search for a valid order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OrderVerdict<T> {
    /// The history is linearizable.
    Valid,
    /// No order is consistent with the reply of this operation.
    Invalid(T),
    /// The search gave up, because there were too many possible orders.
    Unknown,
}

/// Checks whether the operations of one key are linearizable.
pub fn check_order<T: Linearizable>(history: &[T]) -> OrderVerdict<T> {
    OrderSearch::new(history).run()
}

/// A set of operations, by their indexes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OpSet(Box<[u64]>);

impl OpSet {
    fn with_capacity(operations: usize) -> Self {
        Self(vec![0; operations.div_ceil(64)].into())
    }

    fn contains(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 == 1
    }

    fn insert(&mut self, index: usize) {
        self.0[index / 64] |= 1 << (index % 64);
    }

    fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }
}

/// The beginning of an order.
#[derive(Clone)]
struct Prefix {
    /// The number of the model's state after it.
    state: usize,
    /// The answered operations in it.
    answered: OpSet,
    /// The operations in doubt that it has used up.
    in_doubt: Vec<usize>,
    /// The answered operation that ends first among those that it lacks.
    due: usize,
}

/// A prefix that is waiting to be explored: a known one, and one more operation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Extension {
    cost: u32,
    prefix: usize,
    operation: usize,
}

struct OrderSearch<T: Linearizable> {
    model: CachedModel<T>,
    /// The number of answered operations. They come first in the model, in the order of their ends.
    answered: usize,
    /// For each answered operation, those that may take effect when it is due.
    overlapping: Vec<Vec<usize>>,
    prefixes: Vec<Prefix>,
    /// The indexes of the prefixes, by their state and answered operations.
    seen: BTreeMap<(usize, OpSet), Vec<usize>>,
    /// The extensions by their number of answered operations, the cheapest first.
    waiting: Vec<BinaryHeap<Reverse<Extension>>>,
    /// The last operation that was due in any prefix.
    furthest: usize,
}

impl<T: Linearizable> OrderSearch<T> {
    fn new(history: &[T]) -> Self {
        let mut operations = history.to_vec();
        operations
            .sort_by_key(|operation| (operation.is_in_doubt(), operation.span_us().end, operation.span_us().start));
        let answered = operations.partition_point(|operation| !operation.is_in_doubt());

        let open_at = |time_us: u64| {
            let is_open = |span: Range<u64>| span.start <= time_us && time_us <= span.end;
            (0..operations.len()).filter(|index| is_open(operations[*index].span_us())).collect()
        };
        Self {
            overlapping: operations[..answered].iter().map(|due| open_at(due.span_us().end)).collect(),
            model: CachedModel::new(operations),
            answered,
            prefixes: Vec::new(),
            seen: BTreeMap::new(),
            waiting: (0..=answered).map(|_| BinaryHeap::new()).collect(),
            furthest: 0,
        }
    }

    fn run(mut self) -> OrderVerdict<T> {
        let empty = Prefix { state: 0, answered: OpSet::with_capacity(self.answered), in_doubt: Vec::new(), due: 0 };
        self.explore(empty, 0);

        while self.furthest < self.answered {
            if self.waiting.iter().all(BinaryHeap::is_empty) {
                return OrderVerdict::Invalid(self.model.operations.swap_remove(self.furthest));
            }
            if self.prefixes.len() > STEPS_MAX {
                return OrderVerdict::Unknown;
            }

            for length in 0..self.waiting.len() {
                if let Some(Reverse(extension)) = self.waiting[length].pop() {
                    let prefix = self.extended(&extension);
                    self.explore(prefix, extension.cost);
                }
            }
        }
        OrderVerdict::Valid
    }

    fn extended(&mut self, extension: &Extension) -> Prefix {
        let mut prefix = self.prefixes[extension.prefix].clone();
        prefix.state = self.model.effect(prefix.state, extension.operation).expect("only possible extensions wait");
        if extension.operation < self.answered {
            prefix.answered.insert(extension.operation);
        } else {
            prefix.in_doubt.push(extension.operation);
        }
        prefix
    }

    /// Queues all extensions of a prefix, unless it is complete or an earlier prefix is as good.
    fn explore(&mut self, mut prefix: Prefix, cost: u32) {
        self.append_no_ops(&mut prefix);
        self.furthest = self.furthest.max(prefix.due);
        let Some(overlapping) = self.overlapping.get(prefix.due) else { return };

        // Of two otherwise equal prefixes, the one that has used up fewer operations in doubt can continue in every way
        // that the other can.
        let similar = self.seen.entry((prefix.state, prefix.answered.clone())).or_default();
        let is_as_good = |other: &Prefix| other.in_doubt.iter().all(|index| prefix.in_doubt.contains(index));
        if similar.iter().any(|other| is_as_good(&self.prefixes[*other])) {
            return;
        }
        similar.push(self.prefixes.len());

        let length = prefix.answered.len();
        for &operation in overlapping {
            let Some(after) = self.model.effect(prefix.state, operation) else { continue };
            let extension = |extra| Reverse(Extension { cost: cost + extra, prefix: self.prefixes.len(), operation });

            if operation >= self.answered {
                if after != prefix.state && !self.is_used_up(&prefix, operation) {
                    self.waiting[length].push(extension(IN_DOUBT_COST));
                }
            } else if !prefix.answered.contains(operation) {
                self.waiting[length + 1].push(extension(if operation == prefix.due { 0 } else { OVERTAKING_COST }));
            }
        }
        self.prefixes.push(prefix);
    }

    fn is_used_up(&self, prefix: &Prefix, in_doubt: usize) -> bool {
        let operations = &self.model.operations;
        prefix
            .in_doubt
            .iter()
            .any(|used| *used == in_doubt || operations[*used].is_alternative_to(&operations[in_doubt]))
    }

    /// Appends every operation that may come next and changes nothing, so that the search need not try other positions
    /// for it. Updates which operation is due.
    fn append_no_ops(&mut self, prefix: &mut Prefix) {
        while let Some(overlapping) = self.overlapping.get(prefix.due) {
            for &index in overlapping.iter().take_while(|index| **index < self.answered) {
                if self.model.is_no_op(prefix.state, index) {
                    prefix.answered.insert(index);
                }
            }

            if !prefix.answered.contains(prefix.due) {
                return;
            }
            prefix.due += 1;
        }
    }
}

/// The sequential model with numbered states. It computes the effect of each operation on each state once.
struct CachedModel<T: Linearizable> {
    operations: Vec<T>,
    /// The first is the initial state.
    states: Vec<T::State>,
    numbers: BTreeMap<T::State, usize>,
    /// By state and operation. A row stays empty until it is needed.
    effects: Vec<Vec<Transition>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    NotComputed,
    Impossible,
    To(u32),
}

impl<T: Linearizable> CachedModel<T> {
    fn new(operations: Vec<T>) -> Self {
        let mut model = Self { operations, states: Vec::new(), numbers: BTreeMap::new(), effects: Vec::new() };
        model.number_of(T::State::default());
        model
    }

    /// Returns the state after an operation, or `None` if its reply is impossible in `state`.
    fn effect(&mut self, state: usize, index: usize) -> Option<usize> {
        if self.effects[state].is_empty() {
            self.effects[state] = vec![Transition::NotComputed; self.operations.len()];
        }
        if self.effects[state][index] == Transition::NotComputed {
            let after = self.operations[index].effect(&self.states[state]);
            self.effects[state][index] =
                after.map_or(Transition::Impossible, |after| Transition::To(self.number_of(after) as u32));
        }

        match self.effects[state][index] {
            Transition::To(after) => Some(after as usize),
            Transition::NotComputed | Transition::Impossible => None,
        }
    }

    fn is_no_op(&mut self, state: usize, index: usize) -> bool {
        self.operations[index].changed_nothing() && self.effect(state, index) == Some(state)
    }

    fn number_of(&mut self, state: T::State) -> usize {
        *self.numbers.entry(state).or_insert_with_key(|state| {
            self.states.push(state.clone());
            self.effects.push(Vec::new());
            self.states.len() - 1
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// A compare-and-swap of a small number. It is a read if both numbers are equal.
    #[derive(Clone, PartialEq, Debug)]
    struct Swap {
        from: u8,
        to: u8,
        span_us: Range<u64>,
    }

    impl Linearizable for Swap {
        type State = u8;

        fn span_us(&self) -> Range<u64> {
            self.span_us.clone()
        }

        fn is_in_doubt(&self) -> bool {
            self.span_us.end == u64::MAX
        }

        fn changed_nothing(&self) -> bool {
            self.from == self.to
        }

        fn effect(&self, state: &u8) -> Option<u8> {
            (*state == self.from).then_some(self.to)
        }
    }

    fn has_order(state: u8, left: &[Swap]) -> bool {
        let can_begin_with = |index: usize| {
            let mut rest = left.to_vec();
            let first = rest.remove(index);
            let is_in_time = rest.iter().all(|other| first.span_us.start <= other.span_us.end);
            is_in_time && first.from == state && has_order(first.to, &rest)
        };
        left.iter().all(Swap::is_in_doubt) || (0..left.len()).any(can_begin_with)
    }

    #[test]
    fn the_verdict_is_that_of_trying_every_order() {
        let mut random = StdRng::seed_from_u64(1);
        let mut random_swap = |_| {
            let start = random.random_range(0..10);
            let end = if random.random_bool(0.4) { u64::MAX } else { start + random.random_range(0..8) };
            Swap { from: random.random_range(0..3), to: random.random_range(0..3), span_us: start..end }
        };

        let mut valid = 0;
        for _ in 0..5_000 {
            let history: Vec<Swap> = (0..9).map(&mut random_swap).collect();
            let verdict = check_order(&history);

            assert_ne!(verdict, OrderVerdict::Unknown);
            assert_eq!(verdict == OrderVerdict::Valid, has_order(0, &history), "{history:?}");
            valid += usize::from(verdict == OrderVerdict::Valid);
        }
        assert!((500..4_500).contains(&valid), "{valid} histories are valid");
    }
}
