//! Failure domains: copies in distinct ones, and reads from the nearest.

use memring_engine::state::Settings;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// Two nodes in each of three zones.
const NODES: usize = 6;

fn zone_of(node: usize) -> usize {
    node % 3
}

/// A zone for each node, by its name.
fn zoned(settings: &mut Settings) {
    let number: usize = settings.name.as_str()[1..].parse().expect("nodes are n1, n2 …");
    settings.zone = ["a", "b", "c"][zone_of(number - 1)].to_owned();
}

fn cluster(seed: u64) -> Cluster {
    let options = ClusterOptions { adjust: zoned, ..ClusterOptions::ring_of(NODES) };
    Cluster::started(options, seed)
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn each_zone_has_one_copy_and_a_read_of_one_comes_from_the_readers() {
    for seed in 0..3 {
        let mut cluster = cluster(seed);
        for reader in 0..NODES {
            for other in (0..NODES).filter(|other| zone_of(*other) != zone_of(reader)) {
                // Longer than it takes to query another replica if this one were slow.
                cluster.network.slow_link(reader, other, 3_000);
            }
        }
        for number in 0..40 {
            let key = format!("key-{number}");
            let replicas = cluster.replicas_of(0, &key);
            let mut zones: Vec<usize> = replicas.iter().map(|replica| zone_of(*replica)).collect();
            zones.sort_unstable();
            assert_eq!(zones, [0, 1, 2], "{key} lies on {replicas:?}");
            assert!(cluster.call(replicas[0], &format!("ms {key} 1 Lall\r\na")).is_some());
            let reader = (0..NODES).find(|node| !replicas.contains(node)).expect("half of them are not replicas");
            let (answer, took) = cluster.timed(reader, &format!("mg {key} v Lone"));
            assert!(matches!(&answer, Some(Response::Meta(_, Some(value))) if &value[..] == b"a"), "{answer:?}");
            assert!(took < millis(3), "{key}: {took:?}: from another zone");
        }
    }
}

#[test]
fn a_zone_that_is_away_is_read_past() {
    let mut cluster = cluster(1);
    for number in 0..20 {
        cluster.set(0, &format!("key-{number}"), "a");
    }
    let (away, here): (Vec<usize>, Vec<usize>) = (0..NODES).partition(|node| zone_of(*node) == 1);
    cluster.network.split(&away, &here);
    cluster.run_for(seconds(10));
    for number in 0..20 {
        for reader in &here {
            let answer = cluster.call(*reader, &format!("get key-{number}"));
            assert!(matches!(&answer, Some(Response::Values { values, .. }) if values.len() == 1), "{answer:?}");
        }
    }
}
