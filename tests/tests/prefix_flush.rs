//! Prefix flushes in a simulated ring: whom they reach, when they are refused, and when they end.

use std::time::Duration;

use memring_protocol::prefix_flush::PREFIXES_MAX;
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::text::{Command, Response};
use memring_protocol::version::Stamp;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: usize = 20;

const RETENTION: Duration = seconds(5);

fn options() -> ClusterOptions {
    ClusterOptions { adjust: |settings| settings.prefix_retention = RETENTION, ..ClusterOptions::default() }
}

fn write_keys(cluster: &mut Cluster, node: usize, prefix: &str) {
    for key in 0..KEYS {
        cluster.set(node, &format!("{prefix}{key}"), "5");
    }
}

fn found(cluster: &mut Cluster, node: usize, prefix: &str) -> usize {
    (0..KEYS).filter(|key| cluster.finds(node, &format!("{prefix}{key}"))).count()
}

fn flush(cluster: &mut Cluster, node: usize, prefix: &str) -> Result<(), String> {
    match cluster.call(node, &format!("flush_prefix {prefix}")) {
        Some(Response::Ok) => Ok(()),
        Some(Response::ServerError(reason) | Response::Unmet(reason)) => Err(reason),
        answer => panic!("{answer:?}"),
    }
}

fn stats(cluster: &mut Cluster, name: &str) -> [u64; 3] {
    ALL.map(|node| cluster.count(node, name))
}

fn pending(cluster: &Cluster, node: usize) -> usize {
    cluster.shared(node).expect("it runs").flushes().pending_prefixes().map_or(0, |table| table.len())
}

#[test]
fn a_prefix_flush_frees_the_memory_of_its_keys_on_every_node_and_leaves_the_others() {
    let mut cluster = Cluster::started(options(), 1);
    ["user:1:", "user:10:", "users"].iter().for_each(|prefix| write_keys(&mut cluster, 0, prefix));
    assert_eq!(flush(&mut cluster, 1, "user:1:"), Ok(()));
    write_keys(&mut cluster, 2, "user:1:new");
    cluster.run_for(seconds(1));
    assert_eq!(stats(&mut cluster, "curr_items"), [3 * KEYS as u64; 3], "nobody has read the flushed items");
    assert_eq!((stats(&mut cluster, "flush_prefixes"), cluster.differing(&ALL)), ([1; 3], 0));
    for node in ALL {
        let hits = ["user:1:", "user:10:", "users", "user:1:new"].map(|prefix| found(&mut cluster, node, prefix));
        assert_eq!(hits, [0, KEYS, KEYS, KEYS]);
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_leader_that_was_cut_off_does_not_count_on_from_a_flushed_number() {
    // The pause decides whether a pong or the leader's own question renews its contact first.
    for (seed, pause_ms) in (0..).zip([0, 30, 60, 90, 120, 200]) {
        let mut cluster = Cluster::started(options(), seed);
        write_keys(&mut cluster, 0, "count:");
        cluster.network.split(&[0], &[1, 2]);
        assert_eq!(flush(&mut cluster, 1, "count:"), Ok(()));
        cluster.network.heal();
        cluster.run_for(millis(pause_ms));
        for key in 0..KEYS {
            let answer = cluster.call(0, &format!("incr count:{key} 1"));
            assert!(matches!(answer, Some(Response::NotFound | Response::Unmet(_))), "seed {seed}: {answer:?}");
        }
    }
}

#[test]
fn a_node_that_has_missed_a_write_and_its_flush_does_not_serve_the_older_value() {
    for command in ["flush_prefix key:", "flush_all"] {
        let mut cluster = Cluster::started(ClusterOptions::default(), 4);
        write_keys(&mut cluster, 0, "key:");
        cluster.network.split(&[0], &[2]);
        cluster.run_for(seconds(3));
        let is_stored = |key: &usize| cluster.call(2, &format!("set key:{key} 0 0 1\r\n6")) == Some(Response::Stored);
        let reads: Vec<String> = (0..KEYS).filter(is_stored).map(|key| format!("get key:{key}")).collect();
        assert!(reads.len() > KEYS / 2);
        assert!(cluster.request_line(2, 1000, command));
        let has_flushed = |cluster: &Cluster| {
            pending(cluster, 1) > 0 || cluster.shared(1).expect("it runs").store.flush().floor > Stamp::ZERO
        };
        let deadline = cluster.now_us() + 5_000_000;
        while !has_flushed(&cluster) {
            assert!(cluster.step(deadline), "the flush does not arrive");
        }
        for (operation, read) in (0..).zip(&reads) {
            assert!(cluster.request_line(0, operation, read));
        }
        cluster.run_for(seconds(5));
        let answers = cluster.take_answers_to(0..KEYS as u64);
        assert_eq!(answers.len(), reads.len());
        for answer in answers {
            let Response::Values { values, .. } = answer.response else { continue };
            assert!(values.iter().all(|(_, item)| item.value == "6"), "{command}: {values:?}");
        }
    }
}

#[test]
fn a_prefix_flush_spreads_from_node_to_node_within_a_second() {
    let mut cluster = Cluster::started(options(), 2);
    write_keys(&mut cluster, 0, "all:");
    cluster.network.split(&[0], &[2]);
    assert_eq!(flush(&mut cluster, 0, "all:"), Ok(()));
    // These keys are read from the node's own copy.
    assert_eq!((pending(&cluster, 2), found(&mut cluster, 2, "all:")), (1, 0));
}

#[test]
fn a_prefix_flush_ends_only_after_a_node_that_was_away_has_it() {
    let mut cluster = Cluster::started(options(), 3);
    write_keys(&mut cluster, 0, "old:");
    cluster.network.split(&[2], &[0, 1]);
    write_keys(&mut cluster, 0, "old:hinted:");
    cluster.set(2, "fast:0", "v");
    cluster.run_for(millis(500));
    assert_eq!((flush(&mut cluster, 0, "old:"), flush(&mut cluster, 1, "fast:")), (Ok(()), Ok(())));
    cluster.run_for(3 * RETENTION);
    assert_eq!(ALL.map(|node| pending(&cluster, node)), [2, 2, 0]);
    cluster.network.heal();
    cluster.await_healthy(&ALL, seconds(90));
    assert!(cluster.run_until(6 * RETENTION, |cluster| ALL.iter().all(|node| pending(cluster, *node) == 0)));
    cluster.run_for(seconds(2));
    assert_eq!((stats(&mut cluster, "curr_items"), stats(&mut cluster, "flush_prefixes")), ([0; 3], [0; 3]));
    assert_eq!(["old:", "old:hinted:", "fast:"].map(|prefix| found(&mut cluster, 2, prefix)), [0; 3]);
}

#[test]
fn a_node_that_restarts_has_the_prefix_flushes_before_its_copies_count() {
    let mut cluster = Cluster::started(ClusterOptions { value_segments: Some(64), ..options() }, 4);
    ["old:", "kept:"].iter().for_each(|prefix| write_keys(&mut cluster, 0, prefix));
    cluster.run_for(millis(100));
    ALL.into_iter().for_each(|node| cluster.move_to_disk(node));
    cluster.shut_down(2);
    assert_eq!(flush(&mut cluster, 0, "old:"), Ok(()));
    cluster.start(2);
    cluster.await_healthy(&ALL, seconds(90));
    assert_eq!((pending(&cluster, 2), cluster.stat(2, "curr_items")), (1, Some(KEYS as u64)));
    assert_eq!((found(&mut cluster, 2, "old:"), found(&mut cluster, 2, "kept:")), (0, KEYS));
}

#[test]
fn a_delayed_prefix_flush_happens_on_time_on_a_node_that_is_cut_off_unless_it_was_replaced() {
    let mut cluster = Cluster::started(options(), 11);
    for (operation, prefix) in (0..).zip([b"all:a", b"all:b"]) {
        assert!(cluster.request(0, operation, &Command::FlushPrefix { prefix, exptime: Some(4), quiet: false }));
    }
    cluster.run_for(millis(100));
    assert!(cluster.take_answers().iter().map(|answer| &answer.response).eq([&Response::Ok; 2]));
    assert_eq!(flush(&mut cluster, 1, "all:b"), Ok(()));
    ["all:a", "all:b"].iter().for_each(|prefix| write_keys(&mut cluster, 1, prefix));
    cluster.network.split(&[2], &[0, 1]);
    // These keys are read from the node's own copy.
    assert_eq!(ALL.map(|node| found(&mut cluster, node, "all:a")), [KEYS; 3]);
    cluster.run_for(seconds(4));
    assert_eq!(ALL.map(|node| ["all:a", "all:b"].map(|prefix| found(&mut cluster, node, prefix))), [[0, KEYS]; 3]);
}

#[test]
fn a_delayed_prefix_flush_that_is_due_is_not_replaced_on_an_idle_cluster() {
    let mut cluster = Cluster::started(options(), 12);
    write_keys(&mut cluster, 1, "all:a");

    for (operation, delay_s, pause_ms) in [(0, 1, 1005), (1, 600, 5)] {
        let flush = Command::FlushPrefix { prefix: b"all:a", exptime: Some(delay_s), quiet: false };
        assert!(cluster.request(0, operation, &flush));
        cluster.run_for(millis(pause_ms));
    }

    assert!(cluster.take_answers().iter().map(|answer| &answer.response).eq([&Response::Ok; 2]));
    assert_eq!([2, 1, 0].map(|node| found(&mut cluster, node, "all:a")), [0; 3]);
}

#[test]
fn a_prefix_flush_does_not_need_a_member_that_no_running_node_has_reached() {
    let mut cluster = Cluster::started(options(), 10);
    cluster.run_for(seconds(2));
    cluster.crash(2);

    for node in [0, 1] {
        cluster.crash(node);
        cluster.start(node);
        cluster.run_for(seconds(5));
        assert_eq!(flush(&mut cluster, node, "a:"), Ok(()));
    }
}

#[test]
fn a_prefix_flush_needs_a_majority() {
    let mut cluster = Cluster::started(options(), 6);
    write_keys(&mut cluster, 0, "a:");
    cluster.network.split(&[0], &[1, 2]);
    assert_eq!(flush(&mut cluster, 0, "a:"), Err("quorum not reached (1 of 2)".to_owned()));
    cluster.network.heal();
    cluster.await_healthy(&ALL, seconds(90));
    assert_eq!(found(&mut cluster, 0, "a:"), KEYS);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_full_table_refuses_new_prefixes_until_a_wider_flush_makes_space() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 7);
    write_keys(&mut cluster, 0, "kept:");
    for number in 0..PREFIXES_MAX {
        assert_eq!(flush(&mut cluster, number % 3, &format!("{}:{number}:", number % 2)), Ok(()));
    }
    let refusal = flush(&mut cluster, 1, "kept:").expect_err("the table is full");
    assert!(refusal.starts_with("too many prefix flushes are pending (1024): "), "{refusal}");
    assert_eq!(found(&mut cluster, 2, "kept:"), KEYS);
    assert_eq!(flush(&mut cluster, 2, "0:0:"), Ok(()), "a pending prefix needs no further row");
    assert_eq!(flush(&mut cluster, 2, "0:"), Ok(()));
    assert_eq!(stats(&mut cluster, "flush_prefixes"), [PREFIXES_MAX as u64 / 2 + 1; 3]);
    assert_eq!(cluster.call(0, "flush_all"), Some(Response::Ok));
    assert_eq!(stats(&mut cluster, "flush_prefixes"), [0; 3]);
}

#[test]
fn an_exported_table_applies_on_the_node_that_imports_it() {
    let [mut first, mut second] = [8, 9].map(|seed| Cluster::started(options(), seed));
    ["a:", "b:"].iter().for_each(|prefix| write_keys(&mut second, 0, prefix));
    first.run_for(Duration::from_micros((second.now_us() + 1_000_000).saturating_sub(first.now_us())));
    assert_eq!(flush(&mut first, 0, "a:"), Ok(()));
    let bytes = first.shared(0).expect("it runs").store.prefixes().table().export();
    assert!(PrefixTable::import(&bytes[1..]).is_err());
    second.shared(0).expect("it runs").store.merge_prefixes(&PrefixTable::import(&bytes).expect("it was exported"));
    second.run_for(seconds(1));
    assert_eq!((found(&mut second, 1, "a:"), found(&mut second, 1, "b:")), (0, KEYS));
}
