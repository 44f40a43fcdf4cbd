//! Eviction among items of very different sizes.

use std::ops::Range;

use bytes::Bytes;
use memring_protocol::key::Partition;
use memring_protocol::version::Stamp;
use memring_protocol::version::Version;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{adaptive_config_of, at, check_sound, item, key, store_with_prefixes, value_of, version_at};
use crate::hash::entry_digest;
use crate::records::Queue;
use crate::replication::{KeeperRanks, Rank};
use crate::{Access, ExportCursor, MemoryShare, Store, StoreConfig};

const MEMORY: usize = 8 << 20;
const TINY: usize = 400;
const LARGE: usize = 64 << 10;

/// Tiny values for each large one in [`write_groups`]: they have an eighth of the bytes.
const TINY_PER_GROUP: usize = 20;

/// The groups that fill the memory once.
const GROUPS: usize = MEMORY / (LARGE + TINY_PER_GROUP * TINY);

fn config() -> StoreConfig {
    StoreConfig { item_bytes_max: 1 << 20, ..adaptive_config_of(MEMORY) }
}

/// Reads an item, and writes it after a miss. Returns whether it was a hit.
fn read_through(store: &Store, name: &str, number: usize, size: usize) -> bool {
    let key = key(&format!("{name}-{number}"));
    let is_hit = store.get(at(0), &key).is_some();
    if !is_hit {
        store.apply(at(0), &key, None, &item(at(0), &vec![b'v'; size]));
    }
    is_hit
}

fn read_all(store: &Store, name: &str, numbers: Range<usize>, size: usize) -> usize {
    numbers.filter(|number| read_through(store, name, *number, size)).count()
}

/// Returns the percentage of these items that the store holds.
fn held(store: &Store, name: &str, numbers: Range<usize>) -> usize {
    let is_held = |number: &usize| store.peek(at(0), &key(&format!("{name}-{number}"))).is_some();
    100 * numbers.clone().filter(is_held).count() / numbers.len()
}

/// Reads one large value and the tiny ones that belong to it. Returns the hits of each kind.
fn read_group(store: &Store, group: usize) -> (usize, usize) {
    let large = read_all(store, "large", group..group + 1, LARGE);
    (large, read_all(store, "tiny", group * TINY_PER_GROUP..(group + 1) * TINY_PER_GROUP, TINY))
}

fn write_groups(store: &Store, groups: Range<usize>) {
    groups.for_each(|group| assert_eq!(read_group(store, group), (0, 0)));
}

fn light_bytes(store: &Store) -> usize {
    store.shards.iter().map(|shard| shard.lock().table().log(Queue::light(0)).weight()).sum()
}

/// Returns the hits of requests and of bytes in %, for skewed reads of groups that take twice the memory.
fn hit_rates(mut read: impl FnMut(usize) -> (usize, usize)) -> (f64, f64) {
    let (groups, mut large, mut tiny) = (2 * GROUPS, 0, 0);
    for step in 0..12 * groups {
        let unit = entry_digest(step as u64, Version::default()) as f64 / u64::MAX as f64;
        let hits = read((unit.powi(3) * groups as f64) as usize);
        if step >= 6 * groups {
            (large, tiny) = (large + hits.0, tiny + hits.1);
        }
    }
    let percent = |hits: usize, per_group: usize| 100.0 * hits as f64 / (6 * groups * per_group) as f64;
    (percent(large + tiny, 1 + TINY_PER_GROUP), percent(large * LARGE + tiny * TINY, LARGE + TINY_PER_GROUP * TINY))
}

#[test]
fn mixed_sizes_gain_many_hits_of_requests_and_lose_few_of_bytes() {
    // A store that holds each group as one value cannot favour its tiny parts.
    let blind = Store::new(config());
    let (blind_requests, blind_bytes) = hit_rates(|group| {
        let hits = read_all(&blind, "group", group..group + 1, LARGE + TINY_PER_GROUP * (TINY + 50));
        (hits, hits * TINY_PER_GROUP)
    });
    let store = Store::new(config());
    let (requests, bytes) = hit_rates(|group| read_group(&store, group));
    println!("requests {blind_requests:.1} -> {requests:.1} %, bytes {blind_bytes:.1} -> {bytes:.1} %");
    assert!(requests > blind_requests + 15.0 && bytes > blind_bytes - 3.0);
    check_sound(&store, at(0));
}

#[test]
fn misses_of_a_large_batch_are_no_losses_although_its_refills_push_them_out_of_the_ghost_queue() {
    (1..=6).for_each(refill_large_batches);
}

fn refill_large_batches(seed: u64) {
    let store = Store::new(config());
    let mut random = SmallRng::seed_from_u64(seed);

    for _ in 0..300 {
        let block = random.random_range(0..16);
        let page = |number: usize| (key(&format!("{block}-{number}")), if number % 20 == 19 { LARGE } else { TINY });
        let missed: Vec<_> = (0..400).map(page).filter(|(key, _)| store.get(at(0), key).is_none()).collect();
        for (key, size) in missed {
            store.apply(at(0), &key, None, &item(at(0), &vec![b'v'; size]));
        }
        assert_eq!(store.stats().lru_pools, 0, "seed {seed}");
    }
}

#[test]
fn tiny_items_that_leave_the_main_queue_do_not_enlarge_the_small_one() {
    let store = Store::new(config());
    // So many tiny items overflow the light queue, which promotes those that were read.
    let tiny_per_group = 4 * TINY_PER_GROUP;
    for step in 0..24 * GROUPS {
        let unit = entry_digest(step as u64, Version::default()) as f64 / u64::MAX as f64;
        let group = (unit.powi(3) * 4.0 * GROUPS as f64) as usize;
        read_all(&store, "large", group..group + 1, LARGE);
        read_all(&store, "tiny", group * tiny_per_group..(group + 1) * tiny_per_group, TINY);
    }
    let small_bytes = store.shards[0].lock().policies()[0].small_bytes(MEMORY);
    assert!(small_bytes < MEMORY / 8, "{small_bytes}");
}

#[test]
fn large_writes_neither_evict_nor_move_tiny_items() {
    let store = Store::new(config());
    write_groups(&store, 0..2 * GROUPS);
    assert_eq!(held(&store, "tiny", 0..2 * GROUPS * TINY_PER_GROUP), 100);
    assert!(held(&store, "large", 0..2 * GROUPS) < 45);
    assert_eq!(store.stats().moves, 0);
}

#[test]
fn tiny_items_keep_at_most_a_third_of_the_memory_and_return_it_when_no_more_come() {
    let store = Store::new(config());
    write_groups(&store, 0..5 * GROUPS);
    assert!((MEMORY / 4..=MEMORY / 3).contains(&light_bytes(&store)), "{}", light_bytes(&store));
    read_all(&store, "later", 0..16 * MEMORY / LARGE, LARGE);
    assert!(light_bytes(&store) < MEMORY / 100, "{}", light_bytes(&store));
    check_sound(&store, at(0));
}

#[test]
fn similar_sizes_do_not_use_the_light_queue() {
    let store = Store::new(config());
    for number in 0..4000 {
        read_through(&store, "item", number, 1000 + number * 7919 % 9000);
        assert_eq!(light_bytes(&store), 0);
    }
}

#[test]
fn a_hot_set_survives_a_scan_of_items_of_another_size() {
    for (hot_size, scan_size) in [(LARGE, TINY), (TINY, LARGE)] {
        let (store, hot) = (Store::new(config()), 0..MEMORY * 7 / 10 / (hot_size + 50));
        (0..3).for_each(|_| _ = read_all(&store, "hot", hot.clone(), hot_size));
        // The store becomes full, which promotes the hot set.
        read_all(&store, "fill", 0..MEMORY / hot_size, hot_size);
        read_all(&store, "scan", 0..2 * MEMORY / scan_size, scan_size);
        let kept = held(&store, "hot", hot);
        assert!(kept >= 95, "{kept} % of the values of {hot_size} bytes");
        check_sound(&store, at(0));
    }
}

#[test]
fn hot_tiny_items_are_not_moved_again_and_again() {
    let store = Store::new(config());
    write_groups(&store, 0..10);
    let (tiny, writes) = (0..10 * TINY_PER_GROUP, 10 * MEMORY / LARGE);
    for number in 0..writes {
        read_through(&store, "scan", number, LARGE);
        if number % 10 == 0 {
            assert_eq!(read_all(&store, "tiny", tiny.clone(), TINY), tiny.len());
        }
    }
    assert!(store.stats().moves < writes as u64, "{:?}", store.stats());
}

#[test]
fn a_namespace_with_a_share_compares_only_its_own_sizes() {
    let store = store_with_prefixes(config(), ["tiny"]);
    store.set_shares(&[MemoryShare { max: MEMORY / 16, ..MemoryShare::NONE }]);
    write_groups(&store, 0..2 * GROUPS);
    assert!(store.shards.iter().all(|shard| shard.lock().table().log(Queue::light(1)).segments() == 0));

    let store = store_with_prefixes(config(), ["other"]);
    store.set_shares(&[MemoryShare { min: MEMORY / 2, ..MemoryShare::NONE }]);
    write_groups(&store, 0..2 * GROUPS);
    assert_eq!(held(&store, "tiny", 0..2 * GROUPS * TINY_PER_GROUP), 100);
    read_all(&store, "other", 0..MEMORY / LARGE, LARGE);
    assert!(light_bytes(&store) < MEMORY / 5, "the limit follows the pool: {}", light_bytes(&store));
    check_sound(&store, at(0));
}

#[test]
fn witness_records_last_as_long_as_their_items_do_on_the_keeper() {
    let stores = [0, 1].map(|parity| {
        let store = Store::new(config());
        let ranks = Partition::all().map(|partition| u8::from(partition.index() % 2 == parity));
        let ranks = ranks.map(|rank| Rank { among_up: rank, among_complete: rank, among_saving: rank }).collect();
        let complete = [version_at(at(0)).stamp.slot()].into();
        store.spare_copies().set_keeper_ranks(KeeperRanks {
            ranks,
            keepers: [1].into(),
            complete,
            replicas: 2,
            ..Default::default()
        });
        for partition in Partition::all() {
            store.replication().set_settled(partition, Stamp::ZERO);
        }
        store
    });
    for group in 0..3 * GROUPS {
        let now = at(group as u64);
        let tiny =
            (group * TINY_PER_GROUP..(group + 1) * TINY_PER_GROUP).map(|number| (format!("tiny-{number}"), TINY));
        for (name, size) in [(format!("large-{group}"), LARGE)].into_iter().chain(tiny) {
            for store in &stores {
                store.apply(now, &key(&name), None, &item(now, &vec![b'v'; size]));
            }
        }

        for (keeper, other) in stores.iter().zip(stores.iter().rev()) {
            for (token, version) in keeper.spare_copies().take_eviction_notices() {
                other.spare_copies().on_eviction_notice(now, token, version);
            }
        }
    }
    assert!(
        Partition::all()
            .all(|partition| stores[0].replication().digest(partition) == stores[1].replication().digest(partition))
    );
    for store in &stores {
        let has_record = |name: &str, number: usize| {
            let key = key(&format!("{name}-{number}"));
            store.version(at(0), &key, Access::Peek).is_some()
        };
        assert!(store.stats().witnesses as usize > GROUPS * TINY_PER_GROUP, "{:?}", store.stats());
        // A keeper takes items for light once it has kept a large one.
        assert!((10 * TINY_PER_GROUP..3 * GROUPS * TINY_PER_GROUP).all(|number| has_record("tiny", number)));
        assert!(!(0..GROUPS / 2).any(|number| has_record("large", number)));
    }
}

#[test]
fn tiny_items_keep_their_place_over_a_restart() {
    let (old, new) = (Store::new(config()), Store::new(config()));
    write_groups(&old, 0..2 * GROUPS);
    let (mut cursor, mut saved) = (ExportCursor::default(), Vec::new());
    while old
        .restarts()
        .export(at(0), &mut cursor, |item| saved.push((item.key.to_vec(), item.item.to_item(), item.access)))
    {}
    for (name, old_item, access) in saved.into_iter().rev() {
        let (key, entry) = (key(str::from_utf8(&name).expect("text")), item(at(0), &old_item.value));
        new.restarts().inherit(at(0), &(&key).into(), &(&entry).into(), access);
    }
    read_all(&new, "later", 0..MEMORY / LARGE, LARGE);
    assert_eq!(held(&new, "tiny", 0..2 * GROUPS * TINY_PER_GROUP), 100);
}

#[test]
fn chunks_stay_at_their_addresses_while_they_are_promoted_and_outlive_their_eviction() {
    const CHUNK: usize = 16_000;
    let store = Store::new(config());
    let chunks = MEMORY / CHUNK;
    let hot_values = || -> Vec<Bytes> {
        let value = |number| value_of(&store, at(0), &key(&format!("hot-{number}"))).expect("a hot item stays");
        (0..chunks / 10).map(value).collect()
    };

    read_all(&store, "hot", 0..chunks / 10, CHUNK);
    let first = hot_values();

    for round in 0..20 {
        read_all(&store, "scan", round * chunks / 5..(round + 1) * chunks / 5, CHUNK);
        assert!(hot_values().iter().zip(&first).all(|(now, then)| now.as_ptr() == then.as_ptr()), "round {round}");
    }

    // Values of another length and content take over the memory.
    for number in 0..20 * chunks {
        let name = key(&format!("other-{number}"));
        store.apply(at(0), &name, None, &item(at(0), &[b'x'; CHUNK + 100]));
        store.get(at(0), &name);
        store.get(at(0), &name);
    }
    assert_eq!(held(&store, "hot", 0..chunks / 10), 0);
    assert!(first.iter().all(|value| value[..] == [b'v'; CHUNK]));
}
