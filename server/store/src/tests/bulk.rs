//! Storing entries in bulk has the results of storing them one by one.

use memring_protocol::entry::Entry;
use memring_protocol::key::{Key, Partition};

use super::{at, check_sound, item, key, store_of};
use crate::{AccessState, ApplyOutcome, InheritedItem, RecoveredEntry, Store};

fn entries(count: usize) -> Vec<(Key, Entry)> {
    (0..count).map(|number| (key(&format!("k{number}")), item(at(0), &vec![7; number % 900]))).collect()
}

fn digests(store: &Store) -> Vec<u64> {
    Partition::all().map(|partition| store.replication().digest(partition)).collect()
}

#[test]
fn items_are_inherited_as_if_one_by_one_in_a_full_store_and_across_shards() {
    let mut entries = entries(4000);
    entries.push(entries[3999].clone());
    let access = AccessState::default();
    let items: Vec<_> =
        entries.iter().map(|(key, entry)| InheritedItem { key: key.into(), entry: entry.into(), access }).collect();

    for memory_bytes in [1 << 20, 64 << 20] {
        let [single, bulk] = [memory_bytes; 2].map(store_of);
        for item in &items {
            single.restarts().inherit(at(0), &item.key, &item.entry, access);
        }

        let refused = bulk.restarts().inherit_all(at(0), &items);
        assert!(matches!(refused[..], [(twice, ApplyOutcome::Superseded)] if twice.key.as_bytes() == b"k3999"));
        assert!(digests(&bulk) == digests(&single));
        check_sound(&bulk, at(0));
    }
}

#[test]
fn the_index_is_reserved_only_within_the_memory_limit() {
    let store = store_of(64 << 20);
    let partitions: Vec<_> = Partition::all().step_by(3).collect();
    let index_bytes = || store.shards.iter().map(|shard| shard.lock().table().index().bytes()).sum::<usize>();
    let empty_bytes = index_bytes();

    store.restarts().reserve_index(&partitions, 100_000_000);
    assert_eq!(index_bytes(), empty_bytes);

    store.restarts().reserve_index(&partitions, 100_000);
    assert!((400_000..1_200_000).contains(&(index_bytes() - empty_bytes)));
    check_sound(&store, at(0));
}

#[test]
fn recovered_entries_are_stored_only_while_they_are_wanted() {
    let store = store_of(64 << 20);
    let entries = entries(100);
    let recovered: Vec<_> = entries
        .iter()
        .map(|(key, entry)| RecoveredEntry { key, entry, popularity: None, newer_quarters: 3, witnessed_len: None })
        .collect();

    store.replication().apply_recovered(at(0), &recovered, || false);
    assert_eq!(store.stats().curr_items, 0);

    store.replication().apply_recovered(at(0), &recovered, || true);
    assert!(entries.iter().all(|(key, entry)| store.peek(at(0), key).as_ref() == Some(entry)));
}
