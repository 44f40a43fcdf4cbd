//! The end of a move with `--replicas 1`: the new replica serves a key, while the former one still accepts its writes.

use memring_protocol::text::Response;
use memring_tests::sim::steps::{is_error, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const FORMER: usize = 0;
const NEW: usize = 1;

/// Runs a join until only the new replica knows that it has ended. Returns a key that has moved, with the value "old",
/// and one that is absent.
fn end_of_move() -> (Cluster, [String; 2]) {
    let mut cluster = Cluster::new(ClusterOptions { replicas: 1, expect: Some(1), ..ClusterOptions::default() }, 1);
    cluster.start(FORMER);
    cluster.await_healthy(&[FORMER], seconds(60));
    for number in 0..20 {
        // Unlike a set, this begins a term.
        assert_eq!(cluster.call(FORMER, &format!("add stored-{number} 0 0 3\r\nold")), Some(Response::Stored));
    }

    let final_epoch = cluster.epoch(FORMER) + 2;
    cluster.network.slow_link(NEW, FORMER, 50_000);
    cluster.start(NEW);
    let until_us = cluster.now_us() + 60_000_000;
    while cluster.epoch(NEW) < final_epoch {
        assert!(cluster.step(until_us), "the node has not joined");
    }

    let moved = |prefix| {
        let mut keys = (0..20).map(|number| format!("{prefix}-{number}"));
        keys.find(|key| cluster.replicas_of(NEW, key) == [NEW]).expect("half of the keys move")
    };
    let keys = ["stored", "absent"].map(moved);
    (cluster, keys)
}

#[test]
fn a_set_through_the_former_replica_is_not_lost_behind_a_new_term() {
    let (mut cluster, [key, _]) = end_of_move();

    // A failed add gives the old value the ballot of a new term.
    assert_eq!(cluster.call(NEW, &format!("add {key} 0 0 1\r\nx")), Some(Response::NotStored));
    assert_eq!(cluster.replicas_of(FORMER, &key), [FORMER]);
    cluster.set(FORMER, &key, "new");

    assert_eq!(cluster.get(NEW, &key).as_deref(), Some("new"));
}

#[test]
fn a_delete_through_the_former_replica_removes_what_the_new_one_has_stored() {
    let (mut cluster, [_, key]) = end_of_move();
    cluster.set(NEW, &key, "value");

    assert_eq!(cluster.replicas_of(FORMER, &key), [FORMER]);
    assert_eq!(cluster.call(FORMER, &format!("delete {key}")), Some(Response::Deleted));

    assert_eq!(cluster.get(NEW, &key), None);
}

#[test]
fn a_get_through_the_former_replica_sees_what_the_new_one_has_stored() {
    let (mut cluster, [key, _]) = end_of_move();
    cluster.set(NEW, &key, "new");

    assert_eq!(cluster.replicas_of(FORMER, &key), [FORMER]);
    assert_eq!(cluster.get(FORMER, &key).as_deref(), Some("new"));
}

#[test]
fn an_append_through_the_former_replica_does_not_bring_back_an_overwritten_value() {
    let (mut cluster, [key, _]) = end_of_move();
    cluster.set(NEW, &key, "new");

    assert_eq!(cluster.replicas_of(FORMER, &key), [FORMER]);
    let reply = cluster.call(FORMER, &format!("append {key} 0 0 1\r\n!")).expect("an answer");
    cluster.run_for(seconds(20));

    let expected = if is_error(&reply) { "new" } else { "new!" };
    assert_eq!(cluster.get(NEW, &key).as_deref(), Some(expected), "after {reply:?}");
}
