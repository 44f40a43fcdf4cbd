//! Outages that last longer than `--refound-after`: a loss excuses only the writes that no reachable replica has kept.

use std::time::Duration;

use memring_engine::state::{Levels, UnmetPolicy};
use memring_protocol::text::{ErrorReply, Response};
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::node_options::{AbsenceTimeouts, NodeOptions};
use memring_tests::sim::steps::{ALL, is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: usize = 200;

const TIMEOUTS: AbsenceTimeouts = AbsenceTimeouts { refound_after: seconds(9), remove_after: seconds(300) };

/// Longer than the detection of a failure plus `--refound-after`.
const OUTAGE: Duration = seconds(20);

const RECOVERS_WITHIN: Duration = seconds(60);

fn options(timeouts: AbsenceTimeouts) -> NodeOptions {
    let levels = Levels { read: None, write: None, unmet: UnmetPolicy::Error, sloppy: false, namespaces: Vec::new() };
    let timeouts = Some(timeouts);
    NodeOptions { levels, cold_replicas: None, eviction: None, evicts: true, item_bytes_max: None, timeouts }
}

/// Starts three nodes without hints, and stores "old" in every key.
fn filled_cluster(seed: u64, nodes: [NodeOptions; 3]) -> Cluster {
    let mut cluster = Cluster::new(ClusterOptions::without_hints(), seed);
    cluster.node_options = nodes.map(Some).into();
    cluster.start_all(&ALL);
    cluster.await_healthy(&ALL, RECOVERS_WITHIN);

    set_all(&mut cluster, 0, "old");
    cluster.run_for(seconds(1));
    cluster
}

fn equal_nodes(seed: u64) -> Cluster {
    filled_cluster(seed, [(); 3].map(|()| options(TIMEOUTS)))
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("key-{number}"))
}

fn set_all(cluster: &mut Cluster, node: usize, value: &str) {
    keys().for_each(|key| cluster.set(node, &key, value));
}

/// Reads the keys through these nodes for a while. Each read must fail or find `expected`.
#[track_caller]
fn assert_reads(cluster: &mut Cluster, nodes: &[usize], time: Duration, expected: Option<&str>) {
    let until_us = cluster.now_us() + time.as_micros() as u64;

    for (turn, number) in (0..KEYS).cycle().enumerate() {
        let node = nodes[turn % nodes.len()];
        if let Some(Response::Values { values, .. }) = cluster.call(node, &format!("get key-{number}")) {
            let found = values.first().map(|(_, item)| String::from_utf8_lossy(&item.value));
            assert_eq!(found.as_deref(), expected, "key-{number} through node {node}");
        }

        cluster.run_for(millis(5));
        if cluster.now_us() > until_us {
            return;
        }
    }
}

#[track_caller]
fn assert_recovered(cluster: &mut Cluster, expected: Option<&str>) {
    cluster.await_healthy(&ALL, RECOVERS_WITHIN);

    for (node, key) in ALL.into_iter().flat_map(|node| keys().map(move |key| (node, key))) {
        assert_eq!(cluster.get(node, &key).as_deref(), expected, "{key} through node {node}");
    }
}

#[test]
fn one_crash_beside_a_hang_loses_nothing() {
    for_seeds(3, |seed| {
        let mut cluster = equal_nodes(seed);
        cluster.isolate(1);
        cluster.pause(1);
        cluster.run_for(seconds(2));
        set_all(&mut cluster, 0, "new");

        cluster.crash(2);
        cluster.run_for(OUTAGE);

        cluster.network.heal();
        cluster.start(2);
        cluster.resume(1);
        assert_reads(&mut cluster, &ALL, seconds(5), Some("new"));
        assert_recovered(&mut cluster, Some("new"));
    });
}

#[test]
fn two_empty_nodes_count_only_once_they_have_the_survivors_items() {
    for_seeds(3, |seed| {
        let mut cluster = equal_nodes(seed);
        cluster.crash(1);
        cluster.crash(2);
        cluster.run_for(OUTAGE);
        cluster.start_all(&[1, 2]);

        let mut deleted = Vec::new();
        for key in keys() {
            let response = cluster.call(1, &format!("delete {key}"));
            assert_ne!(response, Some(Response::NotFound), "{key}");
            deleted.extend((response == Some(Response::Deleted)).then_some(key));
            cluster.run_for(millis(30));
        }

        cluster.await_healthy(&ALL, RECOVERS_WITHIN);
        assert!(!deleted.is_empty(), "the cluster has recovered too late for the test");
        assert!(deleted.iter().all(|key| !cluster.finds(0, key)));
    });
}

/// Lets nodes 1 and 2 continue without the writes that node 0 has kept. Those must stay lost when it returns.
fn assert_refounding_is_final(mut cluster: Cluster) {
    // Only nodes 0 and 2 get the new values. Node 2 returns empty, and continues from the copy of node 1.
    cluster.isolate(1);
    cluster.run_for(seconds(2));
    set_all(&mut cluster, 0, "new");

    cluster.crash(2);
    cluster.network.heal();
    cluster.isolate(0);
    cluster.start(2);
    cluster.run_for(OUTAGE);
    assert_eq!(cluster.get(1, "key-0").as_deref(), Some("old"));

    cluster.network.heal();
    assert_reads(&mut cluster, &ALL, seconds(5), Some("old"));
    assert_recovered(&mut cluster, Some("old"));
}

#[test]
fn a_copy_that_the_others_have_continued_without_does_not_count_again() {
    for_seeds(2, |seed| assert_refounding_is_final(equal_nodes(seed)));
}

#[test]
fn a_node_that_waits_longer_than_the_others_does_not_count_after_their_refounding() {
    for_seeds(2, |seed| {
        let patient = options(AbsenceTimeouts { refound_after: seconds(120), ..TIMEOUTS });
        assert_refounding_is_final(filled_cluster(seed, [patient, options(TIMEOUTS), options(TIMEOUTS)]));
    });
}

#[test]
fn what_an_isolated_node_has_fetched_before_a_refounding_does_not_count() {
    for_seeds(2, |seed| {
        let mut cluster = equal_nodes(seed);

        // It fetches the copies of node 0, and waits for those of node 1.
        cluster.network.split(&[2], &[1]);
        cluster.restart_after(2, millis(100));
        cluster.run_for(seconds(5));
        assert!(!cluster.is_synced(2) && cluster.holds(2, "key-0"));

        cluster.isolate(2);
        [0, 1].into_iter().for_each(|node| cluster.restart_after(node, millis(100)));
        cluster.run_for(2 * OUTAGE);
        assert_eq!(cluster.get(0, "key-0"), None);

        cluster.network.heal();
        assert_reads(&mut cluster, &ALL, seconds(10), None);
        assert_recovered(&mut cluster, None);
    });
}

#[test]
fn a_value_that_a_recovery_cannot_store_is_not_replaced_by_an_older_one() {
    let with_limit = |bytes| NodeOptions { item_bytes_max: Some(bytes), ..options(TIMEOUTS) };
    let mut cluster = filled_cluster(1, [10_000; 3].map(with_limit));

    // Node 1 keeps the old values. It cannot fetch the new ones from node 0, nor later from node 2.
    cluster.isolate(1);
    cluster.run_for(seconds(2));
    set_all(&mut cluster, 0, &"x".repeat(2000));
    cluster.crash(2);
    cluster.network.heal();
    cluster.network.split(&[0], &[1]);

    cluster.node_options[2] = Some(with_limit(1024));
    cluster.start(2);
    assert!(cluster.run_until(RECOVERS_WITHIN, |cluster| cluster.is_synced(2)));

    cluster.crash(0);
    cluster.run_for(seconds(2));
    assert_reads(&mut cluster, &[1, 2], seconds(3), None);
}

#[test]
fn a_set_that_only_some_replicas_find_too_large_removes_the_old_value() {
    let with_limit = |bytes| NodeOptions { item_bytes_max: Some(bytes), ..options(TIMEOUTS) };
    let mut cluster = filled_cluster(1, [10_000, 1024, 1024].map(with_limit));
    let large = "x".repeat(2000);

    let mut refused = [0; 2];
    for (number, key) in keys().enumerate() {
        // In memcached, an `ms` removes the old value in every mode.
        let commands = [format!("set {key} 0 0 2000\r\n{large}"), format!("ms {key} 2000 MR\r\n{large}")];
        let response = cluster.call(0, &commands[number % 2]).expect("the node is up");
        if response == Response::Failed(ErrorReply::ObjectTooLarge) {
            refused[number % 2] += 1;
            assert!(ALL.into_iter().all(|node| !cluster.finds(node, &key)), "{key}");
        }

        // Whatever has become of the set, the key stays readable.
        assert!(cluster.call(1, &format!("get {key}")).is_some_and(|response| !is_error(&response)), "{key}");
    }
    assert!(!refused.contains(&0), "{refused:?}");
}
