//! Outages that are less clean than one crash: cut and lossy links, a lost quorum, and the return from them.

use memring_protocol::level::Level;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

fn keys() -> impl Iterator<Item = String> {
    (0..30).map(|number| format!("key-{number}"))
}

fn filled(options: ClusterOptions) -> Cluster {
    let mut cluster = Cluster::started(options, 1);
    keys().for_each(|key| cluster.set(0, &key, "0"));
    cluster.run_for(seconds(1));
    cluster
}

fn at_level_one() -> ClusterOptions {
    let adjust = |settings: &mut memring_engine::state::Settings| {
        settings.read = Some(Level::One);
        settings.write = Some(Level::One);
    };
    ClusterOptions { adjust, ..ClusterOptions::default() }
}

#[track_caller]
fn increment_all(cluster: &mut Cluster, nodes: &[usize]) {
    for key in keys() {
        for node in nodes {
            let response = cluster.call(*node, &format!("incr {key} 1"));
            assert!(matches!(response, Some(Response::Number(_))), "{key} through node {node}: {response:?}");
        }
    }
}

fn leader_of(cluster: &Cluster, key: &str) -> Option<u16> {
    let newest = ALL.into_iter().filter_map(|node| cluster.held(node, key)).max()?;
    Some(newest.0.ballot.holder()?.number())
}

fn summary(cluster: &Cluster, node: usize) -> String {
    cluster.view(node).unwrap().health.summary
}

#[test]
fn a_leader_that_a_majority_hears_is_not_deposed_and_gets_relayed_writes() {
    let mut cluster = filled(ClusterOptions::default());
    let takeovers = cluster.sum(&ALL, "takeovers");

    cluster.network.split(&[0], &[1]);
    cluster.run_for(millis(600));
    increment_all(&mut cluster, &ALL);

    assert_eq!(cluster.sum(&ALL, "takeovers"), takeovers);
    keys().for_each(|key| assert_eq!(cluster.get(2, &key).unwrap(), "3"));
}

#[test]
fn a_returning_node_does_not_depose_a_leader_that_it_has_not_heard_of() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    let [first, second, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };

    // A failed increment begins a term, and leaves no hint that would name it.
    cluster.network.split(&[first], &[second, third]);
    cluster.run_for(seconds(2));
    assert_eq!(cluster.call(second, "incr key 1"), Some(Response::NotFound));

    cluster.network.heal();
    cluster.run_for(millis(800));
    cluster.set(first, "key", "0");

    assert_eq!(cluster.sum(&[first], "takeovers"), 0);
}

#[test]
fn a_relayed_increment_whose_reply_is_lost_counts_once() {
    let mut cluster = filled(ClusterOptions::default());
    let [leader, relay, coordinator] = cluster.replicas_of(0, "key-0")[..] else { panic!("three replicas") };
    cluster.network.split(&[coordinator], &[leader]);
    cluster.run_for(millis(600));

    let before = cluster.held(relay, "key-0");
    assert!(cluster.request_line(coordinator, 1, "incr key-0 1"));
    let deadline_us = cluster.now_us() + 100_000;
    while cluster.held(relay, "key-0") == before {
        assert!(cluster.step(deadline_us));
    }
    cluster.crash(leader);
    cluster.run_for(seconds(1));

    assert!(is_error(&cluster.take_answers_to(1..2)[0].response));
    assert_eq!(cluster.get(coordinator, "key-0").unwrap(), "1");
}

#[test]
fn the_node_between_the_ends_of_a_cut_link_comes_to_lead_also_at_level_one() {
    let mut cluster = filled(at_level_one());
    increment_all(&mut cluster, &ALL);

    cluster.network.split(&[0], &[1]);
    cluster.run_for(seconds(7));
    let takeovers = cluster.sum(&[0, 1], "takeovers");
    increment_all(&mut cluster, &ALL);

    assert_eq!(cluster.sum(&[0, 1], "takeovers"), takeovers);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn leadership_returns_after_a_rolling_restart_and_no_increment_fails() {
    let mut cluster = filled(ClusterOptions::default());
    let leaders = |cluster: &Cluster| keys().map(|key| leader_of(cluster, &key)).collect::<Vec<_>>();
    let before = leaders(&cluster);

    for node in ALL {
        cluster.terminate(node, seconds(5));
        cluster.await_exit(&[node], seconds(6));
        cluster.run_for(millis(50));
        increment_all(&mut cluster, &[(node + 1) % 3]);
        cluster.start(node);
        cluster.await_healthy(&ALL, seconds(20));
    }
    assert_ne!(leaders(&cluster), before);

    let until_us = cluster.now_us() + 8_000_000;
    while cluster.now_us() < until_us {
        increment_all(&mut cluster, &ALL);
    }
    assert_eq!(leaders(&cluster), before);
}

#[test]
fn without_a_quorum_every_command_fails_at_once_also_beside_an_empty_node() {
    let mut cluster = filled(ClusterOptions::default());
    let fails_at_once = |cluster: &mut Cluster, node, line: &str| {
        let (response, took) = cluster.timed(node, line);
        assert!(response.as_ref().is_some_and(is_error) && took < millis(30), "{line}: {response:?} after {took:?}");
    };
    let lines =
        |key| [format!("set {key} 0 0 1\r\n1"), format!("incr {key} 1"), format!("delete {key}"), format!("get {key}")];

    cluster.crash(1);
    cluster.pause(2);
    cluster.run_for(seconds(2));
    keys().flat_map(lines).for_each(|line| fails_at_once(&mut cluster, 0, &line));
    fails_at_once(&mut cluster, 0, "flush_all");
    assert!(cluster.timed(0, "stats cluster").1 < millis(30));

    cluster.start(1);
    cluster.run_for(seconds(8));
    for node in [0, 1] {
        keys().flat_map(lines).for_each(|line| fails_at_once(&mut cluster, node, &line));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn at_level_one_a_survivor_serves_while_it_verifies_its_copies() {
    let mut cluster = filled(at_level_one());
    cluster.crash(1);
    cluster.crash(2);
    cluster.run_for(seconds(45));

    cluster.start(1);
    assert!(cluster.run_until(seconds(10), |cluster| !cluster.is_synced(0) && cluster.epoch(1) > 0));
    cluster.run_for(seconds(2));
    assert!(!cluster.is_synced(0));

    for (key, node) in keys().zip([0, 1].into_iter().cycle()) {
        assert_eq!(cluster.get(node, &key).unwrap(), "0");
        assert!(cluster.meta(node, &format!("mg {key} v Lquorum")).is_none(), "the copy counts in no quorum");
        assert_eq!(cluster.call(node, "delete absent"), Some(Response::NotFound));
        cluster.set(node, &key, "1");
    }

    // Another copy can become complete at any moment, and would then answer without the write.
    cluster.set(0, "own", "1");
    let messages_before = cluster.read_messages();
    assert_eq!(cluster.get(0, "own").unwrap(), "1");
    assert_eq!(cluster.read_messages(), messages_before, "the copy that has just taken the write answers");

    for _ in 0..80 {
        keys().for_each(|key| assert_eq!(cluster.get(0, &key).unwrap(), "1"));
        cluster.run_for(millis(500));
    }
    assert!(cluster.is_synced(0));
}

#[test]
fn all_nodes_name_a_cut_link_and_the_node_between_its_ends_does_not_stop() {
    let mut cluster = filled(ClusterOptions::default());
    cluster.network.split(&[0], &[2]);
    cluster.run_for(seconds(4));

    let health = cluster.view(1).unwrap().health;
    assert_eq!(health.stop_blocker.unwrap(), "n1 and n3 cannot reach each other");
    assert_eq!(Vec::from_iter(health.safe_to_stop.iter().map(|name| name.as_str())), ["n1", "n3"]);
    assert_eq!(summary(&cluster, 0), "n1 cannot reach n3; 3 of 3 nodes are up");

    cluster.terminate(1, seconds(60));
    cluster.run_for(seconds(5));
    assert!(cluster.is_running(1));

    cluster.network.heal();
    cluster.await_exit(&[1], seconds(3));
}

#[test]
fn a_node_that_gossip_finds_again_is_not_waited_for_over_a_cut_link() {
    let mut cluster = filled(ClusterOptions::ring_of(4));
    let [coordinator, lost, crashed] = cluster.replicas_of(0, "key-0")[..] else { panic!("three replicas") };
    cluster.crash(crashed);
    cluster.network.split(&[coordinator], &[lost]);
    cluster.run_for(seconds(10));

    cluster.isolate(lost);
    assert!(cluster.run_until(seconds(20), |cluster| cluster.state_of(coordinator, lost) == "failed"));
    cluster.run_for(millis(200));

    cluster.network.heal();
    cluster.network.split(&[coordinator], &[lost]);
    assert!(cluster.run_until(seconds(20), |cluster| cluster.state_of(coordinator, lost) != "failed"));

    let (response, took) = cluster.timed(coordinator, "incr key-0 1");
    assert!(is_error(&response.expect("an answer")));
    assert!(took < millis(100), "{took:?}");
}

#[test]
fn a_lossy_link_is_named_and_a_slow_one_is_not() {
    let mut cluster = filled(ClusterOptions::default());
    cluster.network.lose_packets(0, 1, 0.25);
    cluster.network.slow_link(0, 2, 200_000);
    cluster.run_for(seconds(30));
    assert_eq!(summary(&cluster, 2), "the link between n1 and n2 loses packets; 3 of 3 nodes are up");

    cluster.network.heal();
    cluster.run_for(seconds(35));
    assert_eq!(summary(&cluster, 2), "3 of 3 nodes are up");
}
