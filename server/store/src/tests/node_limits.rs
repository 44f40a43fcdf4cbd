//! The limits of spare copies hold for the whole store, also where a shard has room for only a few large values.

use bytes::Bytes;
use memring_protocol::entry::Expiry;
use memring_protocol::key::{Key, Partition};
use memring_protocol::popularity::Popularity;
use memring_protocol::version::Stamp;

use super::{adaptive_config_of, at, item_of, key, version_at};
use crate::{KeeperRanks, Rank, RestoreOutcome, Store, StoreConfig, ValueOrigin, WitnessState};

/// Eight shards of 16 MB.
const MEMORY: usize = 128 << 20;

/// A chunk of Loki, which is more than a twentieth of a shard.
const CHUNK: usize = 1_550_000;

/// Every shard has partitions of both kinds.
fn is_spare(partition: Partition) -> bool {
    partition.index() / 8 % 2 == 1
}

/// Returns the keys with this prefix that are spare, or those that are not.
fn keys(prefix: &str, spare: bool) -> impl Iterator<Item = Key> {
    (0..).map(move |number| key(&format!("{prefix}-{number}"))).filter(move |key| is_spare(key.partition()) == spare)
}

/// Returns a replica that is the keeper of half of the partitions.
fn replica() -> Store {
    let store = Store::new(StoreConfig { item_bytes_max: 5 << 20, ..adaptive_config_of(MEMORY) });
    assert_eq!(store.shards.len(), 8);

    let ranks = Partition::all().map(|partition| u8::from(is_spare(partition)));
    store.spare_copies().set_keeper_ranks(KeeperRanks {
        ranks: ranks.map(|rank| Rank { among_up: rank, among_complete: rank, among_saving: rank }).collect(),
        keepers: [1].into(),
        complete: [version_at(at(0)).stamp.slot()].into(),
        replicas: 2,
        ..Default::default()
    });
    for partition in Partition::all() {
        store.replication().set_settled(partition, Stamp::ZERO);
    }
    store
}

/// Writes chunks that this replica keeps. Later ones need a later `second`, to pass the eviction marks.
fn write_kept(store: &Store, second: u64, count: usize) {
    let entry = item_of(version_at(at(second)), &vec![7; CHUNK], Expiry::NEVER);
    for key in keys(&format!("kept-{second}"), false).take(count) {
        store.apply(at(second), &key, None, &entry);
    }
}

/// Stores a witness record, and then offers its value.
fn offer(store: &Store, key: &Key, value: &Bytes, origin: ValueOrigin) -> RestoreOutcome {
    let entry = item_of(version_at(at(9)), b"", Expiry::NEVER);
    let state = WitnessState { value_len: value.len(), popularity: Popularity::default() };

    store.spare_copies().apply_witness(at(0), &key.into(), &(&entry).into(), state);
    store.spare_copies().restore_value(at(0), key, entry.version, value, origin)
}

#[test]
fn lent_values_fill_the_free_memory_of_the_store_and_evict_nothing() {
    let store = replica();
    write_kept(&store, 0, MEMORY / CHUNK * 3 / 4);
    assert_eq!(store.stats().evictions, 0);

    let value = Bytes::from(vec![7; CHUNK]);
    for key in keys("lent", false).take(MEMORY / CHUNK) {
        offer(&store, &key, &value, ValueOrigin::Lent);
    }

    let stats = store.stats();
    assert_eq!(stats.evictions, 0);
    assert!(stats.used_bytes as usize > MEMORY - 2 * CHUNK, "{stats:?}");
}

#[test]
fn hot_spare_copies_keep_a_twentieth_of_the_store_although_one_exceeds_that_of_its_shard() {
    let fitting = MEMORY / 20 / CHUNK;
    let value = Bytes::from(vec![7; CHUNK]);

    for offered in [fitting, 4 * fitting] {
        let store = replica();
        write_kept(&store, 1, MEMORY / CHUNK);
        for key in keys("hot", true).take(offered) {
            offer(&store, &key, &value, ValueOrigin::Fetched);
        }

        write_kept(&store, 2, MEMORY / CHUNK);
        assert_eq!(store.spare_copies().spare_count(), fitting as u64, "of {offered}");
    }
}

#[test]
fn no_last_copy_is_evicted_while_other_shards_hold_more_spare_copies_than_their_share() {
    let store = replica();
    let entry = item_of(version_at(at(0)), &vec![7; CHUNK], Expiry::NEVER);

    // Half of the shards get all kept chunks, and the others only spare copies.
    let is_in_lower_half = |key: &Key| store.shard_of(key.partition()) < 4;
    let spare = keys("spare", true).filter(|key| !is_in_lower_half(key));
    let kept = keys("kept", false).filter(is_in_lower_half);

    for (spare, kept) in spare.zip(kept).take(MEMORY / CHUNK * 4 / 5) {
        store.apply(at(0), &spare, None, &entry);
        store.apply(at(0), &kept, None, &entry);
    }

    let stats = store.stats();
    assert_eq!(stats.evictions, 0);
    assert!(stats.used_bytes as usize <= MEMORY, "{stats:?}");
    assert!(store.spare_copies().spare_count() as usize * CHUNK > MEMORY / 20, "the rest of the memory is still used");
}
