//! Memory of deleted, overwritten, expired and flushed items is used again before a live item is evicted.

use std::collections::BTreeMap;
use std::ops::Range;

use memring_protocol::entry::{Expiry, UnixMillis};
use memring_protocol::flush::FlushState;
use memring_protocol::version::Stamp;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{at, check_sound, config_of, item, item_of, key, store_of, tombstone, value_of, version_at};
use crate::{Access, ApplyOutcome, Store, StoreConfig};

const MEMORY: usize = 4 << 20;

fn write(store: &Store, now: UnixMillis, name: &str, numbers: Range<usize>, len: usize) {
    for number in numbers {
        let applied = store.apply(now, &key(&format!("{name}-{number}")), None, &item(now, &vec![b'v'; len]));
        assert_eq!(applied, ApplyOutcome::Stored, "{name}-{number}");
    }
}

fn delete(store: &Store, now: UnixMillis, name: &str, number: usize) {
    assert_eq!(store.apply(now, &key(&format!("{name}-{number}")), None, &tombstone(now)), ApplyOutcome::Stored);
}

fn holds(store: &Store, now: UnixMillis, name: &str, number: usize) -> bool {
    store.version(now, &key(&format!("{name}-{number}")), Access::Peek).is_some()
}

#[test]
fn items_that_come_and_go_neither_evict_nor_move_the_lasting_ones() {
    for evict in [true, false] {
        let store = Store::new(StoreConfig { evict, ..config_of(MEMORY) });
        let lasting = MEMORY * 3 / 4 / 8100;
        write(&store, at(0), "session", 0..lasting, 8000);

        for number in 0..10 * lasting {
            write(&store, at(0), "job", number..number + 1, 8000);
            delete(&store, at(1), "job", number);
        }

        let stats = store.stats();
        assert_eq!((stats.evictions, stats.curr_items), (0, lasting as u64), "{stats:?}");
        assert!(stats.moved_bytes < MEMORY as u64 / 10, "{stats:?}");
        check_sound(&store, at(1));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn nothing_is_evicted_or_damaged_while_an_eighth_of_the_memory_is_garbage() {
    for (seed, len_max) in [(1, 200), (2, 3000), (3, 10_000)] {
        let store = store_of(MEMORY);
        let mut random = StdRng::seed_from_u64(seed);
        let mut model = BTreeMap::new();
        // The live items take about seven tenths of the memory.
        let keys = MEMORY * 7 / 10 / (len_max / 2 + 60);

        for step in 0..8 * keys as u64 {
            let now = UnixMillis(at(0).0 + step);
            let name = format!("key-{}", random.random_range(0..keys));
            let value: Vec<u8> = (0..random.random_range(0..len_max)).map(|at| (at as u64 + step) as u8).collect();
            let expiry = if step % 3 == 0 { Expiry::at(at(5000).seconds() as u32) } else { Expiry::NEVER };
            store.apply(now, &key(&name), None, &item_of(version_at(now), &value, expiry));
            model.insert(name, value);
        }

        let stats = store.stats();
        assert_eq!(stats.evictions, 0, "{stats:?}");
        assert!(stats.moved_bytes > 0, "{stats:?}");
        for (name, value) in &model {
            assert_eq!(value_of(&store, at(1000), &key(name)).as_deref(), Some(&value[..]), "{name}");
        }
        check_sound(&store, at(1000));
    }
}

#[test]
fn compaction_keeps_the_order_of_eviction() {
    let store = store_of(MEMORY);
    let written = 3 * MEMORY / 1000;
    for number in 0..written {
        write(&store, at(0), "kept", number..number + 1, 1000);
        write(&store, at(0), "job", number..number + 1, 1000);
        if let Some(done) = number.checked_sub(50) {
            delete(&store, at(1), "job", done);
        }
    }

    let held = (0..written).filter(|number| holds(&store, at(1), "kept", *number)).count();
    assert!(held * 1040 > MEMORY * 3 / 4, "{held} are held");

    // The ghost queue mistakes a few new keys for evicted ones, which stay longer.
    let newest = written - held * 99 / 100..written;
    assert!(newest.into_iter().all(|number| holds(&store, at(1), "kept", number)), "only the oldest are evicted");
}

#[test]
fn expired_items_in_the_middle_of_a_queue_go_before_live_ones_at_its_tail() {
    let store = store_of(MEMORY);
    let third = MEMORY * 85 / 100 / 3 / 1050;
    write(&store, at(0), "old", 0..third, 1000);
    for number in 0..third {
        let brief = item_of(version_at(at(0)), &[b'b'; 1000], Expiry::at(at(5).seconds() as u32));
        store.apply(at(0), &key(&format!("brief-{number}")), None, &brief);
        write(&store, at(0), "between", number..number + 1, 1000);
    }

    write(&store, at(7), "new", 0..third * 3 / 4, 1000);

    assert_eq!(store.stats().evictions, 0);
    check_sound(&store, at(7));
}

#[test]
fn items_that_expire_after_they_were_moved_are_still_found() {
    let store = store_of(MEMORY);
    let items = MEMORY * 8 / 10 / 1050;
    for number in 0..items {
        let expiry = if number % 40 == 1 { Expiry::at(at(50).seconds() as u32) } else { Expiry::NEVER };
        store.apply(at(0), &key(&format!("key-{number}")), None, &item_of(version_at(at(0)), &[b'v'; 1000], expiry));
    }
    (0..items).step_by(2).for_each(|number| delete(&store, at(1), "key", number));
    write(&store, at(1), "new", 0..items / 2, 1000);
    assert!(store.stats().moved_bytes > 0);

    assert_eq!(store.maintenance().sweep(at(51), usize::MAX), (0..items).filter(|number| number % 40 == 1).count());
}

#[test]
fn flushed_items_of_the_main_queue_go_before_new_ones() {
    let store = store_of(MEMORY);
    let items = MEMORY * 7 / 10 / 1050;
    write(&store, at(0), "hot", 0..items, 1000);
    for number in (0..items).chain(0..items) {
        store.get(at(0), &key(&format!("hot-{number}")));
    }
    write(&store, at(0), "scan", 0..items, 1000);

    store.merge_flush(FlushState { floor: Stamp::end_of(at(1).0), ..FlushState::default() });
    write(&store, at(2), "new", 0..items, 1000);

    assert!((0..items).all(|number| holds(&store, at(2), "new", number)));
    check_sound(&store, at(2));
}
