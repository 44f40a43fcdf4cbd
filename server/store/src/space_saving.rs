//! Finds the most frequent items of a stream in fixed memory, by Space-Saving (Metwally et al., "Efficient computation
//! of frequent and top-k elements in data streams", ICDT'05).
//!
//! There is a fixed number of counters. An item without one takes over the lowest, whose count becomes its error bound.
//! So every item that is more frequent than the lowest count has a counter, however many other items there are.

/// Up to `N` counters. It allocates them all at once.
#[derive(Clone, Debug)]
pub struct SpaceSaving<T, const N: usize> {
    counters: Vec<Counter<T>>,
}

/// The count of one item.
#[derive(Clone, Debug)]
pub struct Counter<T> {
    /// The item.
    pub item: T,
    /// An upper bound of its count.
    pub estimate: u64,
    /// The most by which `estimate` may be too high.
    pub error: u64,
}

impl<T, const N: usize> Default for SpaceSaving<T, N> {
    fn default() -> Self {
        Self { counters: Vec::with_capacity(N) }
    }
}

impl<T, const N: usize> SpaceSaving<T, N> {
    /// Adds `count` to the item that `is_item` accepts, and returns it. `new_item` creates it if it has no counter.
    pub fn add(&mut self, count: u64, is_item: impl Fn(&T) -> bool, new_item: impl FnOnce() -> T) -> &mut T {
        let known = self.counters.iter().position(|counter| is_item(&counter.item));
        let index = known.unwrap_or_else(|| self.insert(new_item()));

        let counter = &mut self.counters[index];
        counter.estimate += count;
        &mut counter.item
    }

    /// Returns the counters in no order.
    pub fn counters(&self) -> &[Counter<T>] {
        &self.counters
    }

    /// Halves all counts, so that old ones fade. An item that falls below one is dropped.
    pub fn halve(&mut self) {
        self.counters.retain(|counter| counter.estimate > 1);

        // Round the upper bound up and the lower bound down, so that half the true count stays between them.
        for counter in &mut self.counters {
            let lower = (counter.estimate - counter.error) / 2;
            counter.estimate = counter.estimate.div_ceil(2);
            counter.error = counter.estimate - lower;
        }
    }

    /// Gives an item a counter, and returns the index of that.
    fn insert(&mut self, item: T) -> usize {
        if self.counters.len() < N {
            self.counters.push(Counter { item, estimate: 0, error: 0 });
            return self.counters.len() - 1;
        }

        let lowest = (0..N).min_by_key(|index| self.counters[*index].estimate).expect("there are counters");
        let inherited = self.counters[lowest].estimate;
        self.counters[lowest] = Counter { item, estimate: inherited, error: inherited };
        lowest
    }
}
