//! The round trips and the messages between nodes that each command takes, on twelve nodes in three zones.

use memring_engine::report::node_stats;
use memring_engine::state::Settings;
use memring_protocol::entry::UnixMillis;
use memring_protocol::level::Level;
use memring_protocol::text::Response;
use memring_tests::sim::connection::Protocol;
use memring_tests::sim::pipelined::PipelinedClient;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const NODES: usize = 12;

/// Long enough to hide the time that a node takes itself.
const ROUND_TRIP_US: u64 = 10_000;

const SET: &str = "set key 0 0 1\r\n1";

fn zoned(settings: &mut Settings) {
    let number: usize = settings.name.as_str()[1..].parse().unwrap();
    settings.zone = ["a", "b", "c"][(number - 1) % 3].to_owned();
}

fn zoned_at_one(settings: &mut Settings) {
    zoned(settings);
    settings.read = Some(Level::One);
    settings.write = Some(Level::One);
}

fn distant(options: ClusterOptions) -> Cluster {
    let nodes: Vec<usize> = (0..options.nodes).collect();
    let mut cluster = Cluster::new(ClusterOptions { workers: 1, ..options }, 1);

    // If the delay rose later, the peers that are pinged first would seem slower than the others.
    cluster.network.conditions.delay_min_us = ROUND_TRIP_US / 2;
    cluster.network.conditions.delay_max_us = ROUND_TRIP_US / 2;

    cluster.start_all(&nodes);
    cluster.await_healthy(&nodes, seconds(60));
    cluster
}

fn fleet(adjust: fn(&mut Settings)) -> Cluster {
    distant(ClusterOptions { adjust, ..ClusterOptions::ring_of(NODES) })
}

/// Returns the leader of "key", another replica, and a node without a copy.
fn coordinators(cluster: &Cluster) -> [usize; 3] {
    let replicas = cluster.replicas_of(0, "key");
    [replicas[0], replicas[1], (0..NODES).find(|node| !replicas.contains(node)).unwrap()]
}

fn round_trips(cluster: &mut Cluster, node: usize, line: &str) -> u64 {
    let (response, took) = cluster.timed(node, line);
    assert!(response.is_some_and(|response| !is_error(&response)), "{line}");
    took.as_micros() as u64 / ROUND_TRIP_US
}

/// Counts the requests that clients' commands have caused so far.
fn requests_to_peers(cluster: &Cluster) -> u64 {
    let of_node = |node| {
        let sent = node_stats(cluster.shared(node).unwrap(), UnixMillis(0)).counters;
        [sent.hops_read, sent.hops_compare, sent.hops_look, sent.hops_forward, sent.hops_replicate, sent.hops_promise]
    };
    (0..NODES).flat_map(of_node).map(|counter| counter.value()).sum()
}

/// Each row has the command before the measured one, that one, and its round trips and requests to peers through each
/// of the [`coordinators`].
#[track_caller]
fn assert_costs(mut cluster: Cluster, rows: &[(&str, &str, [u64; 3], [u64; 3])]) {
    let nodes = coordinators(&cluster);
    let mut wrong = Vec::new();

    for &(before, line, trips, requests) in rows {
        let costs = nodes.map(|node| {
            round_trips(&mut cluster, node, "incr key 1");
            round_trips(&mut cluster, node, before);
            cluster.run_for(millis(30));

            let requests_before = requests_to_peers(&cluster);
            let trips = round_trips(&mut cluster, node, line);
            cluster.run_for(millis(30));
            (trips, requests_to_peers(&cluster) - requests_before)
        });

        let found = (costs.map(|cost| cost.0), costs.map(|cost| cost.1));
        if found != (trips, requests) {
            wrong.push(format!("{line:?} after {before:?}: {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_command_at_quorum_keeps_its_round_trips_and_messages() {
    let rows = [
        (SET, "get key", [1, 1, 1], [1, 1, 2]),
        (SET, "mg key v N30", [1, 1, 1], [1, 1, 2]),
        (SET, "mg key v R30", [1, 1, 1], [1, 1, 2]),
        (SET, SET, [1, 1, 2], [2, 2, 3]),
        (SET, "add key 0 0 1\r\n1", [1, 2, 2], [2, 3, 3]),
        (SET, "append key 0 0 1\r\n1", [1, 2, 2], [2, 3, 3]),
        (SET, "cas key 0 0 1 7\r\n1", [1, 2, 2], [2, 3, 3]),
        (SET, "incr key 1", [1, 2, 2], [2, 3, 3]),
        (SET, "touch key 100", [1, 2, 2], [2, 3, 3]),
        (SET, "gat 100 key", [1, 2, 2], [2, 3, 3]),
        (SET, "delete key", [1, 2, 2], [2, 3, 3]),
        ("delete key", "get key", [1, 1, 1], [1, 1, 2]),
        ("delete key", "delete key", [1, 2, 2], [2, 3, 3]),
        ("delete key", "mg key v N30", [1, 2, 3], [2, 3, 5]),
    ];
    assert_costs(fleet(zoned), &rows);
}

#[test]
fn each_command_at_level_one_keeps_its_round_trips_and_messages() {
    let rows = [
        ("get key", "get key", [1, 1, 1], [1, 1, 2]),
        ("get key", "delete key", [1, 2, 2], [2, 2, 3]),
        (SET, "get key", [0, 0, 1], [0, 0, 2]),
        (SET, "mg key v N30 R30", [1, 1, 1], [1, 1, 2]),
        (SET, SET, [0, 1, 1], [2, 3, 3]),
        (SET, "incr key 1", [1, 2, 2], [2, 3, 3]),
        (SET, "delete key", [0, 1, 1], [2, 3, 3]),
        ("delete key", "get key", [1, 1, 1], [1, 1, 2]),
        ("delete key", "delete key", [1, 2, 2], [2, 2, 3]),
    ];
    assert_costs(fleet(zoned_at_one), &rows);
}

#[test]
fn at_level_one_the_copy_of_any_replica_is_deleted_and_a_run_of_hits_asks_only_one() {
    let mut cluster = fleet(zoned_at_one);
    let replicas = cluster.replicas_of(0, "key");
    let [.., outsider] = coordinators(&cluster);

    for holder in &replicas {
        cluster.set(outsider, "key", "1");
        cluster.run_for(millis(30));
        replicas.iter().filter(|node| *node != holder).for_each(|node| cluster.evict(*node, "key"));

        assert_eq!(cluster.call(outsider, "delete key"), Some(Response::Deleted));
        assert_eq!(cluster.get(*holder, "key"), None);
    }

    cluster.set(outsider, "key", "1");
    cluster.run_for(millis(30));
    let before = requests_to_peers(&cluster);
    (0..50).for_each(|_| assert!(cluster.finds(outsider, "key")));
    assert_eq!(requests_to_peers(&cluster) - before, 50 + 16);
}

#[test]
fn pairs_of_commands_for_forty_keys_overlap() {
    let mut cluster = fleet(zoned);
    let keys: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    keys.iter().for_each(|key| cluster.set(0, key, "0"));

    for (pair, second_reply) in [
        (["add KEY 0 0 1 noreply\r\n0", "incr KEY 1"], Response::Number(1)),
        (["get KEY", "touch KEY 900"], Response::Touched),
        (["set KEY 0 0 1\r\n6", "incr KEY 1"], Response::Number(7)),
        (["get KEY", "delete KEY"], Response::Deleted),
    ] {
        let lines: Vec<String> = keys.iter().flat_map(|key| pair.map(|line| line.replace("KEY", key))).collect();
        let began_us = cluster.now_us();

        let mut client = PipelinedClient::send(&mut cluster, 0, Protocol::Text, &lines);
        while client.responses().is_none() {
            assert!(cluster.now_us() - began_us < 6 * ROUND_TRIP_US, "{pair:?}");
            cluster.run_for(millis(1));
            client.advance(&mut cluster);
        }
        assert!(client.responses().unwrap().chunks(2).all(|replies| replies[1] == second_reply), "{pair:?}");
    }
}

#[test]
fn a_hundred_pipelined_commands_for_one_key_take_at_most_six_round_trips() {
    const ADD: &str = "add key 0 0 1\r\n1";
    const APPEND: &str = "append key 0 0 1\r\n1";
    const MIXED: [&str; 10] = [
        "incr key 1",
        "get key",
        APPEND,
        "touch key 100",
        "mg key v",
        "delete key",
        ADD,
        "gat 100 key",
        SET,
        "gets key",
    ];

    let rows: [(Protocol, &[&str], [u64; 3]); 17] = [
        (Protocol::Text, &[SET], [2, 2, 4]),
        (Protocol::Text, &[ADD], [2, 4, 4]),
        (Protocol::Text, &["replace key 0 0 1\r\n1"], [2, 4, 4]),
        (Protocol::Text, &[APPEND], [2, 4, 4]),
        (Protocol::Text, &["prepend key 0 0 1\r\n1"], [2, 4, 4]),
        (Protocol::Text, &["cas key 0 0 1 7\r\n1"], [2, 4, 4]),
        (Protocol::Text, &["incr key 1"], [2, 4, 4]),
        (Protocol::Text, &["decr key 1 noreply"], [2, 4, 4]),
        (Protocol::Text, &["touch key 100"], [2, 4, 4]),
        (Protocol::Text, &["gat 100 key"], [2, 4, 4]),
        (Protocol::Text, &["delete key"], [2, 4, 4]),
        (Protocol::Text, &["mg key v T100"], [2, 4, 4]),
        (Protocol::Text, &["ms key 1\r\n1", "ma key v", "md key"], [2, 3, 4]),
        (Protocol::Text, &["incr key 1", "get key"], [4, 6, 6]),
        (Protocol::Text, &MIXED, [4, 6, 6]),
        (Protocol::Binary, &["incr key 1"], [2, 4, 4]),
        (Protocol::Binary, &[SET, "get key", APPEND, "delete key"], [3, 4, 5]),
    ];

    let mut cluster = fleet(zoned);
    let nodes = coordinators(&cluster);
    let mut wrong = Vec::new();

    for (protocol, commands, expected) in rows {
        let lines: Vec<String> = commands.iter().cycle().take(100).map(|line| (*line).to_owned()).collect();
        let trips = nodes.map(|node| {
            cluster.set(node, "key", "1");
            cluster.run_for(millis(30));

            let began_us = cluster.now_us();
            let mut client = PipelinedClient::send(&mut cluster, node, protocol, &lines);
            while client.responses().is_none() {
                cluster.run_for(millis(1));
                client.advance(&mut cluster);
            }
            assert!(!client.responses().unwrap().iter().any(is_error), "{commands:?}");
            (cluster.now_us() - began_us) / ROUND_TRIP_US
        });

        if trips != expected {
            wrong.push(format!("{commands:?}: {trips:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn sixteen_large_values_of_one_peer_come_in_one_round_trip() {
    let options = ClusterOptions {
        replicas: 1,
        item_bytes_max: 1 << 20,
        memory_limit_bytes: 32 << 20,
        ..ClusterOptions::default()
    };
    let mut cluster = distant(options);
    let names = (0..).map(|number| format!("key-{number}"));
    let keys: Vec<String> = names.filter(|key| cluster.replicas_of(0, key) == [1]).take(16).collect();
    keys.iter().for_each(|key| cluster.set(1, key, &"x".repeat(256 * 1024)));

    let get = format!("get {}", keys.join(" "));
    assert!(round_trips(&mut cluster, 0, &get) <= 4, "the node does not know the sizes yet");
    assert_eq!(round_trips(&mut cluster, 0, &get), 1);
}

#[test]
fn with_cold_replicas_a_hot_value_comes_from_the_readers_zone() {
    let mut cluster = fleet(|settings| {
        zoned_at_one(settings);
        settings.cold_replicas = Some(1);
    });
    let replicas = cluster.replicas_of(0, "key");
    let reader = (0..NODES).find(|node| node % 3 == replicas[1] % 3 && *node != replicas[1]).unwrap();
    cluster.set(replicas[0], "key", "1");
    cluster.run_for(seconds(1));

    cluster.network.slow_link(replicas[0], reader, 2 * ROUND_TRIP_US);
    assert_eq!([(); 2].map(|()| round_trips(&mut cluster, reader, "get key")), [3, 1]);
}
