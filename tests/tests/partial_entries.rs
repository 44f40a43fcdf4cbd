//! A replica gets no value that it has already, or that it would drop.

use memring_cluster::health::HEARD_FOR;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

use crate::cold_replicas::{ITEMS, fill, holders, options, ring, set_cold, value};

/// Returns a ring without hints in which all replicas hold "key", and those replicas, the leader first.
fn ring_with(text: &str) -> (Cluster, [usize; 3]) {
    let mut cluster = ring(ClusterOptions::without_hints());
    let replicas = set_cold(&mut cluster, "key", text, &ALL);
    (cluster, replicas.try_into().expect("three replicas"))
}

/// Returns a ring whose nodes evict last copies.
fn full_ring(options: ClusterOptions) -> Cluster {
    let mut cluster = ring(options);
    fill(&mut cluster, 2 * ITEMS);
    assert!(ALL.iter().all(|node| cluster.count(*node, "evictions") > 0));
    cluster
}

fn own_value(cluster: &mut Cluster, node: usize) -> String {
    assert!(cluster.holds(node, "key"), "node {node} lacks the value");
    let found = cluster.meta(node, "mg key v Lone").and_then(|reply| reply.value).expect("a hit");
    String::from_utf8_lossy(&found).into_owned()
}

/// Sets a new key through its first replica, and returns the ranks of the replicas that get the value.
fn ranks_with_value(cluster: &mut Cluster, key: &str) -> Vec<usize> {
    let replicas = cluster.replicas_of(0, key);
    cluster.set(replicas[0], key, &value(1));
    cluster.run_for(millis(20));

    let versions = replicas.iter().map(|node| cluster.held(*node, key).expect("each replica has the version").0);
    assert_eq!(versions.clone().min(), versions.max());
    (0..3).filter(|rank| cluster.holds(replicas[*rank], key)).collect()
}

#[test]
fn commands_that_keep_the_value_do_not_send_it() {
    let (mut cluster, _) = ring_with(&value(0));
    let lines = [
        "touch key 100",
        "add key 0 0 1\r\n1",
        "cas key 0 0 1 9\r\n1",
        "append key 0 0 1\r\n>",
        "prepend key 0 0 1\r\n<",
        "mg key T200 t c",
        "md key I T300",
    ];

    for line in lines {
        let before = cluster.sent_bytes();
        for node in ALL {
            cluster.call(node, line).expect("an answer");
            cluster.run_for(millis(3));
        }

        let sent = cluster.sent_bytes() - before;
        assert!(sent < value(0).len() as u64, "{line}: {sent} bytes");
        assert_eq!(cluster.differing_items(&ALL), 0, "{line}");
    }

    assert_eq!(cluster.sum(&ALL, "partial_entries_refused"), 0);
}

#[test]
fn each_replica_builds_the_leaders_value() {
    let (mut cluster, [leader, second, _]) = ring_with("b");
    for line in ["append key 0 0 2\r\ncd", "prepend key 0 0 1\r\na", "ms key 9 MA C1\r\nnot added", "touch key 9"] {
        cluster.call(leader, line);
        cluster.run_for(millis(5));
    }

    for node in ALL {
        assert_eq!(own_value(&mut cluster, node), "abcd");
    }
    assert_eq!(cluster.meta(second, "mg key T9 v").and_then(|reply| reply.value), Some("abcd".into()));
}

#[test]
fn a_replica_with_another_version_of_the_same_length_gets_the_complete_entry() {
    let (mut cluster, [leader, _, third]) = ring_with("old");
    cluster.network.cut(leader, third);
    cluster.set(leader, "key", "new");
    cluster.network.heal();

    cluster.call(leader, "append key 0 0 1\r\n!");
    cluster.run_for(millis(10));

    assert_eq!(own_value(&mut cluster, third), "new!");
    assert_eq!(cluster.count(leader, "partial_entries_refused"), 1);
}

#[test]
fn a_failed_add_brings_its_version_to_a_majority() {
    let (mut cluster, [leader, second, third]) = ring_with("held");
    cluster.evict(second, "key");
    cluster.evict(third, "key");

    assert_eq!(cluster.call(leader, "add key 0 0 1\r\n1"), Some(Response::NotStored));
    assert!(holders(&cluster, "key").len() >= 2);
}

#[test]
fn a_failed_add_restores_an_evicted_witness_record() {
    let mut cluster = full_ring(options());
    let replicas = set_cold(&mut cluster, "key", "held", &[0]);
    replicas[1..].iter().for_each(|node| cluster.evict(*node, "key"));

    assert_eq!(cluster.call(replicas[0], "add key 0 0 1\r\n1"), Some(Response::NotStored));
    assert!(replicas[1..].iter().any(|node| cluster.held(*node, "key").is_some()));
}

#[test]
fn a_replaced_leader_gets_no_vote_for_a_partial_entry() {
    let (mut cluster, [leader, second, third]) = ring_with("held");

    // Long enough for the pre-vote to find the leader unheard, and too short for the leader to avoid the third.
    cluster.network.cut(leader, third);
    cluster.run_for(HEARD_FOR);
    cluster.network.cut(second, leader);
    cluster.reset_links(second, leader);
    assert_eq!(cluster.call(second, "delete key"), Some(Response::Deleted));
    assert!(cluster.holds(leader, "key") && !cluster.holds(third, "key"));

    cluster.network.heal();
    cluster.network.cut(second, leader);
    assert_ne!(cluster.call(leader, "add key 0 0 1\r\n1"), Some(Response::NotStored));
}

#[test]
fn a_full_cache_sends_a_new_value_only_to_its_keeper() {
    let mut cluster = full_ring(options());

    for key in ["key", "fast:key", "all:key"] {
        assert_eq!(ranks_with_value(&mut cluster, key), [0], "{key}");
        assert!(ALL.iter().all(|node| cluster.get(*node, key) == Some(value(1))), "{key}");
    }
}

#[test]
fn a_hot_key_keeps_all_its_copies_when_it_is_written() {
    let mut cluster = full_ring(options());
    ranks_with_value(&mut cluster, "key");
    for node in ALL.repeat(20) {
        assert!(cluster.finds(node, "key"));
        cluster.run_for(millis(20));
    }

    assert_eq!(ranks_with_value(&mut cluster, "key"), ALL);
}

#[test]
fn a_replica_with_free_memory_asks_for_the_value() {
    let mut cluster = full_ring(options());
    let third = cluster.replicas_of(0, "key")[2];
    assert_eq!(cluster.call(third, "cache_memlimit 64"), Some(Response::Ok));

    assert_eq!(ranks_with_value(&mut cluster, "key"), [0, 2]);
}

#[test]
fn a_write_with_two_keepers_is_acknowledged_only_with_two_values() {
    let mut cluster = full_ring(ClusterOptions { adjust: |settings| settings.cold_replicas = Some(2), ..options() });
    let replicas = cluster.replicas_of(0, "key");
    cluster.network.slow_link(replicas[0], replicas[1], 50_000);

    cluster.set(replicas[0], "key", &value(1));
    assert!(holders(&cluster, "key").len() >= 2);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn the_next_replica_stands_in_for_an_absent_keeper() {
    let mut cluster = full_ring(ClusterOptions { adjust: |settings| settings.cold_replicas = Some(2), ..options() });
    assert_eq!(ranks_with_value(&mut cluster, "fast:calm"), [0, 1]);

    let [leader, keeper, third] = cluster.replicas_of(0, "fast:key")[..] else { panic!("three replicas") };
    cluster.network.cut(leader, keeper);
    cluster.reset_links(leader, keeper);

    cluster.set(leader, "fast:key", &value(1));
    cluster.run_for(millis(5));
    assert!(cluster.holds(third, "fast:key"));
}

#[test]
fn a_replica_that_cannot_reach_the_keeper_asks_for_the_value() {
    let mut cluster = full_ring(ClusterOptions { adjust: |settings| settings.cold_replicas = Some(2), ..options() });
    let replicas = cluster.replicas_of(0, "fast:key");
    cluster.network.split(&replicas[1..2], &replicas[2..]);
    cluster.reset_links(replicas[1], replicas[2]);
    cluster.run_for(seconds(1));

    assert_eq!(ranks_with_value(&mut cluster, "fast:key"), ALL);
}
