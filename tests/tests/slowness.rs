//! Peers that are dead, silent, slow, or now and then one of these: what clients of the other nodes notice of it.
//!
//! Must not test what the cluster knows of them: see `detection`.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_protocol::text::Response;
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::network::NetConditions;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const KEYS: u64 = 200;

/// Between two commands of the load, and the grain of its times.
const STEP_US: u64 = 2_000;

/// Clients that never wait for each other.
struct Load {
    through: Vec<usize>,
    next: u64,
    /// When each command was sent that is not answered, and what it was.
    open: BTreeMap<u64, (u64, String)>,
    ended: Vec<Ended>,
}

struct Ended {
    line: String,
    begun_us: u64,
    took: Duration,
    response: Response,
}

impl Load {
    /// Through these nodes; all keys are there.
    fn new(cluster: &mut Cluster, through: &[usize]) -> Self {
        for key in 0..KEYS {
            cluster.set(through[0], &format!("key-{key}"), "1");
        }
        Self { through: through.to_vec(), next: 0, open: BTreeMap::new(), ended: Vec::new() }
    }

    fn run(&mut self, cluster: &mut Cluster, time: Duration, line_of: impl Fn(u64) -> String) {
        let until_us = cluster.now_us() + time.as_micros() as u64;
        while cluster.now_us() < until_us {
            let (number, line) = (self.next, line_of(self.next));
            self.next += 1;
            let node = self.through[number as usize % self.through.len()];
            self.open.insert(number, (cluster.now_us(), line.clone()));
            assert!(cluster.request_line(node, number, &line), "node {node} is up");
            self.let_pass(cluster);
        }
    }

    fn let_pass(&mut self, cluster: &mut Cluster) {
        cluster.run_for(Duration::from_micros(STEP_US));
        for answer in cluster.take_answers_to(0..self.next) {
            let (begun_us, line) = self.open.remove(&answer.operation).expect("answered once");
            let took = Duration::from_micros(cluster.now_us() - begun_us);
            self.ended.push(Ended { line, begun_us, took, response: answer.response });
        }
    }

    /// Waits for all answers, and gives what ended.
    fn end(mut self, cluster: &mut Cluster) -> Vec<Ended> {
        for _ in 0..10_000_000 / STEP_US {
            if self.open.is_empty() {
                return self.ended;
            }
            self.let_pass(cluster);
        }
        panic!("no answer to {:?}", self.open);
    }
}

/// Requests that may be retried, and so never fail while a majority of the replicas is up.
fn safe(number: u64) -> String {
    let key = number * 7919 % KEYS;
    match number % 6 {
        0 => format!("set key-{key} 0 0 1\r\n2"),
        1 => format!("get key-{key} key-{} key-{}", (key + 1) % KEYS, (key + 2) % KEYS),
        2 => format!("delete gone-{key}"),
        _ => format!("get key-{key}"),
    }
}

/// The same, and what changes a value by what it was.
fn mixed(number: u64) -> String {
    match number % 8 {
        3 => format!("incr key-{} 1", number * 7919 % KEYS),
        5 => format!("touch key-{} 0", number * 7919 % KEYS),
        _ => safe(number),
    }
}

fn slowest(ended: &[Ended]) -> Duration {
    ended.iter().map(|ended| ended.took).max().unwrap_or_default()
}

fn percentile(ended: &[Ended], percent: usize) -> Duration {
    let mut times: Vec<Duration> = ended.iter().map(|ended| ended.took).collect();
    times.sort_unstable();
    times[(times.len() * percent / 100).min(times.len() - 1)]
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_stops_for_half_a_minute_makes_no_operation_on_the_others_slower_than_a_second() {
    let slowest = for_seeds(30, |seed| {
        let nodes = if seed % 2 == 0 { 3 } else { 5 };
        let mut cluster = Cluster::started(ClusterOptions::ring_of(nodes), seed);
        let sleeper = seed as usize % nodes;
        let others = cluster.others(sleeper);
        let mut load = Load::new(&mut cluster, &others);
        load.run(&mut cluster, seconds(2), mixed);
        cluster.pause(sleeper);
        let stopped_us = cluster.now_us();
        load.run(&mut cluster, seconds(30), mixed);
        cluster.resume(sleeper);
        load.run(&mut cluster, seconds(5), mixed);
        let ended = load.end(&mut cluster);
        for Ended { line, begun_us, took, response } in &ended {
            let since_stop = millis(begun_us.saturating_sub(stopped_us) / 1000);
            let may_be_in_doubt = !line.starts_with("get") && !line.starts_with("set") && since_stop < seconds(1);
            let failed = is_error(response);
            assert!(!failed || may_be_in_doubt, "{line} after {since_stop:?}: {response:?} in {took:?}");
        }
        slowest(&ended)
    });
    println!("sim: slowest operation while a node is stopped for 30 s: {:?}", slowest.iter().max());
    assert!(slowest.iter().all(|took| *took < seconds(1)), "{slowest:?}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_dies_costs_no_client_an_error_on_what_may_be_repeated() {
    let slowest = for_seeds(50, |seed| {
        let nodes = if seed % 2 == 0 { 3 } else { 5 };
        let mut cluster = Cluster::started(ClusterOptions::ring_of(nodes), seed);
        let victim = seed as usize % nodes;
        let others = cluster.others(victim);
        let mut load = Load::new(&mut cluster, &others);
        load.run(&mut cluster, seconds(1), safe);
        cluster.crash(victim);
        load.run(&mut cluster, seconds(5), safe);
        let ended = load.end(&mut cluster);
        for Ended { line, response, took, .. } in &ended {
            assert!(!is_error(response), "{line}: {response:?} in {took:?}");
        }
        slowest(&ended)
    });
    println!("sim: slowest operation when a node dies: {:?}", slowest.iter().max());
    assert!(slowest.iter().all(|took| *took < millis(200)), "{slowest:?}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_silent_peer_is_avoided_within_half_a_second_and_what_waited_for_it_goes_elsewhere() {
    let slowest = for_seeds(50, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::ring_of(3), seed);
        let sleeper = seed as usize % 3;
        let coordinator = (sleeper + 1) % 3;
        for key in 0..30 {
            // The one that will be silent orders their writes.
            cluster.set(sleeper, &format!("key-{key}"), "1");
        }
        cluster.run_for(millis(1000 + seed * 13));
        cluster.pause(sleeper);
        let mut slowest = Duration::ZERO;
        for key in 0..30 {
            let (answer, took) = cluster.timed(coordinator, &format!("set key-{key} 0 0 1\r\n2"));
            assert_eq!(answer, Some(Response::Stored));
            slowest = slowest.max(took);
        }
        assert_eq!(cluster.count(coordinator, "peers_avoided"), 1);
        assert!(
            cluster.view(coordinator).expect("it runs").members.iter().all(|row| row.state != "failed"),
            "not gossip"
        );
        slowest
    });
    println!("sim: slowest write that waited for a silent peer: {:?}", slowest.iter().max());
    assert!(slowest.iter().all(|took| *took < millis(600)), "{slowest:?}");
}

#[test]
fn a_key_whose_only_replica_is_silent_is_missed_at_once() {
    for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions { replicas: 1, ..ClusterOptions::ring_of(3) }, seed);
        let sleeper = seed as usize % 3;
        let coordinator = (sleeper + 1) % 3;
        let keys = (0..).map(|number| format!("key-{number}"));
        let keys: Vec<String> = keys.filter(|key| cluster.replicas_of(coordinator, key) == [sleeper]).take(8).collect();
        keys.iter().for_each(|key| cluster.set(coordinator, key, "1"));
        cluster.pause(sleeper);
        let lines = |key: &str| [format!("get {key}"), format!("set {key} 0 0 1\r\n2"), format!("incr {key} 1")];
        // Now it is found out, then it is known to this node, then to all.
        for (wait, limit) in [(millis(0), millis(600)), (millis(200), millis(5)), (seconds(8), millis(5))] {
            cluster.run_for(wait);
            for line in keys.iter().flat_map(|key| lines(key)) {
                let (answer, took) = cluster.timed(coordinator, &line);
                assert!(matches!(answer, Some(Response::ServerError(_) | Response::Unmet(_))), "{line}: {answer:?}");
                assert!(took <= limit, "{line}: {took:?}");
            }
        }
        cluster.resume(sleeper);
        cluster.run_for(seconds(3));
        keys.iter().for_each(|key| cluster.set(coordinator, key, "1"));
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_ten_times_slower_than_the_others_is_queried_last_and_counts_as_alive() {
    let results = for_seeds(20, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::ring_of(5), seed);
        let slow = seed as usize % 5;
        let others = cluster.others(slow);
        let get = |number: u64| format!("get key-{}", number * 7919 % KEYS);
        let mut load = Load::new(&mut cluster, &others);
        cluster.network.slow_down(slow, 10_000);
        load.run(&mut cluster, seconds(4), get);
        for other in &others {
            assert_eq!(cluster.count(*other, "peers_slow"), 1, "through node {other}");
        }
        let begun_us = cluster.now_us();
        load.run(&mut cluster, seconds(4), get);
        let view = cluster.view(others[0]).expect("it runs");
        assert!(view.members.iter().all(|row| row.state == "alive"), "slow is not dead");
        cluster.network.heal();
        cluster.run_for(seconds(5));
        for other in &others {
            assert_eq!(cluster.count(*other, "peers_slow"), 0, "it is well again");
        }
        let (known, before): (Vec<Ended>, Vec<Ended>) =
            load.end(&mut cluster).into_iter().partition(|ended| ended.begun_us >= begun_us);
        (percentile(&before, 99), percentile(&known, 99), slowest(&known))
    });
    let worst = |of: fn(&(Duration, Duration, Duration)) -> Duration| results.iter().map(of).max();
    let [before, known, slowest] = [worst(|result| result.0), worst(|result| result.1), worst(|result| result.2)];
    println!("sim: reads beside a slow node: p99 {before:?} at first, then {known:?}, at most {slowest:?}");
    assert!(slowest < Some(millis(8)), "nobody waits for it any more");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn hedged_reads_cut_the_tail_and_stay_below_a_twentieth() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions { workers: 1, ..ClusterOptions::ring_of(5) }, seed);
        let coordinator = seed as usize % 5;
        let mut load = Load::new(&mut cluster, &[coordinator]);
        let get = |number: u64| format!("get key-{}", number * 7919 % KEYS);
        cluster.network.conditions = NetConditions { straggler: 0.01, ..NetConditions::good() };
        load.run(&mut cluster, seconds(10), get);
        let (sent_before, hedged_before) = (load.next, cluster.count(coordinator, "hedged_reads"));
        load.run(&mut cluster, seconds(10), get);
        let hedged = cluster.count(coordinator, "hedged_reads") - hedged_before;
        assert!(hedged > 20, "{hedged}");
        // Every other read is slow: hedging them all would help nobody.
        cluster.network.conditions.straggler = 0.4;
        load.run(&mut cluster, seconds(10), get);
        let hedged = cluster.count(coordinator, "hedged_reads") - hedged_before;
        let reads = load.next - sent_before;
        // As many as a thread saves up in quiet times come to that.
        assert!(hedged <= reads / 20 + 100, "{hedged} of {reads}");
        assert!(cluster.count(coordinator, "hedges_refused") > 0);
        cluster.network.conditions = NetConditions::good();
        let ended = load.end(&mut cluster);
        let (slow, ended) = (slowest(&ended), ended.len());
        assert!(slow < seconds(1), "{slow:?} of {ended}");
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_peer_that_flaps_is_let_back_ever_later() {
    for_seeds(10, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::ring_of(3), seed);
        let mut load = Load::new(&mut cluster, &[0]);
        let before = cluster.count(0, "peer_trips");
        for _ in 0..60 {
            cluster.reset_links(0, 1);
            load.run(&mut cluster, millis(500), safe);
        }
        let trips = cluster.count(0, "peer_trips") - before;
        assert!((2..=8).contains(&trips), "{trips} in half a minute in which it came and went sixty times");
        load.run(&mut cluster, seconds(5), safe);
        assert_eq!(cluster.count(0, "peers_avoided"), 0, "in the end it is");
        for Ended { line, response, took, .. } in load.end(&mut cluster) {
            assert!(!is_error(&response), "{line}: {response:?} in {took:?}");
            assert!(took < seconds(1), "{line}: {took:?}");
        }
    });
}
