//! What is flushed stays flushed: on nodes that were dead, cut off, paused or not there yet when it happened.

use memring_protocol::text::Response;
use memring_tests::sim::measurements::share_of;
use memring_tests::sim::steps::{ALL, is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: usize = 40;

fn others(node: usize) -> [usize; 2] {
    [(node + 1) % 3, (node + 2) % 3]
}

fn write_keys(cluster: &mut Cluster, nodes: &[usize], prefix: &str) {
    for key in 0..KEYS {
        cluster.set(nodes[key % nodes.len()], &format!("{prefix}-{key}"), "v");
    }
}

/// How many of the keys a node answers with a value; what it cannot answer is none.
fn found(cluster: &mut Cluster, node: usize, prefix: &str) -> usize {
    (0..KEYS).filter(|key| cluster.finds(node, &format!("{prefix}-{key}"))).count()
}

/// Checks that flushed items are absent through every node, however often they are read, and that later ones are
/// present.
fn assert_flushed(cluster: &mut Cluster, nodes: &[usize], after: &str) {
    for round in 0..3 {
        for node in nodes {
            assert_eq!(found(cluster, *node, "old"), 0, "round {round}: flushed items are back through node {node}");
        }
        cluster.run_for(millis(400));
    }
    if !after.is_empty() {
        for node in nodes {
            assert_eq!(found(cluster, *node, after), KEYS, "what was written after the flush, through node {node}");
        }
    }
}

/// When the node has heard of a flush up to the same stamp as another.
fn agree(cluster: &Cluster, one: usize, other: usize) -> bool {
    match (cluster.shared(one), cluster.shared(other)) {
        (Some(one), Some(other)) => one.store.flush() == other.store.flush(),
        _ => false,
    }
}

#[test]
fn a_flush_during_a_lookup_does_not_let_an_append_continue_from_an_overwritten_value() {
    for seed in 0..4 {
        let options = ClusterOptions { hint_memory_bytes: 0, value_segments: Some(64), ..ClusterOptions::default() };
        let mut cluster = Cluster::started(options, seed);
        let keys: Vec<String> = (0..KEYS).map(|key| format!("old-{key}")).collect();
        write_keys(&mut cluster, &ALL, "old");
        cluster.run_for(seconds(1));

        // Node 2 keeps the old values, and node 0 has the new ones on its disk.
        cluster.isolate(2);
        cluster.run_for(seconds(3));
        keys.iter().for_each(|key| cluster.set(0, key, "new"));
        cluster.run_for(millis(100));
        cluster.move_to_disk(0);
        cluster.crash(1);

        // The flush must not wait for the stamp leases of node 1.
        cluster.run_for(millis(500));
        cluster.network.heal();
        cluster.run_for(millis(600));

        // Node 0 takes over keys of node 1. Their lookups get the old values, and then the appends wait for the disk.
        for (number, key) in keys.iter().enumerate() {
            cluster.request_line(0, number as u64, &format!("append {key} 0 0 1\r\n+"));
        }
        cluster.run_for(millis(8));
        cluster.request_line(0, KEYS as u64, "flush_prefix old");
        cluster.run_for(millis(3));

        // Reads remove the flushed entries, and their versions with them.
        for (number, key) in keys.iter().enumerate() {
            cluster.request_line(0, (KEYS + 1 + number) as u64, &format!("get {key}"));
        }
        cluster.run_for(seconds(2));

        let answers = cluster.take_answers_to(0..KEYS as u64);
        assert!(answers.len() == KEYS && !answers.iter().any(|answer| is_error(&answer.response)), "{answers:?}");
        for key in &keys {
            assert_ne!(cluster.get(0, key).as_deref(), Some("v+"), "{key}, seed {seed}");
        }
    }
}

#[test]
fn a_late_attempt_on_a_deposed_leader_does_not_bring_a_flushed_set_back() {
    for (seed, flush) in (0..8).zip(["flush_all", "flush_prefix old"].into_iter().cycle()) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");

        // The first attempts wait in the paused node, and the retries go to a new leader.
        cluster.pause(0);
        for key in 0..KEYS {
            cluster.request_line(1, key as u64, &format!("set old-{key} 0 0 1\r\nw"));
        }
        cluster.run_for(millis(600));
        let answers = cluster.take_answers();
        assert_eq!(answers.iter().filter(|answer| answer.response == Response::Stored).count(), KEYS, "seed {seed}");

        cluster.request_line(2, 0, flush);
        cluster.run_for(millis(10));
        cluster.resume(0);
        cluster.run_for(seconds(2));
        assert_eq!(cluster.take_answers()[0].response, Response::Ok, "seed {seed}");
        assert_flushed(&mut cluster, &ALL, "");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_flush_reaches_a_dead_node_when_it_returns() {
    for seed in 0..share_of(20, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");
        let victim = (seed % 3) as usize;
        let alive = others(victim);
        cluster.crash(victim);
        cluster.run_for(millis(seed * 613 % 9000));
        assert_eq!(cluster.call(alive[0], "flush_all"), Some(Response::Ok));
        write_keys(&mut cluster, &alive, "new");
        cluster.start(victim);
        // While it recovers, too.
        assert_flushed(&mut cluster, &alive, "");
        cluster.await_healthy(&ALL, seconds(90));
        assert!(agree(&cluster, victim, alive[0]));
        assert_flushed(&mut cluster, &ALL, "new");
        // The nodes that got the flush from the client go down. The others learn of it only from each other.
        cluster.crash(alive[0]);
        cluster.run_for(seconds(1));
        assert_flushed(&mut cluster, &[victim, alive[1]], "new");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_flush_reaches_a_node_that_was_cut_off_before_it_answers_anything() {
    for seed in 0..share_of(30, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");
        let lonely = (seed % 3) as usize;
        let alive = others(lonely);
        cluster.network.split(&[lonely], &alive);
        cluster.run_for(millis(600 + seed * 977 % 9000));
        assert_eq!(cluster.call(alive[1], "flush_all"), Some(Response::Ok));
        write_keys(&mut cluster, &alive, "new");
        cluster.run_for(millis(seed * 331 % 2000));
        cluster.network.heal();
        // At once, before any peer has had time to notify it.
        for step in 0..60 {
            let key = format!("old-{}", step % KEYS);
            match cluster.call(step % 3, &format!("get {key}")) {
                Some(Response::Values { values, .. }) => assert!(values.is_empty(), "{key} through node {}", step % 3),
                Some(Response::ServerError(_) | Response::Unmet(_)) => {}
                answer => panic!("{answer:?}"),
            }
        }
        cluster.await_healthy(&ALL, seconds(90));
        assert!(agree(&cluster, lonely, alive[0]));
        assert_flushed(&mut cluster, &ALL, "new");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_counter_that_was_flushed_is_not_counted_on_by_a_node_that_was_cut_off() {
    for seed in 0..share_of(30, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let lonely = (seed % 3) as usize;
        // Led by the node that will not hear of the flush, for it writes first.
        for key in 0..KEYS {
            cluster.set(lonely, &format!("count-{key}"), "5");
        }
        cluster.network.split(&[lonely], &others(lonely));
        cluster.run_for(seconds(1));
        assert_eq!(cluster.call(others(lonely)[0], "flush_all"), Some(Response::Ok));
        cluster.network.heal();
        for key in 0..KEYS {
            match cluster.call(key % 3, &format!("incr count-{key} 1")) {
                Some(Response::NotFound | Response::ServerError(_) | Response::Unmet(_)) => {}
                answer => panic!("count-{key} through node {}: {answer:?}", key % 3),
            }
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_counter_that_was_flushed_is_not_counted_on_by_a_node_whose_link_was_reset() {
    for seed in 0..share_of(20, 5) {
        // In a larger ring that is idle, a node pings too rarely to notice at once that it is cut off from every peer.
        let is_isolated = seed % 2 == 1;
        let mut cluster = Cluster::started(ClusterOptions::ring_of(if is_isolated { 6 } else { 3 }), seed);
        let lonely = (seed % 3) as usize;
        let sender = others(lonely)[0];
        (0..KEYS).for_each(|key| cluster.set(lonely, &format!("count-{key}"), "5"));
        cluster.run_for(seconds(u64::from(is_isolated) * 10));
        // What the sender sends it is refused, not only lost. Unless it is isolated, it still hears the third node.
        cluster.network.split(&[lonely], &if is_isolated { cluster.others(lonely) } else { vec![sender] });
        assert!(cluster.request_line(sender, 0, if seed % 4 < 2 { "flush_all" } else { "flush_prefix count-" }));
        let answers = loop {
            cluster.run_for(millis(2));
            cluster.reset_links(sender, lonely);
            match cluster.take_answers() {
                answers if answers.is_empty() => {}
                answers => break answers,
            }
        };
        assert_eq!(answers[0].response, Response::Ok);
        if is_isolated {
            cluster.network.heal();
        }
        (0..KEYS).for_each(|key| assert!(cluster.request_line(lonely, key as u64, &format!("incr count-{key} 1"))));
        cluster.run_for(seconds(3));
        for answer in cluster.take_answers() {
            assert!(matches!(answer.response, Response::NotFound | Response::Unmet(_)), "seed {seed}: {answer:?}");
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_counter_that_was_flushed_is_not_counted_on_by_a_leader_that_was_paused() {
    for flush in ["flush_all", "flush_prefix count-"] {
        let mut cluster = Cluster::started(ClusterOptions::default(), 1);
        (0..KEYS).for_each(|key| cluster.set(0, &format!("count-{key}"), "5"));
        cluster.run_for(seconds(1));

        // A running node would notice the cut, and refuse writes for that reason.
        cluster.pause(0);
        cluster.isolate(0);
        assert_eq!(cluster.call(1, flush), Some(Response::Ok));
        cluster.network.heal();
        cluster.resume(0);

        (0..KEYS).for_each(|key| assert!(cluster.request_line(0, key as u64, &format!("incr count-{key} 1"))));
        cluster.run_for(seconds(3));

        let answers = cluster.take_answers();
        assert_eq!(answers.len(), KEYS);
        assert!(answers.iter().all(|answer| answer.response == Response::NotFound), "{flush}: {answers:?}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_flush_spreads_from_node_to_node_without_any_client() {
    for seed in 0..share_of(15, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");
        let (sender, missed) = ((seed % 3) as usize, (seed as usize + 1) % 3);
        let between = 3 - sender - missed;
        // Only the node that receives the flush cannot reach it.
        cluster.network.split(&[sender], &[missed]);
        assert_eq!(cluster.call(sender, "flush_all"), Some(Response::Ok));
        assert!(
            cluster.run_until(seconds(1), |cluster| agree(cluster, missed, between)),
            "not propagated within a second"
        );
        assert_flushed(&mut cluster, &[missed, between], "");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_flush_reaches_a_node_that_joins_later() {
    for seed in 0..share_of(10, 5) {
        let options = ClusterOptions { nodes: 4, ..ClusterOptions::default() };
        let mut cluster = Cluster::new(options, seed);
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(90));
        write_keys(&mut cluster, &ALL, "old");
        if seed.is_multiple_of(2) {
            cluster.start(3);
            cluster.run_for(millis(seed * 211 % 1500));
        }
        assert_eq!(cluster.call(0, "flush_all"), Some(Response::Ok));
        write_keys(&mut cluster, &ALL, "new");
        if seed % 2 == 1 {
            cluster.start(3);
        }
        cluster.await_healthy(&[0, 1, 2, 3], seconds(90));
        assert!(agree(&cluster, 3, 0));
        assert_flushed(&mut cluster, &[0, 1, 2, 3], "new");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn hints_from_before_a_flush_bring_nothing_back() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let lonely = (seed % 3) as usize;
        cluster.network.split(&[lonely], &others(lonely));
        cluster.run_for(seconds(1));
        write_keys(&mut cluster, &others(lonely), "old");
        assert_eq!(cluster.call(lonely, "set fast:old 0 0 1\r\nv"), Some(Response::Stored), "at level one");
        cluster.run_for(seconds(8));
        assert_eq!(cluster.call(others(lonely)[0], "flush_all"), Some(Response::Ok));
        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(90));
        cluster.run_for(seconds(10));
        assert_flushed(&mut cluster, &ALL, "");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_delayed_flush_happens_on_nodes_that_were_away_when_it_was_requested_or_when_it_was_due() {
    for seed in 0..share_of(24, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let away = (seed % 3) as usize;
        let (cut, down_when_requested) = (seed.is_multiple_of(2), (seed / 2).is_multiple_of(2));
        let leave = |cluster: &mut Cluster| {
            if cut {
                cluster.network.split(&[away], &others(away))
            } else {
                cluster.crash(away)
            }
            cluster.run_for(seconds(1));
        };
        let come_back = |cluster: &mut Cluster| if cut { cluster.network.heal() } else { cluster.start(away) };
        write_keys(&mut cluster, &ALL, "old");
        if down_when_requested {
            leave(&mut cluster);
        }
        assert_eq!(cluster.call(others(away)[0], "flush_all 20"), Some(Response::Ok));
        if down_when_requested {
            come_back(&mut cluster);
            cluster.await_healthy(&ALL, seconds(90));
            assert_eq!(found(&mut cluster, others(away)[1], "old"), KEYS, "flushed before its time");
        } else {
            leave(&mut cluster);
        }
        cluster.run_for(seconds(22));
        write_keys(&mut cluster, &others(away), "new");
        if !down_when_requested {
            come_back(&mut cluster);
        }
        assert_flushed(&mut cluster, &others(away), "");
        cluster.await_healthy(&ALL, seconds(90));
        assert_flushed(&mut cluster, &ALL, "new");
    }
}

#[test]
fn a_delayed_flush_that_is_due_is_not_replaced_on_an_idle_cluster() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    for late_ms in [1, 20, 300] {
        write_keys(&mut cluster, &ALL, "old");
        assert_eq!(cluster.call(0, "flush_all 1"), Some(Response::Ok));

        cluster.run_for(millis(1000 + late_ms));
        assert_eq!(cluster.call(1, "flush_all 600"), Some(Response::Ok));

        assert_flushed(&mut cluster, &ALL, "");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_delayed_flush_that_was_replaced_while_a_node_was_away_never_happens() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let away = (seed % 3) as usize;
        assert_eq!(cluster.call(0, "flush_all 30"), Some(Response::Ok));
        cluster.run_for(seconds(1));
        cluster.network.split(&[away], &others(away));
        cluster.run_for(seconds(1));
        let replacement = if seed.is_multiple_of(2) { "flush_all" } else { "flush_all 5" };
        assert_eq!(cluster.call(others(away)[1], replacement), Some(Response::Ok));
        cluster.run_for(seconds(6));
        write_keys(&mut cluster, &others(away), "new");
        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(90));
        cluster.run_for(seconds(40));
        for node in ALL {
            assert_eq!(found(&mut cluster, node, "new"), KEYS, "the flush that was replaced has happened");
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_flush_that_misses_a_majority_of_some_replicas_says_so_and_reaches_them_later() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::ring_of(5), seed);
        write_keys(&mut cluster, &[0, 1, 2, 3, 4], "old");
        cluster.network.split(&[0, 1], &[2, 3, 4]);
        cluster.run_for(millis(600 + seed * 1999 % 8000));
        let refused = |answer: Option<Response>, start: &str| match answer {
            Some(Response::ServerError(text) | Response::Unmet(text)) => assert!(text.starts_with(start), "{text}"),
            answer => panic!("{answer:?}"),
        };
        refused(cluster.call(0, "flush_all"), "quorum not reached (2 of 3)");
        let flushed_nothing = found(&mut cluster, 3, "old");
        assert!(flushed_nothing > 0, "a minority has flushed");
        refused(cluster.call(3, "flush_all"), "flushed on 3 of 5 nodes");
        cluster.network.heal();
        cluster.await_healthy(&[0, 1, 2, 3, 4], seconds(90));
        cluster.run_for(seconds(1));
        assert_flushed(&mut cluster, &[0, 1, 2, 3, 4], "");
        assert_eq!(cluster.call(1, "flush_all"), Some(Response::Ok));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_paced_flush_takes_its_time_and_survives_restarts_of_every_node() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");
        assert_eq!(cluster.call((seed % 3) as usize, "flush_over 120"), Some(Response::Ok));
        write_keys(&mut cluster, &ALL, "new");
        let refusal = Response::ServerError("a paced flush goes on already".to_owned());
        assert_eq!(cluster.call((seed as usize + 1) % 3, "flush_over 10"), Some(refusal));
        let (mut left, began) = (KEYS, cluster.now_us());
        for victim in ALL {
            cluster.restart_after(victim, seconds(8));
            cluster.await_healthy(&ALL, seconds(90));
            cluster.run_for(seconds(5));
            for node in ALL {
                let now = found(&mut cluster, node, "old");
                assert!(now <= left, "flushed items are back: {left}, then {now} through node {node}");
                left = now;
                let done = cluster.count(node, "flush_over_partitions");
                let due = 16_384 * (cluster.now_us() - began) / 120_000_000;
                assert!(
                    done.abs_diff(due) < 200,
                    "{done} partitions of {due} after {} s",
                    (cluster.now_us() - began) / 1_000_000
                );
                assert_eq!(cluster.count(node, "flush_over_left"), 16_384 - done);
            }
            assert!(left > 0 && left < KEYS, "{left} are left");
        }
        cluster.run_for(seconds(120));
        assert_flushed(&mut cluster, &ALL, "new");
        assert_eq!((cluster.count(0, "flush_over_partitions"), cluster.count(0, "flush_over_left")), (16_384, 0));
        assert_eq!(cluster.call(1, "flush_over 10"), Some(Response::Ok), "the next one may begin");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn flush_all_replaces_a_paced_flush() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");
        assert_eq!(cluster.call(0, "flush_over 600"), Some(Response::Ok));
        cluster.run_for(seconds(60));
        let away = (seed % 3) as usize;
        cluster.network.split(&[away], &others(away));
        cluster.run_for(seconds(1));
        assert_eq!(cluster.call(others(away)[0], "flush_all"), Some(Response::Ok));
        assert_eq!(cluster.count(others(away)[0], "flush_over_left"), 0);
        write_keys(&mut cluster, &others(away), "new");
        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(90));
        assert_flushed(&mut cluster, &ALL, "new");
        cluster.run_for(seconds(600));
        assert_flushed(&mut cluster, &ALL, "new");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_paced_flush_needs_a_majority_and_goes_on_where_it_was_not_heard_of() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, &ALL, "old");
        let lonely = (seed % 3) as usize;
        cluster.network.split(&[lonely], &others(lonely));
        cluster.run_for(millis(600 + seed * 977 % 9000));
        let refusal = Response::Unmet("quorum not reached (1 of 2)".to_owned());
        assert_eq!(cluster.call(lonely, "flush_over 10"), Some(refusal));
        assert_eq!(cluster.call(others(lonely)[0], "flush_over 20"), Some(Response::Ok));
        cluster.run_for(seconds(8));
        let before = found(&mut cluster, others(lonely)[0], "old");
        assert!(before > 0 && before < KEYS, "{before} are left");
        cluster.network.heal();
        assert!(found(&mut cluster, lonely, "old") <= before, "the node that was cut off knows more than the others");
        cluster.await_healthy(&ALL, seconds(90));
        cluster.run_for(seconds(20));
        assert_flushed(&mut cluster, &ALL, "");
    }
}
