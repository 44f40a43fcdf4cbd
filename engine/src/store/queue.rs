//! The queues of a shard and their logs: one for tombstones, one for stubs, and a small and a main one for each pool of
//! items.
//!
//! A pool holds the items of one namespace that has a share of the memory. The first pool holds all other items. Its
//! logs are inline in the shard, because every write uses them.

use std::ops::{Index, IndexMut};

use super::accounting::allocation;
use super::log::Log;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Queue(u16);

impl Queue {
    pub(super) const TOMBSTONES: Self = Self(0);
    /// The queue of stubs: the records of items whose values are only on disk.
    pub(super) const STUBS: Self = Self(1);
    pub(super) const SMALL: Self = Self::small(0);
    pub(super) const MAIN: Self = Self::main(0);

    /// The first number of a queue of items in memory.
    const ITEMS: u16 = 2;

    /// Returns a pool's small queue, where new items are on probation.
    pub(super) const fn small(pool: usize) -> Self {
        Self(2 * pool as u16 + Self::ITEMS)
    }

    /// Returns a pool's main queue, which holds the promoted items.
    pub(super) const fn main(pool: usize) -> Self {
        Self(2 * pool as u16 + Self::ITEMS + 1)
    }

    pub(super) fn is_small(self) -> bool {
        self.0 & 1 == 0 && self.0 >= Self::ITEMS
    }

    pub(super) fn is_main(self) -> bool {
        self.0 & 1 == 1 && self.0 >= Self::ITEMS
    }

    pub(super) fn pool(self) -> usize {
        usize::from(self.0 - Self::ITEMS) / 2
    }
}

pub(super) struct Logs {
    /// The logs of tombstones, of stubs, and of the first pool.
    first: [Log; 4],
    /// The logs of the other pools.
    more: Vec<Log>,
}

impl Logs {
    pub(super) fn new() -> Self {
        Self { first: [Queue::TOMBSTONES, Queue::STUBS, Queue::SMALL, Queue::MAIN].map(Log::new), more: Vec::new() }
    }

    pub(super) fn pools(&self) -> usize {
        1 + self.more.len() / 2
    }

    #[inline(always)]
    pub(super) fn has_one_pool(&self) -> bool {
        self.more.is_empty()
    }

    pub(super) fn grow_pools(&mut self, pools: usize) {
        for pool in self.pools()..pools {
            self.more.extend([Queue::small(pool), Queue::main(pool)].map(Log::new));
        }
        self.more.shrink_to_fit();
    }

    /// Returns the bytes of the logs that are not inline.
    pub(super) fn bytes(&self) -> usize {
        allocation(size_of_val(&*self.more))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Log> {
        self.first.iter().chain(&self.more)
    }

    /// Sums a measure over the logs of the items in memory. Every write calls this, so with one pool there is no loop.
    #[inline(always)]
    pub(super) fn sum_of_items(&self, measure: impl Fn(&Log) -> usize) -> usize {
        let [_, _, small, main] = &self.first;
        let sum = measure(small) + measure(main);
        if self.more.is_empty() { sum } else { sum + self.more.iter().map(measure).sum::<usize>() }
    }
}

impl Index<Queue> for Logs {
    type Output = Log;

    #[inline(always)]
    fn index(&self, queue: Queue) -> &Log {
        let number = usize::from(queue.0);
        if number < self.first.len() { &self.first[number] } else { &self.more[number - self.first.len()] }
    }
}

impl IndexMut<Queue> for Logs {
    #[inline(always)]
    fn index_mut(&mut self, queue: Queue) -> &mut Log {
        let number = usize::from(queue.0);
        if number < self.first.len() { &mut self.first[number] } else { &mut self.more[number - self.first.len()] }
    }
}
