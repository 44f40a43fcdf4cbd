//! The queues of a shard and their logs: one of tombstones, one of items whose values are on disk, and for each pool of items a
//! small one and a main one.
//!
//! A pool holds the items of one namespace that has a share of the memory; the first one holds all others. Its logs lie in the
//! shard itself, for every write comes to them. Must not know what is in a queue.

use std::ops::{Index, IndexMut};

use super::accounting::allocation;
use super::log::Log;

/// Which queue a record waits in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Queue(u16);

impl Queue {
    /// The queue of tombstones.
    pub(super) const TOMBSTONES: Self = Self(0);
    /// What is left in memory of items whose values are on disk.
    pub(super) const STUBS: Self = Self(1);
    /// Where items of no share are on probation.
    pub(super) const SMALL: Self = Self::small(0);
    /// Where items of no share are that are proven.
    pub(super) const MAIN: Self = Self::main(0);

    /// The first number of a queue of items in memory.
    const ITEMS: u16 = 2;

    /// Where the items of a pool are on probation.
    pub(super) const fn small(pool: usize) -> Self {
        Self(2 * pool as u16 + Self::ITEMS)
    }

    /// Where the proven items of a pool are.
    pub(super) const fn main(pool: usize) -> Self {
        Self(2 * pool as u16 + Self::ITEMS + 1)
    }

    pub(super) fn is_small(self) -> bool {
        self.0 & 1 == 0 && self.0 >= Self::ITEMS
    }

    pub(super) fn is_main(self) -> bool {
        self.0 & 1 == 1 && self.0 >= Self::ITEMS
    }

    /// The pool of a queue of items.
    pub(super) fn pool(self) -> usize {
        usize::from(self.0 - Self::ITEMS) / 2
    }
}

/// The log of each queue.
pub(super) struct Logs {
    /// Of tombstones, of stubs, and of the first pool.
    first: [Log; 4],
    /// Of the other pools.
    more: Vec<Log>,
}

impl Logs {
    pub(super) fn new() -> Self {
        Self { first: [Queue::TOMBSTONES, Queue::STUBS, Queue::SMALL, Queue::MAIN].map(Log::new), more: Vec::new() }
    }

    /// How many pools there are.
    pub(super) fn pools(&self) -> usize {
        1 + self.more.len() / 2
    }

    #[inline(always)]
    pub(super) fn has_one_pool(&self) -> bool {
        self.more.is_empty()
    }

    /// Has so many pools, if there were fewer.
    pub(super) fn grow_pools(&mut self, pools: usize) {
        for pool in self.pools()..pools {
            self.more.extend([Queue::small(pool), Queue::main(pool)].map(Log::new));
        }
        self.more.shrink_to_fit();
    }

    /// Bytes of what does not lie in the shard itself.
    pub(super) fn bytes(&self) -> usize {
        allocation(size_of_val(&*self.more))
    }

    /// All of them.
    pub(super) fn all(&self) -> impl Iterator<Item = &Log> {
        self.first.iter().chain(&self.more)
    }

    /// Those of items in memory.
    pub(super) fn of_items(&mut self) -> impl Iterator<Item = &mut Log> {
        self.first[2..].iter_mut().chain(&mut self.more)
    }

    /// A sum over those of items in memory. With one pool there is no loop: every write asks for some.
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
