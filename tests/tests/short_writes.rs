//! A set through a replica takes one round trip: the leader answers with the version, and the coordinator stores the entry.

use std::time::Duration;

use memring_protocol::key::Token;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const SET: u64 = 1;

/// Returns a ring in which all replicas hold the value "1" of "key", and its leader, coordinator and third replica.
fn ring() -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
    let [leader, coordinator, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.set(leader, "key", "1");
    cluster.run_for(seconds(1));
    (cluster, [leader, coordinator, third])
}

/// Has the leader apply a set of "5". No other replica gets it, and the coordinator gets the answer after `delay`.
fn set_with_late_answer(cluster: &mut Cluster, [leader, coordinator, third]: [usize; 3], delay: Duration) {
    let before = cluster.held(leader, "key");
    cluster.network.cut(leader, third);
    cluster.network.slow_link(leader, coordinator, delay.as_micros() as u64);
    assert!(cluster.request_line(coordinator, SET, "set key 0 0 1\r\n5"));
    assert!(cluster.run_until(millis(10), |cluster| cluster.held(leader, "key") != before));
    cluster.network.heal();
}

/// Crashes the leader without a reset of the coordinator's link, which would discard the answer.
fn crash_unnoticed(cluster: &mut Cluster, [leader, coordinator, _]: [usize; 3]) {
    cluster.network.cut(leader, coordinator);
    cluster.crash(leader);
    cluster.network.heal();
}

fn await_stored(cluster: &mut Cluster) {
    for _ in 0..3000 {
        if let Some(answer) = cluster.take_answers_to(SET..SET + 1).pop() {
            return assert_eq!(answer.response, Response::Stored);
        }
        cluster.run_for(millis(1));
    }
    panic!("the set has no answer");
}

#[test]
fn a_get_and_a_set_through_any_replica_take_one_round_trip() {
    let (mut cluster, _) = ring();
    (cluster.network.conditions.delay_min_us, cluster.network.conditions.delay_max_us) = (500, 500);
    for node in ALL {
        for line in ["set key 7 100 1\r\n2", "get key"] {
            let (_, took) = cluster.timed(node, line);
            assert!((millis(1)..Duration::from_micros(1500)).contains(&took), "{line} through {node}: {took:?}");
            cluster.run_for(millis(5));
            assert_eq!(cluster.differing_items(&ALL), 0);
        }
    }
}

#[test]
fn a_set_of_all_copies_waits_for_the_third_replica() {
    let (mut cluster, [leader, coordinator, third]) = ring();
    cluster.network.slow_link(leader, third, 50_000);
    cluster.timed(coordinator, "ms key 1 Lall\r\n2");
    assert_eq!(cluster.held(third, "key"), cluster.held(leader, "key"));
}

#[test]
fn a_late_version_does_not_count_after_a_new_leader_has_continued() {
    let (mut cluster, nodes @ [_, _, third]) = ring();
    set_with_late_answer(&mut cluster, nodes, millis(100));
    crash_unnoticed(&mut cluster, nodes);
    cluster.set(third, "key", "2");
    let overwritten = cluster.held(third, "key");
    await_stored(&mut cluster);
    assert!(cluster.held(third, "key") > overwritten, "the set is ordered again");
}

#[test]
fn a_late_version_does_not_count_after_the_leader_has_looked_the_key_up() {
    let (mut cluster, nodes @ [leader, _, third]) = ring();
    set_with_late_answer(&mut cluster, nodes, millis(100));
    cluster.evict(leader, "key");
    // The other two replicas prove the old value, so the set can only take effect after this.
    cluster.call(leader, "incr key 1");
    assert_eq!(cluster.get(third, "key").as_deref(), Some("2"));
    await_stored(&mut cluster);
    assert_eq!(cluster.get(third, "key").as_deref(), Some("5"));
}

#[test]
fn a_late_version_does_not_count_after_the_leader_has_recovered_without_it() {
    let (mut cluster, nodes @ [leader, coordinator, third]) = ring();
    set_with_late_answer(&mut cluster, nodes, millis(1500));
    crash_unnoticed(&mut cluster, nodes);
    cluster.start(leader);
    assert!(cluster.run_until(millis(1400), |cluster| cluster.held(leader, "key").is_some()));
    await_stored(&mut cluster);
    let held = cluster.held(coordinator, "key");
    assert!([leader, third].iter().any(|node| cluster.held(*node, "key") == held), "a majority holds the set");
}

#[test]
fn a_set_that_a_lookup_has_voided_does_not_undo_the_next_write() {
    let (mut cluster, [leader, coordinator, third]) = ring();
    cluster.evict(leader, "key");

    // The lookup of the increment reaches the coordinator after it has sent the set, and before the leader's answer.
    (cluster.network.conditions.delay_min_us, cluster.network.conditions.delay_max_us) = (500, 500);
    assert!(cluster.request_line(coordinator, SET, "set key 0 0 1\r\n5"));
    assert_eq!(cluster.call(leader, "incr key 1"), Some(Response::Number(6)));

    await_stored(&mut cluster);
    assert_eq!(cluster.get(third, "key").as_deref(), Some("6"));
}

#[test]
fn a_voided_set_succeeds_however_much_its_leader_has_written_since() {
    let (mut cluster, [leader, successor, coordinator]) = ring();

    // The log of lineage has 512 records for the keys of one leader whose tokens end in the same four bits.
    let queue_of = |key: &str| Token::of(key.as_bytes()).0 % 16;
    let mut keys = (0..).map(|number| format!("busy-{number}"));
    let busy = keys.find(|key| queue_of(key) == queue_of("key") && cluster.replicas_of(0, key)[0] == leader).unwrap();
    cluster.set(leader, &busy, "0");

    // The answer arrives when the coordinator no longer hears the leader, and has yet to find it silent.
    cluster.network.slow_link(leader, coordinator, 320_000);
    assert!(cluster.request_line(coordinator, SET, "set key 0 0 1\r\n5"));
    cluster.run_for(millis(5));
    cluster.network.split(&[leader], &[coordinator]);

    for operation in 100..700 {
        assert!(cluster.request_line(leader, operation, &format!("set {busy} 0 0 1\r\n0")));
        cluster.run_for(Duration::from_micros(450));
    }

    cluster.crash(leader);
    cluster.run_for(millis(5));
    assert_eq!(cluster.call(successor, "touch key 0"), Some(Response::Touched));
    assert!(cluster.take_answers_to(SET..SET + 1).is_empty(), "the new leader's lookup comes first");

    await_stored(&mut cluster);
    assert_eq!(cluster.get(successor, "key").as_deref(), Some("5"));
}
