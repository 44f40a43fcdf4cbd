//! A store loads all that a full one with the same memory has saved, also if that one kept its values in the log.

use memring_protocol::entry::{Body, Entry, Expiry};
use memring_protocol::key::{Key, Partition};

use super::{at, ballot, check_sound, item_of, key, version_at};
use crate::buffer_pool::PAGE_BYTES;
use crate::{Access, AccessState, ApplyOutcome, ExportCursor, KeeperRanks, Rank, Store, StoreConfig, item_size};

/// Two shards.
const MEMORY: usize = 32 << 20;

/// The longest value that their logs take. In 0.4.0, a longer one took whole pages, and one more.
const LOG_VALUE_MAX: usize = 64 << 10;

/// A tiny, a small and a large value, and three of the sizes between.
const MIXED: [usize; 6] = [20, 3000, 15_430, 17_000, 62_000, 300_000];

pub(super) struct Saved {
    key: Key,
    entry: Entry,
    access: AccessState,
}

fn config(evict: bool) -> StoreConfig {
    StoreConfig { evict, ..StoreConfig::new(MEMORY, 1 << 20) }
}

fn entry(number: usize, value_len: usize, written_s: u64) -> Entry {
    let expiry = if number.is_multiple_of(2) { Expiry::NEVER } else { Expiry::at_millis(at(3600).0) };
    item_of(version_at(at(written_s)), &vec![number as u8; value_len], expiry)
}

/// Writes a quarter more than fits.
fn full_store(config: StoreConfig, sizes: &[usize]) -> Store {
    let store = Store::new(config);
    let count = config.memory_limit_bytes * 5 / 4 * sizes.len() / sizes.iter().sum::<usize>();

    for number in 0..count {
        store.apply(at(0), &key(&number.to_string()), None, &entry(number, sizes[number % sizes.len()], 0));
    }
    store
}

/// Returns the items in the order in which a store that evicts loads them.
pub(super) fn save(store: &Store) -> Vec<Saved> {
    let mut cursor = ExportCursor::default();
    let mut batches = Vec::new();

    while let Some(batch) = store.restarts().next_export_batch(&mut cursor, 0) {
        let mut items = Vec::new();
        store.restarts().export_batch(at(0), &batch, |exported| {
            let entry = Entry { version: exported.version, body: Body::Item(exported.item.to_item()) };
            items.push(Saved { key: Key::copy_from(exported.key).expect("a key"), entry, access: exported.access });
        });
        batches.push(items);
    }
    batches.into_iter().rev().flatten().collect()
}

/// Returns items with as many bytes as a full store holds of values of `log_len`, a length that is always in the log.
/// So they are what 0.4.0 saved, which kept all such values there.
fn saved_from_log(evict: bool, sizes: &[usize], log_len: usize) -> Vec<Saved> {
    let full = full_store(config(evict), &[log_len]);
    assert_eq!(by_reference(&full), 0);
    let mut bytes_left = full.stats().bytes as usize;

    let saved = |number: usize| {
        let key = key(&number.to_string());
        let value_len = sizes[number % sizes.len()];
        let taken =
            if value_len > LOG_VALUE_MAX { value_len.next_multiple_of(PAGE_BYTES) + PAGE_BYTES } else { value_len };
        bytes_left = bytes_left.checked_sub(item_size(key.len(), taken))?;

        let access = AccessState { fetched: number % 3 == 1, accessed_s: number as u32, ..AccessState::default() };
        Some(Saved { key, entry: entry(number, value_len, 0), access })
    };
    (0..).map_while(saved).collect()
}

/// Loads items into a new store, and checks that it has them all, within its limit.
pub(super) fn load_whole(config: StoreConfig, saved: &[Saved]) -> Store {
    let store = Store::new(config);
    for Saved { key, entry, access } in saved {
        assert_eq!(store.restarts().inherit(at(0), &key.into(), &entry.into(), *access), ApplyOutcome::Stored);
    }

    let kept = saved.iter().filter(|saved| store.peek(at(0), &saved.key).as_ref() == Some(&saved.entry));
    assert_eq!(kept.count(), saved.len(), "with a first value of {} bytes", saved[0].entry.value_len());
    check_sound(&store, at(0));
    store
}

/// Returns the bytes of the values that have an allocation of their own.
fn by_reference(store: &Store) -> usize {
    store.shards.iter().map(|shard| shard.lock().table().larges().weights()).sum()
}

#[test]
fn values_that_an_earlier_release_kept_in_the_log_load_whole_and_do_so_again() {
    for evict in [true, false] {
        let store = load_whole(config(evict), &saved_from_log(evict, &[15_430], 14_000));
        load_whole(config(evict), &save(&store));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn values_of_all_sizes_that_were_in_the_log_load_whole() {
    let workloads: [(&[usize], usize); 7] = [
        (&[16_000], 14_000),
        (&[16_384], 14_000),
        (&[19_300], 17_000),
        (&[31_000], 29_000),
        (&[62_000], 57_400),
        (&[65_536], 57_400),
        (&MIXED, 57_400),
    ];

    for (sizes, log_len) in workloads {
        for evict in [true, false] {
            let store = load_whole(config(evict), &saved_from_log(evict, sizes, log_len));
            load_whole(config(evict), &save(&store));
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_full_store_loads_whole_and_its_values_keep_their_allocations() {
    for sizes in [&[100][..], &[3000], &[16_000], &[17_000], &[65_536], &[100_000], &[1_000_000], &MIXED] {
        let full = full_store(config(true), sizes);
        let store = load_whole(config(true), &save(&full));
        assert_eq!(by_reference(&store), by_reference(&full), "{sizes:?}");

        // Without eviction, writes prefer the log, so the allocations differ.
        load_whole(config(false), &save(&full_store(config(false), sizes)));
    }
}

#[test]
fn values_are_packed_only_if_they_need_the_memory() {
    let saved = saved_from_log(true, &[15_430], 14_000);
    let fitting = &saved[..saved.len() * 9 / 10];
    assert!(by_reference(&load_whole(config(true), fitting)) > fitting.len() * 15_430);
}

#[test]
fn packing_leaves_the_memory_that_the_earlier_run_has_used_outside_the_store() {
    let saved = saved_from_log(true, &[15_430], 14_000);
    let store = load_whole(config(true), &saved[..saved.len() * 95 / 100]);

    store.reserve_external(at(0), 0, MEMORY / 25);
    assert_eq!(store.stats().evictions, 0);
}

#[test]
fn packing_keeps_the_order_and_the_access_history() {
    let saved = saved_from_log(true, &[15_430], 14_000);
    let store = load_whole(config(true), &saved);

    let again = save(&store);
    for Saved { key, access, .. } in &again {
        assert_eq!(*access, saved[access.accessed_s as usize].access);
        assert_eq!(*key, saved[access.accessed_s as usize].key);
    }

    // The items that nobody has read are evicted in the order in which they were loaded.
    for number in 0..saved.len() / 2 {
        store.apply(at(0), &key(&format!("new-{number}")), None, &entry(number, 15_430, 0));
    }
    let is_held = |saved: &Saved| store.peek(at(0), &saved.key).is_some();
    assert!(!saved[..saved.len() * 2 / 5].iter().any(is_held));
    assert!(saved[saved.len() * 2 / 3..].iter().all(is_held));
}

#[test]
fn without_eviction_all_packed_values_can_be_written_again() {
    let saved = saved_from_log(false, &[15_430], 14_000);
    let store = load_whole(config(false), &saved);

    // A new term keeps the records from being overwritten in place.
    for (number, Saved { key, .. }) in saved.iter().enumerate() {
        let mut newer = entry(number, 15_430, 1);
        newer.version.ballot = ballot(2);
        assert_eq!(store.apply(at(1), key, None, &newer), ApplyOutcome::Stored, "{number}");
    }
    check_sound(&store, at(1));
}

#[test]
fn without_eviction_saved_items_exceed_the_limit_a_little_if_all_could_fit() {
    let key_of = |number: usize| key(&number.to_string());
    let load_until_full = |saved_bytes: usize| {
        let store = Store::new(config(false));
        store.restarts().expect_bytes(saved_bytes as u64);

        let load = |number: &usize| {
            let (key, entry) = (key_of(*number), entry(*number, 3000, 0));
            store.restarts().inherit(at(0), &(&key).into(), &(&entry).into(), AccessState::default())
        };
        let count = (0..).take_while(|number| load(number) == ApplyOutcome::Stored).count();
        (store, count)
    };

    let (smaller, count_within_limit) = load_until_full(2 * MEMORY);
    check_sound(&smaller, at(0));

    let (store, count) = load_until_full(MEMORY);
    assert!(count > count_within_limit * 102 / 100, "{count} and {count_within_limit} items");
    assert!(store.stats().used_bytes as usize <= MEMORY + MEMORY / 32);
    assert_eq!(store.limit_bytes(), MEMORY);

    // Such a store can still delete, and then takes new items without losing others.
    for number in 0..count / 4 {
        let tombstone = Entry { version: version_at(at(1)), body: Body::Tombstone };
        assert_eq!(store.apply(at(1), &key_of(number), None, &tombstone), ApplyOutcome::Stored, "{number}");
    }

    let write = |number: &usize| store.apply(at(2), &key_of(*number), None, &entry(*number, 3000, 2));
    assert!((count..).take_while(|number| write(number) == ApplyOutcome::Stored).count() > count / 10);
    assert!((count / 4..count).all(|number| store.peek(at(2), &key_of(number)).is_some()));
    assert!(store.stats().used_bytes as usize <= MEMORY + MEMORY / 32, "the excess does not grow");
}

#[test]
fn without_eviction_values_take_no_more_memory_than_in_the_log() {
    let bytes_held = |value_len| full_store(config(false), &[value_len]).stats().bytes;

    // Values of 14,000 bytes are in the log of every release.
    assert!(bytes_held(15_430) >= bytes_held(14_000) * 99 / 100);
}

#[test]
fn with_less_memory_spare_copies_become_witness_records_before_an_item_is_lost() {
    let is_spare = |partition: Partition| partition.index() / 2 % 2 == 1;
    let rank = |partition| Rank { among_up: is_spare(partition).into(), ..Rank::default() };

    for (evict, value_len) in [(true, 3000), (true, 100_000), (false, 3000)] {
        let saved = save(&full_store(config(evict), &[value_len]));
        let (spares, kept): (Vec<_>, Vec<_>) = saved.iter().partition(|saved| is_spare(saved.key.partition()));

        // The kept items take half of the memory that all had.
        for percent in [90, 60, 30] {
            let store = Store::new(StoreConfig { memory_limit_bytes: MEMORY * percent / 100, ..config(evict) });
            let ranks = Partition::all().map(rank).collect();
            store.restarts().set_saved_ranks(KeeperRanks { ranks, keepers: [1].into(), ..KeeperRanks::default() });
            for Saved { key, entry, access } in &saved {
                store.restarts().inherit(at(0), &key.into(), &entry.into(), *access);
                assert!(store.stats().used_bytes <= store.stats().limit_maxbytes);
            }

            let values = |items: &[&Saved]| items.iter().filter(|item| store.peek(at(0), &item.key).is_some()).count();
            let has_version = |item: &&Saved| store.version(at(0), &item.key, Access::Peek) == Some(item.entry.version);
            let context = format!("{percent} %, values of {value_len} bytes, eviction {evict}");
            if percent == 30 {
                assert_eq!(values(&spares), 0, "{context}");
                assert!(values(&kept) > kept.len() / 2, "{context}");
            } else {
                assert_eq!(values(&kept), kept.len(), "{context}");
                assert!(spares.iter().all(has_version), "{context}");
                assert!(percent < 90 || values(&spares) > spares.len() / 2, "{context}");
            }
        }
    }
}
