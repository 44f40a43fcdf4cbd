//! Witness records have no keys and do not age: what they cost, what they remember, and when they go.

use memring_protocol::entry::{Body, Entry, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::key::Key;
use memring_protocol::text::Response;
use memring_protocol::version::{Stamp, Version};
use memring_store::{ApplyOutcome, EntryChange, Store, StoreConfig};
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

use crate::cold_replicas::{ITEMS, fill, fill_cold, holders, name, options, ring, set_cold, stop, value};

/// Enough for two comparisons of all partitions.
const REPAIR_SECONDS: u64 = 80;

fn has_entry(cluster: &Cluster, node: usize, key: &str) -> bool {
    cluster.held(node, key).is_some()
}

fn keeper_of(cluster: &Cluster, key: &str) -> usize {
    cluster.replicas_of(0, key)[0]
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_record_takes_a_few_bytes_whatever_the_lengths_of_key_and_value() {
    let mut cluster = ring(options());
    let key = |number: usize| format!("{number:0>250}");
    (0..14_000).for_each(|number| cluster.set(number % 3, &key(number), "1"));

    let records = cluster.sum(&ALL, "witness_records");
    assert!(records > 10_000, "{records}");
    assert!(cluster.sum(&ALL, "witness_bytes") < 20 * records);
    assert_eq!(cluster.sum(&ALL, "evictions"), 0);
    assert!((0..14_000).step_by(100).all(|number| cluster.finds(0, &key(number))));
}

#[test]
fn a_value_that_is_handed_over_gets_its_exact_metadata_back() {
    let mut cluster = ring(options());
    assert_eq!(cluster.call(0, "set key 77 900 1\r\nv"), Some(Response::Stored));
    assert_eq!(cluster.call(0, "touch key 5000"), Some(Response::Touched));
    cluster.run_for(millis(20));

    let replicas = cluster.replicas_of(0, "key");
    let before = (cluster.call(replicas[1], "gets key"), cluster.expiry(replicas[1], "key"));
    replicas[1..].iter().for_each(|node| cluster.drop_value(*node, "key"));
    stop(&mut cluster, replicas[0]);

    assert_eq!((cluster.call(replicas[1], "gets key"), cluster.expiry(replicas[1], "key")), before);
}

#[test]
fn records_go_when_their_keeper_evicts_the_items() {
    let mut cluster = ring(options());
    fill(&mut cluster, 3 * ITEMS);

    let copies = |number| ALL.into_iter().filter(|node| has_entry(&cluster, *node, &name(number))).count();

    // A spare copy stays until a newer one displaces it, also after its keeper's eviction.
    let is_spare_only = |number| {
        (1..3).contains(&copies(number))
            && holders(&cluster, &name(number)).len() == copies(number)
            && !has_entry(&cluster, keeper_of(&cluster, &name(number)), &name(number))
    };
    let counts: Vec<usize> = (0..3 * ITEMS).filter(|number| !is_spare_only(*number)).map(copies).collect();
    assert!(counts.contains(&0) && counts.contains(&3));
    assert!(counts.iter().all(|count| [0, 3].contains(count)), "{counts:?}");
}

#[test]
fn a_late_notice_leaves_the_record_of_a_newer_write() {
    let mut cluster = ring(options());
    for key in (0..20).map(name) {
        let replicas = set_cold(&mut cluster, &key, "old", &[0]);
        cluster.evict(replicas[0], &key);
        set_cold(&mut cluster, &key, "new", &[0]);

        cluster.run_for(millis(310));
        assert!(ALL.into_iter().all(|node| has_entry(&cluster, node, &key)), "{key}");
    }
}

/// An item that expires at the millisecond 1000.
fn entry(stamp: u64) -> Entry {
    let item = Item { value: "v".into(), flags: 0, cas: stamp, expiry: Expiry::at(1), marks: ItemMarks::NONE };
    Entry { version: Version { stamp: Stamp(stamp), ..Version::default() }, body: Body::Item(item) }
}

/// A replica's store with a witness record of `entry(2)`.
fn store_with_record() -> (Store, Key) {
    let store = Store::new(StoreConfig::new(4 << 20, 1024));
    let key = Key::copy_from(b"key").expect("a key");
    store.replication().set_settled(key.partition(), Stamp::ZERO);

    assert_eq!(store.apply(UnixMillis(0), &key, None, &entry(2)), ApplyOutcome::Stored);
    store.spare_copies().drop_value(UnixMillis(0), &key);
    (store, key)
}

#[test]
fn an_expired_record_is_a_tombstone_until_it_is_settled_and_then_leaves_a_mark() {
    let (store, key) = store_with_record();
    let tombstone = Entry { body: Body::Tombstone, ..entry(2) };
    let later = UnixMillis(60_000);
    assert_eq!(store.peek(UnixMillis(999), &key), None);
    assert_eq!(store.peek(UnixMillis(1000), &key).as_ref(), Some(&tombstone));

    store.maintenance().maintain(later, usize::MAX);
    let (_, for_leader) = store.update(later, &key, |held| (EntryChange::Keep, held.entry()));
    assert_eq!(for_leader, Some(tombstone));

    store.replication().set_settled(key.partition(), Stamp(2));
    store.maintenance().maintain(later, usize::MAX);
    assert_eq!(store.stats().witnesses, 0);
    assert!(store.replication().eviction_mark(key.partition()).covers(entry(2).version));
}

#[test]
fn a_late_write_does_not_replace_the_record_of_a_newer_one() {
    let (store, key) = store_with_record();
    assert_eq!(store.apply(UnixMillis(0), &key, None, &entry(1)), ApplyOutcome::Superseded);
    assert_eq!(store.apply(UnixMillis(0), &key, None, &entry(3)), ApplyOutcome::Stored);
    assert_eq!(store.stats().witnesses, 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn repair_removes_the_records_of_a_flushed_prefix() {
    let mut cluster = ring(options());
    fill_cold(&mut cluster, 30);
    set_cold(&mut cluster, "other", "value", &[0]);
    cluster.run_for(seconds(REPAIR_SECONDS));

    assert_eq!(cluster.call(0, "flush_prefix item-"), Some(Response::Ok));
    assert!((0..30).all(|number| !cluster.finds(number % 3, &name(number))));

    cluster.run_for(seconds(REPAIR_SECONDS));
    assert_eq!(cluster.sum(&ALL, "witness_records"), 2);
    assert_eq!(cluster.get(0, "other").as_deref(), Some("value"));
}

#[test]
fn records_go_after_their_expiry_and_after_a_flush() {
    let mut cluster = ring(options());
    fill_cold(&mut cluster, 30);
    assert_eq!(cluster.call(0, "set short 0 2 1\r\nv"), Some(Response::Stored));
    cluster.run_for(millis(20));
    ALL.into_iter().for_each(|node| cluster.drop_value(node, "short"));

    cluster.run_for(seconds(REPAIR_SECONDS));
    assert_eq!(cluster.sum(&ALL, "witness_records"), 60);

    assert_eq!(cluster.call(0, "flush_all"), Some(Response::Ok));
    cluster.run_for(seconds(1));
    assert_eq!(cluster.sum(&ALL, "witness_bytes"), 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn the_records_of_values_that_a_crash_has_lost_go_before_any_item() {
    let mut cluster = ring(options());
    let keys: Vec<String> = (0..30).map(|number| format!("lost-{number}")).collect();
    let keys: Vec<&String> = keys.iter().filter(|key| keeper_of(&cluster, key) == 2).collect();
    for key in &keys {
        set_cold(&mut cluster, key, "value", &[0]);
    }

    cluster.restart_after(2, seconds(1));
    cluster.await_healthy(&ALL, seconds(60));
    cluster.run_for(seconds(3));
    assert!(has_entry(&cluster, 2, keys[0]));

    fill(&mut cluster, 2 * ITEMS);
    assert!(keys.iter().all(|key| ALL.into_iter().all(|node| !has_entry(&cluster, node, key))));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn repair_ends_an_outdated_value_when_only_records_of_the_newer_one_are_left() {
    for outdated in ALL {
        let mut cluster = ring(ClusterOptions { hint_memory_bytes: 0, ..options() });
        set_cold(&mut cluster, "key", "old", &[0, 1, 2]);
        let others = cluster.isolate(outdated);
        cluster.run_for(seconds(3));

        cluster.set(others[0], "key", "new");
        others.iter().for_each(|node| cluster.drop_value(*node, "key"));
        cluster.network.heal();
        cluster.run_for(seconds(REPAIR_SECONDS));
        assert!(holders(&cluster, "key").is_empty(), "node {outdated}");
    }
}

#[test]
fn a_record_does_not_bring_a_flushed_value_back_from_the_disk_of_a_crashed_keeper() {
    let mut cluster = ring(ClusterOptions {
        value_segments: Some(2048),
        adjust: |settings| {
            settings.cold_replicas = Some(1);
            settings.prefix_retention = millis(500);
        },
        ..options()
    });
    fill_cold(&mut cluster, 100);
    cluster.move_to_disk(2);

    assert_eq!(cluster.call(0, "flush_prefix item-"), Some(Response::Ok));
    let has_ended =
        |cluster: &Cluster, node| cluster.shared(node).expect("it runs").flushes().pending_prefixes().is_none();
    assert!(cluster.run_until(seconds(30), |cluster| ALL.into_iter().all(|node| has_ended(cluster, node))));

    let later: Vec<String> = (0..30).map(|number| format!("later-{number}")).collect();
    for key in &later {
        set_cold(&mut cluster, key, &value(0), &[0]);
    }
    cluster.move_to_disk(2);
    cluster.restart_after(2, seconds(1));
    cluster.await_healthy(&ALL, seconds(60));

    assert!((0..100).all(|number| !cluster.finds(2, &name(number))));
    assert!(later.iter().any(|key| keeper_of(&cluster, key) == 2 && cluster.finds(0, key)));
}

#[test]
fn a_hot_item_gets_its_copies_back_if_only_its_keeper_is_read() {
    let mut cluster = ring(options());
    let replicas = set_cold(&mut cluster, "key", "value", &[0]);

    for _ in 0..5000 {
        assert!(cluster.meta(replicas[0], "mg key v Lone").expect("an answer").value.is_some());
        cluster.run_for(millis(1));
    }
    assert_eq!(holders(&cluster, "key"), ALL);
}
