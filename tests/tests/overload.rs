//! More load than the nodes' processors or network can serve: clients wait longer, and nothing worse happens.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_engine::state::Settings;
use memring_protocol::level::Level;
use memring_protocol::text::Response;
use memring_tests::sim::cluster::Capacity;
use memring_tests::sim::congestion::Congestion;
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::seeds::env_number;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const ALL: [usize; 3] = [0, 1, 2];
const KEYS: u64 = 200;

const AMPLE: Capacity = Capacity { message_us: 1, megabytes_per_s: 1000 };
const SLOW_PROCESSOR: Capacity = Capacity { message_us: 200, ..AMPLE };
const SLOW_NETWORK: Capacity = Capacity { megabytes_per_s: 5, ..AMPLE };

/// Clients that each wait for a reply before they send the next request.
#[derive(Default)]
struct Clients {
    sent: u64,
    /// The node and the time of each open request.
    open: BTreeMap<u64, (usize, u64)>,
}

#[derive(Debug, Default)]
struct Tally {
    done: u64,
    failed: u64,
    slowest: Duration,
}

impl Clients {
    /// Keeps `each` requests open on each of these nodes.
    fn run(
        &mut self,
        cluster: &mut Cluster,
        nodes: &[usize],
        each: usize,
        time: Duration,
        line: impl Fn(u64) -> String,
    ) -> Tally {
        let mut tally = Tally::default();
        let mut open = vec![0; cluster.size()];
        self.open.values().for_each(|(node, _)| open[*node] += 1);

        for _ in 0..time.as_millis() {
            for &node in nodes {
                while open[node] < each {
                    assert!(cluster.queue_request(node, self.sent, line(self.sent)));
                    self.open.insert(self.sent, (node, cluster.now_us()));
                    self.sent += 1;
                    open[node] += 1;
                }
            }

            cluster.run_for(millis(1));
            for answer in cluster.take_answers_to(0..self.sent) {
                let (node, sent_us) = self.open.remove(&answer.operation).expect("answered once");
                open[node] -= 1;

                let is_miss = matches!(&answer.response, Response::Values { values, .. } if values.is_empty());
                *(if is_miss || is_error(&answer.response) { &mut tally.failed } else { &mut tally.done }) += 1;
                tally.slowest = tally.slowest.max(Duration::from_micros(cluster.now_us() - sent_us));
            }
        }
        tally
    }
}

fn cluster_of(options: ClusterOptions, capacity: Capacity, seed: u64) -> Cluster {
    cluster_with_memory(options, 16 << 20, capacity, seed)
}

fn cluster_with_memory(options: ClusterOptions, memory_limit_bytes: usize, capacity: Capacity, seed: u64) -> Cluster {
    let mut cluster = Cluster::started(ClusterOptions { workers: 1, memory_limit_bytes, ..options }, seed);
    (0..KEYS).for_each(|key| cluster.set(0, &format!("key-{key}"), "0"));
    cluster.capacities.fill(Some(capacity));
    cluster
}

fn set_of(prefix: &str, number: u64, bytes: usize) -> String {
    format!("set {prefix}{} 0 0 {bytes}\r\n{}", number % KEYS, "1".repeat(bytes))
}

fn mixed(number: u64) -> String {
    match number % 3 {
        0 => format!("get key-{} key-{}", number * 7 % KEYS, number * 11 % KEYS),
        _ => set_of("key-", number, 2000),
    }
}

/// Like [`mixed`], but no two clients write one key. Only then must every set survive the death of its leader.
fn uncontended(number: u64) -> String {
    match number % 3 {
        0 => mixed(number),
        _ => set_of(&format!("own-{number}-"), number, 2000),
    }
}

fn increment(number: u64) -> String {
    format!("incr key-{} 1", number % KEYS)
}

fn assert_overload_is_harmless(capacity: Capacity, seed: u64) {
    let mut cluster = cluster_of(ClusterOptions::default(), capacity, seed);
    let trips = cluster.sum(&ALL, "peer_trips");
    let mut clients = Clients::default();

    let calm = clients.run(&mut cluster, &ALL, 20, seconds(1), mixed);
    let overloaded = clients.run(&mut cluster, &ALL, 10_000, seconds(4), mixed);

    assert!(overloaded.slowest > seconds(3), "clients wait beyond all deadlines: {overloaded:?}");
    // With so few keys, more reads meet a write in flight and go to the leader, which costs some of the rate.
    assert!(overloaded.failed == 0 && overloaded.done / 4 > calm.done * 6 / 10, "{calm:?}, then {overloaded:?}");
    assert_eq!(cluster.sum(&ALL, "peer_trips"), trips);
    assert_eq!(cluster.sum(&ALL, "leader_transfers"), 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_saturated_network_fails_no_request() {
    for_seeds(2, |seed| assert_overload_is_harmless(SLOW_NETWORK, seed));
}

#[test]
fn no_read_misses_on_full_links() {
    for_seeds(env_number("SIM_SEEDS").unwrap_or(2), |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let size = random.random_range(3..=5);
        let is_level_one = size > 3 && random.random();
        let reads_one: fn(&mut Settings) = |settings| settings.read = Some(Level::One);
        let adjust = if is_level_one { reads_one } else { |_: &mut Settings| {} };
        let capacity = Capacity { megabytes_per_s: random.random_range(1..=6), ..AMPLE };
        let mut cluster = cluster_of(ClusterOptions { adjust, ..ClusterOptions::ring_of(size) }, capacity, seed);

        let pages = [1, 5, 50][random.random_range(0..3)];
        let page = "1".repeat(random.random_range(100..10_000));
        (0..pages).for_each(|number| cluster.set(0, &format!("page-{number}"), &page));
        cluster.run_for(seconds(1));

        // At level one, a replica's reads need no link.
        let replicas = cluster.replicas_of(0, "page-0");
        let nodes: Vec<usize> = (0..size).filter(|node| !is_level_one || !replicas.contains(node)).collect();

        let mut clients = Clients::default();
        let each = random.random_range(5..50);
        let mut read_for = |cluster: &mut Cluster, time| {
            let tally = clients.run(cluster, &nodes, each, time, |number| format!("get page-{}", number % pages));
            assert!(tally.failed == 0 && tally.done > 0, "seed {seed}, {size} nodes, {pages} keys: {tally:?}");
        };

        // A queue drops packets only once it is full.
        let queue_us = random.random_range(30_000..=100_000);
        let filling = Congestion { queue_us, loss: 0.0, delay_max_us: 600_000 };
        cluster.network.congest(filling);
        read_for(&mut cluster, millis(500));

        cluster.network.congest(Congestion { loss: random.random_range(0.01..0.1), ..filling });
        read_for(&mut cluster, seconds(25));
    });
}

#[test]
fn reads_fail_fast_again_soon_after_congested_peers_have_died() {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
    cluster.network.congest(Congestion { queue_us: 100_000, loss: 0.0, delay_max_us: 100_000 });
    Clients::default().run(&mut cluster, &[0], 10, seconds(1), |number| format!("get key-{}", number % KEYS));

    cluster.pause(1);
    cluster.pause(2);
    cluster.run_for(seconds(4));

    let (_, took) = cluster.timed(0, "get key-0");
    assert!(took < millis(100), "{took:?}");
}

#[test]
fn saturated_processors_fail_no_request() {
    for_seeds(2, |seed| assert_overload_is_harmless(SLOW_PROCESSOR, seed));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_dies_or_falls_silent_under_overload_is_avoided_within_half_a_second() {
    for_seeds(8, |seed| {
        let capacity = if seed % 4 < 2 { SLOW_NETWORK } else { SLOW_PROCESSOR };
        let mut cluster = cluster_with_memory(ClusterOptions::default(), 256 << 20, capacity, seed);
        let mut clients = Clients::default();
        clients.run(&mut cluster, &[0, 1], 10_000, seconds(2), uncontended);

        if seed % 2 == 0 {
            cluster.crash(2)
        } else {
            cluster.pause(2)
        }
        let first = clients.run(&mut cluster, &[0, 1], 10_000, millis(550), uncontended);
        assert_eq!(cluster.sum(&[0, 1], "peers_avoided"), 2);

        let later = clients.run(&mut cluster, &[0, 1], 10_000, seconds(4), uncontended);
        assert!(first.failed + later.failed == 0 && later.done > 4000, "{first:?}, then {later:?}");
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn distance_between_nodes_does_not_close_the_window() {
    for one_way_ms in [3, 30] {
        let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
        ALL.into_iter().for_each(|node| cluster.network.slow_down(node, one_way_ms * 500));
        let mut clients = Clients::default();
        let set = |number| set_of("key-", number, 1);

        // The first requests meet the round-trip time from before the delay.
        clients.run(&mut cluster, &[0], 1, seconds(21), set);
        clients.run(&mut cluster, &[0], 2000, millis(50 * one_way_ms), set);
        let tally = clients.run(&mut cluster, &[0], 2000, millis(20 * one_way_ms), set);

        assert!(tally.failed == 0 && tally.done > 7 * 2000, "ten round trips of {one_way_ms} ms each way: {tally:?}");
    }
}

#[test]
fn requests_that_wait_for_a_silent_peer_do_not_hold_up_the_others() {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
    let key_of = |leader| (0..KEYS).find(|key| cluster.replicas_of(0, &format!("key-{key}"))[0] == leader).unwrap();
    let [healthy, silent] = [1, 2].map(key_of);
    let mut clients = Clients::default();

    cluster.pause(2);
    let stuck = clients.run(&mut cluster, &[0], 1000, millis(100), |_| set_of("key-", silent, 1));
    let others = clients.run(&mut cluster, &[0], 1010, millis(200), |_| set_of("key-", healthy, 1));

    assert_eq!(stuck.done + stuck.failed, 0);
    assert!(others.done > 500 && others.slowest < millis(10), "{others:?}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn at_level_one_a_slow_replica_gets_hints_and_blocks_nobody() {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
    cluster.capacities[2] = Some(Capacity { message_us: 200, ..AMPLE });
    let mut clients = Clients::default();
    let is_taken_by_0 = |key: &u64| cluster.replicas_of(0, &format!("fast:{key}"))[0] == 0;
    let keys: Vec<u64> = (0..KEYS).filter(is_taken_by_0).collect();
    let set = |number| set_of("fast:", keys[number as usize % keys.len()], 8000);

    let tally = clients.run(&mut cluster, &[0], 5, seconds(3), set);

    assert!(tally.failed == 0 && tally.slowest < millis(5), "{tally:?}");
    assert!(cluster.operations(0) < 500, "{} writes wait for the replica", cluster.operations(0));
    assert!(cluster.count(0, "hints") > 0);
    cluster.await_equal(&ALL, seconds(3));
}

#[test]
fn a_busy_replica_is_waited_for_and_not_asked_again() {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
    cluster.network.slow_down(0, 70_000);
    let mut clients = Clients::default();
    let get = |_| "get key-1 key-2".to_owned();

    // Clients that start at different times keep replies arriving.
    for each in 1..=100 {
        clients.run(&mut cluster, &[0], each, millis(10), get);
    }
    let reads = cluster.read_messages();
    let tally = clients.run(&mut cluster, &[0], 100, seconds(1), get);

    assert!(tally.done > 500 && tally.failed == 0, "{tally:?}");
    assert_eq!(cluster.read_messages(), reads, "no comparison has fallen back");
}

#[test]
fn retries_slow_down_when_their_budget_is_used_up() {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
    cluster.crash(2);
    let mut clients = Clients::default();

    // Once the node counts as down, nothing is retried.
    let tally = clients.run(&mut cluster, &[0], 500, millis(900), |number| set_of("all:", number, 1));

    assert!(tally.done == 0 && (1000..5000).contains(&tally.failed), "{tally:?}");
    assert!(cluster.count(0, "retries_delayed") > 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_slow_leader_transfers_its_partitions_and_no_write_is_in_doubt() {
    for_seeds(4, |seed| {
        let nodes = if seed % 2 == 0 { 3 } else { 5 };
        let mut cluster = cluster_of(ClusterOptions::ring_of(nodes), AMPLE, seed);
        let all: Vec<usize> = (0..nodes).collect();
        let mut clients = Clients::default();

        cluster.network.slow_down(0, 20_000);
        let during = clients.run(&mut cluster, &all, 2, seconds(8), increment);
        let ending = clients.run(&mut cluster, &[], 0, seconds(1), increment);
        let after = clients.run(&mut cluster, &all[1..], 1, millis(300), increment);
        let last = clients.run(&mut cluster, &[], 0, seconds(1), increment);

        assert_eq!(during.failed + ending.failed + after.failed + last.failed, 0);
        assert!(after.slowest < millis(15), "{after:?}");
        let counted: u64 =
            (0..KEYS).map(|key| cluster.get(1, &format!("key-{key}")).unwrap().parse::<u64>().unwrap()).sum();
        assert_eq!(counted, clients.sent);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_transfer_waits_for_the_writes_in_the_leaders_queue() {
    for_seeds(30, transfer_behind_a_queue);
}

fn transfer_behind_a_queue(seed: u64) {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, seed);
    cluster.capacities[0] = Some(Capacity { megabytes_per_s: 1, ..AMPLE });
    let mut clients = Clients::default();
    let line = |number| if number % 3 == 0 { increment(number) } else { set_of("other-", number, 8000) };

    // The leader's replication waits for its bandwidth, so the control thread's proposal would overtake it.
    let has_transferred = (0..200).any(|_| {
        assert_eq!(clients.run(&mut cluster, &ALL, 30, millis(100), line).failed, 0);
        cluster.count(0, "leader_transfers") > KEYS / 2
    });

    assert!(has_transferred);
    assert_eq!(clients.run(&mut cluster, &[], 0, seconds(4), line).failed, 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn leadership_does_not_follow_one_slow_link_and_does_not_flap() {
    let mut cluster = cluster_of(ClusterOptions::default(), AMPLE, 1);
    let mut clients = Clients::default();
    let mut transfers = |cluster: &mut Cluster| {
        let before = ALL.map(|node| cluster.count(node, "leader_transfers"));
        assert_eq!(clients.run(cluster, &ALL, 1, seconds(10), increment).failed, 0);
        let have_transferred = ALL.map(|node| cluster.count(node, "leader_transfers") > before[node]);

        cluster.network.heal();
        assert_eq!(clients.run(cluster, &ALL, 1, seconds(12), increment).failed, 0);
        have_transferred
    };

    cluster.network.slow_link(0, 1, 30_000);
    assert_eq!(transfers(&mut cluster), [false; 3]);

    cluster.network.slow_down(0, 20_000);
    assert_eq!(transfers(&mut cluster), [true, false, false]);

    cluster.network.slow_down(1, 20_000);
    assert_eq!(transfers(&mut cluster), [false, true, false], "the next slow node passes its partitions on too");

    // A node that is fast for only a few seconds at a time soon gets no partition back.
    let passed_on = [0; 5].map(|_| {
        let before = cluster.count(0, "leader_transfers");
        assert_eq!(clients.run(&mut cluster, &ALL, 1, seconds(8), increment).failed, 0);
        cluster.network.slow_down(0, 20_000);
        assert_eq!(clients.run(&mut cluster, &ALL, 1, seconds(7), increment).failed, 0);
        cluster.network.heal();
        cluster.count(0, "leader_transfers") > before
    });
    assert!(passed_on[0] && !passed_on[3] && !passed_on[4], "{passed_on:?}");
}
