//! The traffic between idle nodes, and the cost of the first request after a pause. `make idle` measures real
//! processes.

use std::time::Duration;

use memring_protocol::text::Response;
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::steps::{millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

fn options(nodes: usize) -> ClusterOptions {
    ClusterOptions { workers: 1, ..ClusterOptions::ring_of(nodes) }
}

/// Frames and packets that nodes have sent to each other so far.
fn sent(cluster: &Cluster) -> u64 {
    cluster.sent_frames() + cluster.gossip().0
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn what_an_idle_node_says_does_not_grow_with_their_number() {
    let rates = [4, 30].map(|nodes| {
        let mut cluster = Cluster::started(options(nodes), 1);
        cluster.run_for(seconds(40));
        let before = sent(&cluster);
        cluster.run_for(seconds(60));
        (sent(&cluster) - before) as f64 / 60.0 / nodes as f64
    });
    println!("sim: an idle node sends {:.1} messages a second among 4, {:.1} among 30", rates[0], rates[1]);
    assert!(rates[1] <= 1.3 * rates[0], "{rates:?}");
    assert!(rates[0] <= 30.0, "{rates:?}");
}

#[test]
fn a_light_load_adds_few_messages_to_those_of_its_requests() {
    let nodes = 12;
    let mut cluster = Cluster::started(options(nodes), 1);
    let mut run = |time_s: usize| {
        for number in 0..time_s * nodes * 5 {
            cluster.set(number % nodes, &format!("k{number}"), "1");
            assert!(cluster.finds((number + 1) % nodes, &format!("k{number}")));
            cluster.run_for(millis(200 / nodes as u64));
        }
        (sent(&cluster), cluster.now_us())
    };

    let (sent_before, began_us) = run(5);
    let (sent_after, ended_us) = run(5);
    let rate = (sent_after - sent_before) * 1_000_000 / (ended_us - began_us) / nodes as u64;

    // Ten pings a second to each peer, with their answers, would be 220.
    println!("sim: with five sets and gets a second, a node among {nodes} sends {rate} messages a second");
    assert!(rate <= 170, "{rate}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn the_first_write_after_a_pause_queries_the_replicas_and_goes_on() {
    for_seeds(40, |seed| {
        let nodes = 3 + seed as usize % 4;
        let mut cluster = Cluster::started(options(nodes), seed);
        for key in 0..nodes {
            cluster.set(key, &format!("k{key}"), "1");
        }
        for round in 0..3 {
            cluster.run_for(millis(7_000 + seed * 131));
            let (key, coordinator) = (seed as usize % nodes, (seed as usize + round) % nodes);
            let (answer, took) = cluster.timed(coordinator, &format!("incr k{key} 1"));
            assert!(matches!(answer, Some(Response::Number(_))), "{answer:?}");
            // There and back to the leader, from it to the replicas for what they know of flushes, and with the write.
            assert!(took.as_micros() <= 6 * 800, "seed {seed}, round {round}: {took:?}");
        }
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_idle_node_that_falls_silent_is_avoided_as_soon_as_it_is_queried() {
    for_seeds(40, |seed| {
        let mut cluster = Cluster::started(options(5), seed);
        let replicas = cluster.replicas_of(0, "k");
        cluster.set(replicas[0], "k", "1");
        cluster.run_for(millis(9_000 + seed * 77));
        cluster.pause(replicas[0]);
        let began_us = cluster.now_us();
        cluster.set(replicas[1], "k", "2");
        let took = Duration::from_micros(cluster.now_us() - began_us);
        assert!(took <= millis(600), "seed {seed}: {took:?}");
    });
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn a_hundred_nodes_agree_and_all_know_of_a_killed_one_within_three_seconds() {
    let times = for_seeds(50, |seed| {
        let mut cluster = Cluster::started(options(100), seed);
        let agreed = Duration::from_micros(cluster.now_us());
        cluster.run_for(millis(5_000 + seed * 37));
        let victim = seed as usize % 100;
        cluster.crash(victim);
        let began_us = cluster.now_us();
        let name = format!("n{}", victim + 1);
        let knows = |cluster: &Cluster, node: usize| {
            let view = cluster.view(node).expect("it runs");
            view.members.iter().all(|member| (member.state == "failed") == (member.name == name))
        };
        let others = cluster.others(victim);
        assert!(cluster.run_until(seconds(3), |cluster| others.iter().all(|node| knows(cluster, *node))));
        (agreed, Duration::from_micros(cluster.now_us() - began_us))
    });
    let agreed = times.iter().map(|(agreed, _)| *agreed).max();
    println!(
        "sim: a hundred nodes agree after {agreed:?} at most, know of a killed one after {:?}",
        times.iter().map(|(_, known)| *known).max()
    );
}
