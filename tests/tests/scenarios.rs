//! Named scenarios of simulated clusters: each a situation that operators meet, over many seeds.

use bytes::BytesMut;
use memring_engine::state::Settings;
use memring_protocol::text::{Command, Response, StoreVerb};
use memring_tests::sim::measurements::{for_seeds, seeds};
use memring_tests::sim::network::NetConditions;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

fn write_keys(cluster: &mut Cluster, count: usize) {
    for key in 0..count {
        cluster.set(key % 3, &format!("key-{key}"), &format!("{:03}", key % 1000));
    }
    cluster.run_for(seconds(2));
}

fn count_keys(cluster: &mut Cluster, node: usize, count: usize) -> usize {
    (0..count).filter(|key| cluster.get(node, &format!("key-{key}")) == Some(format!("{:03}", key % 1000))).count()
}

/// Everyone serves again: a write through each node is read through each other.
fn assert_serves(cluster: &mut Cluster, nodes: &[usize]) {
    for writer in nodes {
        cluster.set(*writer, &format!("proof-{writer}"), &writer.to_string());
        for reader in nodes {
            assert!(
                cluster.get(*reader, &format!("proof-{writer}")).is_some(),
                "{reader} misses the write of {writer}"
            );
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn simultaneous_starts_end_as_one_ring() {
    for_seeds(100, |seed| {
        let expect = (seed % 2 == 0).then_some(3);
        let mut cluster = Cluster::new(ClusterOptions { expect, ..ClusterOptions::default() }, seed);
        for node in ALL {
            cluster.start(node);
            cluster.run_for(millis(seed * 7919 % 400));
        }
        cluster.await_healthy(&ALL, seconds(60));
        assert_serves(&mut cluster, &ALL);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn names_that_enter_dns_late_end_in_one_ring() {
    for_seeds(100, |seed| {
        let expect = (seed % 2 == 0).then_some(3);
        let names_after = seconds(12 + seed % 7);
        let mut cluster = Cluster::new(ClusterOptions { expect, names_after, ..ClusterOptions::default() }, seed);
        cluster.start_all(&ALL);
        cluster.run_for(names_after);
        assert!(
            ALL.iter().all(|node| cluster.shared(*node).is_some_and(|shared| !shared.is_ready())),
            "one founded alone"
        );
        cluster.await_healthy(&ALL, seconds(30));
        assert_serves(&mut cluster, &ALL);
    });
}

/// It has no `--join`, as is common for the first node of a cluster.
#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_founder_that_starts_anew_returns_to_its_ring() {
    for_seeds(50, |seed| {
        let adjust = |settings: &mut Settings| settings.joining = settings.name.as_str() != "n1";
        let mut cluster = Cluster::started(ClusterOptions { expect: None, adjust, ..ClusterOptions::default() }, seed);
        let ring = cluster.view(1).expect("it runs").ring_id;
        cluster.restart_after(0, seconds(seed % 5));
        cluster.await_healthy(&ALL, seconds(60));
        assert_eq!(cluster.view(0).expect("it runs").ring_id, ring);
        assert_serves(&mut cluster, &ALL);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_killed_node_is_known_to_all_within_four_seconds() {
    let times = for_seeds(50, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        cluster.run_for(millis(1000 + seed * 37));
        let victim = (seed % 3) as usize;
        cluster.crash(victim);
        let began = cluster.now_us();
        let known = |cluster: &Cluster| {
            ALL.iter().filter(|node| **node != victim).all(|node| cluster.state_of(*node, victim) == "failed")
        };
        assert!(cluster.run_until(seconds(4), known), "not known to all after 4 s");
        cluster.now_us() - began
    });
    println!(
        "sim: a killed node of three is known to all after at most {} ms",
        times.iter().max().unwrap_or(&0) / 1000
    );
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_isolated_node_never_makes_the_others_drop_a_healthy_one() {
    let verdicts = for_seeds(200, |seed| {
        let mut verdicts = 0;
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let lonely = (seed % 3) as usize;
        let healthy = cluster.isolate(lonely);
        for round in 0..250 {
            if round == 120 {
                cluster.network.heal();
            }
            cluster.run_for(millis(100));
            for (viewer, member) in [(healthy[0], healthy[1]), (healthy[1], healthy[0])] {
                verdicts += u64::from(cluster.state_of(viewer, member) == "failed");
            }
            for member in &healthy {
                assert_ne!(cluster.state_of(lonely, *member), "failed", "the lonely node judges alone");
            }
        }
        cluster.await_healthy(&ALL, seconds(20));
        verdicts
    });
    let (count, verdicts) = (seeds(200), verdicts.iter().sum::<u64>());
    println!("sim: isolated node, {count} seeds: {verdicts} false verdicts among the others");
    assert_eq!(verdicts, 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn two_of_three_restart_together_and_the_items_miss() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 60);
        let survivor = (seed % 3) as usize;
        for node in ALL.into_iter().filter(|node| *node != survivor) {
            cluster.crash(node);
        }
        cluster.run_for(millis(seed * 131 % 3000));
        cluster.start_all(&cluster.others(survivor));
        cluster.await_healthy(&ALL, seconds(60));
        assert_serves(&mut cluster, &ALL);
        assert_eq!(count_keys(&mut cluster, (survivor + 1) % 3, 60), 0);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn all_restart_and_serve_again_from_nothing() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 20);
        for node in ALL {
            cluster.crash(node);
        }
        cluster.run_for(millis(500));
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(60));
        assert_eq!(count_keys(&mut cluster, 0, 20), 0);
        assert_serves(&mut cluster, &ALL);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn one_dead_and_one_restarting_wait_for_the_dead_and_then_do_without() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 60);
        let (dead, restarting, steady) = ((seed % 3) as usize, (seed as usize + 1) % 3, (seed as usize + 2) % 3);
        cluster.crash(dead);
        cluster.run_for(seconds(8));
        cluster.restart_after(restarting, millis(300));
        cluster.run_for(seconds(10));
        let synced = cluster.is_synced(restarting);
        assert!(!synced, "synced from one replica of two, while the other may still come back");
        let served = |cluster: &Cluster| cluster.is_synced(restarting);
        assert!(cluster.run_until(seconds(40), served), "still waiting for the dead");
        assert_serves(&mut cluster, &[restarting, steady]);
        assert_eq!(count_keys(&mut cluster, restarting, 60), 0, "one copy of three proves nothing");
        cluster.start(dead);
        cluster.await_healthy(&ALL, seconds(60));
        assert_eq!(count_keys(&mut cluster, dead, 60), 0);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_returns_empty_holds_everything_when_it_is_synced() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 60);
        let (first, second) = ((seed % 3) as usize, (seed as usize + 1) % 3);
        for victim in [first, second] {
            cluster.restart_after(victim, seconds(7));
            cluster.await_healthy(&ALL, seconds(60));
        }
        cluster.crash((seed as usize + 2) % 3);
        cluster.run_for(seconds(1));
        assert_eq!(count_keys(&mut cluster, first, 60), 60);
    });
}

#[test]
fn hints_over_their_limit_are_dropped_and_counted_and_no_write_fails() {
    for_seeds(10, |seed| {
        let options = ClusterOptions { hint_memory_bytes: 2_000, ..ClusterOptions::default() };
        let mut cluster = Cluster::started(options, seed);
        cluster.crash(2);
        cluster.run_for(seconds(7));
        for key in 0..60 {
            cluster.set(key % 2, &format!("key-{key}"), &format!("{key:03}"));
        }
        cluster.run_for(seconds(2));
        assert!(cluster.count(0, "hint_bytes") <= 2_000);
        assert!(cluster.count(0, "hints_dropped") > 0);
        cluster.start(2);
        cluster.await_healthy(&ALL, seconds(60));
        assert_eq!(count_keys(&mut cluster, 2, 60), 60);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn nodes_join_and_leave_one_at_a_time_and_nothing_is_lost() {
    for_seeds(10, |seed| {
        let options = ClusterOptions { nodes: 5, ..ClusterOptions::default() };
        let mut cluster = Cluster::new(options, seed);
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(60));
        write_keys(&mut cluster, 60);
        cluster.start(3);
        cluster.start(4);
        let five = [0, 1, 2, 3, 4];
        cluster.await_healthy(&five, seconds(60));
        for node in five {
            assert_eq!(count_keys(&mut cluster, node, 60), 60, "through node {node}");
        }
        cluster.drain(0);
        let left = |cluster: &Cluster| cluster.view(1).is_some_and(|view| view.members.len() == 4);
        assert!(cluster.run_until(seconds(60), left), "the ring still has five members");
        cluster.crash(0);
        cluster.run_for(seconds(1));
        for node in [1, 2, 3, 4] {
            assert_eq!(count_keys(&mut cluster, node, 60), 60, "through node {node} after the leave");
        }
        assert_serves(&mut cluster, &[1, 2, 3, 4]);
    });
}

#[test]
fn a_node_that_returns_cut_off_and_sleeps_founds_no_ring_of_its_own() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let node = (seed % 3) as usize;
        cluster.crash(node);
        cluster.isolate(node);
        cluster.start(node);
        cluster.run_for(seconds(4));
        cluster.freeze(node);
        cluster.network.heal();
        cluster.run_for(seconds(8));
        cluster.thaw(node);
        cluster.await_healthy(&ALL, seconds(60));
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_comes_back_with_another_weight_has_its_share_and_nothing_is_lost() {
    for_seeds(10, |seed| {
        let options = ClusterOptions { nodes: 4, ..ClusterOptions::default() };
        let all = [0, 1, 2, 3];
        let mut cluster = Cluster::new(options, seed);
        cluster.start_all(&all);
        cluster.await_healthy(&all, seconds(60));
        write_keys(&mut cluster, 60);
        for weight in [25, 400] {
            cluster.crash(3);
            cluster.weights[3] = weight;
            cluster.start(3);
            let weighs = |cluster: &Cluster| {
                let view = cluster.view(0);
                view.is_some_and(|view| view.members[3].weight == f64::from(weight) / 100.0) && cluster.is_healthy(&all)
            };
            assert!(cluster.run_until(seconds(60), weighs), "it does not weigh {weight}");
            for node in all {
                assert_eq!(count_keys(&mut cluster, node, 60), 60, "through node {node}");
            }
        }
        assert_serves(&mut cluster, &all);
    });
}

#[test]
fn flush_all_through_any_node_empties_all_and_what_comes_after_stays() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 30);
        assert_eq!(cluster.call((seed % 3) as usize, "flush_all"), Some(Response::Ok));
        cluster.set((seed as usize + 1) % 3, "after", "x");
        for node in ALL {
            assert_eq!(count_keys(&mut cluster, node, 30), 0);
            assert!(cluster.get(node, "after").is_some());
        }
    });
}

#[test]
fn levels_by_key_prefix_decide_what_a_lone_node_can_still_do() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let lonely = (seed % 3) as usize;
        let others = cluster.isolate(lonely);
        cluster.run_for(seconds(1));
        let unmet = |answer: Option<Response>| match answer {
            Some(Response::Unmet(text)) => text.starts_with("quorum not reached"),
            _ => false,
        };
        assert!(unmet(cluster.call(lonely, "set strict 0 0 1\r\nx")), "a quorum of one");
        assert!(unmet(cluster.call(lonely, "delete strict")), "a false NOT_FOUND");
        assert!(unmet(cluster.call(lonely, "get strict")), "a read without a quorum");
        let line = "set fast:key 0 0 1\r\nx";
        assert_eq!(cluster.call(lonely, line), Some(Response::Stored), "one replica is enough at level one");
        assert!(cluster.get(lonely, "fast:key").is_some());
        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(30));
        cluster.run_for(seconds(2));
        assert!(cluster.get(others[0], "fast:key").is_some(), "the hint has been replayed");
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_set_that_was_passed_over_and_arrives_late_does_not_come_back() {
    for_seeds(24, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        // The key's leader is unknown here, so every assignment of the roles is tried.
        let (client, leader) = ((seed % 3) as usize, ((seed + 1 + seed / 3 % 2) % 3) as usize);
        let other = 3 - client - leader;
        cluster.set(leader, "key", "0");
        cluster.network.conditions.delay_min_us = 2_500_000;
        cluster.network.conditions.delay_max_us = 2_500_000;
        let late = store(b"1");
        assert!(cluster.request(client, 1, &late));
        cluster.network.conditions = NetConditions::good();
        cluster.network.split(&[client], &[leader]);
        cluster.run_for(millis(1300));
        cluster.network.heal();
        cluster.run_for(millis(200));
        let acknowledged = cluster.take_answers().iter().any(|answer| answer.response == Response::Stored);
        cluster.set(client, "key", "2");
        if !acknowledged {
            return;
        }
        cluster.crash(other);
        cluster.run_for(millis(300));
        cluster.call(leader, "touch key 0");
        cluster.run_for(seconds(2));
        assert_eq!(cluster.get(client, "key").as_deref(), Some("2"), "an overwritten set is back");
    });
}

#[test]
fn hints_alone_bring_a_replica_what_it_missed() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let lonely = (seed % 3) as usize;
        let others = cluster.isolate(lonely);
        cluster.run_for(seconds(1));
        for key in 0..40 {
            cluster.set(others[key % 2], &format!("key-{key}"), &format!("{key:03}"));
        }
        cluster.run_for(seconds(2));
        cluster.network.heal();
        cluster.run_for(seconds(15));
        // Nobody has read anything: what it holds came by itself.
        assert_eq!(cluster.count(lonely, "curr_items"), cluster.count(others[0], "curr_items"));
        assert_eq!(cluster.count(lonely, "curr_items"), 40);
        assert!(ALL.iter().all(|node| cluster.operations(*node) == 0), "an operation was never forgotten");
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_hint_whose_value_has_gone_hides_no_copy() {
    for_seeds(10, |seed| {
        let options = ClusterOptions::ring_of(5);
        let mut cluster = Cluster::started(options, seed);
        let (behind, leaver) = ((seed % 5) as usize, (seed as usize + 1) % 5);
        let others = cluster.others(leaver);
        cluster.isolate(behind);
        cluster.run_for(seconds(1));
        for key in 0..60 {
            cluster.set((behind + 1 + key % 4) % 5, &format!("key-{key}"), &format!("{key:03}"));
        }
        // Who leaves reaches the one that is behind only when it is out, and has hints for it, and no values any more.
        cluster.network.heal();
        cluster.network.split(&[behind], &[leaver]);
        cluster.drain(leaver);
        cluster.await_healthy(&others, seconds(60));
        cluster.network.heal();
        cluster.run_for(seconds(5));
        for node in others {
            assert_eq!(count_keys(&mut cluster, node, 60), 60, "through node {node}");
        }
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn what_a_leaver_held_outlives_a_crash_after_it_left() {
    for_seeds(10, |seed| {
        let options = ClusterOptions::without_hints();
        let mut cluster = Cluster::started(options, seed);
        let (behind, leaver, steady) = ((seed % 3) as usize, (seed as usize + 1) % 3, (seed as usize + 2) % 3);
        cluster.network.split(&[behind], &[leaver, steady]);
        cluster.run_for(seconds(1));
        for key in 0..60 {
            cluster.set([leaver, steady][key % 2], &format!("key-{key}"), &format!("{key:03}"));
        }
        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(30));
        cluster.drain(leaver);
        let rest = [behind, steady];
        let has_left =
            |cluster: &Cluster| rest.iter().all(|node| cluster.view(*node).is_some_and(|view| view.members.len() == 2));
        assert!(cluster.run_until(seconds(60), has_left));
        cluster.crash(leaver);
        cluster.restart_after(steady, seconds(1));
        cluster.await_healthy(&rest, seconds(60));
        for node in rest {
            assert_eq!(count_keys(&mut cluster, node, 60), 60, "through node {node}");
        }
    });
}

#[test]
fn a_leaver_that_dies_on_its_way_out_holds_nobody_up() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 60);
        let (leaver, rest) = ((seed % 3) as usize, [(seed as usize + 1) % 3, (seed as usize + 2) % 3]);
        let epoch = |cluster: &Cluster, node| cluster.view(node).map(|view| view.epoch);
        let before = epoch(&cluster, leaver);
        let given_up = rest.map(|node| cluster.stat(node, "partitions_refounded"));
        cluster.drain(leaver);
        let leaving = |cluster: &Cluster| rest.iter().all(|node| epoch(cluster, *node) > before);
        assert!(cluster.run_until(seconds(10), leaving), "nobody has heard that it leaves");
        cluster.crash(leaver);
        cluster.await_healthy(&rest, seconds(10));
        for node in rest {
            assert_eq!(count_keys(&mut cluster, node, 60), 60, "through node {node}");
        }
        assert_eq!(
            rest.map(|node| cluster.stat(node, "partitions_refounded")),
            given_up,
            "complete copies are given up"
        );
    });
}

#[test]
fn a_touch_that_took_effect_is_not_reported_as_a_miss_by_its_retry() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    let [leader, client, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.set(leader, "key", "value");
    cluster.run_for(millis(20));

    // The first attempt expires the item, and its reply is lost.
    cluster.network.cut(leader, client);
    let reply = cluster.call(client, "touch key -1");

    assert_eq!(cluster.get(third, "key"), None, "the touch took effect");
    assert_eq!(reply, Some(Response::Touched));
}

fn store(value: &'static [u8]) -> Command<'static> {
    Command::Store { verb: StoreVerb::Set, key: b"key", flags: 0, exptime: 0, value, quiet: false }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_lone_reader_never_has_to_wait_for_another() {
    for_seeds(40, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        for round in 0..12 {
            let (reader, deaf_to) = (round % 3, (round + 1 + round / 3 % 2) % 3);
            let key = format!("key-{round}");
            assert_eq!(cluster.call(reader, &format!("set {key} 0 0 1\r\nv")), Some(Response::Stored));
            let stale = cluster.meta(reader, &format!("md {key} I"));
            assert_eq!(stale.map(|answer| answer.code).as_deref(), Some("HD"));
            // Where that node is leader, the lease is given and spread, and only the answer is lost.
            cluster.network.cut(deaf_to, reader);
            if let Some(answer) = cluster.meta(reader, &format!("mg {key} v")) {
                assert!(answer.won && answer.stale && !answer.lost, "round {round}: {answer:?}");
            }
            cluster.network.heal();
            cluster.await_healthy(&ALL, seconds(60));
        }
    });
}

#[test]
fn a_gat_takes_no_lease_from_those_who_can_see_it() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    cluster.set(0, "key", "v");
    assert!(cluster.meta(1, "md key I").is_some());
    assert!(matches!(cluster.call(2, "gat 100 key"), Some(Response::Values { values, .. }) if values.len() == 1));
    for (node, won) in [(0, true), (1, false), (2, false)] {
        let answer = cluster.meta(node, "mg key v t").expect("an answer");
        assert_eq!((answer.won, answer.lost, answer.stale), (won, !won, true), "node {node}");
    }
}

/// What a client gets.
fn sent(response: Option<Response>) -> BytesMut {
    let mut bytes = BytesMut::new();
    response.expect("an answer").encode(&mut bytes);
    bytes
}

#[test]
fn commands_that_come_together_query_each_peer_once_and_are_answered_as_if_they_came_alone() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        write_keys(&mut cluster, 40);
        let many: String = (0..40).map(|key| format!(" key-{key}")).collect();
        let mut lines: Vec<String> = (0..40).map(|key| format!("get key-{key}")).collect();
        lines.extend([format!("get{many}"), "get none".to_owned(), "mg key-1 v".to_owned()]);
        let before = cluster.read_messages();
        assert!(cluster.request_together(0, 0, &lines));
        assert!(cluster.read_messages() - before <= 2, "one message for each of two peers");
        cluster.run_for(seconds(1));
        let mut answers = cluster.take_answers();
        answers.sort_by_key(|answer| answer.operation);
        assert_eq!(answers.len(), lines.len());
        for (answer, line) in answers.into_iter().zip(&lines) {
            assert_eq!(sent(Some(answer.response)), sent(cluster.call(0, line)), "{line}");
        }
        // One of the peers dies with all questions: each goes to the other.
        cluster.crash(1 + (seed % 2) as usize);
        assert!(cluster.request_together(0, 0, &lines));
        cluster.run_for(seconds(2));
        let mut answers = cluster.take_answers();
        answers.sort_by_key(|answer| answer.operation);
        assert_eq!(answers.len(), lines.len());
        for (answer, line) in answers.into_iter().zip(&lines) {
            assert_eq!(sent(Some(answer.response)), sent(cluster.call(0, line)), "{line} with one replica less");
        }
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn the_first_read_of_an_item_says_so_though_a_replica_has_missed_it() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        for number in 0..9 {
            let (behind, reader, key) = (number % 3, number / 3, format!("once-{number}"));
            for other in (0..3).filter(|node| *node != behind) {
                cluster.network.cut(other, behind);
            }
            assert_eq!(cluster.call((behind + 1) % 3, &format!("set {key} 0 0 1\r\nx")), Some(Response::Stored));
            cluster.network.heal();
            // The replica that is behind has heard a word of the others; what it missed is kept for when it is trusted.
            cluster.run_for(millis(150));
            let Some(Response::Meta(line, None)) = cluster.call(reader, &format!("mg {key} h")) else {
                panic!("a hit")
            };
            assert_eq!(&line[..], b"HD h0\r\n", "{behind} is behind, {reader} reads");
            cluster.run_for(seconds(5));
        }
        let differed = ALL.iter().any(|node| cluster.stat(*node, "read_repairs") > Some(0));
        assert!(differed, "reads met replicas that differed");
    });
}

/// The other replicas begin a term while the leader is cut off. Their next set at level one carries its ballot to the
/// deposed leader, without a fence.
#[test]
fn an_incr_builds_on_a_set_at_level_one_that_has_a_later_ballot_than_the_leader() {
    const KEY: &str = "fast:counter";

    // The length of the cut decides whether the set arrives before the leader learns of the ballot in another way.
    for seed in 1..=8 {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
        let [leader, successor, _] = cluster.replicas_of(0, KEY)[..] else { panic!("three replicas") };
        let ballot_on_leader = |cluster: &Cluster| cluster.held(leader, KEY).expect("the counter").0.ballot;

        // A term that begins with equal copies needs no lookups, which would reveal the later ballot.
        cluster.set(leader, KEY, "0");
        cluster.run_for(seconds(1));
        assert_eq!(cluster.call(leader, &format!("incr {KEY} 1")), Some(Response::Number(1)));
        let first_ballot = ballot_on_leader(&cluster);

        cluster.isolate(leader);
        cluster.run_for(millis(100 + 100 * seed));
        let touch = |cluster: &mut Cluster| cluster.call(successor, &format!("touch {KEY} 0"));
        assert!((0..3).any(|_| touch(&mut cluster) == Some(Response::Touched)), "seed {seed}: no takeover");
        cluster.network.heal();

        let has_arrived = (0..400).any(|_| {
            cluster.set(successor, KEY, "10");
            cluster.run_for(millis(5));
            ballot_on_leader(&cluster) > first_ballot
        });
        assert!(has_arrived, "seed {seed}: the set has never reached the leader with a later ballot");

        assert_eq!(cluster.call(leader, &format!("incr {KEY} 1")), Some(Response::Number(11)), "seed {seed}");
        cluster.await_equal(&ALL, seconds(60));
        assert_eq!(cluster.get(leader, KEY).as_deref(), Some("11"), "seed {seed}");
    }
}

#[test]
fn hints_for_a_full_replica_are_retried_seldom_until_it_has_free_memory() {
    const KEYS: u64 = 200;
    const VALUE_BYTES: u64 = 10_000;

    let options = ClusterOptions { adjust: |settings| settings.store.evict = false, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options, 1);
    cluster.memory_bytes = vec![16 << 20, 16 << 20, 2 << 20];
    cluster.start_all(&ALL);
    cluster.await_healthy(&ALL, seconds(60));

    let keys = (0..).map(|number| format!("key-{number}")).filter(|key| cluster.replicas_of(0, key)[0] != 2);
    for key in Vec::from_iter(keys.take(KEYS as usize)) {
        cluster.set(0, &key, &"x".repeat(VALUE_BYTES as usize));
    }
    cluster.run_for(seconds(40));
    let hints = cluster.sum(&ALL, "hints");
    assert!(hints > KEYS / 4, "only {hints} writes were refused");

    let before = cluster.sent_bytes();
    cluster.run_for(seconds(10));
    let sends_per_hint = (cluster.sent_bytes() - before) / VALUE_BYTES / hints;
    assert!(sends_per_hint <= 10, "each value was sent {sends_per_hint} times in ten seconds");

    assert!(cluster.shared(2).expect("it runs").set_memory_limit(16 << 20));
    cluster.await_equal(&ALL, seconds(10));
}
