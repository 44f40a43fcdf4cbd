//! Keys that an application comes back to survive about as long as in an LRU cache of memcached's capacity, or longer.

mod lru;
mod segmented;
mod workload;

use self::lru::Lru;
use self::segmented::SegmentedLru;
use self::workload::{JobEnding, Kind, Pattern, Reads, generate, run};
use super::{adaptive_config_of, config_of};
use crate::{Eviction, Store, StoreConfig};

/// The smallest memory of a shard. In less, the fixed tables would weigh more than in any real node.
const MEMORY: usize = 16 << 20;

/// The points of hits that the store may be below LRU, in total and for each kind that is not refilled.
const POINTS_BELOW_MAX: f64 = 1.0;

fn both_policies() -> [StoreConfig; 2] {
    [config_of(MEMORY), adaptive_config_of(MEMORY)]
}

/// Runs a mix on the store and on a plain LRU. Returns a description if the store is worse.
fn shortfall(config: StoreConfig, kinds: &[Kind]) -> Option<String> {
    shortfall_from(run(kinds, &mut Lru::new(MEMORY)), config, kinds)
}

/// Like [`shortfall`], with the model that the policy claims to match. Like memcached, `lru` takes some time from unread
/// items to protect those that were read twice.
fn shortfall_from_model(config: StoreConfig, kinds: &[Kind]) -> Option<String> {
    match config.eviction {
        Eviction::Lru => shortfall_from(run(kinds, &mut SegmentedLru::new(MEMORY)), config, kinds),
        Eviction::Adaptive | Eviction::ImpliedAdaptive => shortfall(config, kinds),
    }
}

fn shortfall_from(expected: Vec<Reads>, config: StoreConfig, kinds: &[Kind]) -> Option<String> {
    let found = run(kinds, &mut Store::new(config));

    let total = |reads: &[Reads]| Reads {
        hits: reads.iter().map(|reads| reads.hits).sum(),
        all: reads.iter().map(|reads| reads.all).sum(),
    };
    let is_worse = |found: Reads, expected: Reads| found.percent() < expected.percent() - POINTS_BELOW_MAX;

    let mut is_short = is_worse(total(&found), total(&expected));
    let mut description = format!("in total {:.1} % for {:.1}", total(&found).percent(), total(&expected).percent());
    for ((kind, found), expected) in kinds.iter().zip(found).zip(expected) {
        is_short |= !kind.is_refilled() && is_worse(found, expected);
        description += &format!("\n  {:.1} % for {:.1}: {kind:.2?}", found.percent(), expected.percent());
    }
    is_short.then_some(description)
}

/// Returns a kind whose new items of 4 KB have this share of the memory in a fill.
fn kind(pattern: Pattern, share: f64) -> Kind {
    Kind { pattern, rate: share * MEMORY as f64 / 4000.0, mean_len: 4000.0 }
}

fn pages() -> Kind {
    kind(Pattern::Pages { keys: 40_000.0, skew: 0.9 }, 2.0)
}

#[test]
fn sessions_survive_their_pauses_beside_pages() {
    let sessions = kind(Pattern::Sessions { mean_pause: 0.2, is_rewritten: false }, 0.1);
    assert_eq!(both_policies().map(|config| shortfall(config, &[pages(), sessions])), [None, None]);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn jobs_wait_for_their_only_read_beside_pages() {
    let jobs = kind(Pattern::Jobs { delay_max: 0.5, spread: 0.5, ending: JobEnding::Deleted }, 0.3);
    assert_eq!(both_policies().map(|config| shortfall(config, &[pages(), jobs])), [None, None]);
}

#[test]
fn counters_survive_although_clients_create_them_again() {
    let counters = kind(Pattern::Counters { keys: 500.0 }, 0.5);
    assert_eq!(both_policies().map(|config| shortfall(config, &[kind(Pattern::Scan, 0.8), counters])), [None, None]);
}

#[test]
#[ignore = "slow: make test-all PARTS=sim"]
fn nearly_all_mixes_that_run_for_long_hit_as_often_as_in_lru() {
    for config in both_policies() {
        let describe = |seed| {
            shortfall_from_model(config, &generate(seed, MEMORY))
                .map(|description| format!("seed {seed}: {description}"))
        };
        let worse: Vec<String> = (0..100).filter_map(describe).collect();

        println!("{}\n{} of 100 mixes are worse than in LRU", worse.join("\n"), worse.len());
        assert!(worse.len() <= 5, "{}", config.eviction);
    }
}
