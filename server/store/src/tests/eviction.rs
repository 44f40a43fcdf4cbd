//! What a store does when it is full, and its memory overhead.

use memring_protocol::entry::{Expiry, UnixMillis};
use memring_protocol::key::Partition;
use memring_protocol::version::Ballot;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{adaptive_config_of, at, check_sound, config_of, item, item_of, key, store_of, tombstone, version_at};
use crate::{AccessState, ApplyOutcome, EntryChange, Store, StoreConfig, UpdateOutcome};

/// Writes `count` items of 100 bytes that nobody reads.
fn scan(store: &Store, name: &str, count: usize) {
    for n in 0..count {
        assert_eq!(
            store.apply(at(0), &key(&format!("{name}-{n}")), None, &item(at(0), &[b's'; 100])),
            ApplyOutcome::Stored
        );
    }
}

fn live_of(store: &Store, name: &str, count: usize) -> usize {
    (0..count).filter(|n| store.peek(at(0), &key(&format!("{name}-{n}"))).is_some()).count()
}

#[test]
fn in_a_full_store_reads_right_after_the_write_prove_nothing_and_later_ones_do() {
    let store = Store::new(adaptive_config_of(4 << 20));
    let read_twice = |name: &str| (0..20).for_each(|n| drop(store.get(at(0), &key(&format!("{name}-{}", n / 2)))));
    scan(&store, "before", 40_000);
    scan(&store, "later", 10);
    scan(&store, "between", 500);
    scan(&store, "at-once", 10);
    read_twice("later");
    read_twice("at-once");
    scan(&store, "after", 40_000);
    assert_eq!((live_of(&store, "later", 10), live_of(&store, "at-once", 10)), (10, 0));
}

#[test]
fn a_hot_set_survives_a_scan_of_ten_times_the_memory() {
    let store = Store::new(adaptive_config_of(2 << 20));
    scan(&store, "hot", 1000);
    for _ in 0..2 {
        for n in 0..1000 {
            assert!(store.get(at(0), &key(&format!("hot-{n}"))).is_some());
        }
    }
    scan(&store, "scan", 100_000);
    // Hot items side by side at the tail are more than one write may move: then something of the scan goes.
    assert_eq!(live_of(&store, "hot", 1000), 1000, "{:?}", store.stats());
    let stats = store.stats();
    assert!(stats.evictions > 80_000 && stats.evictions == stats.evicted_unfetched, "{stats:?}");
    assert!(stats.moves >= 1000);
    check_sound(&store, at(0));
}

#[test]
fn a_key_that_comes_back_soon_after_its_eviction_is_kept_longer() {
    let store = Store::new(adaptive_config_of(2 << 20));
    scan(&store, "fill", 20_000);
    scan(&store, "back", 100);
    scan(&store, "more", 20_000);
    assert_eq!(live_of(&store, "back", 100), 0, "unread, on probation, gone");
    scan(&store, "back", 100);
    scan(&store, "rest", 9000);
    assert!(live_of(&store, "back", 100) > 60, "the ghost queue remembered {}", live_of(&store, "back", 100));
}

#[test]
fn a_key_that_comes_back_after_it_left_the_main_queue_is_kept_longer_still() {
    let store = Store::new(adaptive_config_of(2 << 20));
    let mut names = (0..200).map(|number| format!("press{number}"));
    // Items that arrive as promoted push others out of the main queue, and a scan empties the small one.
    let press = |name: &str, count: usize| {
        let (entry, access) = (item(at(0), &[b's'; 100]), AccessState { promoted: true, ..AccessState::default() });
        for n in 0..count {
            store.restarts().inherit(at(0), &(&key(&format!("{name}-main-{n}"))).into(), &(&entry).into(), access);
        }
        scan(&store, name, count);
    };
    let mut press_out = |name: &str| {
        while live_of(&store, name, 100) > 0 {
            press(&names.next().expect("it goes in the end"), 2000);
        }
    };
    press("fill", 20_000);
    // It leaves the small queue, and then the main one.
    for name in ["proven", "proven", "other"] {
        scan(&store, name, 100);
        press_out(name);
    }
    ["proven", "other"].iter().for_each(|name| scan(&store, name, 100));
    press_out("other");
    assert!(live_of(&store, "proven", 100) > 60, "{}", live_of(&store, "proven", 100));
}

#[test]
fn what_was_read_once_goes_round_the_small_queue_again() {
    let store = Store::new(adaptive_config_of(2 << 20));
    scan(&store, "once", 100);
    for n in 0..100 {
        assert!(store.get(at(0), &key(&format!("once-{n}"))).is_some());
    }
    let mut written = 0;
    while live_of(&store, "once", 100) == 100 {
        scan(&store, &format!("more-{written}"), 100);
        written += 100;
    }
    let current = store.stats().curr_items as usize;
    assert!(2 * written > 3 * current, "they go in the first round: {written} others came, and {current} are held");
}

#[test]
fn an_overwrite_keeps_what_reads_have_earned() {
    let store = Store::new(adaptive_config_of(2 << 20));
    scan(&store, "hot", 100);
    for _ in 0..2 {
        for n in 0..100 {
            store.get(at(0), &key(&format!("hot-{n}")));
        }
    }
    for n in 0..100 {
        store.apply(at(1), &key(&format!("hot-{n}")), None, &item(at(1), &[b'n'; 200]));
    }
    scan(&store, "scan", 30_000);
    assert!(live_of(&store, "hot", 100) >= 98);
}

#[test]
fn dead_items_go_before_live_ones() {
    let store = store_of(2 << 20);
    for n in 0..6000 {
        let entry = item_of(version_at(at(0)), &[b'v'; 100], Expiry::at(at(5).seconds() as u32));
        store.apply(at(0), &key(&format!("dead-{n}")), None, &entry);
    }
    let before = store.stats().evictions;
    for n in 0..9000 {
        store.apply(at(6), &key(&format!("live-{n}")), None, &item(at(6), &[b'v'; 100]));
    }
    let stats = store.stats();
    assert_eq!((before, stats.evictions), (0, 0), "{stats:?}");
    assert!(stats.reclaimed > 0 && stats.expired_unfetched == stats.reclaimed);
    assert_eq!(live_of(&store, "live", 9000), 9000);
}

#[test]
fn without_eviction_a_full_store_refuses_and_a_delete_or_an_expiry_frees_memory() {
    let store = Store::new(StoreConfig { evict: false, ..config_of(1 << 20) });
    let (mut current, last) = (0, Expiry::at(at(5).seconds() as u32));
    loop {
        let entry = item_of(version_at(at(0)), &[b'v'; 1000], last);
        match store.update(at(0), &key(&current.to_string()), |_| (EntryChange::Put(entry), ())).0 {
            UpdateOutcome::Put => current += 1,
            refused => break assert_eq!(refused, UpdateOutcome::OutOfMemory),
        }
    }
    assert!(current > 500 && store.stats().evictions == 0 && store.stats().curr_items == current);
    let put = |now, name: &str| store.update(now, &key(name), |_| (EntryChange::Put(item(now, &[b'w'; 1000])), ())).0;
    // Items without an expiry cost less, so a few of them may still fit.
    assert!((0..10).any(|n| put(at(1), &format!("e{n}")) == UpdateOutcome::OutOfMemory));
    assert_eq!(put(at(1), "new"), UpdateOutcome::OutOfMemory);
    assert_eq!(put(at(1), "0"), UpdateOutcome::Put, "an overwrite of the same size needs no space");
    // Deleting some items among others frees memory segment by segment.
    for name in ["1", "2", "4"] {
        assert_eq!(store.apply(at(2), &key(name), None, &tombstone(at(2))), ApplyOutcome::Stored);
    }
    let stored = (0..10).take_while(|n| put(at(3), &format!("new-{n}")) == UpdateOutcome::Put).count();
    assert!((2..=3).contains(&stored), "{stored}");
    assert_eq!(put(at(6), "newer"), UpdateOutcome::Put, "in place of an expired item");
    check_sound(&store, at(6));
}

#[test]
fn an_overwrite_that_fits_nowhere_changes_nothing_in_an_update() {
    let store = Store::new(StoreConfig { item_bytes_max: 8 << 20, ..config_of(1 << 20) });
    scan(&store, "k", 10);
    let entry = item(at(1), &vec![0; 2 << 20]);
    let (updated, ()) = store.update(at(1), &key("k-1"), |_| (EntryChange::Put(entry.clone()), ()));
    assert_eq!((updated, live_of(&store, "k", 10)), (UpdateOutcome::OutOfMemory, 10));
    assert_eq!(store.apply(at(1), &key("k-1"), None, &entry), ApplyOutcome::OutOfMemory);
    assert_eq!((live_of(&store, "k", 10), store.stats().out_of_memory), (9, 2));
}

#[test]
fn tombstones_stay_under_their_cap_and_the_oldest_go_first() {
    let store = store_of(1 << 20);
    for n in 0..2000 {
        store.apply(at(n), &key(&format!("t-{n}")), None, &tombstone(at(n)));
    }
    let stats = store.stats();
    assert!(stats.tombstones > 100 && stats.tombstones + stats.tombstones_dropped == 2000, "{stats:?}");
    let first_held = 2000 - stats.tombstones as usize;
    for n in 0..2000 {
        assert_eq!(store.peek(at(0), &key(&format!("t-{n}"))).is_some(), n >= first_held, "t-{n}");
    }
    scan(&store, "scan", 20_000);
    assert_eq!(store.stats().tombstones, stats.tombstones, "items do not push tombstones out");
}

#[test]
fn a_tombstone_outlives_others_that_come_and_go() {
    let store = store_of(1 << 20);
    store.apply(at(0), &key("gone"), None, &tombstone(at(0)));
    for n in 1..5000 {
        let name = key(&format!("back-{}", n % 50));
        store.apply(at(n), &name, None, &tombstone(at(n)));
        store.apply(UnixMillis(at(n).0 + 1), &name, None, &item(UnixMillis(at(n).0 + 1), b"v"));
    }
    assert!(store.peek(at(0), &key("gone")).is_some());
    assert_eq!((store.stats().tombstones, store.stats().tombstones_dropped), (1, 0));
    check_sound(&store, at(0));
}

#[test]
fn counters_add_up_through_churn() {
    let store = store_of(1 << 20);
    scan(&store, "a", 10_000);
    for n in 0..10_000 {
        store.apply(at(1), &key(&format!("a-{n}")), None, &tombstone(at(1)));
    }
    scan(&store, "b", 10_000);
    let stats = store.stats();
    let removed_by_tombstones = stats.total_items - stats.evictions - stats.curr_items;
    assert_eq!((stats.total_items, stats.reclaimed), (20_000, 0));
    assert!(removed_by_tombstones > 100 && removed_by_tombstones < 10_000, "{stats:?}");
    assert!(stats.bytes > stats.curr_items * 100 && stats.bytes < stats.used_bytes);
}

/// The total overhead of an item beyond key and value, in a full store. memcached 1.6 has 72 bytes at 100-byte values,
/// 146 at 1 KB, and 942 at 10 KB. The bounds are a little above what is measured: raise them only with a reason.
#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_item_costs_few_bytes_beside_key_and_value() {
    for (value_len, overhead_max) in [(100, 46), (1000, 62), (10_000, 280)] {
        let store = Store::new(StoreConfig { item_bytes_max: 1 << 20, ..config_of(64 << 20) });
        let value = vec![b'v'; value_len];
        for n in 0..(80 << 20) / (value_len + 30) {
            store.apply(at(0), &key(&format!("{n:010}")), None, &item(at(0), &value));
        }
        let stats = store.stats();
        assert!(stats.evictions > 0, "the store is full");
        let overhead = stats.limit_maxbytes as f64 / stats.curr_items as f64 - (value_len + 10) as f64;
        println!("{value_len}: {overhead:.1} bytes an item, {} items", stats.curr_items);
        assert!(overhead <= f64::from(overhead_max), "{value_len}: {overhead}");
    }
}

#[test]
fn promises_of_all_partitions_need_no_memory() {
    let store = store_of(1);
    let before = store.stats().used_bytes;
    for partition in Partition::all() {
        store.replication().raise_promised(partition, Ballot(9 << 10));
    }
    assert_eq!(store.stats().used_bytes, before);
    assert!(before < 400 << 10, "{before}");
    assert_eq!(store.maintenance().sweep(UnixMillis(0), 1000), 0);
}

/// Returns the hits, in percent of the last third of the reads, if each new item is followed by three reads of items
/// whose ages have an exponential distribution with this mean.
fn hits_of_young_items(store: &Store, writes: u64, mean_age: f64) -> u64 {
    let (mut random, mut hits) = (StdRng::seed_from_u64(1), 0);
    let write = |number: u64| store.apply(at(0), &key(&format!("young-{number}")), None, &item(at(0), &[b'y'; 1000]));
    for newest in 0..writes {
        write(newest);
        for _ in 0..3 {
            let number = newest.saturating_sub((-(1.0 - random.random::<f64>()).ln() * mean_age) as u64);
            let is_hit = store.get(at(0), &key(&format!("young-{number}"))).is_some();
            if !is_hit {
                write(number);
            }
            hits += u64::from(is_hit && newest >= writes * 2 / 3);
        }
    }
    100 * hits / writes
}

#[test]
fn the_small_queue_grows_for_items_that_are_read_while_young() {
    let store = Store::new(adaptive_config_of(4 << 20));
    // The store holds some 3,500 items. A FIFO queue of that size would hit 94 %, and plain S3-FIFO hits 64 %.
    let hits = hits_of_young_items(&store, 21_000, 1200.0);
    assert!(hits >= 85, "{hits} %");
    check_sound(&store, at(0));
}
