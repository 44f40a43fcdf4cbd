//! `memring remove` and cancelled drains in simulated clusters.

use memring_engine::control::RemovalError;
use memring_protocol::text::Response;
use memring_tests::sim::removals::{are_the_ring, cancel_drain, is_seen, remove};
use memring_tests::sim::steps::{millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: usize = 30;

/// A whole ring that holds some items.
fn filled(nodes: usize, replicas: u8) -> Cluster {
    let options = ClusterOptions { replicas, ..ClusterOptions::ring_of(nodes) };
    let mut cluster = Cluster::started(options, 1);
    (0..KEYS).for_each(|key| assert!(stores(&mut cluster, 0, &format!("k{key}"))));
    cluster
}

fn stores(cluster: &mut Cluster, node: usize, key: &str) -> bool {
    cluster.call(node, &format!("set {key} 0 0 1\r\nx")) == Some(Response::Stored)
}

fn hits(cluster: &mut Cluster, node: usize) -> usize {
    (0..KEYS).filter(|key| cluster.finds(node, &format!("k{key}"))).count()
}

fn wait(cluster: &mut Cluster, is_done: impl FnMut(&Cluster) -> bool) {
    assert!(cluster.run_until(seconds(60), is_done), "{:#?}", cluster.view(0));
}

fn epoch(cluster: &Cluster) -> u64 {
    cluster.view(0).expect("it runs").epoch
}

/// Drains the first node, and cancels that as soon as its move has begun. Returns how many configs it took to be whole again.
fn configs_of_a_cancelled_drain(mut cluster: Cluster) -> u64 {
    let (before, all) = (epoch(&cluster), (0..cluster.size()).collect::<Vec<_>>());
    cluster.drain(0);
    while !is_seen(&cluster, 0, 0, "leaving") {
        cluster.run_for(millis(1));
    }
    cancel_drain(&mut cluster, 0);
    wait(&mut cluster, |cluster| are_the_ring(cluster, &all));
    assert_eq!(hits(&mut cluster, 1), KEYS);
    epoch(&cluster) - before
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_leave_is_taken_back_only_where_no_reader_relies_on_its_end() {
    // Two configs: the leave and its end. Four: the node has left and joined again.
    for (nodes, replicas, configs) in [(4, 3, 2), (3, 3, 2), (2, 1, 4)] {
        assert_eq!(configs_of_a_cancelled_drain(filled(nodes, replicas)), configs, "{nodes} nodes, {replicas} copies");
    }
}

#[test]
fn a_forced_ring_takes_nothing_from_members_that_were_only_cut_off() {
    let mut cluster = filled(3, 3);
    cluster.network.split(&[0], &[1, 2]);
    cluster.run_for(seconds(5));
    assert!(is_seen(&cluster, 0, 1, "suspect"), "nobody confirms the failure");
    assert!(remove(&mut cluster, 0, &[1], true).expect("it starts").quorum, "n3 may only be slow");
    remove(&mut cluster, 0, &[1, 2], true).expect("it is forced");
    wait(&mut cluster, |cluster| is_seen(cluster, 1, 0, "failed"));
    let ring = cluster.view(0).map(|view| view.ring_id);
    assert!(stores(&mut cluster, 0, "new"));
    cluster.network.heal();
    for _ in 0..10 {
        cluster.run_for(seconds(1));
        assert!(stores(&mut cluster, 1, "old"));
    }
    assert_eq!(cluster.view(0).map(|view| view.ring_id), ring);
    assert!(cluster.finds(0, "new") && !cluster.finds(0, "old"));
    assert_eq!(hits(&mut cluster, 0), KEYS);
}

#[test]
fn survivors_of_a_forced_removal_keep_their_items_and_share_them() {
    let mut cluster = filled(5, 3);
    let has_survivor = |key: &usize| cluster.replicas_of(0, &format!("k{key}")).iter().any(|node| *node < 2);
    let kept = (0..KEYS).filter(has_survivor).count();
    (2..5).for_each(|node| cluster.crash(node));
    cluster.run_for(seconds(35));
    // Two operators at once make one ring.
    (0..2).for_each(|through| assert!(!remove(&mut cluster, through, &[4], true).expect("it is forced").quorum));
    wait(&mut cluster, |cluster| are_the_ring(cluster, &[0, 1]));
    assert_eq!([0, 1].map(|node| cluster.stat(node, "curr_items")), [Some(kept as u64); 2]);
    assert_eq!(remove(&mut cluster, 0, &[3], true).map(|plan| plan.remove), Ok(Vec::new()), "it is removed already");
}

#[test]
fn force_helps_where_a_majority_is_up_but_cannot_vote() {
    let mut cluster = filled(3, 3);
    cluster.crash(2);
    cluster.crash(1);
    cluster.start(1);
    wait(&mut cluster, |cluster| is_seen(cluster, 0, 2, "failed") && is_seen(cluster, 1, 0, "alive"));
    assert!(matches!(remove(&mut cluster, 0, &[1], true), Err(RemovalError::Up(_))));
    assert!(remove(&mut cluster, 0, &[2], false).expect("two of three are up").quorum);
    cluster.run_for(seconds(15));
    assert!(matches!(remove(&mut cluster, 0, &[2], false), Err(RemovalError::NoQuorum(_))));
    remove(&mut cluster, 0, &[2], true).expect("it is forced");
    wait(&mut cluster, |cluster| are_the_ring(cluster, &[0, 1]));
    assert_eq!(hits(&mut cluster, 1), KEYS);
}
