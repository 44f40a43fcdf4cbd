//! Chunks whose popularity follows their age, as in a query tier. The store holds about twelve hours of them, and
//! clients search the last six at most. So a plain LRU cache finds every chunk that it was given.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::loading::{load_whole, save};
use super::{at, item, key};
use crate::{Eviction, Store, StoreConfig};

const MEMORY: usize = 16 << 20;

/// A step is 15 minutes, in which each stream gets one chunk.
const STEPS_PER_PERIOD: usize = 48;

/// The steps that a search covers.
const SPANS: [usize; 4] = [4, 4, 12, 24];

const PERIODS: usize = 7;
const RESTART_BEFORE_PERIOD: usize = 4;

/// What a query tier may lose beside memcached, in any period.
const POINTS_BELOW_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Writer {
    /// It stores each chunk as it is made.
    Ingester,
    /// The first search that misses a chunk stores it. All streams are searched, so that the store fills as fast.
    Reader,
}

#[derive(Clone, Copy, Debug)]
struct Workload {
    chunk_bytes: usize,
    writer: Writer,
    /// A query is split into parts, which read the same chunks so many times in all.
    reads: usize,
    seed: u64,
}

impl Workload {
    fn all(chunk_bytes: usize, seed: u64) -> [Self; 4] {
        let kinds = [(Writer::Ingester, 2), (Writer::Ingester, 3), (Writer::Reader, 2), (Writer::Reader, 3)];
        kinds.map(|(writer, reads)| Self { chunk_bytes, writer, reads, seed })
    }

    /// Reads a chunk, and stores it after a miss. Returns whether it was a hit.
    fn fetch(self, store: &Store, stream: usize, step: usize) -> bool {
        let key = key(&format!("{stream}/{step}"));
        let is_hit = store.get(at(0), &key).is_some();
        if !is_hit {
            store.apply(at(0), &key, None, &item(at(0), &vec![0; self.chunk_bytes]));
        }
        is_hit
    }

    /// Returns the percentage of the searched chunks that are found, for each period.
    fn hit_percents(self, eviction: Eviction, periods: usize) -> Vec<usize> {
        let config = StoreConfig { eviction, ..StoreConfig::new(MEMORY, 1 << 20) };
        let streams = MEMORY / self.chunk_bytes / STEPS_PER_PERIOD;
        let mut store = Store::new(config);
        let mut random = SmallRng::seed_from_u64(self.seed);
        let mut percents = Vec::new();

        for period in 0..periods {
            if period == RESTART_BEFORE_PERIOD {
                store = load_whole(config, &save(&store));
            }

            let mut searched = Vec::new();
            for step in period * STEPS_PER_PERIOD..(period + 1) * STEPS_PER_PERIOD {
                let fetches = if self.writer == Writer::Reader { self.reads } else { 1 };
                for stream in (0..streams).cycle().take(fetches * streams) {
                    self.fetch(&store, stream, step);
                }

                let stream = random.random_range(0..streams);
                let span = SPANS[random.random_range(0..SPANS.len())];
                for earlier in (step + 1).saturating_sub(span)..=step {
                    searched.push(self.fetch(&store, stream, earlier));
                    (1..self.reads).for_each(|_| assert!(self.fetch(&store, stream, earlier)));
                }
            }
            percents.push(100 * searched.iter().filter(|is_hit| **is_hit).count() / searched.len());
        }
        percents
    }

    fn assert_chunks_are_found(self, eviction: Eviction, periods: usize) {
        let percents = self.hit_percents(eviction, periods);
        let is_close = |percent: &usize| *percent >= 100 - POINTS_BELOW_MAX;
        assert!(percents.iter().all(is_close), "{eviction:?}, {self:?}: {percents:?}");
    }
}

#[test]
fn recent_chunks_are_found_in_each_period_and_after_a_restart() {
    for eviction in [Eviction::Lru, Eviction::Adaptive] {
        for workload in Workload::all(16_000, 1) {
            workload.assert_chunks_are_found(eviction, PERIODS);
        }
    }
}

/// The first evictions promote recent chunks along with old ones. What follows depends on the order of the searches.
#[test]
#[ignore = "slow: fills 320 stores"]
fn recent_chunks_are_found_when_the_store_has_just_filled_up() {
    for chunk_bytes in [16_000, 64_000] {
        for workload in (0..40).flat_map(|seed| Workload::all(chunk_bytes, seed)) {
            workload.assert_chunks_are_found(Eviction::Adaptive, 2);
        }
    }
}
