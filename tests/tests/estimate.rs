//! The estimate of the hit ratio at other sizes, in a cluster whose clients spread each key's reads over all nodes.

use std::collections::BTreeMap;

use memring_engine::state::{Namespace, Settings};
use memring_protocol::text::Response;
use memring_tests::sim::steps::seconds;
use memring_tests::sim::{Cluster, ClusterOptions};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

const MEMORY_BYTES: usize = 8 << 20;
const VALUE_BYTES: usize = 10_000;

/// Half as many again as fit into one node's memory.
const KEYS: usize = 1200;

fn options() -> ClusterOptions {
    ClusterOptions { memory_limit_bytes: MEMORY_BYTES, ..ClusterOptions::default() }
}

/// Reads all keys in rounds, each in another order and through the next node, and stores those that are missing.
fn read_in_rounds(cluster: &mut Cluster, nodes: &[usize], rounds: usize) {
    let value = "v".repeat(VALUE_BYTES);
    for round in 0..rounds {
        let mut numbers = Vec::from_iter(0..KEYS);
        numbers.shuffle(&mut StdRng::seed_from_u64(cluster.now_us()));
        for number in numbers {
            let (node, key) = (nodes[(round + number) % nodes.len()], format!("loop:{number}"));
            if !cluster.finds(node, &key) {
                cluster.set(node, &key, &value);
            }
        }
        cluster.run_for(seconds(2));
    }
}

fn estimate(cluster: &mut Cluster, node: usize) -> BTreeMap<String, String> {
    let Some(Response::Stats(lines)) = cluster.call(node, "stats estimate") else { panic!("no answer from {node}") };
    lines.into_iter().map(|(name, value)| (name.into_owned(), value)).collect()
}

/// Warms the cache, and asserts that all nodes see that twice the memory would hold all keys.
fn assert_twice_the_memory_is_enough(cluster: &mut Cluster, nodes: &[usize]) {
    read_in_rounds(cluster, nodes, 2);
    assert_eq!(cluster.call(nodes[1], "stats reset"), Some(Response::Reset));
    cluster.run_for(seconds(2));
    assert_eq!(estimate(cluster, nodes[0]), BTreeMap::new(), "a reset through any node forgets the reads");
    read_in_rounds(cluster, nodes, 3);
    let lines = estimate(cluster, nodes[0]);
    nodes.iter().for_each(|node| assert_eq!(estimate(cluster, *node), lines, "node {node}"));
    let rate = |size: &str| lines[&format!("hit_rate_{size}x")].parse::<f64>().expect("a number");
    assert!(rate("0.25") < 0.3 && rate("1") < 0.8 && rate("2") > 0.95, "{lines:?}");
}

#[test]
fn all_nodes_have_the_estimate_of_the_cluster_and_of_its_namespaces() {
    let adjust = |settings: &mut Settings| {
        let mut prefixes = ["loop:", "unused:"];
        // Nodes need not list their namespaces in the same order.
        prefixes.rotate_left(usize::from(settings.name.as_str().ends_with('1')));
        settings.namespaces = prefixes.map(|prefix| Namespace { prefix: prefix.into(), ..Namespace::default() }).into();
    };
    let mut cluster = Cluster::started(ClusterOptions { adjust, ..options() }, 1);
    read_in_rounds(&mut cluster, &[0, 1, 2], 4);
    for node in 0..3 {
        let view = cluster.view(node).and_then(|view| view.estimate).expect("an estimate");
        assert_eq!(view.capacity_bytes, 3 * MEMORY_BYTES as u64);
        let [namespace] = &view.namespaces[..] else { panic!("{view:?}") };
        assert_eq!((namespace.prefix.as_str(), namespace.hit_rates), ("loop:", view.hit_rates));
        // The first of four rounds misses in any cache.
        assert!((view.hit_rates[3] - 0.75).abs() < 0.03, "{view:?}");
        assert!(view.with_one_cold_replica.is_some_and(|rate| rate > 0.7), "{view:?}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn another_member_continues_the_estimate_after_a_crash() {
    let mut cluster = Cluster::started(options(), 2);
    read_in_rounds(&mut cluster, &[0, 1, 2], 1);
    cluster.crash(0);
    cluster.run_for(seconds(10));
    assert_twice_the_memory_is_enough(&mut cluster, &[1, 2]);
}
