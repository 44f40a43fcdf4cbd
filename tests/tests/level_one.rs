//! The guarantees of level one: the later write wins, and a client reads its own writes.

use memring_engine::state::Settings;
use memring_protocol::level::Level;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

fn at_level_one() -> Cluster {
    let adjust = |settings: &mut Settings| (settings.read, settings.write) = (Some(Level::One), Some(Level::One));
    Cluster::started(ClusterOptions { adjust, ..ClusterOptions::default() }, 1)
}

#[test]
fn a_failed_takeover_does_not_put_an_earlier_write_above_a_later_one() {
    let mut cluster = at_level_one();
    let replicas = cluster.replicas_of(0, "key");
    let (majority, isolated) = (replicas[0], replicas[1]);
    cluster.set(majority, "key", "first");
    cluster.run_for(seconds(1));

    // The takeover must begin before the node knows that it has no majority.
    cluster.isolate(isolated);
    cluster.run_for(millis(400));
    for _ in 0..3 {
        assert_ne!(cluster.call(isolated, "touch key 0"), Some(Response::Touched));
    }
    cluster.set(isolated, "key", "earlier");

    cluster.run_for(seconds(1));
    cluster.set(majority, "key", "later");

    cluster.network.heal();
    cluster.await_equal(&ALL, seconds(60));
    assert!(ALL.into_iter().all(|node| cluster.get(node, "key").as_deref() == Some("later")));
}

#[test]
fn a_restarted_replica_knows_the_term_of_a_partition_without_entries() {
    let mut cluster = at_level_one();
    let replicas = cluster.replicas_of(0, "key");
    let (restarted, isolated) = (replicas[0], replicas[1]);

    // This begins a term, and stores nothing.
    assert_eq!(cluster.call(isolated, "touch key 0"), Some(Response::NotFound));
    cluster.run_for(seconds(1));
    cluster.crash(restarted);
    cluster.start(restarted);
    cluster.await_healthy(&ALL, seconds(60));

    cluster.isolate(isolated);
    cluster.run_for(seconds(2));
    cluster.set(isolated, "key", "earlier");
    cluster.run_for(seconds(1));
    cluster.set(restarted, "key", "later");

    cluster.network.heal();
    cluster.await_equal(&ALL, seconds(60));
    assert!(ALL.into_iter().all(|node| cluster.get(node, "key").as_deref() == Some("later")));
}

#[test]
fn an_attempt_that_arrives_late_does_not_undo_the_clients_next_write() {
    let mut cluster = at_level_one();
    let replicas = cluster.replicas_of(0, "key");
    let (first, coordinator) = (replicas[0], replicas[1]);
    cluster.set(coordinator, "key", "first");

    cluster.network.retransmits = true;
    cluster.network.cut(coordinator, first);
    cluster.set(coordinator, "key", "earlier");
    cluster.set(coordinator, "key", "later");

    cluster.run_for(seconds(1));
    cluster.network.heal();
    cluster.run_for(seconds(10));
    assert!(ALL.into_iter().all(|node| cluster.get(node, "key").as_deref() == Some("later")));
}

#[test]
fn a_client_reads_a_value_that_it_has_stored_with_the_same_token_again() {
    let mut cluster = at_level_one();
    let coordinator = cluster.replicas_of(0, "key")[1];

    // The reply of the replica that applies a write overtakes its replication now and then.
    for number in 100..400 {
        let reply = cluster.meta(coordinator, &format!("ms key 3 E7\r\n{number}"));
        assert_eq!(reply.map(|reply| reply.code).as_deref(), Some("HD"));
        assert_eq!(cluster.get(coordinator, "key"), Some(number.to_string()));
    }
}

#[test]
fn an_isolated_node_serves_its_own_writes_for_longer_than_every_timer() {
    let mut cluster = at_level_one();
    cluster.isolate(0);

    for pause in [10, 30, 600] {
        cluster.run_for(seconds(pause));
        cluster.set(0, "key", &pause.to_string());
        assert_eq!(cluster.get(0, "key"), Some(pause.to_string()));
    }
}
