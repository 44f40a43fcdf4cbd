//! A node whose clocks have stood still, as those of a paused virtual machine do, shortens no TTL.

use std::time::Duration;

use memring_protocol::text::Response;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const LOCKS: usize = 30;

/// Returns a cluster whose node 0 has just resumed. It still leads its partitions, and has heard from no other node.
fn after_pause(pause: Duration) -> Cluster {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    for lock in 0..LOCKS {
        cluster.set(0, &format!("lock-{lock}"), "v");
        assert_eq!(cluster.call(0, &format!("delete lock-{lock}")), Some(Response::Deleted));
    }
    cluster.run_for(millis(50));

    cluster.pause(0);
    cluster.run_for(pause);
    cluster.hide_pause(0, pause);
    cluster.skew_ms[0] -= pause.as_millis() as i64;
    cluster.resume(0);
    cluster
}

/// Returns the locks whose requests have succeeded. The operations of `lock` have the numbers `2 * lock` and the next.
fn granted(cluster: &mut Cluster) -> Vec<u64> {
    let answers = cluster.take_answers();
    let is_granted = |response: &Response| match response {
        Response::Stored => true,
        Response::NotFound | Response::NotStored => false,
        response => {
            assert!(is_error(response), "{response:?}");
            false
        }
    };
    answers.iter().filter(|answer| is_granted(&answer.response)).map(|answer| answer.operation / 2).collect()
}

#[test]
fn a_lock_that_a_late_node_has_granted_is_not_granted_again() {
    for (leader, is_pipelined) in [(0, false), (0, true), (1, false)] {
        let mut cluster = after_pause(seconds(2));
        let add = |lock| format!("add lock-{lock} 0 2 1\r\nv");
        let is_led = |lock: &u64| cluster.replicas_of(0, &format!("lock-{lock}"))[0] == leader;
        for lock in Vec::from_iter((0..LOCKS as u64).filter(is_led)) {
            if is_pipelined {
                cluster.request_pipeline(0, 2 * lock, &[format!("delete lock-{lock}"), add(lock)]);
            } else {
                assert!(cluster.request_line(0, 2 * lock, &add(lock)));
            }
        }
        cluster.run_for(millis(700));

        for lock in granted(&mut cluster) {
            assert_eq!(cluster.call(1, &add(lock)), Some(Response::NotStored), "lock {lock}");
        }
    }
}

#[test]
fn a_node_that_knows_that_it_is_late_grants_locks_for_their_whole_time() {
    let mut cluster = after_pause(seconds(2));
    let add = |lock| format!("add lock-{lock} 0 2 1\r\nv");
    assert!(cluster.call(0, &add(0)).is_some_and(|response| is_error(&response)));

    (1..10).for_each(|lock| assert_eq!(cluster.call(0, &add(lock)), Some(Response::Stored)));
    assert!(cluster.cluster_time(0).0 + 1000 < cluster.cluster_time(1).0, "pongs have corrected the time already");

    cluster.run_for(millis(1700));
    (1..10).for_each(|lock| assert_eq!(cluster.call(1, &add(lock)), Some(Response::NotStored)));
    cluster.run_for(millis(600));
    (1..10).for_each(|lock| assert_eq!(cluster.call(1, &add(lock)), Some(Response::Stored)));
}

#[test]
fn a_write_with_a_ttl_that_is_only_delayed_succeeds() {
    let mut cluster = Cluster::started(ClusterOptions { workers: 1, ..ClusterOptions::default() }, 1);
    (0..LOCKS).for_each(|lock| cluster.set(0, &format!("lock-{lock}"), "v"));

    // The attempts wait for the leader, or the entries for the other replica.
    cluster.network.slow_link(0, 1, 1_200_000);
    for lock in 0..LOCKS {
        assert!(cluster.request_line(0, lock as u64, &format!("ms lock-{lock} 1 T60 MR Lall\r\nw")));
    }
    cluster.run_for(millis(1));
    cluster.network.heal();

    // Other requests show that node 1 is only busy.
    for _ in 0..100 {
        assert!(cluster.meta(0, "mg other Lall").is_some());
        cluster.run_for(millis(20));
    }

    let answers = cluster.take_answers();
    assert!(answers.len() == LOCKS && !answers.iter().any(|answer| is_error(&answer.response)), "{answers:?}");
}
