//! Shares of the memory: what one namespace loses to another, and what becomes of memory that one does not use.

use memring_protocol::entry::UnixMillis;

use super::{at, check_sound, config_of, item, key, store_with_prefixes};
use crate::{MemoryShare, Store, StoreConfig};

const MIB: usize = 1 << 20;
const NAMES: [&str; 3] = ["a:", "b:", "c:"];

fn store_with(memory_bytes: usize, shares: &[MemoryShare]) -> Store {
    let config = StoreConfig { item_bytes_max: 4 * MIB, threads: 4, ..config_of(memory_bytes) };
    let store = store_with_prefixes(config, NAMES);
    store.set_shares(shares);
    store
}

fn at_least(min: usize) -> MemoryShare {
    MemoryShare { min, ..MemoryShare::NONE }
}

/// A read, and a write after a miss. Whether it was a hit.
fn read_through(store: &Store, now: UnixMillis, name: &str, value_bytes: usize) -> bool {
    let key = key(name);
    let hit = store.get(now, &key).is_some();
    if !hit {
        store.apply(now, &key, None, &item(now, &vec![b'v'; value_bytes]));
    }
    hit
}

/// The part in per cent of reads that hit: of items that are a quarter of the memory and are all read again and again, while
/// others are written, read twice, and never again.
fn hits_beside_a_scan(store: &Store, value_bytes: usize, scanned: usize) -> f64 {
    let items = store.limit_bytes() / 4 / value_bytes;
    let (mut hits, mut reads, mut next) = (0, 0, 0);
    for round in 0..8 {
        for number in 0..items {
            let hit = read_through(store, at(round), &format!("a:{}", number * 7919 % items), value_bytes);
            (hits, reads) = if round > 0 { (hits + usize::from(hit), reads + 1) } else { (hits, reads) };
            for _ in 0..scanned {
                (0..3).for_each(|_| _ = read_through(store, at(round), &format!("b:{next}"), value_bytes));
                next += 1;
            }
        }
    }
    hits as f64 * 100.0 / reads as f64
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_scan_takes_nothing_from_a_namespace_below_its_minimum() {
    for (memory_bytes, value_bytes) in [(4 * MIB, 500), (64 * MIB, 10_000), (64 * MIB, 300_000)] {
        let alone = hits_beside_a_scan(&store_with(memory_bytes, &[]), value_bytes, 0);
        let exposed = hits_beside_a_scan(&store_with(memory_bytes, &[]), value_bytes, 12);
        let sheltered = store_with(memory_bytes, &[at_least(memory_bytes * 3 / 10)]);
        let kept = hits_beside_a_scan(&sheltered, value_bytes, 12);
        println!(
            "values of {value_bytes} bytes: {alone:.1} % alone, {exposed:.1} % beside a scan, {kept:.1} % with a share"
        );
        assert!(alone - kept <= 1.0 && alone - exposed >= 20.0, "{alone:.1} {exposed:.1} {kept:.1}");
        check_sound(&sheltered, at(8));
    }
}

#[test]
fn memory_that_a_namespace_does_not_use_is_lent() {
    let memory = 32 * MIB;
    let store = store_with(memory, &[at_least(memory / 4), at_least(memory / 4), at_least(memory / 4)]);
    let mut least = u64::MAX;
    for number in 0..200_000 {
        // Each has its time, and there is always something of the others.
        let name = NAMES[if number % 10 == 0 { number / 10 % 3 } else { number / 30_000 % 3 }];
        read_through(&store, at(0), &format!("{name}{}", number % 100_000), 1000);
        if number > 60_000 && number % 100 == 0 {
            least = least.min(store.stats().used_bytes);
        }
    }
    let (stats, by) = (store.stats(), store.namespace_stats());
    println!("used {} % of the limit at least; {by:?}", least * 100 / stats.limit_maxbytes);
    assert!(least * 100 >= stats.limit_maxbytes * 95, "{least} of {}", stats.limit_maxbytes);
    assert!(stats.bytes * 100 >= stats.limit_maxbytes * 90, "{stats:?}");
    // Nobody is below what it is entitled to by more than what the store needs for itself.
    assert!(by[1..].iter().all(|current| current.bytes * 100 >= memory as u64 / 4 * 90), "{by:?}");
}

#[test]
fn a_namespace_above_its_maximum_evicts_its_own_items() {
    let store = store_with(16 * MIB, &[MemoryShare { min: 0, max: 4 * MIB }]);
    for number in 0..40_000 {
        read_through(&store, at(0), &format!("a:{number}"), 1000);
    }
    let current = |addr: usize| store.namespace_stats()[addr].bytes as usize;
    assert!((3 * MIB..=4 * MIB + MIB / 8).contains(&current(1)), "{}", current(1));
    assert!(store.stats().used_bytes < 6 * MIB as u64, "nobody else wants the rest");
    // A lower one in a running store is gone towards as the namespace is written to, a higher one at once.
    store.set_shares(&[MemoryShare { min: 0, max: MIB }]);
    (0..6_000).for_each(|number| _ = read_through(&store, at(0), &format!("a:+{number}"), 1000));
    assert!(current(1) <= MIB + MIB / 8, "{}", current(1));
    store.set_shares(&[]);
    store.set_shares(&[MemoryShare::NONE]);
    (0..40_000).for_each(|number| _ = read_through(&store, at(0), &format!("a:-{number}"), 1000));
    assert!(current(1) > 14 * MIB, "{}", current(1));
    check_sound(&store, at(0));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_share_given_to_a_running_store_holds_for_what_is_there() {
    let store = store_with(8 * MIB, &[]);
    for round in 0..4 {
        (0..1500).for_each(|number| _ = read_through(&store, at(round), &format!("a:{number}"), 1000));
    }
    store.set_shares(&[at_least(2 * MIB)]);
    let kept = hits_beside_a_scan(&store, 1000, 12);
    assert!(kept >= 99.0, "{kept:.1}");
}

#[test]
fn what_is_held_and_evicted_is_counted_by_namespace() {
    let store = store_with(4 * MIB, &[at_least(MIB)]);
    for number in 0..30_000_u64 {
        let name = ["a:", "b:", "other"][number as usize % 3];
        read_through(&store, at(number / 10), &format!("{name}{}", number % 10_000), 100 + number as usize % 1000);
        if number % 7 == 0 {
            store.apply(at(number / 10), &key(&format!("{name}{number}")), None, &super::tombstone(at(number / 10)));
        }
    }
    let (all, by) = (store.stats(), store.namespace_stats());
    let sum = |of: fn(&crate::NamespaceStats) -> u64| by.iter().map(of).sum::<u64>();
    assert_eq!(sum(|current| current.items), all.curr_items);
    assert_eq!(sum(|current| current.bytes), all.bytes);
    assert_eq!(sum(|current| current.evictions), all.evictions);
    assert!(
        by[..3].iter().all(|current| current.items > 0 && current.evictions > 0 && current.evicted_age_s > 0),
        "{by:?}"
    );
    assert_eq!(by[3], Default::default());
    store.reset_stats();
    assert_eq!(store.namespace_stats()[1].items, by[1].items);
    assert_eq!(store.namespace_stats()[1].evictions, 0);
}
