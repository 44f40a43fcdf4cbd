//! A flush is a barrier: no item that is in use survives it, whichever nodes it reaches late or not at all.

use std::time::Duration;

use memring_messages::Features;
use memring_protocol::flush::FlushState;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: usize = 24;

const FLUSHES: [&str; 2] = ["flush_all", "flush_prefix count-"];

/// The operation number of the flush. The other requests have that of their key.
const FLUSH: u64 = KEYS as u64;

/// Clients that each keep changing one counter, with commands that create no item.
struct Counters {
    /// The nodes that take the commands.
    nodes: Vec<usize>,
    /// Whether some of them touch their counters instead.
    has_touches: bool,
    is_waiting: [bool; KEYS],
    sent: usize,
    errors: usize,
    flush: Option<Response>,
}

impl Counters {
    fn store(cluster: &mut Cluster, nodes: &[usize]) -> Self {
        (0..KEYS).for_each(|key| cluster.set(nodes[key % nodes.len()], &format!("count-{key}"), "1000"));
        Self { nodes: nodes.to_vec(), has_touches: true, is_waiting: [false; KEYS], sent: 0, errors: 0, flush: None }
    }

    fn step(&mut self, cluster: &mut Cluster) {
        for key in (0..KEYS).filter(|key| !self.is_waiting[*key]).collect::<Vec<_>>() {
            let line = match key % 4 {
                0 if self.has_touches => format!("gat 0 count-{key}"),
                1 if self.has_touches => format!("touch count-{key} 0"),
                _ => format!("incr count-{key} 1"),
            };
            self.sent += 1;
            self.is_waiting[key] = cluster.request_line(self.nodes[self.sent % self.nodes.len()], key as u64, &line);
        }
        cluster.run_for(millis(1));

        for answer in cluster.take_answers() {
            if answer.operation == FLUSH {
                self.flush = Some(answer.response);
            } else {
                self.is_waiting[answer.operation as usize] = false;
                self.errors += usize::from(is_error(&answer.response));
            }
        }
    }

    fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        (0..time.as_millis()).for_each(|_| self.step(cluster));
    }

    fn run_until_flushed(&mut self, cluster: &mut Cluster) -> Response {
        for _ in 0..10_000 {
            if let Some(response) = self.flush.take() {
                return response;
            }
            self.step(cluster);
        }
        panic!("the flush has no answer")
    }

    fn flush(&mut self, cluster: &mut Cluster, node: usize, line: &str) -> Response {
        self.run(cluster, millis(20));
        assert!(cluster.request_line(node, FLUSH, line));
        self.run_until_flushed(cluster)
    }
}

/// Heals the network, and returns how many counters any node then finds.
fn survivors(cluster: &mut Cluster) -> usize {
    cluster.network.heal();
    cluster.run_for(seconds(4));
    cluster.take_answers();

    let nodes: Vec<usize> = (0..cluster.size()).filter(|node| cluster.is_up(*node)).collect();
    (0..KEYS).filter(|key| nodes.iter().any(|node| cluster.finds(*node, &format!("count-{key}")))).count()
}

/// Stops right after the event that makes `is_done` true.
fn step_until(cluster: &mut Cluster, is_done: impl Fn(&Cluster) -> bool) {
    let deadline_us = cluster.now_us() + 5_000_000;
    while !is_done(cluster) {
        assert!(cluster.step(deadline_us));
    }
}

fn has_flush(cluster: &Cluster, node: usize) -> bool {
    cluster.shared(node).is_some_and(|shared| shared.store.flush() != FlushState::default())
}

#[test]
fn counters_in_use_do_not_survive_a_flush_and_no_command_fails() {
    for (seed, (nodes, replicas)) in (0..).zip([(3, 3), (3, 3), (4, 3), (3, 1)]) {
        let mut cluster = Cluster::started(ClusterOptions { replicas, ..ClusterOptions::ring_of(nodes) }, seed);
        let mut counters = Counters::store(&mut cluster, &ALL);

        assert_eq!(counters.flush(&mut cluster, 0, FLUSHES[seed as usize % 2]), Response::Ok);
        counters.run(&mut cluster, millis(20));
        assert_eq!((counters.errors, survivors(&mut cluster)), (0, 0), "seed {seed}");
    }
}

#[test]
fn counters_in_use_do_not_survive_a_delayed_flush_on_a_node_whose_time_is_behind() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    cluster.pause(2);
    cluster.run_for(millis(60));
    cluster.hide_pause(2, millis(60));
    cluster.resume(2);
    let mut counters = Counters { has_touches: false, ..Counters::store(&mut cluster, &ALL) };

    // The stamps of the node that is behind pass the time of the flush before its clock does.
    assert_eq!(counters.flush(&mut cluster, 0, "flush_all 1"), Response::Ok);
    cluster.run_for(millis(850));
    for _ in 0..100 {
        cluster.set(0, "other", "v");
        counters.run(&mut cluster, millis(2));
    }
    assert_eq!(survivors(&mut cluster), 0);
}

#[test]
fn counters_in_use_do_not_survive_on_a_leader_that_the_flush_cannot_reach() {
    for (seed, flush) in (0..).zip(FLUSHES) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let mut counters = Counters::store(&mut cluster, &[2]);

        // Node 2 goes on with the leases of node 1, which gets the commit late.
        cluster.network.split(&[0], &[2]);
        cluster.network.slow_link(0, 1, 150_000);
        assert_eq!(counters.flush(&mut cluster, 0, flush), Response::Ok);
        assert_eq!(survivors(&mut cluster), 0, "{flush}");
    }
}

#[test]
fn counters_in_use_do_not_survive_on_a_leader_that_answers_the_probe_and_misses_the_commit() {
    for is_cut_briefly in [false, true] {
        let mut cluster = Cluster::started(ClusterOptions::default(), 1);
        let mut counters = Counters::store(&mut cluster, &[2]);

        // The probe ends when node 1 answers.
        cluster.network.slow_link(1, 0, 50_000);
        assert!(cluster.request_line(0, FLUSH, "flush_all"));
        counters.run(&mut cluster, millis(20));
        cluster.network.heal();
        cluster.network.split(&[0], &[2]);

        step_until(&mut cluster, |cluster| has_flush(cluster, 0));
        if is_cut_briefly {
            cluster.network.heal();
        }

        assert_eq!(counters.run_until_flushed(&mut cluster), Response::Ok);
        counters.run(&mut cluster, seconds(2));
        assert_eq!(survivors(&mut cluster), 0);
    }
}

#[test]
fn a_leader_whose_clock_stood_still_during_a_flush_answers_with_no_flushed_counter() {
    for (seed, flush) in (0..4).zip(FLUSHES.into_iter().cycle()) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        Counters::store(&mut cluster, &[0]).run(&mut cluster, millis(300));
        cluster.run_for(millis(50));
        cluster.take_answers();

        // After a long silence, the flush sends the leader nothing, and waits for no lease.
        let paused_at = cluster.now_us();
        cluster.pause(0);
        cluster.isolate(0);
        cluster.run_for(seconds(if seed == 1 { 10 } else { 0 }));
        assert_eq!(cluster.call(1, flush), Some(Response::Ok));
        cluster.hide_pause(0, Duration::from_micros(cluster.now_us() - paused_at));
        cluster.network.heal();
        cluster.resume(0);

        // A stamp from another node takes the leader's clock beyond the flush.
        if seed >= 2 {
            let latest = cluster.shared(1).expect("it runs").clock.latest();
            cluster.shared(0).expect("it runs").clock.observe(latest);
        }
        (0..KEYS).for_each(|key| assert!(cluster.request_line(0, key as u64, &format!("incr count-{key} 1"))));
        cluster.run_for(seconds(4));

        for answer in cluster.take_answers() {
            assert!(answer.response == Response::NotFound || is_error(&answer.response), "seed {seed}: {answer:?}");
        }
        assert_eq!(survivors(&mut cluster), 0, "seed {seed}");
    }
}

#[test]
fn a_late_attempt_brings_no_set_back_on_a_deposed_leader_that_has_not_heard_of_the_flush() {
    for (seed, late_ms) in (0..).zip([10, 100, 300, 500]) {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        Counters::store(&mut cluster, &ALL);

        // The first attempts wait in the paused node, and the retries go to a new leader.
        cluster.pause(0);
        (0..KEYS).for_each(|key| assert!(cluster.request_line(1, key as u64, &format!("set count-{key} 0 0 1\r\n1"))));
        cluster.run_for(millis(600));
        assert_eq!(cluster.take_answers().iter().filter(|answer| answer.response == Response::Stored).count(), KEYS);

        cluster.network.split(&[0], &[2]);
        assert!(cluster.request_line(2, FLUSH, FLUSHES[seed as usize % 2]));
        cluster.run_for(millis(late_ms));
        cluster.resume(0);
        cluster.run_for(seconds(3));

        assert_eq!(cluster.take_answers()[0].response, Response::Ok, "seed {seed}");
        assert_eq!(survivors(&mut cluster), 0, "seed {seed}");
    }
}

#[test]
fn no_read_finds_an_item_that_an_earlier_read_has_missed_during_a_flush() {
    let mut cluster = Cluster::started(ClusterOptions::ring_of(4), 1);
    let mut keys = (0..).map(|key| format!("count-{key}"));
    let key = keys.find(|key| cluster.replicas_of(0, key) == [0, 1, 2]).expect("node 0 leads some keys");
    cluster.set(0, &key, "1000");

    // Node 0 has the flush long before the other replicas.
    [1, 2].into_iter().for_each(|node| cluster.network.slow_link(3, node, 150_000));
    assert!(cluster.request_line(3, FLUSH, "flush_all"));
    step_until(&mut cluster, |cluster| has_flush(cluster, 0));

    assert!(cluster.request_line(0, 0, &format!("get {key}")));
    step_until(&mut cluster, |cluster| cluster.has_answer_to(0..1));

    assert!(matches!(&cluster.take_answers()[0].response, Response::Values { values, .. } if values.is_empty()));
    assert!(has_flush(&cluster, 1) || has_flush(&cluster, 2), "a read on nodes 1 and 2 would hit");
}

#[test]
fn writes_go_on_when_the_node_of_a_flush_crashes_after_its_probe() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    cluster.network.slow_link(1, 0, 100_000);
    assert!(cluster.request_line(0, FLUSH, "flush_prefix count-"));
    cluster.run_for(millis(20));
    cluster.crash(0);
    cluster.run_for(millis(500));

    let (other, took) = cluster.timed(1, "set other 0 0 1\r\n1");
    assert!(other == Some(Response::Stored) && took < seconds(1), "{other:?} after {took:?}");
    let (held, took) = cluster.timed(1, "set count-0 0 0 1\r\n1");
    assert!(held == Some(Response::Stored) && took > seconds(1), "{held:?} after {took:?}");
}

#[test]
fn a_flush_fails_if_its_holds_have_expired_while_its_node_was_paused() {
    for is_pause_hidden in [false, true] {
        let mut cluster = Cluster::started(ClusterOptions::default(), 1);
        let mut counters = Counters::store(&mut cluster, &[1, 2]);

        cluster.network.slow_link(1, 0, 100_000);
        assert!(cluster.request_line(0, FLUSH, "flush_all"));
        cluster.run_for(millis(20));
        cluster.pause(0);
        cluster.run_for(millis(2600));
        counters.run(&mut cluster, millis(100));

        if is_pause_hidden {
            cluster.hide_pause(0, millis(2700));
        }
        cluster.resume(0);
        let response = counters.run_until_flushed(&mut cluster);
        assert!(matches!(&response, Response::ServerError(text) if text.contains("timed out")), "{response:?}");

        // A node that notices the pause flushes nothing.
        assert!(is_pause_hidden || survivors(&mut cluster) == KEYS);
    }
}

#[test]
fn a_flush_and_the_first_write_after_an_idle_time_work_beside_nodes_without_holds() {
    let mut cluster = Cluster::new(ClusterOptions::ring_of(8), 1);
    cluster.features[1..].fill(Features::V0_6);
    let nodes: Vec<usize> = (0..8).collect();
    cluster.start_all(&nodes);
    cluster.await_healthy(&nodes, seconds(60));

    for flush in FLUSHES {
        cluster.run_for(seconds(10));
        Counters::store(&mut cluster, &[0]);
        let (response, took) = cluster.timed(0, flush);
        assert!(response == Some(Response::Ok) && took < seconds(1), "{response:?} after {took:?}");
        assert_eq!(survivors(&mut cluster), 0);
    }
}
