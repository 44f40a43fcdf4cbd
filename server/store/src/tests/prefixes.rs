//! Flushed prefixes: what they hide, and when their memory is free.

use memring_protocol::prefix_flush::PrefixTable;

use super::{at, check_sound, item, key, page_all, store_of, version_at};
use crate::{ApplyOutcome, ExportCursor, MissReason, Store};

const KEYS: usize = 200;

/// A store with old items under `a:` and `b:`, and a flush of `a:`.
fn flushed() -> Store {
    let store = store_of(64 << 20);
    for name in (0..KEYS).flat_map(|number| [format!("a:{number}"), format!("b:{number}")]) {
        assert_eq!(store.apply(at(1), &key(&name), None, &item(at(1), b"old")), ApplyOutcome::Stored);
    }
    assert!(store.add_prefix(&PrefixTable::single(b"a:", version_at(at(2)).stamp)));
    store
}

#[test]
fn a_flushed_prefix_is_gone_at_once_and_takes_only_later_writes() {
    let (store, now) = (flushed(), at(3));
    assert_eq!(store.listing(now, &key("a:1")), Err(MissReason::Flushed));
    assert!(store.get(now, &key("a:1")).is_none() && store.get(now, &key("b:1")).is_some());
    assert_eq!(store.stats().get_flushed, 1);
    assert_eq!(store.apply(now, &key("a:late"), None, &item(at(2), b"late")), ApplyOutcome::Superseded);
    assert_eq!(store.apply(now, &key("b:late"), None, &item(at(2), b"late")), ApplyOutcome::Stored);
    assert_eq!(store.apply(now, &key("a:2"), None, &item(now, b"new")), ApplyOutcome::Stored);
    assert!(store.get(now, &key("a:2")).is_some());
}

#[test]
fn snapshots_and_pages_have_no_item_of_a_flushed_prefix() {
    let (store, mut cursor, mut keys) = (flushed(), ExportCursor::default(), Vec::new());
    while store.restarts().export(at(3), &mut cursor, |exported| keys.push(exported.key.to_vec())) {}
    keys.extend(page_all(&store, at(3)).iter().map(|(key, _)| key.as_bytes().to_vec()));
    assert!(keys.len() == 2 * KEYS && keys.iter().all(|key| key.starts_with(b"b:")));
}

#[test]
fn the_memory_of_a_flushed_prefix_is_reclaimed_in_steps() {
    let store = flushed();
    assert!(store.maintenance().reclaim_prefixes(at(3), 100));
    assert!(store.stats().curr_items > KEYS as u64);
    while store.maintenance().reclaim_prefixes(at(3), 100) {}
    assert_eq!(store.stats().curr_items, KEYS as u64);
    check_sound(&store, at(3));
}

#[test]
fn a_flush_that_has_ended_applies_until_the_store_holds_none_of_its_items() {
    let (store, old) = (flushed(), version_at(at(1)).stamp);
    store.merge_prefixes(&PrefixTable::ended_at(version_at(at(2)).stamp));
    assert!(store.prefixes().table().is_empty());
    while store.stats().curr_items > KEYS as u64 {
        assert!(store.is_flushed(at(3), &key("a:1"), old));
        store.maintenance().reclaim_prefixes(at(3), 100);
    }
    assert!(!store.maintenance().reclaim_prefixes(at(3), usize::MAX));
    assert!(!store.is_flushed(at(3), &key("a:1"), old));
    assert!(store.flush.floors(at(3)).highest < old, "reads take the short way again");
}
