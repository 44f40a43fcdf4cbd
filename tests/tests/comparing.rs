//! Gets of several keys, and batches of gets, at quorum on simulated clusters: one short message confirms all of them where copies agree, and
//! where they do not, or nobody answers, the answer is what single gets would have found.

use memring_protocol::text::Response;
use memring_tests::sim::network::NetConditions;
use memring_tests::sim::steps::{millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Keys and values of the answer to a get, in its order.
fn get(cluster: &mut Cluster, node: usize, verb: &str, keys: &[&str]) -> Vec<(String, String)> {
    match cluster.call(node, &format!("{verb} {}", keys.join(" "))) {
        Some(Response::Values { values, .. }) => {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
            values.iter().map(|(key, item)| (text(key), text(&item.value))).collect()
        }
        answer => panic!("{verb} {keys:?} through node {node}: {answer:?}"),
    }
}

/// Starts one get for each key in one loop iteration. Returns the values in the order of the keys, with "" for a miss.
fn get_together(cluster: &mut Cluster, node: usize, keys: &[&str]) -> Vec<String> {
    let lines: Vec<String> = keys.iter().map(|key| format!("get {key}")).collect();
    assert!(cluster.request_together(node, 0, &lines));
    let (mut answers, until) = (Vec::new(), cluster.now_us() + 2_000_000);
    while answers.len() < keys.len() {
        assert!(cluster.step(until), "{} of {} gets were answered", answers.len(), keys.len());
        answers.extend(cluster.take_answers());
    }
    answers.sort_by_key(|answer| answer.operation);
    let value_of = |response: &Response| match response {
        Response::Values { values, .. } => {
            values.iter().map(|(_, item)| String::from_utf8_lossy(&item.value)).collect()
        }
        other => panic!("through node {node}: {other:?}"),
    };
    answers.iter().map(|answer| value_of(&answer.response)).collect()
}

fn filled(seed: u64) -> Cluster {
    let mut cluster = Cluster::started(ClusterOptions::default(), seed);
    for key in KEYS {
        cluster.set(0, key, &format!("{key}1"));
    }
    cluster.run_for(seconds(1));
    cluster
}

fn of_first(keys: &[&str]) -> Vec<(String, String)> {
    keys.iter().map(|key| ((*key).to_owned(), format!("{key}1"))).collect()
}

#[test]
fn one_message_confirms_all_keys_where_the_copies_agree() {
    let mut cluster = filled(1);
    assert_eq!(cluster.call(1, "delete c"), Some(Response::Deleted));
    cluster.run_for(seconds(1));
    let (reads, comparisons) = (cluster.read_messages(), cluster.comparisons());
    for node in 0..3 {
        for verb in ["get", "gets"] {
            // Deleted and absent keys are agreed upon too. A key requested twice is answered twice.
            let found = get(&mut cluster, node, verb, &["e", "c", "a", "nothing", "a", "b"]);
            assert_eq!(found, of_first(&["e", "a", "a", "b"]), "{verb} through node {node}");
        }
    }
    assert_eq!((cluster.read_messages(), cluster.comparisons()), (reads, comparisons + 6));
    assert_eq!(get(&mut cluster, 0, "get", &["a"]), of_first(&["a"]));
    assert_eq!((cluster.read_messages(), cluster.comparisons()), (reads + 1, comparisons + 6), "one key is a read");
}

#[test]
fn values_on_other_nodes_take_their_places_in_the_same_round_trip() {
    let mut cluster = filled(1);
    cluster.network.conditions.delay_min_us = 500;
    cluster.network.conditions.delay_max_us = 500;
    cluster.call(0, "set c 7 0 2\r\nc1");
    cluster.run_for(millis(10));

    let line = "gets a b nothing c d b e";
    let expected = cluster.call(0, line);
    cluster.drop_value(0, "b");
    cluster.drop_value(0, "e");

    let comparisons = cluster.comparisons();
    let (answer, took) = cluster.timed(0, line);
    assert_eq!(answer, expected);
    assert!(took < millis(2) && cluster.comparisons() > comparisons, "{took:?}");
    assert_eq!(["get_hits", "get_misses"].map(|name| cluster.count(0, name)), [12, 2]);
}

#[test]
fn a_get_with_a_remote_value_still_waits_for_the_confirmation_of_its_local_ones() {
    for slow in [1, 2] {
        let mut cluster = filled(1);
        let key_of = |node| {
            (0..).map(|n| format!("key-{n}")).filter(|key| cluster.replicas_of(0, key)[0] == node).take(2).collect()
        };
        let keys: Vec<String> = key_of(3 - slow);
        keys.iter().for_each(|key| cluster.set(0, key, "old"));
        cluster.drop_value(0, &keys[0]);

        cluster.network.cut(3 - slow, 0);
        cluster.set(3 - slow, &keys[1], "new");
        cluster.network.heal();

        cluster.network.slow_link(slow, 0, 20_000);
        assert_eq!(get(&mut cluster, 0, "get", &[&keys[0], &keys[1]])[1].1, "new");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_replica_that_missed_a_write_answers_with_it_all_the_same() {
    for seed in 0..20 {
        let mut cluster = filled(seed);
        cluster.network.split(&[2], &[0, 1]);
        cluster.run_for(millis(200));
        cluster.set(0, "b", "b2");
        assert_eq!(cluster.call(1, "delete d"), Some(Response::Deleted));
        cluster.network.heal();
        // It has heard from the others, but has not yet learned what it missed.
        cluster.run_for(millis(150));
        let found = get(&mut cluster, 2, "get", &KEYS);
        let expected = [("a", "a1"), ("b", "b2"), ("c", "c1"), ("e", "e1")];
        assert_eq!(found, expected.map(|(key, value)| (key.to_owned(), value.to_owned())), "seed {seed}");
        // What one read saw, no later one goes behind.
        for node in 0..3 {
            assert_eq!(get(&mut cluster, node, "get", &["b", "a"])[0].1, "b2", "seed {seed}, node {node}");
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_replica_that_dies_or_is_slow_delays_an_answer_and_changes_nothing() {
    for seed in 0..20 {
        let mut cluster = filled(seed);
        for lost in [1, 2] {
            cluster.crash(lost);
            assert_eq!(get(&mut cluster, 0, "get", &KEYS), of_first(&KEYS), "seed {seed}, without node {lost}");
            cluster.start(lost);
            let all = [0, 1, 2];
            cluster.await_healthy(&all, seconds(60));
        }
        for paused in [1, 2] {
            cluster.pause(paused);
            assert_eq!(get(&mut cluster, 0, "get", &KEYS), of_first(&KEYS), "seed {seed}, node {paused} paused");
            cluster.resume(paused);
            cluster.run_for(seconds(1));
        }
        cluster.network.conditions = NetConditions::degraded();
        for node in 0..3 {
            let line = format!("get {}", KEYS.join(" "));
            match cluster.call(node, &line) {
                Some(Response::Values { values, .. }) => assert_eq!(values.len(), KEYS.len(), "seed {seed}"),
                // No peer could be queried in time.
                Some(Response::ServerError(_) | Response::Unmet(_)) => {}
                answer => panic!("seed {seed}: {answer:?}"),
            }
        }
        cluster.network.conditions = NetConditions::good();
        cluster.run_for(seconds(6));
        let left: usize = (0..3).map(|node| cluster.operations(node)).sum();
        assert_eq!(left, 0, "seed {seed}: nothing is forgotten");
    }
}

#[test]
fn values_that_no_reply_can_carry_at_once_come_in_several() {
    let options = ClusterOptions { memory_limit_bytes: 32 << 20, ..ClusterOptions::ring_of(5) };
    let mut cluster = Cluster::started(options, 4);
    // Three times what one reply may carry of values.
    let (value, keys) = ("v".repeat(9_000), (0..700).map(|number| format!("key-{number}")).collect::<Vec<_>>());
    for key in &keys {
        cluster.set(0, key, &value);
    }
    cluster.run_for(seconds(1));
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    for node in 0..5 {
        let before = cluster.read_messages();
        let found = get(&mut cluster, node, "get", &keys);
        assert_eq!(found.len(), keys.len(), "through node {node}");
        assert!(
            found.iter().zip(&keys).all(|((key, found), requested)| key == requested && *found == value),
            "node {node}"
        );
        let messages = cluster.read_messages() - before;
        assert!((8..=40).contains(&messages), "{messages} messages for 700 keys on 4 peers");
    }
}

#[test]
fn keys_of_other_replicas_take_the_long_way() {
    let mut cluster = Cluster::started(ClusterOptions::ring_of(5), 3);
    for key in KEYS {
        cluster.set(0, key, &format!("{key}1"));
    }
    cluster.run_for(seconds(1));
    for node in 0..5 {
        assert_eq!(get(&mut cluster, node, "get", &KEYS), of_first(&KEYS), "through node {node}");
    }
}

#[test]
fn one_message_confirms_the_gets_of_one_loop_iteration() {
    let mut cluster = filled(5);
    assert_eq!(cluster.call(1, "delete c"), Some(Response::Deleted));
    cluster.run_for(seconds(1));
    let (reads, comparisons) = (cluster.read_messages(), cluster.comparisons());
    for node in 0..3 {
        let found = get_together(&mut cluster, node, &["e", "c", "a", "nothing", "a", "b"]);
        assert_eq!(found, ["e1", "", "a1", "", "a1", "b1"], "through node {node}");
    }
    assert_eq!((cluster.read_messages(), cluster.comparisons()), (reads, comparisons + 3));
}

#[test]
fn only_the_gets_of_a_batch_whose_copies_differ_are_read_again() {
    let mut cluster = filled(6);

    // Node 1 leads neither key, so the writes end before it takes its peers for silent.
    cluster.network.split(&[1], &[0, 2]);
    cluster.set(0, "b", "b2");
    assert_eq!(cluster.call(2, "delete d"), Some(Response::Deleted));
    cluster.network.heal();

    let (reads, comparisons) = (cluster.read_messages(), cluster.comparisons());
    assert_eq!(get_together(&mut cluster, 1, &["a", "c", "e"]), ["a1", "c1", "e1"]);
    assert_eq!((cluster.read_messages(), cluster.comparisons()), (reads, comparisons + 1));
    assert_eq!(get_together(&mut cluster, 1, &KEYS), ["a1", "b2", "c1", "", "e1"]);
    let repairs = cluster.count(1, "read_repairs");
    assert_eq!((repairs, cluster.comparisons()), (2, comparisons + 2), "node 1 still had the old copies");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_batch_does_not_wait_for_a_slow_replica() {
    for slow in [1, 2] {
        let mut cluster = filled(7);
        // The threshold for hedging follows the latency of earlier reads.
        (0..2000).for_each(|_| drop(get_together(&mut cluster, 0, &KEYS)));
        cluster.pause(slow);
        let started_us = cluster.now_us();
        assert_eq!(get_together(&mut cluster, 0, &KEYS), KEYS.map(|key| format!("{key}1")));
        assert!(cluster.now_us() - started_us < 20_000, "node {slow}: {} µs", cluster.now_us() - started_us);
        cluster.run_for(seconds(1));
        assert_eq!(cluster.operations(0), 0);
    }
}

#[test]
fn a_batch_may_have_more_gets_and_larger_values_than_one_message_or_buffer() {
    let options = ClusterOptions { memory_limit_bytes: 32 << 20, ..ClusterOptions::ring_of(4) };
    let mut cluster = Cluster::started(options, 8);
    let keys: Vec<String> = (0..600).map(|number| format!("key-{number}")).collect();
    let values: Vec<String> = keys.iter().enumerate().map(|(number, key)| key.repeat(number * 2 + 1)).collect();
    keys.iter().zip(&values).for_each(|(key, value)| cluster.set(0, key, value));
    cluster.run_for(seconds(1));
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    assert!(get_together(&mut cluster, 1, &keys) == values);
}
