//! One miniature cache: the store's eviction (`store/shard/eviction/evict.rs`) on keys and costs alone.
//!
//! New items pass through the *fresh* part of the small queue, in which reads do not count. Items that are read in the
//! rest of it are promoted to the main queue. The *ghost* queue remembers evicted keys. Items that are much smaller than
//! the others have a small queue of their own, the *light* one. A *pool* is the set of queues of one namespace that has
//! a share of the memory.

use memring_protocol::estimate::SIZE_FACTORS;

use super::keys::{KeyId, KeyTable, NONE, TrackedKey};
use super::light::RecentSizes;
use super::model::CacheModel;
use crate::store::QueueBalance;

/// The fresh part gets the memory divided by this: eight of the store's 1,024 segments.
const FRESH_DIVISOR: u64 = 128;

const FREQUENCY_MAX: u8 = 3;

/// Evictions are counted in copies, without this many bits of their fraction, so that the count wraps rarely.
const EVICTION_SHIFT: u32 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Queue {
    Fresh,
    Small,
    Main,
    Light,
    Ghost,
    None,
}

/// The state of a key in one miniature.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    queue: Queue,
    /// Its recent reads. In the ghost queue, the frequency with which it would return.
    frequency: u8,
    /// Its neighbours. The ghost queue has no links, and keeps [`Place::evicted_at`] in these two.
    older: KeyId,
    newer: KeyId,
}

impl Place {
    pub(super) const ABSENT: Self = Self { queue: Queue::None, frequency: 0, older: NONE, newer: NONE };

    fn ghost(was_in_main: bool, evicted_at: u32) -> Self {
        let (older, newer) = ((evicted_at >> KeyId::BITS) as KeyId, evicted_at as KeyId);
        Self { queue: Queue::Ghost, frequency: was_in_main.into(), older, newer }
    }

    /// The miniature's count of evictions when this key entered the ghost queue.
    fn evicted_at(&self) -> u32 {
        u32::from(self.older) << KeyId::BITS | u32::from(self.newer)
    }

    pub(super) fn is_queued(&self) -> bool {
        self.queue != Queue::None
    }

    pub(super) fn is_resident(&self) -> bool {
        matches!(self.queue, Queue::Fresh | Queue::Small | Queue::Main | Queue::Light)
    }

    /// Records a read, and returns whether it is a hit.
    pub(super) fn bump(&mut self) -> bool {
        if matches!(self.queue, Queue::Small | Queue::Main | Queue::Light) && self.frequency < FREQUENCY_MAX {
            self.frequency += 1;
        }
        self.is_resident()
    }
}

#[derive(Clone, Copy, Debug)]
struct List {
    oldest: KeyId,
    newest: KeyId,
    /// The costs of its keys.
    weight: u64,
}

impl List {
    const EMPTY: Self = Self { oldest: NONE, newest: NONE, weight: 0 };
}

#[derive(Clone, Debug)]
struct Pool {
    /// The fresh, small, main and light queue.
    lists: [List; 4],
    sizes: RecentSizes,
    balance: QueueBalance,
    /// The number of keys in the fresh, small and main queue.
    keys: usize,
    min_bytes: u64,
    max_bytes: u64,
}

impl Pool {
    fn bytes(&self) -> u64 {
        self.lists.iter().map(|list| list.weight).sum()
    }

    /// The pool with the highest rank is evicted from first.
    fn rank(&self) -> (u64, i128) {
        (self.bytes().saturating_sub(self.max_bytes), i128::from(self.bytes()) - i128::from(self.min_bytes))
    }
}

#[derive(Debug)]
pub(super) struct Miniature {
    /// The index of its size, and of its place in each key.
    size: usize,
    capacity_bytes: u64,
    bytes: u64,
    /// The copies of the items that are not light.
    copies: u64,
    pools: Vec<Pool>,
    /// Whether a pool may have come to exceed its maximum.
    has_excess: bool,
    /// The copies that it has evicted. The count wraps.
    evictions: u32,
}

impl Miniature {
    pub(super) fn new(size: usize, pools: usize) -> Self {
        let pool = Pool {
            lists: [List::EMPTY; 4],
            sizes: RecentSizes::default(),
            balance: QueueBalance::new(),
            keys: 0,
            min_bytes: 0,
            max_bytes: u64::MAX,
        };
        let pools = vec![pool; pools];
        Self { size, capacity_bytes: 0, bytes: 0, copies: 0, pools, has_excess: false, evictions: 0 }
    }

    pub(super) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes
    }

    /// Scales the model to this size and the sampled share. Call [`Miniature::evict`] afterwards.
    pub(super) fn resize(&mut self, model: &CacheModel, sampled_share: f64) {
        let capacity = model.usable_bytes(SIZE_FACTORS[self.size]) * sampled_share;
        self.capacity_bytes = capacity as u64;
        for (pool, namespace) in self.pools.iter_mut().zip(&model.namespaces) {
            pool.min_bytes = (capacity * namespace.share_min) as u64;
            pool.max_bytes = namespace.share_max.map_or(u64::MAX, |share| (capacity * share) as u64);
        }
        self.has_excess = true;
    }

    /// Accounts for a key whose cost or copies have changed from these.
    pub(super) fn on_cost_changed(&mut self, key: &TrackedKey, (cost, copies): (u64, u32)) {
        let (place, pool) = (key.places[self.size], self.pool_of(key));
        if place.is_resident() {
            self.account(pool, place.queue, -(cost as i64), -i64::from(copies));
            self.account(pool, place.queue, key.cost() as i64, key.copies.into());
            self.has_excess = true;
        }
    }

    /// Whether it holds a key, or its ghost queue remembers it. As in the store, that lasts for about as many
    /// evictions as there are items, however many other keys have returned meanwhile.
    pub(super) fn knows(&self, key: &TrackedKey) -> bool {
        let place = key.places[self.size];
        let age = u64::from(self.evictions.wrapping_sub(place.evicted_at())) << EVICTION_SHIFT;
        place.is_resident() || (place.queue == Queue::Ghost && age <= self.copies)
    }

    /// Stores a key that is not resident.
    pub(super) fn insert(&mut self, keys: &mut KeyTable, id: KeyId) {
        let (place, pool) = (keys[id].places[self.size], self.pool_of(&keys[id]));
        if self.pools[pool].sizes.admits(&keys[id], self.capacity_bytes) {
            self.push(keys, id, Queue::Light, 0);
        } else if self.knows(&keys[id]) {
            let Pool { balance, keys: held, .. } = &mut self.pools[pool];
            balance.on_return(place.frequency > 0, *held);
            self.push(keys, id, Queue::Main, place.frequency);
        } else {
            self.push(keys, id, Queue::Fresh, 0);
            let Pool { lists: [fresh, small, ..], balance, .. } = &self.pools[pool];
            let uncounted = balance.uncounted((fresh.weight + small.weight) as usize) as u64;
            let fresh_max = self.capacity_bytes / FRESH_DIVISOR + uncounted;
            while let List { oldest, weight, .. } = self.pools[pool].lists[Queue::Fresh as usize]
                && weight > fresh_max
            {
                self.requeue(keys, oldest, Queue::Small, 0);
            }
        }
        self.has_excess = true;
    }

    /// Takes a key out of its queue, if it is in one.
    #[inline(always)]
    pub(super) fn remove(&mut self, keys: &mut KeyTable, id: KeyId) {
        let Place { queue, older, newer, .. } = std::mem::replace(&mut keys[id].places[self.size], Place::ABSENT);
        if matches!(queue, Queue::Ghost | Queue::None) {
            return;
        }
        let (size, pool) = (self.size, self.pool_of(&keys[id]));
        self.account(pool, queue, -(keys[id].cost() as i64), -i64::from(keys[id].copies));
        let list = self.list(pool, queue);
        *(if older == NONE { &mut list.oldest } else { &mut keys[older].places[size].newer }) = newer;
        *(if newer == NONE { &mut list.newest } else { &mut keys[newer].places[size].older }) = older;
    }

    /// Evicts until the items fit.
    #[inline]
    pub(super) fn evict(&mut self, keys: &mut KeyTable) {
        if self.pools.len() > 1 {
            return self.evict_from_pools(keys);
        }
        while self.bytes > self.capacity_bytes {
            self.step(keys, 0);
        }
    }

    fn evict_from_pools(&mut self, keys: &mut KeyTable) {
        while self.bytes > self.capacity_bytes || self.has_excess {
            let filled = (0..self.pools.len()).filter(|pool| self.pools[*pool].bytes() > 0);
            let victim = filled.max_by_key(|pool| self.pools[*pool].rank());
            self.has_excess = victim.is_some_and(|pool| self.pools[pool].bytes() > self.pools[pool].max_bytes);
            match victim {
                Some(pool) if self.bytes > self.capacity_bytes || self.has_excess => self.step(keys, pool),
                _ => return,
            }
        }
    }

    /// Reinserts, promotes or evicts the oldest key of one of a pool's queues.
    fn step(&mut self, keys: &mut KeyTable, pool: usize) {
        let (Pool { lists, sizes, balance, .. }, bytes) = (&self.pools[pool], self.pools[pool].bytes());
        let [fresh, small, main, light] = *lists;
        let total = if self.pools.len() == 1 { self.capacity_bytes } else { bytes }.saturating_sub(light.weight);
        let (id, queue) = if light.weight == bytes || sizes.is_above_share(light.weight, bytes) {
            (light.oldest, Queue::Light)
        } else if fresh.weight + small.weight > balance.small_bytes(total as usize) as u64 || main.oldest == NONE {
            (if small.oldest == NONE { fresh.oldest } else { small.oldest }, Queue::Small)
        } else {
            (main.oldest, Queue::Main)
        };
        match (queue, keys[id].places[self.size].frequency) {
            (_, 0) => self.evict_key(keys, id, pool, queue),
            (Queue::Main, frequency) => self.requeue(keys, id, Queue::Main, frequency - 1),
            (_, 1) => self.requeue(keys, id, queue, 0),
            _ => self.requeue(keys, id, Queue::Main, 0),
        }
    }

    #[inline(always)]
    fn evict_key(&mut self, keys: &mut KeyTable, id: KeyId, pool: usize, queue: Queue) {
        let (Pool { sizes, balance, .. }, is_main) = (&mut self.pools[pool], queue == Queue::Main);
        if queue == Queue::Small || (is_main && !sizes.is_far_below_typical(&keys[id])) {
            balance.on_eviction(is_main);
        }
        self.remove(keys, id);
        keys[id].places[self.size] = Place::ghost(is_main, self.evictions);
        self.evictions = self.evictions.wrapping_add(keys[id].copies >> EVICTION_SHIFT);
    }

    #[inline(always)]
    fn requeue(&mut self, keys: &mut KeyTable, id: KeyId, queue: Queue, frequency: u8) {
        self.remove(keys, id);
        self.push(keys, id, queue, frequency);
    }

    #[inline(always)]
    fn push(&mut self, keys: &mut KeyTable, id: KeyId, queue: Queue, frequency: u8) {
        let (size, pool) = (self.size, self.pool_of(&keys[id]));
        self.account(pool, queue, keys[id].cost() as i64, keys[id].copies.into());
        let list = self.list(pool, queue);
        let older = std::mem::replace(&mut list.newest, id);
        *(if older == NONE { &mut list.oldest } else { &mut keys[older].places[size].newer }) = id;
        keys[id].places[size] = Place { queue, frequency, older, newer: NONE };
    }

    /// Adds a key's cost and copies to the sums of a queue, or subtracts them.
    #[inline(always)]
    fn account(&mut self, pool: usize, queue: Queue, cost: i64, copies: i64) {
        let list = self.list(pool, queue);
        list.weight = list.weight.wrapping_add_signed(cost);
        self.bytes = self.bytes.wrapping_add_signed(cost);
        if queue != Queue::Light {
            self.copies = self.copies.wrapping_add_signed(copies);
            self.pools[pool].keys = self.pools[pool].keys.wrapping_add_signed(cost.signum() as isize);
        }
    }

    #[inline(always)]
    fn list(&mut self, pool: usize, queue: Queue) -> &mut List {
        &mut self.pools[pool].lists[queue as usize]
    }

    fn pool_of(&self, key: &TrackedKey) -> usize {
        Some(usize::from(key.namespace)).filter(|pool| *pool < self.pools.len()).unwrap_or(0)
    }
}
