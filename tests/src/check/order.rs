//! Is there an order of one key's operations that explains what every client was told?
//!
//! The search follows Lowe, "Testing for Linearizability" (2017), just-in-time linearization: events in the order of time,
//! and after each the states that the key may be in. An operation in doubt may take effect any time after it began, or
//! never. Must not know what operations do: they say so themselves.

use std::collections::{BTreeMap, BTreeSet};

/// More states than these at a time are not followed.
const STATES_MAX: usize = 3_000;

/// One operation of one client, and what the client was told.
pub trait Linearizable: Clone {
    /// What the key holds; absent by default.
    type State: Clone + Ord + Default;

    /// When it began.
    fn start_us(&self) -> u64;

    /// When it ended; `u64::MAX` if it never did, or its fate is not known.
    fn end_us(&self) -> u64;

    /// Whether its fate is not known.
    fn is_in_doubt(&self) -> bool;

    /// Whether what the client was told says that it changed nothing.
    fn changed_nothing(&self) -> bool;

    /// The same in doubt, where it may have been tried again, and so have taken effect more than once before it ended.
    fn retry(&self) -> Option<Self>;

    /// How often that may have been.
    fn retries_max(&self) -> usize {
        1
    }

    /// What the key holds after it, if it can take effect on `state` with what the client was told.
    fn effect(&self, state: &Self::State) -> Option<Self::State>;
}

/// What the search found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OrderVerdict<T> {
    /// Some order explains everything.
    Valid,
    /// Nothing explains this operation.
    Invalid(T),
    /// There are too many states to follow.
    Unknown,
}

/// More operations open at a time, or without an end, are not followed.
const BITS: usize = 256;

/// Which of the operations that are still open, or will never end, have taken effect: a bit for the place of each.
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

/// What the key holds, by number, and what has taken effect.
type SearchState = (u32, OpSet);

/// Judges the operations of one key. One repeat of an operation explains nearly all; more are tried where it does not,
/// since every one makes the search longer.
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
    // What is done once more ends with the operation that it is part of.
    let (retries, retry_ends_us): (Vec<T>, Vec<u64>) = history
        .iter()
        .filter_map(|one| Some(((one.retry()?, one.end_us()), one.retries_max().min(retries_max))))
        .flat_map(|(retry, count)| std::iter::repeat_n(retry, count))
        .unzip();
    let operations: Vec<&T> = history.iter().chain(&retries).collect();
    let mut events = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        events.push((operation.start_us(), BEGINS, index));
        let (end_us, event) = match index.checked_sub(history.len()) {
            None => (operation.end_us(), ENDS),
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

/// The operations of a history, and the states that were met, each with what every operation makes of it.
struct OrderSearch<'a, T: Linearizable> {
    operations: Vec<&'a T>,
    /// Those that are open, each with its place.
    open: BTreeMap<usize, usize>,
    /// The places of those whose fate is not known.
    in_doubt: OpSet,
    free: BTreeSet<usize>,
    states: Vec<T::State>,
    numbers: BTreeMap<T::State, u32>,
    effects: Vec<Vec<Transition>>,
}

/// What an operation makes of a state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    /// Nobody has asked yet.
    NotComputed,
    /// It cannot take effect there.
    None,
    /// This state.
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

    /// False if there is no place for it.
    fn begin(&mut self, index: usize) -> bool {
        let Some(bit) = self.free.pop_first() else { return false };
        self.open.insert(index, bit);
        self.in_doubt = match self.operations[index].is_in_doubt() {
            true => self.in_doubt.with(bit),
            false => self.in_doubt.without(bit),
        };
        true
    }

    /// The place that it had. It is open until what follows from its end has been [explained](Self::explain).
    fn end(&mut self, index: usize) -> usize {
        let bit = self.open.remove(&index).expect("what ends has begun");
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

    /// What changed nothing and fits may as well have been now: that saves the search from asking when.
    fn apply_no_ops(&mut self, open: &[(usize, usize)], (state, mut done): SearchState) -> SearchState {
        for (index, bit) in open {
            if self.operations[*index].changed_nothing() && self.effect(state, *index) == Some(state) {
                done = done.with(*bit);
            }
        }
        (state, done)
    }

    /// The states in which the operation that ends has taken effect; none if nothing explains it. `None`: too many to
    /// follow.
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

/// States of which none has used more operations in doubt than another that is the same otherwise.
struct MinimalStates {
    in_doubt: OpSet,
    /// For a state, and what has taken effect for certain: what else has.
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
