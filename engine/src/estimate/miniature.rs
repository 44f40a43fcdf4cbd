//! One miniature cache: the queues of the store's eviction [`Policy`], on keys and costs alone.
//!
//! A *pool* is a set of queues, which [`PoolLayout`](memring_store::policy::PoolLayout) assigns to namespaces.

use memring_protocol::estimate::SIZE_FACTORS;
use memring_store::policy::{
    Destination, Eviction, FREQUENCY_MAX, Ghost, ItemUse, NewItem, Policy, QueueKind, QueuePosition, QueueSizes,
    SMALL_QUEUE_DIVISOR, UseKind,
};

use super::keys::{KeyId, KeyTable, NONE, TrackedKey};
use super::model::CacheModel;

/// The memory divided by this is [fresh](QueuePosition::fresh_len): eight of the store's 1,024 segments.
const FRESH_DIVISOR: u64 = 128;

/// A queue's clock ticks this often while the queue is filled once. Eight bits then tell the age of its keys.
const TICKS_PER_QUEUE: u64 = 32;

/// Evictions are counted in copies, without this many bits of their fraction, so that the count wraps rarely.
const EVICTION_SHIFT: u32 = 8;

/// The state of a key in one miniature.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    state: u8,
    /// The clock of its queue when it entered.
    tick: u8,
    /// Its neighbours. The ghost queue has no links, and keeps [`Place::evicted_at`] in these two.
    older: KeyId,
    newer: KeyId,
}

impl Place {
    pub(super) const ABSENT: Self = Self { state: Self::NOWHERE, tick: 0, older: NONE, newer: NONE };

    // A place has six bytes, so that more keys fit. The two low bits of `state` are a frequency or the flags of a
    // ghost, and the others say where the key is.
    const LOW_BITS: u8 = 0b11;
    const SMALL: u8 = 0 << 2;
    const MAIN: u8 = 1 << 2;
    const LIGHT: u8 = 2 << 2;
    const GHOST: u8 = 3 << 2;
    const NOWHERE: u8 = 4 << 2;
    const WAS_IN_MAIN: u8 = 0b01;
    const WAS_MISSED: u8 = 0b10;

    fn resident(destination: Destination, tick: u8, older: KeyId) -> Self {
        let queue = match destination.queue {
            QueueKind::Small => Self::SMALL,
            QueueKind::Main => Self::MAIN,
            QueueKind::Light => Self::LIGHT,
        };
        Self { state: queue | destination.frequency, tick, older, newer: NONE }
    }

    fn evicted(from: QueueKind, evicted_at: u32) -> Self {
        let flags = if from == QueueKind::Main { Self::WAS_IN_MAIN } else { 0 };
        let older = (evicted_at >> KeyId::BITS) as KeyId;
        Self { state: Self::GHOST | flags, tick: 0, older, newer: evicted_at as KeyId }
    }

    pub(super) fn is_queued(&self) -> bool {
        self.state != Self::NOWHERE
    }

    pub(super) fn is_resident(&self) -> bool {
        self.state < Self::GHOST
    }

    fn queue(&self) -> Option<QueueKind> {
        match self.state & !Self::LOW_BITS {
            Self::SMALL => Some(QueueKind::Small),
            Self::MAIN => Some(QueueKind::Main),
            Self::LIGHT => Some(QueueKind::Light),
            _ => None,
        }
    }

    fn frequency(&self) -> u8 {
        self.state & Self::LOW_BITS
    }

    fn ghost(&self) -> Option<Ghost> {
        let was_in_main = self.state & Self::WAS_IN_MAIN != 0;
        let was_missed = self.state & Self::WAS_MISSED != 0;
        (self.state & !Self::LOW_BITS == Self::GHOST).then_some(Ghost { was_in_main, was_missed })
    }

    /// The miniature's count of evictions when this key entered the ghost queue.
    fn evicted_at(&self) -> u32 {
        u32::from(self.older) << KeyId::BITS | u32::from(self.newer)
    }
}

#[derive(Clone, Copy, Debug)]
struct List {
    oldest: KeyId,
    newest: KeyId,
    /// The costs of its keys.
    weight: u64,
    tick: u8,
    /// The costs that have entered since the last tick.
    since_tick: u64,
}

impl List {
    const EMPTY: Self = Self { oldest: NONE, newest: NONE, weight: 0, tick: 0, since_tick: 0 };
}

#[derive(Clone, Debug)]
struct Pool {
    /// By [`QueueKind`].
    lists: [List; 3],
    policy: Policy,
    /// The number of keys in the small and the main queue.
    keys: usize,
    min_bytes: u64,
    max_bytes: u64,
}

impl Pool {
    fn new(eviction: Eviction) -> Self {
        Self { lists: [List::EMPTY; 3], policy: Policy::new(eviction), keys: 0, min_bytes: 0, max_bytes: u64::MAX }
    }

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
    pool_by_namespace: Vec<usize>,
    /// Whether a pool may have come to exceed its maximum.
    has_excess: bool,
    /// The copies that it has evicted. The count wraps.
    evictions: u32,
}

impl Miniature {
    pub(super) fn new(size: usize, model: &CacheModel) -> Self {
        let pool_by_namespace = model.pools();
        let last_pool = pool_by_namespace.iter().copied().max().unwrap_or(0);
        let pools = model.namespaces[..=last_pool].iter().map(|namespace| Pool::new(namespace.eviction)).collect();

        Self { size, capacity_bytes: 0, bytes: 0, copies: 0, pools, pool_by_namespace, has_excess: false, evictions: 0 }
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
        if let Some(queue) = place.queue() {
            self.account(pool, queue, -(cost as i64), -i64::from(copies));
            self.account(pool, queue, key.cost() as i64, key.copies.into());
            self.has_excess = true;
        }
    }

    /// Whether it holds a key, or its ghost queue remembers it. As in the store, that lasts for about as many
    /// evictions as there are items, however many other keys have returned meanwhile.
    pub(super) fn knows(&self, key: &TrackedKey) -> bool {
        let place = key.places[self.size];
        let age = u64::from(self.evictions.wrapping_sub(place.evicted_at())) << EVICTION_SHIFT;
        place.is_resident() || (place.ghost().is_some() && age <= self.copies)
    }

    /// Stores a key that is not resident.
    pub(super) fn insert(&mut self, keys: &mut KeyTable, id: KeyId) {
        let key = &keys[id];
        let ghost = key.places[self.size].ghost().filter(|ghost| ghost.was_missed || self.knows(key));
        let item = NewItem { size: key.size() as usize, copies: key.copies, ghost };

        let pool = self.pool_of(key);
        let Pool { policy, keys: held, .. } = &mut self.pools[pool];
        let destination = policy.admit(item, *held, self.capacity_bytes as usize);
        self.push(keys, id, destination);
        self.has_excess = true;
    }

    /// Records a use of a key, if it is resident.
    #[inline(always)]
    pub(super) fn on_use(&mut self, keys: &mut KeyTable, id: KeyId, kind: UseKind) {
        let place = keys[id].places[self.size];
        let Some(queue) = place.queue().filter(|_| place.frequency() < FREQUENCY_MAX) else { return };

        let pool = self.pool_of(&keys[id]);
        let pool = &mut self.pools[pool];
        let list = &pool.lists[queue as usize];
        let ticks = u64::from(list.tick.wrapping_sub(place.tick));
        let ticks_of_oldest = u64::from(list.tick.wrapping_sub(keys[list.oldest].places[self.size].tick));
        let position = QueuePosition {
            age: (list.weight * ticks / ticks_of_oldest.max(ticks).max(1)) as usize,
            len: list.weight as usize,
            fresh_len: (queue == QueueKind::Small).then_some((self.capacity_bytes / FRESH_DIVISOR) as usize),
        };

        let item_use = ItemUse { queue, frequency: place.frequency(), position, kind };
        pool.policy.count_demand(item_use);
        let frequency = pool.policy.frequency_after_use(item_use);
        keys[id].places[self.size].state += frequency - place.frequency();
    }

    /// Records a read that neither this cache nor the real one has found.
    pub(super) fn on_miss(&mut self, key: &mut TrackedKey) {
        if key.places[self.size].ghost().is_some_and(|ghost| !ghost.was_missed) && self.knows(key) {
            key.places[self.size].state |= Place::WAS_MISSED;
            let pool = self.pool_of(key);
            self.pools[pool].policy.on_miss_of_evicted();
        }
    }

    /// Takes a key out of its queue, if it is in one.
    #[inline(always)]
    pub(super) fn remove(&mut self, keys: &mut KeyTable, id: KeyId) {
        let place = std::mem::replace(&mut keys[id].places[self.size], Place::ABSENT);
        let Some(queue) = place.queue() else { return };
        let Place { older, newer, .. } = place;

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
        let [small, main, light] = self.pools[pool].lists.map(|list| list.weight as usize);
        let capacity = if self.pools.len() == 1 { self.capacity_bytes as usize } else { small + main + light };
        let sizes = QueueSizes { small, main, light, capacity };

        let Pool { lists, policy, .. } = &mut self.pools[pool];
        let queue = policy.next_queue(sizes);
        let id = lists[queue as usize].oldest;
        let key = &keys[id];
        policy.on_advance(queue, key.cost() as usize, sizes);

        let reinsertion = policy.reinsertion(queue, key.places[self.size].frequency());
        if reinsertion.is_none() {
            policy.on_eviction(queue, key.size() as usize);
        }

        self.remove(keys, id);
        if let Some(destination) = reinsertion {
            return self.push(keys, id, destination);
        }
        keys[id].places[self.size] = Place::evicted(queue, self.evictions);
        self.evictions = self.evictions.wrapping_add(keys[id].copies >> EVICTION_SHIFT);
    }

    #[inline(always)]
    fn push(&mut self, keys: &mut KeyTable, id: KeyId, destination: Destination) {
        let size = self.size;
        let pool = self.pool_of(&keys[id]);
        let cost = keys[id].cost();
        self.account(pool, destination.queue, cost as i64, keys[id].copies.into());

        // A queue that grows from nothing must not use up the ticks.
        let weight_min = self.capacity_bytes / SMALL_QUEUE_DIVISOR as u64;
        let list = self.list(pool, destination.queue);
        list.since_tick += cost;
        if list.since_tick > list.weight.max(weight_min) / TICKS_PER_QUEUE {
            list.tick = list.tick.wrapping_add(1);
            list.since_tick = 0;
        }

        let older = std::mem::replace(&mut list.newest, id);
        *(if older == NONE { &mut list.oldest } else { &mut keys[older].places[size].newer }) = id;
        keys[id].places[size] = Place::resident(destination, list.tick, older);
    }

    /// Adds a key's cost and copies to the sums of a queue, or subtracts them.
    #[inline(always)]
    fn account(&mut self, pool: usize, queue: QueueKind, cost: i64, copies: i64) {
        let list = self.list(pool, queue);
        list.weight = list.weight.wrapping_add_signed(cost);
        self.bytes = self.bytes.wrapping_add_signed(cost);
        if queue != QueueKind::Light {
            self.copies = self.copies.wrapping_add_signed(copies);
            self.pools[pool].keys = self.pools[pool].keys.wrapping_add_signed(cost.signum() as isize);
        }
    }

    #[inline(always)]
    fn list(&mut self, pool: usize, queue: QueueKind) -> &mut List {
        &mut self.pools[pool].lists[queue as usize]
    }

    fn pool_of(&self, key: &TrackedKey) -> usize {
        self.pool_by_namespace.get(usize::from(key.namespace)).copied().unwrap_or(0)
    }
}
