//! What a store exports for the next one: everything, and who is to go first.

use bytes::Bytes;
use memring_protocol::entry::{Expiry, UnixMillis};
use memring_protocol::key::Key;
use memring_protocol::version::Stamp;

use super::{adaptive_config_of, at, check_sound, config_of, item, item_of, key, store_of, tombstone, version_at};
use crate::{AccessState, ApplyOutcome, ExportCursor, Store, StoreConfig};

/// An item as it was shown.
type Shown = (Bytes, Stamp, AccessState, Bytes);

fn export(store: &Store, now: UnixMillis) -> Vec<Shown> {
    let (mut cursor, mut shown) = (ExportCursor::default(), Vec::new());
    while store.restarts().export(now, &mut cursor, |exported| {
        let value = exported.item.to_item().value;
        shown.push((Bytes::copy_from_slice(exported.key), exported.version.stamp, exported.access, value));
    }) {}
    shown
}

/// As a node takes them: from the last one on.
fn inherit(store: &Store, now: UnixMillis, shown: &[Shown]) {
    for (name, stamp, reads, value) in shown.iter().rev() {
        let mut version = version_at(now);
        version.stamp = *stamp;
        let key = Key::new(name.clone()).expect("a key");
        store.restarts().inherit(now, &(&key).into(), &(&item_of(version, value, Expiry::NEVER)).into(), *reads);
    }
}

fn fill(store: &Store, name: &str, count: usize, value_len: usize) {
    for n in 0..count {
        store.apply(at(n as u64), &key(&format!("{name}-{n}")), None, &item(at(n as u64), &vec![b'v'; value_len]));
    }
}

fn live(store: &Store, name: &str, count: usize) -> Vec<usize> {
    (0..count).filter(|n| store.peek(at(0), &key(&format!("{name}-{n}"))).is_some()).collect()
}

#[test]
fn every_live_item_is_exported_once_whatever_its_size_and_nothing_else() {
    let store = Store::new(StoreConfig { item_bytes_max: 4 << 20, ..config_of(64 << 20) });
    for (name, value_len, count) in [("empty", 0, 10), ("small", 20, 3000), ("long", 9000, 300), ("large", 2 << 20, 5)]
    {
        fill(&store, name, count, value_len);
    }
    store.apply(at(0), &key("ends"), None, &item_of(version_at(at(0)), b"v", Expiry::at((at(5).0 / 1000) as u32)));
    store.apply(at(0), &key("deleted"), None, &tombstone(at(0)));
    assert_eq!(store.apply(at(9), &key("small-7"), None, &item(at(9), b"newer")), ApplyOutcome::Stored);
    let shown = export(&store, at(9));
    let mut names: Vec<_> = shown.iter().map(|(name, ..)| name.clone()).collect();
    names.sort();
    names.dedup();
    assert_eq!((names.len(), shown.len()), (3315, 3315));
    let next = Store::new(StoreConfig { item_bytes_max: 4 << 20, threads: 4, hash_seed: 7, ..config_of(64 << 20) });
    inherit(&next, at(9), &shown);
    check_sound(&next, at(9));
    assert_eq!(next.stats().curr_items, 3315);
    assert_eq!(next.peek(at(9), &key("small-7")), Some(item_of(version_at(at(9)), b"newer", Expiry::NEVER)));
    assert_eq!(next.peek(at(9), &key("large-4")).map(|entry| entry.value_len()), Some(2 << 20));
}

#[test]
fn the_next_store_evicts_what_this_one_would_have() {
    let [store, next] = [4 << 20; 2].map(adaptive_config_of).map(Store::new);
    fill(&store, "hot", 2000, 100);
    for n in (0..2000).chain(0..2000) {
        store.get(at(0), &key(&format!("hot-{n}")));
    }
    fill(&store, "cold", 40_000, 100);
    inherit(&next, at(0), &export(&store, at(0)));
    assert_eq!(next.stats().curr_items, store.stats().curr_items, "as much fits as before");
    for store in [&store, &next] {
        fill(store, "new", 15_000, 100);
    }
    let count = |store: &Store, name: &str, count: usize| live(store, name, count).len();
    assert!(count(&next, "hot", 2000) > 1900, "{} of {}", count(&next, "hot", 2000), count(&store, "hot", 2000));
    let (before, after) = (live(&store, "cold", 40_000), live(&next, "cold", 40_000));
    let alike = after.iter().filter(|n| before.binary_search(n).is_ok()).count();
    assert!(
        alike * 10 > before.len() * 9 && alike * 10 > after.len() * 9,
        "{alike}: {}, {}",
        before.len(),
        after.len()
    );
}

#[test]
fn a_smaller_store_keeps_what_was_read_most() {
    let [store, next] = [8 << 20, 2 << 20].map(adaptive_config_of).map(Store::new);
    fill(&store, "hot", 5000, 100);
    for n in (0..5000).chain(0..5000) {
        store.get(at(0), &key(&format!("hot-{n}")));
    }
    fill(&store, "cold", 30_000, 100);
    inherit(&next, at(0), &export(&store, at(0)));
    let hot = live(&next, "hot", 5000).len();
    assert!(hot > 4900, "{hot} of 5000, and {} cold ones", live(&next, "cold", 30_000).len());
    check_sound(&next, at(0));
}

#[test]
fn under_lru_a_smaller_store_keeps_what_was_used_last() {
    let (store, next) = (store_of(8 << 20), store_of(2 << 20));
    fill(&store, "read", 2000, 100);
    fill(&store, "old", 30_000, 100);
    fill(&store, "new", 2000, 100);
    for n in (0..2000).flat_map(|n| [n, n]) {
        store.get(at(0), &key(&format!("read-{n}")));
    }

    inherit(&next, at(0), &export(&store, at(0)));
    assert_eq!(["read", "old", "new"].map(|name| live(&next, name, 2000).len()), [2000, 0, 2000]);
}
