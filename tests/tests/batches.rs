//! The commands that a client pipelines for one key go to its leader in batches. Each is answered as if it had run
//! alone, and takes effect at most once.

use bytes::BytesMut;
use memring_engine::report::{feed_page, node_stats};
use memring_protocol::entry::UnixMillis;
use memring_protocol::feed::{ChangeKind, FeedRequest};
use memring_protocol::level::Level;
use memring_protocol::text::Response;
use memring_tests::sim::connection::Protocol;
use memring_tests::sim::meta::MetaReply;
use memring_tests::sim::pipelined::PipelinedClient;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const INCR: &str = "incr key 1";
const GET: &str = "get key";
const SET: &str = "set key 0 0 1\r\n5";
const TOUCH: &str = "touch key 0";
const IN_DOUBT: &str = "in doubt";

struct Ring {
    cluster: Cluster,
    leader: usize,
    /// The other replicas of "key". The first takes over from the leader.
    followers: [usize; 2],
    /// A node without a copy.
    coordinator: usize,
}

impl Ring {
    /// Returns a ring in which "key" has the value "1".
    fn new() -> Self {
        Self::of(Cluster::started(ClusterOptions::ring_of(4), 1))
    }

    fn of(mut cluster: Cluster) -> Self {
        let replicas = cluster.replicas_of(0, "key");
        let coordinator = (0..4).find(|node| !replicas.contains(node)).expect("a node without a copy");

        cluster.set(coordinator, "key", "1");
        cluster.run_for(seconds(1));
        Self { cluster, leader: replicas[0], followers: [replicas[1], replicas[2]], coordinator }
    }

    /// Pipelines the commands behind a get, and runs until their batch is on its way.
    fn begin(&mut self, lines: &[&str]) -> PipelinedClient {
        let (node, before) = (self.coordinator, batched(&self.cluster, self.coordinator));
        let client = send(&mut self.cluster, node, &[&[GET], lines].concat());

        let until_us = self.cluster.now_us() + 1_000_000;
        while batched(&self.cluster, node) == before {
            assert!(self.cluster.step(until_us), "no batch has started");
        }
        client
    }

    /// Like [`Ring::begin`], and lets the batch take effect without its coordinator hearing of that.
    fn lose_answer(&mut self, lines: &[&str]) -> PipelinedClient {
        self.cluster.network.slow_link(self.coordinator, self.leader, 5000);
        let client = self.begin(lines);

        self.cluster.network.cut(self.leader, self.coordinator);
        self.cluster.run_for(millis(20));
        self.cluster.network.heal();
        client
    }

    /// Crashes the leader. Returns the replies to the batch, and the key's value after that.
    fn take_over(&mut self, client: PipelinedClient) -> (Vec<String>, Option<String>) {
        self.cluster.crash(self.leader);
        let replies = finish(&mut self.cluster, client).iter().skip(1).map(shown).collect();

        self.cluster.run_for(seconds(1));
        (replies, self.cluster.get(self.coordinator, "key"))
    }
}

fn batched(cluster: &Cluster, node: usize) -> u64 {
    node_stats(cluster.shared(node).unwrap(), UnixMillis(0)).counters.batched_commands.value()
}

fn send(cluster: &mut Cluster, node: usize, lines: &[&str]) -> PipelinedClient {
    let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
    PipelinedClient::send(cluster, node, Protocol::Text, &lines)
}

fn finish(cluster: &mut Cluster, mut client: PipelinedClient) -> Vec<Response> {
    let until_us = cluster.now_us() + 20_000_000;
    while client.responses().is_none() {
        assert!(cluster.step(until_us), "answers are missing");
        client.advance(cluster);
    }
    client.responses().unwrap().to_vec()
}

fn pipeline(cluster: &mut Cluster, node: usize, lines: &[&str]) -> Vec<Response> {
    let client = send(cluster, node, lines);
    finish(cluster, client)
}

/// Returns the reply as a client gets it, in one line.
fn shown(response: &Response) -> String {
    if is_error(response) {
        return IN_DOUBT.to_owned();
    }

    let mut bytes = BytesMut::new();
    response.encode(&mut bytes);
    String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " ")
}

#[test]
fn any_pipeline_has_the_replies_and_counts_of_its_commands_in_turn() {
    const COMMANDS: [&str; 20] = [
        INCR,
        GET,
        SET,
        TOUCH,
        "decr key 7",
        "add key 3 0 2\r\n10",
        "replace key 4 0 1\r\nx",
        "append key 0 0 1\r\n1",
        "prepend key 0 0 1\r\n2",
        "cas key 0 0 1 7\r\n3",
        "gat 0 key",
        "touch key -1",
        "delete key",
        "mg key v f s",
        "mg key v N0",
        "mg key s T0",
        "ms key 1 MA N0\r\n4",
        "md key I",
        "md key x",
        "ma key v N0 J9",
    ];
    const STATS: [&str; 8] =
        ["cmd_get", "cmd_set", "cmd_touch", "get_hits", "touch_misses", "incr_hits", "delete_hits", "cas_badval"];

    let Ring { mut cluster, .. } = Ring::new();
    let mut random = StdRng::seed_from_u64(1);

    for round in 0..200 {
        let lines: Vec<&str> = (0..12).map(|_| COMMANDS[random.random_range(0..COMMANDS.len())]).collect();
        let node = round % 4;

        let [in_turn, pipelined] = [1, lines.len()].map(|depth| {
            cluster.set(node, "key", "1");
            let before = STATS.map(|name| cluster.count(node, name));

            let replies = lines.chunks(depth).flat_map(|lines| pipeline(&mut cluster, node, lines));
            let replies: Vec<String> = replies.map(|response| shown(&response)).collect();
            let counts =
                Vec::from_iter(STATS.iter().zip(before).map(|(name, before)| cluster.count(node, name) - before));

            let values = [0, 1, 2, 3].map(|node| cluster.get(node, "key"));
            (replies, counts, values)
        });
        assert_eq!(pipelined, in_turn, "{lines:?}");
    }
    assert!((0..4).all(|node| batched(&cluster, node) > 400));
}

#[test]
fn each_change_in_a_batch_has_a_cas_token_of_its_own_and_only_the_last_one_matches() {
    let Ring { mut cluster, coordinator, .. } = Ring::new();

    let replies =
        pipeline(&mut cluster, coordinator, &["ma key c", "ma key c", "ms key 1 c\r\n5", "ma key c", "mg key c T0"]);
    let tokens: Vec<u64> = replies.iter().map(|reply| MetaReply::parse(reply).unwrap().token.unwrap()).collect();
    assert!(tokens[..4].is_sorted_by(|one, next| one < next) && tokens[3] == tokens[4], "{tokens:?}");

    for (token, expected) in [(tokens[2], Response::Exists), (tokens[3], Response::Stored)] {
        assert_eq!(cluster.call(coordinator, &format!("cas key 0 0 1 {token}\r\n9")), Some(expected));
    }
}

#[test]
fn a_retried_batch_that_has_taken_effect_does_not_run_again() {
    let mut ring = Ring::new();
    let client = ring.lose_answer(&[INCR, TOUCH, INCR]);
    assert_eq!(ring.cluster.call(ring.leader, "incr key 10"), Some(Response::Number(13)));

    let (replies, value) = ring.take_over(client);
    assert_eq!((replies, value.as_deref()), (vec![IN_DOUBT.to_owned(); 3], Some("13")));
}

#[test]
fn a_retried_batch_has_the_replies_that_follow_from_its_commands() {
    for (lines, expected, value) in [
        (&[INCR, SET, INCR, GET, INCR][..], &[IN_DOUBT, "STORED", "6", "VALUE key 0 1 6 END", "7"][..], Some("7")),
        (&[TOUCH, TOUCH, "delete key", TOUCH], &["TOUCHED", "TOUCHED", "DELETED", IN_DOUBT], None),
    ] {
        let mut ring = Ring::new();
        let client = ring.lose_answer(lines);

        let (replies, found) = ring.take_over(client);
        assert_eq!(replies, expected);
        assert_eq!(found.as_deref(), value);
    }
}

#[test]
fn a_batch_that_has_not_arrived_runs_on_the_next_leader_unless_it_has_only_increments() {
    for (lines, expected, value) in [([INCR, TOUCH, INCR], ["2", "TOUCHED", "3"], "3"), ([INCR; 3], [IN_DOUBT; 3], "1")]
    {
        let mut ring = Ring::new();
        ring.cluster.network.slow_link(ring.coordinator, ring.leader, 5000);
        let client = ring.begin(&lines);

        let (replies, found) = ring.take_over(client);
        assert_eq!(replies, expected);
        assert_eq!(found.as_deref(), Some(value));
    }
}

#[test]
fn a_batch_takes_effect_once_whenever_its_leader_crashes() {
    let lines = ["append key 0 0 1\r\n2", TOUCH, "append key 0 0 1\r\n3"];

    let mut values = Vec::new();

    for crash_after_ms in [0, 3, 5, 7, 9] {
        let mut ring = Ring::new();
        ring.cluster.network.conditions.delay_min_us = 2000;
        ring.cluster.network.conditions.delay_max_us = 2000;
        let client = ring.begin(&lines);
        ring.cluster.run_for(millis(crash_after_ms));

        let (replies, value) = ring.take_over(client);
        let is_acknowledged = replies.iter().any(|reply| reply != IN_DOUBT);
        let value = value.expect("two replicas have the key");
        assert!(value == "123" || (value == "1" && !is_acknowledged), "{crash_after_ms} ms: {replies:?}, {value}");
        values.push(value);
    }
    assert_eq!(values.last().map(String::as_str), Some("123"));
}

#[test]
fn a_long_pipeline_without_a_quorum_waits_for_two_deadlines_at_most() {
    let Ring { mut cluster, coordinator, leader, followers } = Ring::new();
    cluster.pause(leader);
    cluster.pause(followers[0]);

    let began_us = cluster.now_us();
    let replies = pipeline(&mut cluster, coordinator, &[INCR, GET, TOUCH].repeat(40));
    assert!(is_error(&replies[0]) && cluster.now_us() - began_us <= 8_000_000, "{} us", cluster.now_us() - began_us);
}

#[test]
fn commands_whose_values_are_too_large_for_a_batch_run_in_turn() {
    let options =
        ClusterOptions { item_bytes_max: 1 << 20, memory_limit_bytes: 32 << 20, ..ClusterOptions::ring_of(4) };
    let Ring { mut cluster, coordinator, .. } = Ring::of(Cluster::started(options, 1));
    cluster.set(coordinator, "key", &"x".repeat(300_000));

    let replies = pipeline(&mut cluster, coordinator, &["append key 0 0 1\r\n1", "mg key s"].repeat(5));
    let expected = (300_001..=300_005).flat_map(|len| ["STORED".to_owned(), format!("HD s{len}")]);
    assert_eq!(Vec::from_iter(replies.iter().map(shown)), Vec::from_iter(expected));
}

/// Returns the commands that a client can pipeline for a key whose value has this length.
fn commands_with(value_len: usize) -> Vec<String> {
    let stores =
        ["set", "add", "replace"].map(|verb| format!("{verb} key 0 0 {value_len}\r\n{}", "1".repeat(value_len)));
    let others =
        [GET, TOUCH, INCR, "gat 0 key", "mg key T0", "mg key T0 v", "mg key s", "append key 0 0 1\r\n1", "delete key"];
    stores.into_iter().chain(others.map(str::to_owned)).collect()
}

#[test]
fn a_pipeline_takes_at_most_a_tenth_more_bytes_than_its_commands_one_by_one() {
    let options =
        ClusterOptions { item_bytes_max: 1 << 20, memory_limit_bytes: 64 << 20, ..ClusterOptions::ring_of(4) };
    let Ring { mut cluster, coordinator, leader, followers } = Ring::of(Cluster::started(options, 1));
    let mut excesses = Vec::new();

    for value_len in [10, 250, 2000, 9000, 60_000, 200_000] {
        let commands = commands_with(value_len);
        for (write, other) in commands.iter().flat_map(|write| commands.iter().map(move |other| (write, other))) {
            let lines = [write, other, write, other, write].map(String::as_str);

            for node in [coordinator, leader, followers[0]] {
                let mut sent_bytes = |depth: usize| {
                    pipeline(&mut cluster, leader, &[&commands[0]]);
                    cluster.run_for(millis(3));

                    let before = cluster.sent_bytes();
                    lines.chunks(depth).for_each(|lines| drop(pipeline(&mut cluster, node, lines)));
                    cluster.run_for(millis(3));
                    cluster.sent_bytes() - before
                };

                // Pings and hedged reads only add to a count, so the least of several runs counts.
                let one_by_one = (0..3).map(|_| sent_bytes(1)).min().expect("there are runs");
                if (0..10).all(|_| sent_bytes(lines.len()) > one_by_one * 11 / 10) {
                    let pipelined = sent_bytes(lines.len());
                    let [write, other] = [write, other].map(|line| line.lines().next().unwrap_or_default());
                    excesses.push(format!("{value_len} B, node {node}: {write}; {other}: {pipelined} > {one_by_one}"));
                }
            }
        }
    }
    assert!(excesses.is_empty(), "leader {leader}, non-replica {coordinator}:\n{}", excesses.join("\n"));
}

#[test]
fn a_replica_gets_only_the_bytes_that_a_batch_has_added() {
    let Ring { mut cluster, coordinator, leader, followers } = Ring::new();
    cluster.set(coordinator, "key", &"x".repeat(5000));
    cluster.run_for(millis(10));

    // The last batch adds bytes at both ends, so its entry is complete.
    let [append, prepend] = ["append key 0 0 1\r\na", "prepend key 0 0 2\r\nbc"];
    for [first, second] in [[append, append], [prepend, prepend], [append, prepend]] {
        pipeline(&mut cluster, coordinator, &[GET, first, TOUCH, second]);
        cluster.run_for(millis(10));
    }
    assert_eq!(["partial_entries", "partial_entries_refused"].map(|name| cluster.count(leader, name)), [4, 0]);

    cluster.crash(leader);
    assert_eq!(cluster.get(followers[0], "key"), Some(format!("bcbcbc{}aaa", "x".repeat(5000))));
}

#[test]
fn at_level_one_sets_and_the_reads_of_a_failed_batch_need_no_quorum() {
    let options = ClusterOptions {
        adjust: |settings| (settings.read, settings.write) = (Some(Level::One), Some(Level::One)),
        ..ClusterOptions::ring_of(4)
    };
    let Ring { mut cluster, coordinator, followers, .. } = Ring::of(Cluster::started(options, 1));
    followers.iter().for_each(|follower| cluster.crash(*follower));
    cluster.run_for(seconds(5));

    let replies = pipeline(&mut cluster, coordinator, &[GET, INCR, GET, INCR, SET, GET]);
    let [old, new] = ["VALUE key 0 1 1 END", "VALUE key 0 1 5 END"];
    assert_eq!(Vec::from_iter(replies.iter().map(shown)), [old, IN_DOUBT, old, IN_DOUBT, "STORED", new]);
    assert_eq!(batched(&cluster, coordinator), 3);
}

#[test]
fn the_feed_has_each_batch_of_writes_and_the_delete_between_them() {
    let Some(FeedRequest::Read(request)) = FeedRequest::parse(b"feed read values * 0 0 65536 *") else { panic!() };
    let read = |cluster: &Cluster, node| {
        feed_page(cluster.shared(node).unwrap(), cluster.cluster_time(node), &request, false).unwrap().changes
    };

    let Ring { mut cluster, coordinator, leader, followers } = Ring::new();
    read(&cluster, leader);
    cluster.run_for(seconds(3));

    pipeline(&mut cluster, coordinator, &[GET, INCR, INCR, "delete key", SET, "append key 0 0 2\r\n67"]);
    cluster.run_for(millis(100));
    assert_eq!(batched(&cluster, coordinator), 4);

    for node in [leader, followers[0]] {
        let changes: Vec<_> = read(&cluster, node).iter().map(|change| (change.kind, change.amount)).collect();
        assert_eq!(changes, [(ChangeKind::Write, 1), (ChangeKind::Delete, 0), (ChangeKind::Write, 3)]);
    }
}
