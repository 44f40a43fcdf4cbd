//! The queues of a shard and their logs: one each for tombstones and stubs, and a small and a main one for each pool of
//! items and for spare copies. A pool also has a light queue: a second small queue, for items that are far smaller than
//! the others.
//!
//! A pool holds the items of one namespace that has a share of the memory. The first pool holds all other items. Its
//! logs are inline in the shard, because every write uses them.

use std::ops::{Index, IndexMut};

use super::log::Log;
use crate::memory::allocation;
use crate::policy::QueueKind;

/// The number of a queue. Among the queues of items, even numbers are for probation and odd ones are main queues.
///
/// ```text
/// 0, 1             tombstones, stubs
/// 2, 3             small and main queue of pool 0
/// 4, 5             small and main queue of spare copies
/// 4 + 2p, 5 + 2p   small and main queue of pool p, from 1 on
/// LIGHT + 2p       light queue of pool p
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Queue(u16);

impl Queue {
    pub(crate) const TOMBSTONES: Self = Self(0);
    pub(crate) const STUBS: Self = Self(1);
    pub(crate) const SMALL: Self = Self(Self::ITEMS);
    pub(crate) const MAIN: Self = Self(Self::ITEMS + 1);
    /// The queues of spare copies, which belong to no pool.
    pub(crate) const SPARE_SMALL: Self = Self(Self::ITEMS + 2);
    pub(crate) const SPARE_MAIN: Self = Self(Self::ITEMS + 3);

    /// The first number of a queue of items in memory.
    const ITEMS: u16 = 2;

    /// The number of the first pool's light queue. Those of all light queues are even, like those of the small ones.
    const LIGHT: u16 = 1 << 15;

    /// Returns a pool's small queue, where new items are on probation.
    pub(crate) const fn small(pool: usize) -> Self {
        if pool == 0 { Self::SMALL } else { Self(2 * pool as u16 + Self::SPARE_SMALL.0) }
    }

    /// Returns a pool's main queue, which holds the promoted items.
    pub(crate) const fn main(pool: usize) -> Self {
        Self(Self::small(pool).0 + 1)
    }

    /// Returns a pool's light queue, where new items of far less than the typical size are on probation.
    pub(crate) const fn light(pool: usize) -> Self {
        Self(Self::LIGHT + 2 * pool as u16)
    }

    #[inline(always)]
    pub(crate) const fn of(pool: usize, kind: QueueKind) -> Self {
        match kind {
            QueueKind::Small => Self::small(pool),
            QueueKind::Main => Self::main(pool),
            QueueKind::Light => Self::light(pool),
        }
    }

    /// Returns how the policy treats it. Records without a value count their uses as in a main queue.
    #[inline(always)]
    pub(crate) fn kind(self) -> QueueKind {
        if self.is_light() {
            QueueKind::Light
        } else if self.is_small() {
            QueueKind::Small
        } else {
            QueueKind::Main
        }
    }

    pub(crate) fn is_light(self) -> bool {
        self.0 >= Self::LIGHT
    }

    /// Whether its items are on probation, which those of a light queue are too.
    pub(crate) fn is_small(self) -> bool {
        self.0 & 1 == 0 && self.0 >= Self::ITEMS
    }

    pub(crate) fn is_main(self) -> bool {
        self.0 & 1 == 1 && self.0 >= Self::ITEMS
    }

    pub(crate) fn is_spare(self) -> bool {
        self == Self::SPARE_SMALL || self == Self::SPARE_MAIN
    }

    /// Returns the pool that it belongs to, if any.
    #[inline(always)]
    pub(crate) fn pool(self) -> Option<usize> {
        if self.0 < Self::ITEMS || self.is_spare() {
            return None;
        }

        // The numbers of the first pool are below the base, and saturate to 0.
        let base = if self.is_light() { Self::LIGHT } else { Self::SPARE_SMALL.0 };
        Some(usize::from(self.0.saturating_sub(base)) / 2)
    }
}

/// The logs of a shard, indexed by [`Queue`].
pub(crate) struct Logs {
    /// The logs of records without a value, and of the first pool.
    first: [Log; 4],
    /// The logs of spare copies, then those of the other pools. Empty if the shard needs neither.
    more: Vec<Log>,
    first_light: Log,
    /// The light queues of the other pools.
    more_light: Vec<Log>,
}

impl Logs {
    pub(super) fn new() -> Self {
        let first = [Queue::TOMBSTONES, Queue::STUBS, Queue::SMALL, Queue::MAIN];
        Self {
            first: first.map(Log::new),
            more: Vec::new(),
            first_light: Log::new(Queue::light(0)),
            more_light: Vec::new(),
        }
    }

    pub(crate) fn pools(&self) -> usize {
        // The pair of logs for spare copies counts in place of the first pool.
        (self.more.len() / 2).max(1)
    }

    /// Whether the first pool's queues are the only ones with items.
    #[inline(always)]
    pub(super) fn has_one_pool(&self) -> bool {
        self.more.is_empty()
    }

    /// Adds the logs of spare copies, and of as many pools as are missing.
    pub(super) fn grow_pools(&mut self, pools: usize) {
        if self.more.is_empty() {
            self.more.extend([Queue::SPARE_SMALL, Queue::SPARE_MAIN].map(Log::new));
        }
        for pool in self.pools()..pools {
            self.more.extend([Queue::small(pool), Queue::main(pool)].map(Log::new));
            self.more_light.push(Log::new(Queue::light(pool)));
        }
        debug_assert_eq!(self.more_light.len() + 1, self.pools(), "each pool has a light queue");

        // `bytes` counts no spare capacity.
        self.more.shrink_to_fit();
        self.more_light.shrink_to_fit();
    }

    /// Returns the bytes of the logs that are not inline.
    pub(crate) fn bytes(&self) -> usize {
        allocation(size_of_val(&*self.more)) + allocation(size_of_val(&*self.more_light))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Log> {
        let light = (0..self.pools()).map(|pool| self.light(pool));
        self.first.iter().chain(&self.more).chain(light)
    }

    pub(crate) fn spare_bytes(&self) -> usize {
        self.item_queues().filter(|queue| queue.is_spare()).map(|queue| self[queue].weight()).sum()
    }

    pub(crate) fn spare_count(&self) -> usize {
        self.item_queues().filter(|queue| queue.is_spare()).map(|queue| self[queue].len()).sum()
    }

    /// The light queues come first. So a restart, which reads the saved items backwards, has seen large ones by then.
    pub(super) fn item_queues(&self) -> impl Iterator<Item = Queue> + use<> {
        let others = (Queue::SMALL.0..(self.first.len() + self.more.len()) as u16).map(Queue);
        (0..self.pools()).map(Queue::light).chain(others)
    }

    /// Sums a measure over the logs of the items in memory.
    #[inline(always)]
    pub(crate) fn sum_of_items(&self, measure: impl Fn(&Log) -> usize) -> usize {
        let sum = self.sum_except_light(&measure) + measure(&self.first_light);
        if self.more.is_empty() { sum } else { sum + self.more_light.iter().map(measure).sum::<usize>() }
    }

    /// Does the same without the light queues. Every write calls this, so with one pool there is no loop.
    #[inline(always)]
    pub(crate) fn sum_except_light(&self, measure: impl Fn(&Log) -> usize) -> usize {
        let [.., small, main] = &self.first;
        let sum = measure(small) + measure(main);
        if self.more.is_empty() { sum } else { sum + self.more.iter().map(measure).sum::<usize>() }
    }

    #[inline(always)]
    fn light(&self, pool: usize) -> &Log {
        if pool == 0 { &self.first_light } else { &self.more_light[pool - 1] }
    }

    #[inline(always)]
    fn light_mut(&mut self, pool: usize) -> &mut Log {
        if pool == 0 { &mut self.first_light } else { &mut self.more_light[pool - 1] }
    }
}

impl Index<Queue> for Logs {
    type Output = Log;

    #[inline(always)]
    fn index(&self, queue: Queue) -> &Log {
        let number = usize::from(queue.0);
        if number < self.first.len() {
            &self.first[number]
        } else if queue.is_light() {
            self.light(usize::from(queue.0 - Queue::LIGHT) / 2)
        } else {
            &self.more[number - self.first.len()]
        }
    }
}

impl IndexMut<Queue> for Logs {
    #[inline(always)]
    fn index_mut(&mut self, queue: Queue) -> &mut Log {
        let number = usize::from(queue.0);
        if number < self.first.len() {
            &mut self.first[number]
        } else if queue.is_light() {
            self.light_mut(usize::from(queue.0 - Queue::LIGHT) / 2)
        } else {
            &mut self.more[number - self.first.len()]
        }
    }
}
