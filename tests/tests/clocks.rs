//! Nodes whose clocks are wrong: they go by the cluster's time, which never runs backwards.

use memring_protocol::entry::Expiry;
use memring_protocol::text::Response;
use memring_protocol::version::Stamp;
use memring_tests::sim::measurements::share_of;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const HOUR_MS: i64 = 3_600_000;

/// How far apart nodes' times may be while nothing changes: what is followed, and what delays make of it.
const TOGETHER_MS: u64 = 150;

/// Three nodes of which one's clock is off.
fn with_one_off(seed: u64, off_ms: i64) -> Cluster {
    let mut cluster = Cluster::new(ClusterOptions::default(), seed);
    cluster.skew_ms[(seed % 3) as usize] = off_ms;
    cluster.start_all(&ALL);
    cluster.await_healthy(&ALL, seconds(90));
    cluster
}

fn hour_either_way(seed: u64) -> i64 {
    if (seed / 3).is_multiple_of(2) { HOUR_MS } else { -HOUR_MS }
}

#[track_caller]
fn assert_together(cluster: &Cluster, off_ms: u64) {
    let truth = cluster.true_time().0;
    for node in ALL {
        let shows = cluster.cluster_time(node).0;
        assert!(shows.abs_diff(truth) <= off_ms, "node {node} is off by {} ms", shows as i64 - truth as i64);
    }
}

fn stat(cluster: &mut Cluster, node: usize, name: &str) -> i64 {
    let Some(Response::Stats(lines)) = cluster.call(node, "stats") else { panic!("no stats") };
    let value = lines.iter().find(|(stat, _)| stat == name).map(|(_, value)| value.as_str());
    value.and_then(|value| value.parse().ok()).expect("a count")
}

/// Whether a node's own copy of a key is there.
fn is_held(cluster: &mut Cluster, node: usize, key: &str) -> bool {
    match cluster.call(node, &format!("mg {key} v Lone")) {
        Some(Response::Meta(line, _)) => line.starts_with(b"VA "),
        answer => panic!("{key} through node {node}: {answer:?}"),
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_whose_clock_is_an_hour_off_goes_by_the_others_time() {
    for seed in 0..share_of(30, 5) {
        let mut cluster = with_one_off(seed, hour_either_way(seed));
        assert_together(&cluster, TOGETHER_MS);
        // What it stamps is of the cluster's time from the first write on.
        for node in ALL {
            cluster.set(node, &format!("key-{node}"), "v");
            let Some(Response::Values { values, .. }) = cluster.call(node, &format!("gets key-{node}")) else {
                panic!("no values")
            };
            let stamped = Stamp(values[0].1.cas).unix_ms();
            let truth = cluster.true_time().0;
            assert!(stamped.abs_diff(truth) <= 1000, "stamped {} ms off", stamped as i64 - truth as i64);
        }
        let offset = stat(&mut cluster, (seed % 3) as usize, "clock_offset_ms");
        assert!((offset + hour_either_way(seed)).abs() <= TOGETHER_MS as i64, "it reports {offset}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_hears_of_a_ring_before_it_hears_a_clock_waits_for_one() {
    for seed in 0..share_of(30, 5) {
        let mut cluster = Cluster::new(ClusterOptions { nodes: 4, ..ClusterOptions::default() }, seed);
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(90));
        let late = (seed % 3) as usize;
        cluster.crash(late);
        cluster.skew_ms[late] = hour_either_way(seed);
        cluster.run_for(seconds(1));
        // The config with a fourth node reaches it at once, while its own queries for the time are slow.
        (0..4).for_each(|other| cluster.network.slow_link(late, other, 400_000));
        cluster.start(late);
        cluster.start(3);
        cluster.run_for(seconds(6));
        cluster.network.heal();
        let four = [0, 1, 2, 3];
        cluster.await_healthy(&four, seconds(90));
        assert_together(&cluster, TOGETHER_MS);
    }
}

/// Sends a request, and returns the reply and the true times between which it was executed.
fn timed_request(cluster: &mut Cluster, node: usize, line: &str) -> (Response, u64, u64) {
    let before = cluster.true_time().0;
    let answer = cluster.call(node, line).unwrap_or_else(|| panic!("{line} through node {node}: no answer"));
    (answer, before, cluster.true_time().0)
}

#[test]
fn n_seconds_are_n_seconds_on_every_copy_whichever_command_gives_them() {
    // What makes the item, and what gives it 5 seconds.
    let commands = [
        ("", "set KEY 0 5 1\r\nv"),
        ("", "add KEY 0 5 1\r\nv"),
        ("set KEY 0 0 1\r\nv", "replace KEY 0 5 1\r\nv"),
        ("set KEY 0 0 1\r\nv", "touch KEY 5"),
        ("set KEY 0 100 1\r\nv", "gat 5 KEY"),
        ("", "ms KEY 1 T5\r\nv"),
        ("", "ms KEY 1 MA N5\r\nv"),
        ("set KEY 0 0 1\r\nv", "mg KEY v T5"),
        ("", "mg KEY v N5"),
        ("", "ma KEY v N5"),
        ("set KEY 0 0 1\r\n1", "ma KEY v T5"),
        ("set KEY 0 0 1\r\nv", "md KEY I T5"),
    ];
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        for (number, (makes, gives)) in commands.iter().enumerate() {
            for prefix in ["", "fast:", "all:"] {
                let (key, node) = (format!("{prefix}{number}"), (number + seed as usize) % 3);
                if !makes.is_empty() {
                    assert_eq!(cluster.call(node, &makes.replace("KEY", &key)), Some(Response::Stored));
                    cluster.run_for(millis(200));
                }
                let (answer, before, after) = timed_request(&mut cluster, node, &gives.replace("KEY", &key));
                cluster.run_for(millis(200));
                for copy in ALL {
                    let ends = cluster.expiry(copy, &key).and_then(Expiry::unix_millis);
                    let ends = ends.unwrap_or_else(|| panic!("{gives}: {answer:?}, and no end on node {copy}"));
                    let (first, last) = (before + 5000 - TOGETHER_MS, after + 5000 + TOGETHER_MS);
                    assert!((first..=last).contains(&ends), "{gives} ends after {} ms on {copy}", ends - before);
                    assert_eq!(Some(ends), cluster.expiry(0, &key).and_then(Expiry::unix_millis), "{gives} on {copy}");
                }
            }
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn dates_follow_wall_clocks_that_are_corrected_one_after_the_other_and_nothing_else_does() {
    for seed in 0..share_of(15, 5) {
        let mut cluster = Cluster::new(ClusterOptions::default(), seed);
        let off = hour_either_way(seed);
        cluster.skew_ms = vec![off; 3];
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(90));
        assert_eq!(cluster.call(0, "set counted 0 60 1\r\nv"), Some(Response::Stored));
        let (counted_until, mut shown) = (cluster.true_time().0 + 60_000, [0; 3]);
        for corrected in ALL {
            cluster.skew_ms[(corrected + seed as usize) % 3] = 0;
            for _ in 0..50 {
                cluster.run_for(millis(100));
                let times = ALL.map(|node| cluster.cluster_time(node).0);
                assert!(ALL.iter().all(|node| times[*node] >= shown[*node]), "cluster time ran back");
                shown = times;
            }
        }
        let until = cluster.true_time().0 / 1000 + 20;
        for node in ALL {
            assert_eq!(cluster.call(node, &format!("set dated-{node} 0 {until} 1\r\nv")), Some(Response::Stored));
            let offset = stat(&mut cluster, node, "clock_offset_ms");
            assert!(offset.abs() <= 2 * TOGETHER_MS as i64, "node {node} reports {offset}");
        }
        while cluster.true_time().0 < counted_until + 1000 {
            for node in ALL {
                for (key, until) in [("dated-0", until * 1000), ("dated-2", until * 1000), ("counted", counted_until)] {
                    let (held, early) = (is_held(&mut cluster, node, key), until as i64 - cluster.true_time().0 as i64);
                    assert!(held || early <= 500, "{key} is gone on node {node} {early} ms too early");
                    assert!(!held || early >= -500, "{key} is there on node {node} {} ms too long", -early);
                }
            }
            cluster.run_for(millis(300));
        }
    }
}

#[test]
fn one_wrong_wall_clock_changes_no_date() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let wrong = (seed % 3) as usize;
        cluster.skew_ms[wrong] = hour_either_way(seed);
        cluster.run_for(seconds(15));
        let until = cluster.true_time().0 / 1000 + 10;
        assert_eq!(cluster.call(wrong, &format!("set key 0 {until} 1\r\nv")), Some(Response::Stored));
        let ends = cluster.expiry(wrong, "key").and_then(Expiry::unix_millis).expect("it is held");
        assert!(ends.abs_diff(until * 1000) <= 2 * TOGETHER_MS, "off by {} ms", ends as i64 - until as i64 * 1000);
        let offset = stat(&mut cluster, wrong, "clock_offset_ms");
        assert!((offset + hour_either_way(seed)).abs() <= 2 * TOGETHER_MS as i64, "it reports {offset}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_expiry_comes_on_every_copy_at_its_moment_whatever_the_clocks_show() {
    for seed in 0..share_of(30, 5) {
        let mut cluster = with_one_off(seed, hour_either_way(seed));
        let victim = (seed as usize / 2) % 3;
        let deadlines: Vec<(String, u64)> = (0..12_u64)
            .map(|number| {
                let (key, ttl) = (format!("key-{number}"), 20 + 2 * number);
                let node = number as usize % 3;
                // Half of them get their expiry later, through another node.
                let exptime = if number.is_multiple_of(2) { ttl } else { 0 };
                assert_eq!(cluster.call(node, &format!("set {key} 0 {exptime} 1\r\nv")), Some(Response::Stored));
                if exptime == 0 {
                    assert_eq!(cluster.call((node + 1) % 3, &format!("touch {key} {ttl}")), Some(Response::Touched));
                }
                (key, cluster.true_time().0 + ttl * 1000)
            })
            .collect();
        // A node comes back with another clock, and copies what it lacks.
        cluster.crash(victim);
        cluster.run_for(seconds(1));
        cluster.skew_ms[victim] = -hour_either_way(seed);
        cluster.start(victim);
        cluster.await_healthy(&ALL, seconds(90));
        assert!(cluster.true_time().0 < deadlines[0].1 - 1000, "whole again before the first of them ends");
        while cluster.true_time().0 < deadlines[11].1 + 2000 {
            for (key, deadline) in &deadlines {
                for node in ALL {
                    let held = is_held(&mut cluster, node, key);
                    let early = *deadline as i64 - cluster.true_time().0 as i64;
                    // What was said of time, and how long the command was on its way.
                    assert!(held || early <= 300, "{key} is gone on node {node} {early} ms too early");
                    assert!(!held || early >= -300, "{key} is there on node {node} {} ms too long", -early);
                }
            }
            cluster.run_for(millis(100));
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_delayed_flush_comes_at_its_moment_though_a_node_starts_with_a_clock_an_hour_ahead() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        cluster.set(0, "key", "v");
        assert_eq!(cluster.call(0, "flush_all 60"), Some(Response::Ok));
        let due = cluster.true_time().0 + 60_000;
        let victim = (seed % 3) as usize;
        cluster.crash(victim);
        cluster.run_for(seconds(1));
        cluster.skew_ms[victim] = HOUR_MS;
        cluster.start(victim);
        cluster.await_healthy(&ALL, seconds(90));
        while cluster.true_time().0 < due + 2000 {
            for node in ALL {
                let early = due as i64 - cluster.true_time().0 as i64;
                let held = is_held(&mut cluster, node, "key");
                assert!(
                    (held || early <= 1000) && (!held || early >= -1000),
                    "{held} on node {node}, {early} ms to go"
                );
            }
            cluster.run_for(millis(500));
        }
    }
}

#[test]
fn two_nodes_with_clocks_an_hour_apart_found_no_ring_until_one_is_set() {
    for seed in 0..share_of(10, 5) {
        let options = ClusterOptions { replicas: 2, ..ClusterOptions::ring_of(2) };
        let mut cluster = Cluster::new(options, seed);
        let off = (seed % 2) as usize;
        cluster.skew_ms[off] = hour_either_way(seed);
        cluster.start(0);
        cluster.start(1);
        cluster.run_for(seconds(30));
        for node in [0, 1] {
            assert_eq!(cluster.view(node).map(|view| view.epoch), Some(0), "node {node} is in a ring");
            let answer = cluster.call(node, "set key 0 0 1\r\nv");
            assert!(
                matches!(answer, Some(Response::ServerError(_) | Response::Unmet(_))),
                "{answer:?} through node {node}"
            );
        }
        cluster.crash(off);
        cluster.run_for(seconds(1));
        cluster.skew_ms[off] = 500;
        cluster.start(off);
        cluster.await_healthy(&[0, 1], seconds(60));
        cluster.set(off, "key", "v");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_nodes_time_never_runs_backwards_and_stays_with_the_others_while_clocks_drift() {
    for seed in 0..share_of(10, 5) {
        let mut cluster = Cluster::new(ClusterOptions::default(), seed);
        for node in ALL {
            cluster.skew_ms[node] = [0, 900, -900][(seed as usize + node) % 3];
            // Ten times what a bad oscillator does.
            cluster.drift_ppm[node] = [0, 1000, -1000][(seed as usize / 3 + node) % 3];
        }
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(90));
        let mut shown = [0; 3];
        // A small correction would not show across a longer step.
        for step in 0..600_000 {
            cluster.run_for(millis(1));
            let times = ALL.map(|node| cluster.cluster_time(node).0);
            for node in ALL {
                assert!(times[node] >= shown[node], "node {node} showed {} and then {}", shown[node], times[node]);
                let apart = times[node].abs_diff(times[(node + 1) % 3]);
                assert!(step < 10_000 || apart <= 2 * TOGETHER_MS, "{apart} ms apart after {step} steps");
            }
            shown = times;
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn nodes_that_restart_one_after_the_other_with_wrong_clocks_keep_the_clusters_time() {
    for seed in 0..share_of(15, 5) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        cluster.set(0, "count", "0");
        for round in 1..=6 {
            let victim = (seed as usize + round) % 3;
            cluster.crash(victim);
            cluster.run_for(seconds(8));
            cluster.skew_ms[victim] = if (seed as usize + round).is_multiple_of(2) { HOUR_MS } else { -HOUR_MS };
            cluster.start(victim);
            cluster.await_healthy(&ALL, seconds(90));
            assert_together(&cluster, TOGETHER_MS);
            let answer = cluster.call(victim, "incr count 1");
            assert_eq!(answer, Some(Response::Number(round as u64)), "through the one that came back");
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn hangs_beside_a_dead_node_do_not_move_the_clusters_time() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    cluster.crash(2);

    // Samples are valid for a minute, so the last hang leaves only those that it has delayed.
    for hang in [5, 5, 62] {
        cluster.run_for(seconds(5));
        cluster.pause(1);
        cluster.run_for(seconds(hang));
        cluster.resume(1);
    }
    cluster.run_for(seconds(5));

    cluster.start(2);
    cluster.await_healthy(&ALL, seconds(90));
    assert_together(&cluster, 10);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_error_that_all_nodes_share_is_worked_off() {
    for error_ms in [250, -250] {
        let mut cluster = Cluster::new(ClusterOptions::default(), 1);
        cluster.skew_ms = vec![error_ms; 3];
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(90));

        cluster.skew_ms = vec![0; 3];
        cluster.run_for(seconds(250));
        assert_together(&cluster, 25);
    }
}
