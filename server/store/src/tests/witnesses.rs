//! Tests of a replica that is no keeper, and hears no eviction notices.

use bytes::Bytes;
use memring_protocol::entry::Expiry;
use memring_protocol::flush::FlushState;
use memring_protocol::key::{Key, Partition};
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::version::Stamp;

use super::{at, config_of, item, item_of, key, version_at};
use crate::{Access, ApplyOutcome, Eviction, KeeperRanks, Rank, RestoreOutcome, Store, StoreConfig, ValueOrigin};

const MEMORY: usize = 4 << 20;

fn spare_replica() -> Store {
    spare_replica_with(|_| true)
}

fn spare_replica_with(is_spare: impl Fn(Partition) -> bool) -> Store {
    let store = Store::new(StoreConfig { eviction: Eviction::Adaptive, ..config_of(MEMORY) });
    let rank_of = |rank| Rank { among_up: rank, among_complete: rank, among_saving: rank };
    let ranks = Partition::all().map(|partition| rank_of(is_spare(partition).into())).collect();
    let complete = [version_at(at(0)).stamp.slot()].into();
    store.spare_copies().set_keeper_ranks(KeeperRanks {
        ranks,
        keepers: [1].into(),
        complete,
        replicas: 3,
        ..Default::default()
    });
    for partition in Partition::all() {
        store.replication().set_settled(partition, Stamp::ZERO);
    }
    store
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn records_stay_within_the_limit_and_the_oldest_go_under_a_mark() {
    const WRITES: u64 = 400_000;

    let store = spare_replica();
    for number in 0..WRITES {
        assert_eq!(
            store.apply(at(number), &key(&number.to_string()), None, &item(at(number), b"v")),
            ApplyOutcome::Stored
        );
        assert!(store.stats().used_bytes <= MEMORY as u64);
    }

    let is_held = |number: u64| store.version(at(WRITES), &key(&number.to_string()), Access::Peek).is_some();
    let is_covered = |number: u64| {
        store.replication().eviction_mark(key(&number.to_string()).partition()).covers(version_at(at(number)))
    };
    assert!((0..1000).all(|number| !is_held(number) && is_covered(number)));
    assert!((WRITES - 1000..WRITES).all(is_held));

    store.merge_flush(FlushState { floor: version_at(at(WRITES)).stamp, ..FlushState::default() });
    for _ in 0..2000 {
        store.maintenance().maintain(at(WRITES), MEMORY);
    }
    assert_eq!(store.stats().witness_bytes, 0);
}

#[test]
fn an_item_that_was_a_witness_record_leaves_a_mark_when_it_expires() {
    let store = spare_replica();
    let key = key("key");
    let version = version_at(at(0));
    store.apply(at(0), &key, None, &item_of(version, b"v", Expiry::at_millis(at(9).0)));
    store.spare_copies().drop_value(at(0), &key);
    store.replication().set_settled(key.partition(), version.stamp);

    let restored =
        store.spare_copies().restore_value(at(1), &key, version, &Bytes::from_static(b"v"), ValueOrigin::Fetched);
    assert_eq!(restored, RestoreOutcome::Stored);
    assert_eq!(store.peek(at(9), &key), None);
    assert!(store.replication().eviction_mark(key.partition()).covers(version));
}

#[test]
fn a_full_store_without_ranks_declines_a_value_that_is_handed_over() {
    let store = Store::new(config_of(MEMORY));
    let value = Bytes::from(vec![b'v'; 4000]);
    for number in 0..2 * MEMORY / value.len() {
        store.apply(at(0), &key(&number.to_string()), None, &item(at(0), &value));
    }

    let restore = |number: u64| {
        let (key, record) = (key(&format!("cold-{number}")), item(at(1), b""));
        store.spare_copies().apply_witness(at(1), &(&key).into(), &(&record).into(), Default::default());
        store.spare_copies().restore_value(at(1), &key, record.version, &value, ValueOrigin::Lent)
    };
    assert!((0..200).map(restore).any(|outcome| outcome == RestoreOutcome::NoSpace));
}

#[test]
fn an_entry_that_arrives_after_the_flush_of_its_prefix_leaves_its_version() {
    let store = spare_replica();
    let key = key("user:1");
    store.merge_prefixes(&PrefixTable::single(b"user:", version_at(at(1)).stamp));

    assert_eq!(store.apply(at(2), &key, None, &item(at(0), b"v")), ApplyOutcome::Superseded);
    assert_eq!(store.version(at(2), &key, Access::Peek), None);
    assert_eq!(store.stats().witnesses, 1);
}

/// A split query reads a chunk several times right after its write, which must not promote it on its keeper.
#[test]
fn a_full_store_reports_no_frequency_of_a_new_spare_copy() {
    for (earlier_writes, is_reported) in [(0, true), (4 * MEMORY as u64 / 1000, false)] {
        let store = spare_replica_with(|partition| partition.index() % 2 == 0);
        let write =
            |now, key: &Key| assert_eq!(store.apply(now, key, None, &item(now, &[0; 1000])), ApplyOutcome::Stored);
        let mut keys = (0..).map(|number: u64| key(&number.to_string()));
        (0..earlier_writes).zip(&mut keys).for_each(|(ms, key)| write(at(ms), &key));

        let spare = keys.find(|key| key.partition().index() % 2 == 0).expect("half of the keys are spare");
        let now = at(earlier_writes);
        write(now, &spare);
        (0..2).for_each(|_| assert!(store.get(now, &spare).is_some()));

        let reports = store.replication().take_popular();
        assert_eq!(reports.iter().any(|(_, popularity)| popularity.frequency > 0), is_reported, "{reports:?}");
    }
}
