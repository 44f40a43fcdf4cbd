//! Partitions as large as those of a big node in a big cluster. The simulator asserts that every step stays short.

use std::ops::Range;

use memring_protocol::key::TokenMask;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// Puts all keys into the first partition.
const ONE_PARTITION: u64 = u64::MAX >> 14;

/// More than the simulator lets one step scan.
const ITEMS: usize = 30_000;

fn filled(options: ClusterOptions, ttl_s: u32) -> Cluster {
    let mut cluster = Cluster::started(ClusterOptions { memory_limit_bytes: 8 << 30, ..options }, 1);
    cluster.set(0, "key-0", "old");
    write(&mut cluster, 0, 0..ITEMS, ttl_s, "old");
    cluster.run_for(seconds(1));
    cluster
}

fn write(cluster: &mut Cluster, node: usize, keys: Range<usize>, ttl_s: u32, value: &str) {
    for batch in Vec::from_iter(keys).chunks(100) {
        for key in batch {
            let line = format!("set key-{key} 0 {ttl_s} {}\r\n{value}", value.len());
            assert!(cluster.request_line(node, *key as u64, &line));
        }
        cluster.run_for(millis(20));

        let answers = cluster.take_answers();
        assert_eq!(answers.iter().filter(|answer| answer.response == Response::Stored).count(), batch.len());
    }
}

fn items(cluster: &mut Cluster, node: usize) -> usize {
    cluster.count(node, "curr_items") as usize
}

fn scanned(cluster: &Cluster) -> u64 {
    ALL.iter().map(|node| cluster.shared(*node).expect("it runs").store.maintenance().scanned_entries()).sum()
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn repair_scans_only_where_a_write_was_missed() {
    let _mask = TokenMask::set(ONE_PARTITION);
    let mut cluster = filled(ClusterOptions::without_hints(), 0);
    cluster.run_for(seconds(35));

    let before = scanned(&cluster);
    for round in 0..3 {
        ALL.iter().for_each(|node| cluster.evict(*node, &format!("key-{}", 3 * round + node)));
        // The read restores an evicted copy, and the write replaces one.
        cluster.get(0, &format!("key-{}", 3 * round));
        cluster.set(0, &format!("key-{}", 3 * round + 1), "new");
        cluster.run_for(seconds(35));
    }
    assert_eq!((cluster.differing(&ALL), scanned(&cluster)), (1, before));

    let others = cluster.isolate(2);
    cluster.run_for(seconds(2));
    (1000..1100).for_each(|key| cluster.set(others[0], &format!("key-{key}"), "new"));
    cluster.network.heal();
    cluster.run_for(seconds(10));
    for key in (1000..1100).map(|key| format!("key-{key}")) {
        assert_eq!(cluster.held(2, &key), cluster.held(0, &key), "{key}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_recovered_copy_loses_its_unproven_entries_in_all_ranges() {
    let _mask = TokenMask::set(ONE_PARTITION);
    let mut cluster = filled(ClusterOptions::default(), 0);
    (0..ITEMS).step_by(100).for_each(|key| cluster.evict(0, &format!("key-{key}")));

    cluster.restart_after(2, seconds(1));
    cluster.await_healthy(&ALL, seconds(30));
    assert_eq!(items(&mut cluster, 2), ITEMS - ITEMS / 100);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_saved_copy_gets_the_writes_that_it_has_missed() {
    let _mask = TokenMask::set(ONE_PARTITION);
    let mut cluster = filled(ClusterOptions { has_data_dir: true, ..ClusterOptions::without_hints() }, 0);
    cluster.terminate(2, seconds(60));
    cluster.await_exit(&[2], seconds(60));
    (0..200).for_each(|key| cluster.set(0, &format!("key-{key}"), "new"));

    let sent = cluster.sent_bytes();
    cluster.start(2);
    cluster.await_healthy(&ALL, seconds(30));
    assert_eq!(cluster.differing(&ALL), 0);
    assert!(cluster.sent_bytes() - sent < 8 << 20, "{} bytes", cluster.sent_bytes() - sent);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_partition_moves_to_another_node_and_back() {
    let _mask = TokenMask::set(ONE_PARTITION);
    let mut cluster = filled(ClusterOptions::ring_of(4), 0);
    let replicas = cluster.replicas_of(0, "key-0");
    let leaving = replicas[0];
    let stand_in = (0..4).find(|node| !replicas.contains(node)).expect("one of four is no replica");

    cluster.drain(leaving);
    cluster.await_healthy(&cluster.others(leaving), seconds(30));
    cluster.run_for(seconds(5));
    assert_eq!(items(&mut cluster, stand_in), ITEMS);

    cluster.restart_after(leaving, seconds(1));
    cluster.await_healthy(&[0, 1, 2, 3], seconds(30));
    cluster.run_for(seconds(1));
    assert_eq!((items(&mut cluster, leaving), items(&mut cluster, stand_in)), (ITEMS, 0));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn expired_and_flushed_items_go_within_seconds() {
    let _mask = TokenMask::set(ONE_PARTITION);
    let mut cluster = filled(ClusterOptions::default(), 10);
    cluster.run_for(seconds(13));
    // A segment is not scanned again for the last few of its items.
    let left = cluster.sum(&ALL, "curr_items");
    assert!(left < 3 * ITEMS as u64 / 100, "{left} items are left");

    write(&mut cluster, 0, 0..ITEMS, 0, "new");
    assert_eq!(cluster.call(0, "flush_all"), Some(Response::Ok));
    cluster.run_for(seconds(1));
    assert_eq!(cluster.sum(&ALL, "curr_items"), 0);
}
