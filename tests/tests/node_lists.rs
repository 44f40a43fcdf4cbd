//! `config get cluster`: the list of nodes that clients follow, and its version.

use memring_protocol::text::Response;
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::steps::{ALL, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// Returns the version and the list that a node reports.
fn node_list(cluster: &mut Cluster, node: usize) -> (u32, String) {
    let answer = cluster.call(node, "config get cluster");
    let Some(Response::Text(text)) = &answer else { panic!("node {node}: {answer:?}") };
    let text = String::from_utf8(text.to_vec()).expect("text");
    let mut lines = text.lines().skip(1);
    let version = lines.next().and_then(|line| line.parse().ok()).expect("a version");
    (version, lines.next().expect("a list").to_owned())
}

/// Returns the version and the list on which all these nodes agree.
fn common_node_list(cluster: &mut Cluster, nodes: &[usize]) -> (u32, String) {
    let first = node_list(cluster, nodes[0]);
    for node in nodes {
        assert_eq!(node_list(cluster, *node), first, "node {node}");
    }
    first
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_list_that_changes_gets_a_higher_version_on_all_nodes() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions { nodes: 4, ..ClusterOptions::default() }, seed);
        let all = [0, 1, 2, 3];
        let mut before = common_node_list(&mut cluster, &all);
        let mut rises = |cluster: &mut Cluster, nodes: &[usize], members: usize| {
            let after = common_node_list(cluster, nodes);
            assert_eq!(after.1.split(' ').count(), members, "{after:?}");
            assert!(after.0 > before.0 && after.1 != before.1, "{after:?} after {before:?}");
            before = after;
        };
        // One is gone.
        cluster.crash(3);
        cluster.run_for(seconds(8));
        rises(&mut cluster, &ALL, 3);
        // It is back, elsewhere.
        cluster.subnets[3] = 7;
        cluster.start(3);
        cluster.await_healthy(&all, seconds(60));
        rises(&mut cluster, &all, 4);
        // Another one returns with another address before any client queries: no member has joined or left.
        cluster.crash(1);
        cluster.subnets[1] = 8;
        cluster.start(1);
        cluster.await_healthy(&all, seconds(60));
        rises(&mut cluster, &all, 4);
        // One leaves for good.
        cluster.drain(2);
        assert!(cluster.run_until(seconds(60), |cluster| cluster.view(0).is_some_and(|view| view.members.len() == 3)));
        cluster.run_for(seconds(3));
        rises(&mut cluster, &[0, 1, 3], 3);
        let unchanged = before.clone();
        cluster.run_for(seconds(30));
        assert_eq!(common_node_list(&mut cluster, &[0, 1, 3]), unchanged, "and stays until the next change");
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_ring_that_is_founded_anew_reports_a_higher_version() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let mut before = common_node_list(&mut cluster, &ALL);
        for _ in 0..3 {
            cluster.crash(2);
            cluster.run_for(seconds(8));
            assert!(common_node_list(&mut cluster, &[0, 1]).0 > before.0);
            cluster.start(2);
            cluster.await_healthy(&ALL, seconds(60));
            before = common_node_list(&mut cluster, &ALL);
        }
        ALL.iter().for_each(|node| cluster.crash(*node));
        cluster.run_for(seconds(1));
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(60));
        let after = common_node_list(&mut cluster, &ALL);
        assert!(after.0 > before.0 && after.1 == before.1, "{after:?} after {before:?}");
    });
}
