//! A store of the smallest size, always full: after any calls, it answers as a plain map that follows its evictions.

mod store_world;

use bytes::Bytes;
use memring_protocol::entry::{Body, Entry, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::key::Key;
use memring_protocol::version::{Ballot, STAMP_EPOCH_UNIX_MS, Slot, Stamp, Version};
use memring_store::{Access, ApplyOutcome, CurrentEntry, EntryChange, Eviction, Store, StoreConfig, UpdateOutcome};
use proptest::collection::vec;
use proptest::prelude::{Just, ProptestConfig, Strategy, any};
use proptest::{prop_assert, prop_assert_eq, prop_oneof, proptest};

use store_world::World;
use store_world::op::{OP_BYTES, OPS_MAX, Scenario};

fn scenario(ops_max: usize) -> impl Strategy<Value = Scenario> {
    (any::<u8>(), vec(any::<[u8; OP_BYTES]>(), 1..ops_max)).prop_map(|(setting, rows)| {
        let bytes: Vec<u8> = std::iter::once(setting).chain(rows.into_iter().flatten()).collect();
        Scenario::decode(&bytes)
    })
}

/// So many cases, or as many as `STORE_CASES` says. Making a failed one smaller ends in a time that a test may take.
#[expect(clippy::disallowed_methods, reason = "a test's own knob")]
fn config(cases: u32) -> ProptestConfig {
    let from_env = std::env::var("STORE_CASES").ok().and_then(|from_env| from_env.parse().ok());
    let (max_shrink_iters, max_shrink_time) = (20_000, 60_000);
    let cases = from_env.unwrap_or(cases);
    ProptestConfig { cases, max_shrink_iters, max_shrink_time, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config(256))]
    #[test]
    fn a_tiny_store_answers_as_a_map_that_follows_its_evictions(scenario in scenario(OPS_MAX)) {
        let mut world = World::new(scenario.setting);
        scenario.ops.iter().for_each(|op| world.step(op));
        world.check_all();
    }
}

/// What becomes of an item that is read often, and of one that nobody reads, when others pass through.
#[derive(Clone, Debug)]
struct Overwrite {
    before: usize,
    after: usize,
    /// Read before or after the first items have passed.
    reads: usize,
    scans_between: bool,
    how: How,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum How {
    Applied,
    Updated,
    Amended,
}

fn overwrite() -> impl Strategy<Value = Overwrite> {
    let len = || prop_oneof![0..300usize, 3000..5000usize, 8000..8400usize, 16_000..16_600usize, 60_000..66_000usize];
    let how = prop_oneof![Just(How::Applied), Just(How::Updated), Just(How::Amended)];
    (len(), len(), 2..5usize, any::<bool>(), how).prop_map(|(before, after, reads, scans_between, how)| Overwrite {
        before,
        after: if how == How::Amended { before } else { after },
        reads,
        scans_between,
        how,
    })
}

fn at(second: u64) -> UnixMillis {
    UnixMillis(STAMP_EPOCH_UNIX_MS + 1_000_000_000 + second * 1000)
}

fn name(name: &str) -> Key {
    Key::copy_from(name.as_bytes()).expect("a key")
}

fn item(second: u64, len: usize) -> Entry {
    let slot = Slot::new(1).expect("a slot");
    let version = Version { ballot: Ballot::new(1, slot), stamp: Stamp::at(at(second).0, slot) };
    let value = Bytes::from(vec![second as u8; len]);
    let item = Item { value, flags: 0, cas: version.stamp.0, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
    Entry { version, body: Body::Item(item) }
}

fn scan(store: &Store, names: &str) {
    for number in 0..600 {
        assert_eq!(store.apply(at(5), &name(&format!("{names}{number}")), None, &item(5, 4000)), ApplyOutcome::Stored);
    }
}

fn write_over(store: &Store, key: &Key, overwrite: &Overwrite) {
    let entry = item(7, overwrite.after);
    match overwrite.how {
        How::Applied => assert_eq!(store.apply(at(7), key, None, &entry), ApplyOutcome::Stored),
        How::Updated => assert_eq!(store.update(at(7), key, |_| (EntryChange::Put(entry), ())).0, UpdateOutcome::Put),
        How::Amended => {
            let amend = |held: &CurrentEntry<'_>| {
                let Some(Entry { body: Body::Item(held), .. }) = held.entry() else { unreachable!("it is held") };
                let amended = Entry { version: entry.version, body: Body::Item(Item { flags: 9, ..held }) };
                (EntryChange::Amend { entry: amended, bump: false }, ())
            };
            assert_eq!(store.update(at(7), key, amend).0, UpdateOutcome::Put);
        }
    }
}

proptest! {
    #![proptest_config(config(64))]
    #[test]
    fn what_reads_have_earned_outlives_an_overwrite_shorter_or_longer(overwrites in vec(overwrite(), 1..4)) {
        let config = StoreConfig { hash_seed: 1, eviction: Eviction::Adaptive, ..StoreConfig::new(1 << 20, 1 << 20) };
        let store = Store::new(config);
        let keys: Vec<(Key, Key)> =
            (0..overwrites.len()).map(|n| (name(&format!("hot{n}")), name(&format!("cold{n}")))).collect();
        for ((hot, cold), overwrite) in keys.iter().zip(&overwrites) {
            for key in [hot, cold] {
                assert_eq!(store.apply(at(0), key, None, &item(0, overwrite.before)), ApplyOutcome::Stored);
            }
            (0..overwrite.reads).for_each(|_| assert!(store.get(at(1), hot).is_some()));
        }
        if overwrites[0].scans_between {
            scan(&store, "between");
        }
        for ((hot, cold), overwrite) in keys.iter().zip(&overwrites) {
            prop_assert!(store.version(at(6), hot, Access::Peek).is_some(), "gone before it was written over");
            write_over(&store, hot, overwrite);
            if store.version(at(6), cold, Access::Peek).is_some() {
                write_over(&store, cold, overwrite);
            }
        }
        scan(&store, "after");
        for ((hot, cold), overwrite) in keys.iter().zip(&overwrites) {
            let value = store.get(at(8), hot).map(|item| item.value.len());
            prop_assert_eq!(value, Some(overwrite.after), "read often, and gone");
            // An item that is far smaller than another enters the light queue, which a scan of larger ones spares.
            if overwrites.iter().all(|other| other.before < 8 * (overwrite.before + 32)) {
                prop_assert_eq!(store.version(at(8), cold, Access::Peek), None, "read by nobody, and still there");
            }
        }
        prop_assert!(store.stats().used_bytes <= store.stats().limit_maxbytes);
    }
}

#[test]
fn without_eviction_a_store_that_says_it_fits_is_within_its_limit() {
    let config = StoreConfig { evict: false, hash_seed: 1, ..StoreConfig::new(3 << 20, 1 << 20) };
    let store = Store::new(config);
    assert!(store.set_limit(1 << 20), "an empty store takes a lower limit");
    for number in 0..12 {
        store.apply(at(0), &name(&format!("{number}")), None, &item(0, 65_000));
    }
    let fits = store.shrink_to_limit(at(0), usize::MAX);
    let stats = store.stats();
    assert!(!fits || stats.used_bytes <= stats.limit_maxbytes, "{stats:?}");
}
