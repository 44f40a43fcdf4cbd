//! Large values in a store of many shards: they share all of its memory, and small ones get their share back.

use super::*;
use crate::{ApplyOutcome, EntryChange, UpdateOutcome};

const MIB: usize = 1 << 20;

/// Four shards or more, and values that are a fifth of one.
fn store_with(evict: bool) -> Store {
    let store = Store::new(StoreConfig { item_bytes_max: 4 * MIB, evict, ..config_of(64 * MIB) });
    assert!(store.shards.len() >= 4);
    store
}

/// Sizes of large values: of some tenths of a MiB to three of them, evenly mixed.
fn size(number: usize) -> usize {
    MIB / 5 + (number * 7919) % 29 * MIB / 10
}

fn put(store: &Store, block: &Bytes, number: usize, bytes: usize) -> ApplyOutcome {
    let now = at(number as u64);
    let version = version_at(now);
    let value = block.slice(..bytes);
    let item = Item { value, flags: 0, cas: version.stamp.0, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
    let applied = store.apply(now, &key(&format!("large-{number}")), None, &Entry { version, body: Body::Item(item) });
    let stats = store.stats();
    assert!(stats.used_bytes <= stats.limit_maxbytes, "{stats:?}");
    applied
}

#[test]
fn large_values_fill_the_whole_store_before_one_goes() {
    let (store, block) = (store_with(true), Bytes::from(vec![b'v'; 4 * MIB]));
    let (mut written, mut number) = (0, 0);
    while written < 5 * 64 * MIB {
        assert_eq!(put(&store, &block, number, size(number)), ApplyOutcome::Stored);
        (written, number) = (written + size(number), number + 1);
        let stats = store.stats();
        let is_full = stats.bytes >= 64 * MIB as u64 / 10 * 9;
        assert!(is_full || stats.evictions == 0, "{written} written: {stats:?}");
        assert!(store.get(at(number as u64), &key(&format!("large-{}", number - 1))).is_some(), "the newest is there");
    }
    check_sound(&store, at(number as u64));
}

#[test]
fn an_external_reservation_evicts_nothing_while_memory_is_free() {
    let (store, block) = (store_with(true), Bytes::from(vec![b'v'; 4 * MIB]));
    (0..17).for_each(|number| assert_eq!(put(&store, &block, number, 3 * MIB), ApplyOutcome::Stored));
    store.reserve_external(at(17), 0, 2 * MIB);
    let stats = store.stats();
    assert_eq!((stats.curr_items, stats.evictions), (17, 0), "{stats:?}");
    check_sound(&store, at(17));
}

#[test]
fn small_values_get_the_share_back_that_was_lent() {
    let (store, block) = (store_with(true), Bytes::from(vec![b'v'; 4 * MIB]));
    (0..60).for_each(|number| assert_eq!(put(&store, &block, number, 3 * MIB), ApplyOutcome::Stored));
    for number in 0..50_000 {
        let now = at(1000 + number);
        assert_eq!(
            store.apply(now, &key(&format!("small-{number}")), None, &item(now, &[b'v'; 1500])),
            ApplyOutcome::Stored
        );
    }
    let stats = store.stats();
    assert!(stats.used_bytes <= stats.limit_maxbytes && stats.curr_items > 35_000, "{stats:?}");
    // And large ones push small ones out again.
    (60..200).for_each(|number| assert_eq!(put(&store, &block, 100_000 + number, 3 * MIB), ApplyOutcome::Stored));
    check_sound(&store, at(200_000));
    assert!(store.stats().bytes > 64 * MIB as u64 / 10 * 9, "{:?}", store.stats());
}

#[test]
fn what_was_deleted_frees_memory_for_any_shard() {
    let (store, block) = (store_with(true), Bytes::from(vec![b'v'; 4 * MIB]));
    for number in 0..30_000 {
        store.apply(at(number), &key(&format!("small-{number}")), None, &item(at(number), &[b'v'; 1500]));
    }
    Partition::all().for_each(|partition| store.replication().clear_partition(partition));
    for number in 30_000..30_018 {
        // As the server does, many times a second.
        store.maintenance().maintain(at(number as u64), MIB);
        assert_eq!(put(&store, &block, number, 3 * MIB), ApplyOutcome::Stored);
    }
    assert_eq!((store.stats().evictions, store.stats().curr_items), (0, 18), "{:?}", store.stats());
}

#[test]
fn a_value_larger_than_a_share_is_kept_after_the_limit_was_lowered() {
    let (store, block) = (store_with(true), Bytes::from(vec![b'v'; 4 * MIB]));
    (0..40).for_each(|number| assert_eq!(put(&store, &block, number, size(number)), ApplyOutcome::Stored));
    assert!(store.set_limit(10 * MIB));
    while !store.shrink_to_limit(at(40), 2) {}
    for number in 41..80 {
        assert_eq!(put(&store, &block, number, 4 * MIB - 100), ApplyOutcome::Stored);
        assert!(store.get(at(number as u64), &key(&format!("large-{number}"))).is_some());
    }
    check_sound(&store, at(80));
}

#[test]
fn a_store_that_may_drop_nothing_is_filled_too() {
    let (store, block) = (store_with(false), Bytes::from(vec![b'v'; 4 * MIB]));
    let kept = (0..100).take_while(|&number| put(&store, &block, number, 2 * MIB) == ApplyOutcome::Stored).count();
    assert!(kept >= 29, "{kept}");
    let now = at(1000);
    let refused = store.update(now, &key("other"), |_| (EntryChange::Put(item(now, &block[..3 * MIB])), ())).0;
    assert_eq!((refused, store.stats().curr_items as usize), (UpdateOutcome::OutOfMemory, kept));
    store.apply(now, &key("large-0"), None, &tombstone(now));
    assert_eq!(put(&store, &block, 2000, 2 * MIB), ApplyOutcome::Stored);
    check_sound(&store, at(3000));
}
