//! Items in constant use stay while a full store turns over pages of very different sizes.

use memring_protocol::entry::UnixMillis;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{at, item, key, tombstone};
use crate::{Eviction, Store, StoreConfig};

const COUNTERS: usize = 200;

/// Each counter is incremented this often, and about thirty times while the memory is written once.
const ROUNDS: usize = 120;

/// Clients of a rate limiter and of a cache of pages, which share a store.
struct Clients<'a> {
    store: Store,
    sizes: &'a [usize],
    random: SmallRng,
    now: UnixMillis,
}

impl Clients<'_> {
    fn set(&mut self, name: &str, value: &[u8]) {
        self.now.0 += 1;
        self.store.apply(self.now, &key(name), None, &item(self.now, value));
    }

    fn set_page(&mut self, name: &str) {
        let size = self.sizes[self.random.random_range(0..self.sizes.len())];
        self.set(name, &vec![b'x'; size]);
    }

    fn use_page(&mut self, pages: usize) {
        let name = format!("page:{}", self.random.random_range(0..pages));
        self.now.0 += 1;

        match self.random.random_range(0..10) {
            0..6 => drop(self.store.get(self.now, &key(&name))),
            6 => drop(self.store.apply(self.now, &key(&name), None, &tombstone(self.now))),
            _ => self.set_page(&name),
        }
    }

    /// Gives each counter this value, and returns how many were missing.
    fn count_to(&mut self, value: usize) -> usize {
        let mut missing = 0;
        for counter in 0..COUNTERS {
            let name = format!("counter:{counter}");
            missing += usize::from(self.store.peek(self.now, &key(&name)).is_none());
            self.set(&name, value.to_string().as_bytes());
        }
        missing
    }
}

/// Returns how often a counter was evicted.
fn lost_counters(eviction: Eviction, memory: usize, sizes: &[usize], seed: u64) -> usize {
    let store = Store::new(StoreConfig { eviction, hash_seed: seed, ..StoreConfig::new(memory, 1 << 20) });
    let mut clients = Clients { store, sizes, random: SmallRng::seed_from_u64(seed), now: at(0) };
    let pages = memory * sizes.len() / sizes.iter().sum::<usize>();

    (0..2 * pages).for_each(|page| clients.set_page(&format!("old:{page}")));
    clients.count_to(0);

    let mut lost = 0;
    for round in 1..=ROUNDS {
        (0..pages / 9).for_each(|_| clients.use_page(pages));
        lost += clients.count_to(round);
    }
    lost
}

#[test]
fn busy_counters_stay_among_pages_of_mixed_sizes() {
    for seed in 0..3 {
        assert_eq!(lost_counters(Eviction::Lru, 64 << 20, &[20, 300, 9000, 17_000, 100_000], seed), 0, "seed {seed}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn busy_counters_stay_under_both_policies_in_other_mixes() {
    let mixes: [&[usize]; 4] =
        [&[20, 300, 9000, 17_000, 100_000], &[20, 17_000], &[300, 3000, 53_300], &[1000, 1000, 1000, 9000, 500_000]];

    for eviction in [Eviction::Lru, Eviction::Adaptive] {
        for sizes in mixes {
            assert_eq!(lost_counters(eviction, 16 << 20, sizes, 0), 0, "{eviction}, {sizes:?}");
        }
    }
}
