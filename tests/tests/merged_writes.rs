//! The sets and deletes that a client pipelines for one key are merged, and answered as if they had run in turn.

use memring_protocol::text::Response;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const SET_A: &str = "set key 0 0 1\r\na";
const SET_B: &str = "set key 0 0 1\r\nb";
const SET_EXPIRED: &str = "set key 0 -1 1\r\nc";
const DELETE: &str = "delete key";

fn await_answers(cluster: &mut Cluster, count: usize) -> Vec<Response> {
    let until_us = cluster.now_us() + 20_000_000;
    let mut answers = Vec::new();

    while answers.len() < count {
        assert!(cluster.step(until_us), "answers are missing: {answers:?}");
        answers.extend(cluster.take_answers());
    }

    assert!(answers.is_sorted_by_key(|answer| answer.operation));
    answers.into_iter().map(|answer| answer.response).collect()
}

fn pipeline(cluster: &mut Cluster, node: usize, lines: &[&str]) -> Vec<Response> {
    assert!(cluster.request_overwrites(node, 0, lines));
    await_answers(cluster, lines.len())
}

#[test]
fn every_pipeline_of_five_writes_has_the_result_of_those_writes_in_turn() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);

    for number in 0..4_usize.pow(5) {
        let lines: Vec<_> = (0..5).map(|at| [SET_A, SET_B, SET_EXPIRED, DELETE][number >> (2 * at) & 3]).collect();
        let node = number % 3;

        cluster.set(node, "key", "before");
        let in_turn: Vec<_> = lines.iter().filter_map(|line| cluster.call(node, line)).collect();
        let value = cluster.get(node, "key");

        cluster.set(node, "key", "before");
        assert_eq!(pipeline(&mut cluster, node, &lines), in_turn, "{lines:?}");
        assert_eq!(cluster.get(node, "key"), value, "{lines:?}");
    }
}

#[test]
fn a_hundred_writes_take_three_round_trips_and_are_all_counted() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    let leader = cluster.replicas_of(0, "key")[0];
    cluster.set(leader, "key", "before");
    cluster.network.conditions.delay_min_us = 500;
    cluster.network.conditions.delay_max_us = 500;

    let began_us = cluster.now_us();
    pipeline(&mut cluster, leader, &[SET_A, DELETE, DELETE, SET_B].repeat(25));
    assert!(cluster.now_us() - began_us < 3500);

    assert_eq!(["cmd_set", "delete_hits", "delete_misses"].map(|name| cluster.count(leader, name)), [51, 25, 25]);
}

#[test]
fn all_merged_writes_are_in_doubt_if_the_last_is() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    cluster.isolate(0);

    let answers = pipeline(&mut cluster, 0, &[SET_A, SET_B, DELETE, SET_A]);
    assert!(answers.iter().all(is_error), "{answers:?}");
}

#[test]
fn the_writes_run_in_turn_if_the_leader_refuses_the_last() {
    let options = ClusterOptions {
        adjust: |settings| settings.store.item_bytes_max = if settings.name.as_str() == "n1" { 4096 } else { 1024 },
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::started(options, 1);
    cluster.run_for(seconds(1));

    let key = (0..).map(|number| format!("key{number}")).find(|key| cluster.replicas_of(0, key)[0] != 0);
    let key = key.expect("another node leads some key");
    let lines = [1, 2, 2000].map(|len| format!("set {key} 0 0 {len}\r\n{}", "x".repeat(len)));

    let answers = pipeline(&mut cluster, 0, &lines.each_ref().map(String::as_str));
    assert!(matches!(answers[..], [Response::Stored, Response::Stored, Response::Failed(_)]), "{answers:?}");

    cluster.run_for(millis(5));
    assert_ne!(cluster.get(0, &key).as_deref(), Some("x"), "the second set was acknowledged");
}
