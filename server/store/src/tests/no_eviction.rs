//! With eviction off, a full store keeps every item, and can still change and delete them.

use memring_protocol::entry::{Body, Entry, Expiry, Item};

use super::{at, check_sound, config_of, item, key, tombstone, version_at};
use crate::{ApplyOutcome, CurrentEntry, EntryChange, Store, StoreConfig, UpdateOutcome};

const MEMORY: usize = 4 << 20;

fn put(store: &Store, name: &str, entry: Entry) -> UpdateOutcome {
    store.update(at(0), &key(name), |_| (EntryChange::Put(entry), ())).0
}

/// Returns a store that refuses further values of this length, and the number of its items.
fn full_store(value_len: usize) -> (Store, usize) {
    let store = Store::new(StoreConfig { evict: false, item_bytes_max: 1 << 20, ..config_of(MEMORY) });
    let entry = item(at(0), &vec![b's'; value_len]);
    let items = (0..).take_while(|number| put(&store, &format!("s{number}"), entry.clone()) == UpdateOutcome::Put);
    let items = items.count();
    (store, items)
}

fn touch(store: &Store, name: &str, second: u64) -> UpdateOutcome {
    let amend = |held: &CurrentEntry<'_>| {
        let Some(Entry { body: Body::Item(item), .. }) = held.entry() else { panic!("{name} is lost") };
        let touched = Item { expiry: Expiry::at(at(3600).seconds() as u32), ..item };
        let entry = Entry { version: version_at(at(second)), body: Body::Item(touched) };
        (EntryChange::Amend { entry, bump: true }, ())
    };
    store.update(at(second), &key(name), amend).0
}

#[test]
fn a_full_store_touches_and_deletes_all_its_items() {
    for value_len in [10, 1000, 9000, 300_000] {
        let (store, items) = full_store(value_len);

        // A prime stride spreads the garbage evenly, which is the hardest case for compaction.
        for number in (0..items).map(|step| step * 7919 % items) {
            assert_eq!(touch(&store, &format!("s{number}"), 1), UpdateOutcome::Put, "{value_len}: {number}");
        }
        assert_eq!(store.stats().curr_items, items as u64);
        check_sound(&store, at(1));

        for number in 0..items {
            assert_eq!(put(&store, &format!("s{number}"), tombstone(at(2))), UpdateOutcome::Put, "{value_len}");
        }
        for number in 0..items * 9 / 10 {
            let entry = item(at(3), &vec![b'n'; value_len]);
            assert_eq!(put(&store, &format!("n{number}"), entry), UpdateOutcome::Put, "{value_len}: {number}");
        }
        assert_eq!(store.stats().evictions, 0);
    }
}

#[test]
fn writes_are_refused_only_when_the_memory_is_nearly_full() {
    let (store, _) = full_store(1000);

    assert!(store.stats().used_bytes > MEMORY as u64 * 92 / 100, "{:?}", store.stats());
}

#[test]
fn a_full_replica_still_stores_what_another_has_accepted() {
    let (store, items) = full_store(1000);

    for number in 0..items / 100 {
        let applied = store.apply(at(1), &key(&format!("r{number}")), None, &item(at(1), &[b'r'; 1000]));
        assert_eq!(applied, ApplyOutcome::Stored, "{number}");
    }
}
