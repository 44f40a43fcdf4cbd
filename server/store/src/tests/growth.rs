//! A store that grows far beyond the limit that it was created with.

use memring_protocol::prefix_flush::PrefixTable;

use super::*;
use crate::{STEP_ENTRIES, shard_count};

fn name(number: usize) -> Key {
    key(&format!("{}:{number}", number % 2))
}

/// A store of 16 index tables, with enough items to crowd them.
fn crowded(items: usize) -> Store {
    let store = store_of(1 << 20);
    assert!(store.set_limit(1 << 30));
    for number in 0..items {
        store.apply(at(1), &name(number), None, &item(at(1), b"v"));
    }
    store
}

#[test]
fn a_terabyte_has_enough_shards_with_one_thread() {
    for (gibibytes, shards) in [(1, 8), (8, 8), (9, 16), (64, 64), (1024, 1024), (8192, 1024)] {
        assert_eq!(shard_count(&config_of(gibibytes << 30), gibibytes << 30), shards, "{gibibytes} GiB");
    }
}

#[test]
fn crowded_tables_are_split_in_steps_between_which_every_item_is_found() {
    let mut items = 70_000;
    let store = crowded(items);

    let mut scanned = store.maintenance().scanned_entries();
    while store.maintenance().split_index() {
        assert!(store.maintenance().scanned_entries() - scanned < 3 * STEP_ENTRIES as u64);
        scanned = store.maintenance().scanned_entries();

        store.apply(at(1), &name(items), None, &item(at(1), b"v"));
        items += 1;
        assert!((0..items).step_by(97).all(|number| store.peek(at(1), &name(number)).is_some()));
    }

    assert_eq!(store.shards[0].lock().table().index().table_count(), 64);
    assert!((0..items).all(|number| store.peek(at(1), &name(number)).is_some()));
}

#[test]
fn the_search_for_a_flushed_prefix_misses_nothing_while_tables_are_split() {
    let store = crowded(70_000);
    store.merge_prefixes(&PrefixTable::single(b"1:", version_at(at(2)).stamp));

    while store.maintenance().reclaim_prefixes(at(3), 1) {
        store.maintenance().split_index();
    }
    assert_eq!(store.stats().curr_items, 35_000);
}

/// Fills most of a raised limit, then overwrites and reads across all of it.
fn fill_raised(first_limit: usize, limit: usize) {
    let store = Store::new(StoreConfig::new(first_limit, first_limit / 2));
    assert!(store.set_limit(limit));

    let items = limit / 8192 * 19 / 20;
    let value = |number: usize, len| vec![number as u8; len];
    for number in 0..items {
        store.apply(at(1), &name(number), None, &item(at(1), &value(number, 8000)));
    }
    for number in (0..items).step_by(100) {
        store.apply(at(2), &name(number), None, &item(at(2), &value(number, 8100)));
    }

    assert_eq!((store.stats().curr_items, store.stats().evictions), (items as u64, 0));
    for number in (0..items).step_by(50) {
        let len = if number % 100 == 0 { 8100 } else { 8000 };
        assert_eq!(value_of(&store, at(3), &name(number)), Some(value(number, len).into()), "{number}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_limit_that_was_raised_many_times_over_is_used() {
    fill_raised(4 << 20, 400 << 20);
}

#[test]
#[ignore = "takes 5 GB: make test-all PARTS=large-values"]
fn one_shard_holds_more_than_four_gibibytes() {
    fill_raised(256 << 20, 4600 << 20);
}
