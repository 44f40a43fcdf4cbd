//! A linearizability checker for the operations of one key.
//!
//! The search is the just-in-time linearization of Lowe, "Testing for Linearizability" (2017). It visits the starts and
//! ends of operations in time order and tracks the set of states that the key may be in. When an operation ends, it
//! keeps the states that some order of the open operations reaches with this one applied. If none is left, the history
//! is not linearizable. An operation in doubt may take effect at any time after it began, or never.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The search gives up if it must track more states than this at a time.
const STATES_MAX: usize = 3_000;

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

    /// Returns a copy in doubt if nodes may have retried the operation, so that it may have taken effect more than
    /// once.
    fn retry(&self) -> Option<Self>;

    /// The largest number of such retries.
    fn retries_max(&self) -> usize {
        1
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
    /// The search gave up, because there were too many states or open operations.
    Unknown,
}

/// The search gives up if more operations than this are open at a time, including those that never end.
const BITS: usize = 256;

/// A set of open operations. Each has a bit while it is open.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct OpSet([u64; BITS / 64]);

impl OpSet {
    fn contains(&self, bit: usize) -> bool {
        self.0[bit / 64] >> (bit % 64) & 1 == 1
    }

    fn with(mut self, bit: usize) -> Self {
        self.0[bit / 64] |= 1 << (bit % 64);
        self
    }

    fn without(mut self, bit: usize) -> Self {
        self.0[bit / 64] &= !(1 << (bit % 64));
        self
    }

    fn zip(self, other: Self, with: impl Fn(u64, u64) -> u64) -> Self {
        Self(std::array::from_fn(|word| with(self.0[word], other.0[word])))
    }

    fn is_subset(self, other: Self) -> bool {
        self.zip(other, |mine, others| mine & !others) == Self::default()
    }
}

/// The index of a model state, and the open operations that have taken effect.
type SearchState = (u32, OpSet);

/// Checks whether the operations of one key are linearizable.
///
/// One retry per operation accounts for nearly all histories. More are tried only if that fails, because each lengthens
/// the search.
pub fn check_order<T: Linearizable>(history: &[T]) -> OrderVerdict<T> {
    match search_order(history, 1) {
        OrderVerdict::Invalid(_) => search_order(history, usize::MAX),
        verdict => verdict,
    }
}

fn search_order<T: Linearizable>(history: &[T], retries_max: usize) -> OrderVerdict<T> {
    const BEGINS: u8 = 0;
    const ENDS: u8 = 1;
    const RETRY_ENDS: u8 = 2;
    // A retry ends with the operation that it belongs to.
    let (retries, retry_ends_us): (Vec<T>, Vec<u64>) = history
        .iter()
        .filter_map(|one| Some(((one.retry()?, one.span_us().end), one.retries_max().min(retries_max))))
        .flat_map(|(retry, count)| std::iter::repeat_n(retry, count))
        .unzip();
    let operations: Vec<&T> = history.iter().chain(&retries).collect();
    let mut events = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        events.push((operation.span_us().start, BEGINS, index));
        let (end_us, event) = match index.checked_sub(history.len()) {
            None => (operation.span_us().end, ENDS),
            Some(retry) => (retry_ends_us[retry], RETRY_ENDS),
        };
        if end_us != u64::MAX {
            events.push((end_us, event, index));
        }
    }
    events.sort_unstable();
    let mut search = OrderSearch::new(operations);
    let mut states: BTreeSet<SearchState> = [(0, OpSet::default())].into();
    for (_, event, index) in events {
        if event == BEGINS {
            if !search.begin(index) {
                return OrderVerdict::Unknown;
            }
            continue;
        }
        let bit = search.end(index);
        if event == ENDS {
            let Some(linearized) = search.linearize(states, (index, bit)) else { return OrderVerdict::Unknown };
            states = linearized;
            if states.is_empty() {
                return OrderVerdict::Invalid(search.operations[index].clone());
            }
        } else {
            states = states.into_iter().map(|(state, done)| (state, done.without(bit))).collect();
        }
    }
    OrderVerdict::Valid
}

/// The operations of a history, and the model states reached so far with their cached transitions.
struct OrderSearch<'a, T: Linearizable> {
    operations: Vec<&'a T>,
    /// The bit of each open operation, by its index.
    open: BTreeMap<usize, usize>,
    /// The open operations that are in doubt.
    in_doubt: OpSet,
    free: BTreeSet<usize>,
    states: Vec<T::State>,
    numbers: BTreeMap<T::State, u32>,
    effects: Vec<Vec<Transition>>,
}

/// The cached effect of an operation on a state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    /// The effect has not been needed yet.
    NotComputed,
    /// The operation cannot take effect in that state.
    None,
    /// The operation leads to the state with this index.
    To(u32),
}

impl<'a, T: Linearizable> OrderSearch<'a, T> {
    fn new(operations: Vec<&'a T>) -> Self {
        let mut search = Self {
            operations,
            open: BTreeMap::new(),
            in_doubt: OpSet::default(),
            free: (0..BITS).collect(),
            states: Vec::new(),
            numbers: BTreeMap::new(),
            effects: Vec::new(),
        };
        search.intern(T::State::default());
        search
    }

    /// Opens an operation. Returns false if no bit is free.
    fn begin(&mut self, index: usize) -> bool {
        let Some(bit) = self.free.pop_first() else { return false };
        self.open.insert(index, bit);
        self.in_doubt = match self.operations[index].is_in_doubt() {
            true => self.in_doubt.with(bit),
            false => self.in_doubt.without(bit),
        };
        true
    }

    /// Closes an operation and returns its bit, which stays in use until [`Self::linearize`] has processed the end.
    fn end(&mut self, index: usize) -> usize {
        let bit = self.open.remove(&index).expect("an operation begins before it ends");
        self.free.insert(bit);
        bit
    }

    fn intern(&mut self, state: T::State) -> u32 {
        if let Some(number) = self.numbers.get(&state) {
            return *number;
        }
        let number = self.states.len() as u32;
        self.states.push(state.clone());
        self.numbers.insert(state, number);
        self.effects.push(vec![Transition::NotComputed; self.operations.len()]);
        number
    }

    fn effect(&mut self, state: u32, index: usize) -> Option<u32> {
        if self.effects[state as usize][index] == Transition::NotComputed {
            let after = self.operations[index].effect(&self.states[state as usize]);
            let effect = after.map_or(Transition::None, |after| Transition::To(self.intern(after)));
            self.effects[state as usize][index] = effect;
        }
        match self.effects[state as usize][index] {
            Transition::To(after) => Some(after),
            Transition::NotComputed | Transition::None => None,
        }
    }

    /// Applies at once every open operation that changes nothing and fits this state, so that the search need not try
    /// other positions for it.
    fn apply_no_ops(&mut self, open: &[(usize, usize)], (state, mut done): SearchState) -> SearchState {
        for (index, bit) in open {
            if self.operations[*index].changed_nothing() && self.effect(state, *index) == Some(state) {
                done = done.with(*bit);
            }
        }
        (state, done)
    }

    /// Returns the states in which the ending operation has taken effect: an empty set if there is no valid order, and
    /// `None` if there are too many.
    fn linearize(&mut self, states: BTreeSet<SearchState>, ending: (usize, usize)) -> Option<BTreeSet<SearchState>> {
        let open: Vec<(usize, usize)> = self.open.iter().map(|(index, bit)| (*index, *bit)).chain([ending]).collect();
        let mut ended = MinimalStates { in_doubt: self.in_doubt, known: BTreeMap::new() };
        let mut seen: BTreeSet<SearchState> = states.into_iter().map(|state| self.apply_no_ops(&open, state)).collect();
        let mut unexplored: Vec<SearchState> = seen.iter().copied().collect();
        while let Some((state, done)) = unexplored.pop() {
            if done.contains(ending.1) {
                ended.insert(state, done.without(ending.1));
                continue;
            }
            for (index, bit) in open.iter().filter(|(_, bit)| !done.contains(*bit)) {
                let Some(after) = self.effect(state, *index) else { continue };
                if self.in_doubt.contains(*bit) && after == state {
                    continue;
                }
                let reached = self.apply_no_ops(&open, (after, done.with(*bit)));
                if seen.insert(reached) {
                    unexplored.push(reached);
                }
            }
            if seen.len() > STATES_MAX {
                return None;
            }
        }
        Some(ended.states())
    }
}

/// A set of search states. It drops a state that has used more operations in doubt than an otherwise equal one.
struct MinimalStates {
    in_doubt: OpSet,
    /// By model state and certain operations applied: the minimal sets of operations in doubt that were applied too.
    known: BTreeMap<SearchState, Vec<OpSet>>,
}

impl MinimalStates {
    fn insert(&mut self, state: u32, done: OpSet) {
        let used = done.zip(self.in_doubt, |done, in_doubt| done & in_doubt);
        let certain = done.zip(self.in_doubt, |done, in_doubt| done & !in_doubt);
        let known = self.known.entry((state, certain)).or_default();
        if !known.iter().any(|fewer| fewer.is_subset(used)) {
            known.retain(|more| !used.is_subset(*more));
            known.push(used);
        }
    }

    fn states(self) -> BTreeSet<SearchState> {
        let with = |((state, certain), all): (SearchState, Vec<OpSet>)| {
            all.into_iter().map(move |used| (state, certain.zip(used, |one, other| one | other)))
        };
        self.known.into_iter().flat_map(with).collect()
    }
}
