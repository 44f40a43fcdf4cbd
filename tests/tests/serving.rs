//! Which nodes pass `/readyz?serving`.

use memring_engine::report::check_serving;
use memring_engine::state::Settings;
use memring_protocol::level::Level;
use memring_tests::sim::steps::{ALL, millis};
use memring_tests::sim::{Cluster, ClusterOptions};

fn ring(nodes: usize, adjust: fn(&mut Settings)) -> Cluster {
    Cluster::started(ClusterOptions { adjust, ..ClusterOptions::ring_of(nodes) }, 1)
}

fn at_quorum(settings: &mut Settings) {
    settings.namespaces.clear();
}

fn writes_to_all(settings: &mut Settings) {
    settings.namespaces.clear();
    settings.read = Some(Level::One);
    settings.write = Some(Level::All);
}

fn serves(cluster: &Cluster, node: usize) -> bool {
    check_serving(cluster.shared(node).expect("it runs")).is_ok()
}

#[test]
fn a_node_fails_the_probe_while_it_is_cut_off_and_the_others_never_do() {
    for (nodes, adjust) in [(3, at_quorum as fn(&mut Settings)), (3, writes_to_all), (6, at_quorum)] {
        let mut cluster = ring(nodes, adjust);
        let others = cluster.isolate(0);
        let others_serve = |cluster: &Cluster| others.iter().all(|node| serves(cluster, *node));

        assert!(!cluster.run_until(millis(2000), |cluster| !others_serve(cluster)));
        assert!(!cluster.run_until(millis(10_000), |cluster| serves(cluster, 0) || !others_serve(cluster)), "{nodes}");

        cluster.network.heal();
        assert!(cluster.run_until(millis(30_000), |cluster| serves(cluster, 0)));
    }
}

#[test]
fn a_node_that_is_cut_off_passes_if_a_namespace_needs_only_its_copy() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    cluster.isolate(0);

    assert!(!cluster.run_until(millis(5000), |cluster| !serves(cluster, 0)));
    cluster.set(0, "fast:key", "value");
}

#[test]
fn crashes_fail_no_probe_if_they_are_single_or_leave_many_keys() {
    for (nodes, crashed) in [(2, 1), (6, 3)] {
        let mut cluster = ring(nodes, at_quorum);
        (1..=crashed).for_each(|node| cluster.crash(node));

        assert!(!cluster.run_until(millis(5000), |cluster| !serves(cluster, 0)), "{crashed} of {nodes}");
    }
}

#[test]
fn slow_answers_fail_no_probe() {
    let mut cluster = ring(3, at_quorum);
    cluster.network.slow_down(0, 100_000);

    assert!(!cluster.run_until(millis(10_000), |cluster| ALL.iter().any(|node| !serves(cluster, *node))));
}
