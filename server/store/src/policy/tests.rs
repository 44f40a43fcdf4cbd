//! Replays traces through the policy alone, in queues of equal items. `server/store/tests/mixes/` compares the store with LRU.

use std::collections::VecDeque;

use hashbrown::{HashMap, HashSet};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

const ITEMS: usize = 4000;
const ITEM_BYTES: usize = 1000;
const MEMORY: usize = ITEMS * ITEM_BYTES;

struct Resident {
    queue: QueueKind,
    frequency: u8,
    /// How many items had entered its queue before.
    entered: usize,
}

/// The least that a user of the policy must provide.
struct Cache {
    policy: Policy,
    queues: [VecDeque<usize>; 2],
    entered: [usize; 2],
    residents: HashMap<usize, Resident>,
    /// With the count of evictions at that time.
    ghosts: HashMap<usize, (Ghost, usize)>,
    evictions: usize,
    fetched: HashSet<usize>,
}

impl Cache {
    fn new() -> Self {
        Self {
            policy: Policy::new(Eviction::ImpliedAdaptive),
            queues: Default::default(),
            entered: [0; 2],
            residents: HashMap::new(),
            ghosts: HashMap::new(),
            evictions: 0,
            fetched: HashSet::new(),
        }
    }

    fn ghost(&mut self, key: usize) -> Option<&mut Ghost> {
        let (ghost, evictions) = self.ghosts.get_mut(&key)?;
        (ghost.was_missed || self.evictions - *evictions < ITEMS).then_some(ghost)
    }

    fn get(&mut self, key: usize) -> bool {
        if let Some(item) = self.residents.get_mut(&key) {
            let at = item.queue as usize;
            let kind = if self.fetched.insert(key) { UseKind::FirstRead } else { UseKind::FurtherRead };
            let age = self.entered[at] - item.entered;
            let position = QueuePosition { age, len: self.queues[at].len(), fresh_len: Some(ITEMS / 128) };
            item.frequency =
                self.policy.on_use(ItemUse { queue: item.queue, frequency: item.frequency, position, kind });
            return true;
        }

        match self.ghost(key).map(|ghost| std::mem::replace(&mut ghost.was_missed, true)) {
            None => self.policy.on_miss_of_unknown(),
            Some(false) => self.policy.on_miss_of_evicted(),
            Some(true) => {}
        }
        false
    }

    fn set(&mut self, key: usize) {
        if self.residents.contains_key(&key) {
            return;
        }

        let item = NewItem { size: ITEM_BYTES, copies: ONE_COPY, ghost: self.ghost(key).copied() };
        self.ghosts.remove(&key);
        self.fetched.remove(&key);
        let destination = self.policy.admit(item, self.residents.len(), MEMORY);
        self.push(key, destination);

        while self.residents.len() > ITEMS {
            self.advance();
        }
    }

    fn read_through(&mut self, key: usize) -> bool {
        let is_hit = self.get(key);
        self.set(key);
        is_hit
    }

    fn advance(&mut self) {
        let [small, main] = [0, 1].map(|at| self.queues[at].len() * ITEM_BYTES);
        let sizes = QueueSizes { small, main, light: 0, capacity: MEMORY };
        let queue = self.policy.next_queue(sizes);
        self.policy.on_advance(queue, ITEM_BYTES, sizes);

        let key = self.queues[queue as usize].pop_front().expect("the policy chooses no empty queue");
        let item = self.residents.remove(&key).expect("it is resident");
        if let Some(destination) = self.policy.reinsertion(queue, item.frequency) {
            return self.push(key, destination);
        }

        self.policy.on_eviction(queue, ITEM_BYTES);
        self.evictions += 1;
        self.ghosts.insert(key, (Ghost { was_in_main: queue == QueueKind::Main, was_missed: false }, self.evictions));
    }

    fn push(&mut self, key: usize, Destination { queue, frequency }: Destination) {
        self.residents.insert(key, Resident { queue, frequency, entered: self.entered[queue as usize] });
        self.queues[queue as usize].push_back(key);
        self.entered[queue as usize] += 1;
    }

    /// Fills the main queue with items that were read often.
    fn fill_with_hot_items(&mut self) {
        for key in (0..4).flat_map(|_| 0..ITEMS) {
            self.read_through(key);
        }
    }

    /// Writes new keys, and reads each once, `delay` writes later. Returns the misses of the second half.
    fn run_queue(&mut self, first: usize, turnovers: usize, delay: usize) -> usize {
        let end = first + turnovers * ITEMS;
        let is_missed = |key: &usize| {
            self.set(*key);
            !self.get(key - delay) && 2 * (key - first) >= end - first
        };
        (first..end).filter(is_missed).count()
    }
}

fn skewed_key(random: &mut SmallRng) -> usize {
    (random.random::<f64>().powi(4) * 20.0 * ITEMS as f64) as usize
}

#[test]
fn items_that_are_read_once_a_little_later_displace_forgotten_ones() {
    let mut cache = Cache::new();
    cache.fill_with_hot_items();

    assert_eq!(cache.run_queue(1 << 20, 4, ITEMS / 5), 0);
    assert_eq!((0..ITEMS).filter(|key| cache.residents.contains_key(key)).count(), 0);
}

#[test]
fn jobs_that_were_read_take_no_memory_from_those_that_wait() {
    // In LRU, a delay of more than half the memory loses jobs.
    assert_eq!(Cache::new().run_queue(1 << 20, 8, ITEMS * 9 / 10), 0);
}

#[test]
fn forgotten_items_outlast_a_long_scan_but_not_an_endless_one() {
    let mut cache = Cache::new();
    cache.fill_with_hot_items();
    let mut kept_after = |turnovers: std::ops::Range<usize>| {
        (turnovers.start * ITEMS..turnovers.end * ITEMS).for_each(|key| cache.set(key));
        (0..ITEMS).filter(|key| cache.residents.contains_key(key)).count()
    };

    assert!(kept_after(1..11) > ITEMS * 9 / 10);
    assert_eq!(kept_after(11..100), 0);
}

#[test]
fn refills_that_come_late_and_keys_that_never_exist_are_no_losses() {
    let mut cache = Cache::new();
    let mut random = SmallRng::seed_from_u64(1);

    for step in 0..100 {
        let missed: Vec<usize> =
            (0..ITEMS / 4).map(|_| skewed_key(&mut random)).filter(|key| !cache.get(*key)).collect();
        assert!(!cache.get(usize::MAX - step));
        missed.into_iter().for_each(|key| cache.set(key));
        assert!(!cache.policy.protects_unused(), "step {step}");
    }
}

#[test]
fn uses_are_counted_again_when_losses_have_stopped() {
    let mut cache = Cache::new();
    cache.fill_with_hot_items();
    cache.run_queue(1 << 20, 2, ITEMS / 2);
    assert!(cache.policy.protects_unused());

    let mut random = SmallRng::seed_from_u64(1);
    let evictions = cache.evictions;
    while cache.policy.protects_unused() {
        cache.read_through(skewed_key(&mut random));
        assert!(cache.evictions - evictions < 17 * ITEMS);
    }
}

#[test]
fn dropped_refills_are_no_losses_if_the_user_has_chosen_adaptive_eviction() {
    for (eviction, switches) in [(Eviction::Adaptive, false), (Eviction::ImpliedAdaptive, true)] {
        let mut cache = Cache { policy: Policy::new(eviction), ..Cache::new() };
        let mut random = SmallRng::seed_from_u64(1);

        for step in 0..20 * ITEMS {
            let key = skewed_key(&mut random);
            if !cache.get(key) && step % 10 != 0 {
                cache.set(key);
            }
        }
        assert_eq!(cache.policy.protects_unused(), switches, "{eviction:?}");
    }
}

#[test]
fn a_use_earns_more_rounds_the_longer_the_item_has_waited() {
    let earned = |eviction, kind| {
        let lifetimes = Lifetimes::new(eviction);
        [0, 15, 25, 45, 60].map(|age| {
            lifetimes
                .rounds_earned(kind, QueueKind::Small, QueuePosition { age, len: 60, fresh_len: None })
                .min(FREQUENCY_MAX)
        })
    };

    assert_eq!(earned(Eviction::Lru, UseKind::FirstRead), [0, 0, 0, 1, 1]);
    assert_eq!(earned(Eviction::Lru, UseKind::Write), [0, 0, 1, 1, 2]);
    assert_eq!(earned(Eviction::Lru, UseKind::FurtherRead), [3, 3, 3, 3, 3]);
    assert_eq!(earned(Eviction::Adaptive, UseKind::FurtherRead), [0, 1, 1, 2, 3]);
}

#[test]
fn under_lru_items_that_were_read_twice_outlast_a_scan_as_large_as_the_cache() {
    for (reads, expected) in [(1, 0), (2, ITEMS / 4)] {
        let mut cache = Cache { policy: Policy::new(Eviction::Lru), ..Cache::new() };
        (0..2 * ITEMS).for_each(|key| cache.set(key));

        let pages = 2 * ITEMS - ITEMS / 4..2 * ITEMS;
        (0..reads).flat_map(|_| pages.clone()).for_each(|key| assert!(cache.get(key)));
        (2 * ITEMS..3 * ITEMS).for_each(|key| cache.set(key));

        assert_eq!(pages.filter(|key| cache.residents.contains_key(key)).count(), expected, "{reads} reads");
    }
}

#[test]
fn under_lru_protected_items_leave_new_ones_more_than_half_of_the_memory() {
    let mut cache = Cache { policy: Policy::new(Eviction::Lru), ..Cache::new() };
    let is_job = |key: usize| key.is_multiple_of(100);

    for key in 0..12 * ITEMS {
        cache.set(key);
        if !is_job(key) {
            assert!(cache.get(key) && cache.get(key));
        } else if key > 4 * ITEMS {
            assert!(cache.get(key - ITEMS / 2), "job {key}");
        }
    }
}

#[test]
fn under_lru_a_few_used_items_get_their_lifetime_in_a_scan_and_go_in_the_end() {
    let last_uses = (1..20).map(|fifths| fifths * ITEMS / 5);

    for (used, last_use) in last_uses.flat_map(|last_use| [(1, last_use), (10, last_use), (100, last_use)]) {
        let mut cache = Cache { policy: Policy::new(Eviction::Lru), ..Cache::new() };
        let mut scan = ITEMS..;
        for key in scan.by_ref().take(last_use) {
            cache.set(key);
            cache.read_through(key % used);
        }

        let mut kept_after = |writes: usize| {
            scan.by_ref().take(writes).for_each(|key| cache.set(key));
            (0..used).filter(|key| cache.residents.contains_key(key)).count()
        };

        // Items that enter the main queue together can lose one of its rounds, which is a third of a lifetime.
        assert_eq!(kept_after(ITEMS * 3 / 5), used, "last used at {last_use}");
        assert_eq!(kept_after(6 * ITEMS), 0, "last used at {last_use}");
    }
}

/// The log of large values is too short to have a fresh part, because it holds only their heads.
#[test]
fn the_grown_part_of_the_small_queue_earns_nothing_in_a_short_log() {
    let mut policy = Policy::new(Eviction::Adaptive);
    let earned = |policy: &Policy, age| {
        let position = QueuePosition { age, len: 1000, fresh_len: None };
        policy.frequency_after_use(ItemUse {
            queue: QueueKind::Small,
            frequency: 0,
            position,
            kind: UseKind::FirstRead,
        })
    };
    assert_eq!(earned(&policy, 1), 1);

    policy.balance.reserve(MEMORY / 2, MEMORY);
    assert_eq!([1, 850, 950].map(|age| earned(&policy, age)), [0, 0, 1]);
}
