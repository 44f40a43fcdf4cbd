//! Keys with the same token replace each other. That may cost a miss, but never shows another key's value or an outdated one.

use memring_protocol::key::{KeyDigest, KeyRef, Token, TokenMask};
use memring_protocol::text::Response;
use memring_tests::sim::connection::Protocol;
use memring_tests::sim::meta::MetaReply;
use memring_tests::sim::steps::{ALL, is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// Tokens keep their first seven bits: enough for each pair of a test to have its own.
const DROPPED_BITS: u32 = 57;
const MASK: u64 = u64::MAX << DROPPED_BITS;

/// The values are numbers, so that arithmetic on the wrong one would succeed.
const VALUE_OF_A: &str = "777";
const OLD_VALUE_OF_B: &str = "111";
const NEW_VALUE_OF_B: &str = "222";

/// What a command on B does after A has replaced it.
#[derive(Clone, Copy)]
enum Expected {
    Miss,
    /// A delete may report success, because A's entry could be a witness record of B.
    NoError,
    Creates(&'static str),
}

/// `{cas}` is the cas token of A.
const COMMANDS: [(Protocol, &str, Expected); 28] = [
    (Protocol::Text, "get {b}", Expected::Miss),
    (Protocol::Text, "get {a} {b}", Expected::Miss),
    (Protocol::Text, "gets {b} {a} {b}", Expected::Miss),
    (Protocol::Text, "gat 100 {b}", Expected::Miss),
    (Protocol::Text, "touch {b} 100", Expected::Miss),
    (Protocol::Text, "incr {b} 1", Expected::Miss),
    (Protocol::Text, "decr {b} 1", Expected::Miss),
    (Protocol::Text, "append {b} 0 0 1\r\n5", Expected::Miss),
    (Protocol::Text, "prepend {b} 0 0 1\r\n5", Expected::Miss),
    (Protocol::Text, "replace {b} 0 0 1\r\n5", Expected::Miss),
    (Protocol::Text, "cas {b} 0 0 1 {cas}\r\n5", Expected::Miss),
    (Protocol::Text, "mg {b} v", Expected::Miss),
    (Protocol::Text, "mg {b} s f t c", Expected::Miss),
    (Protocol::Text, "mg {b} v Lone", Expected::Miss),
    (Protocol::Text, "mg {b} v Lall", Expected::Miss),
    (Protocol::Text, "mg {b} v T100", Expected::Miss),
    (Protocol::Text, "ma {b} v", Expected::Miss),
    (Protocol::Text, "ma {b} v Lone", Expected::Miss),
    (Protocol::Text, "ms {b} 1 C{cas}\r\n5", Expected::Miss),
    (Protocol::Binary, "get {b}", Expected::Miss),
    (Protocol::Binary, "incr {b} 1", Expected::Miss),
    (Protocol::Text, "delete {b}", Expected::NoError),
    (Protocol::Text, "md {b} I", Expected::NoError),
    (Protocol::Text, "set {b} 0 0 1\r\n5", Expected::Creates("5")),
    (Protocol::Text, "add {b} 0 0 1\r\n5", Expected::Creates("5")),
    (Protocol::Text, "ms {b} 1 MA N100\r\n5", Expected::Creates("5")),
    (Protocol::Text, "ma {b} v N100 J5", Expected::Creates("5")),
    (Protocol::Text, "mg {b} v N100", Expected::Creates("")),
];

/// Two keys with one token, under the prefixes `a:` and `b:`.
struct Pair {
    a: String,
    b: String,
}

fn pairs(count: usize) -> Vec<Pair> {
    let key_with = |prefix: &str, token: Token| {
        let mut keys = (0..100_000).map(|number| format!("{prefix}{number}"));
        keys.find(|key| KeyDigest::of(key.as_bytes()).token() == token).expect("tokens are masked")
    };
    let tokens = (0..count as u64).map(|number| Token(number << DROPPED_BITS));
    tokens.map(|token| Pair { a: key_with("a:", token), b: key_with("b:", token) }).collect()
}

fn lone_node() -> ClusterOptions {
    ClusterOptions { replicas: 1, ..ClusterOptions::ring_of(1) }
}

fn cold_ring() -> ClusterOptions {
    ClusterOptions { adjust: |settings| settings.cold_replicas = Some(1), ..ClusterOptions::default() }
}

fn with_disks(options: ClusterOptions) -> ClusterOptions {
    ClusterOptions { value_segments: Some(512), ..options }
}

fn started(options: ClusterOptions) -> Cluster {
    let mut cluster = Cluster::started(options, 1);
    // The nodes learn from pings that the others' copies are complete.
    cluster.run_for(seconds(3));
    cluster
}

/// Stores a value under these keys on all reachable replicas, and moves it to their disks if they have any.
fn store<'a>(cluster: &mut Cluster, keys: impl Iterator<Item = &'a String>, value: &str) {
    keys.for_each(|key| cluster.set(0, key, value));
    cluster.run_for(millis(100));
    (0..cluster.size()).for_each(|node| cluster.move_to_disk(node));
}

fn replace_b_by_a(cluster: &mut Cluster, pairs: &[Pair]) {
    store(cluster, pairs.iter().map(|pair| &pair.b), NEW_VALUE_OF_B);
    store(cluster, pairs.iter().map(|pair| &pair.a), VALUE_OF_A);
}

fn drop_spare_copies(cluster: &mut Cluster, pairs: &[Pair]) {
    for Pair { a, .. } in pairs {
        cluster.replicas_of(0, a)[1..].iter().for_each(|node| cluster.drop_value(*node, a));
    }
}

fn flush(cluster: &mut Cluster, prefix: &str) {
    assert_eq!(cluster.call(0, &format!("flush_prefix {prefix}")), Some(Response::Ok));
}

fn restart_all(cluster: &mut Cluster) {
    let nodes = &ALL[..cluster.size()];
    nodes.iter().for_each(|node| cluster.terminate(*node, seconds(60)));
    cluster.await_exit(nodes, seconds(10));

    cluster.start_all(nodes);
    cluster.await_healthy(nodes, seconds(60));
    cluster.run_for(seconds(3));
}

/// Reads an item, and leaves its value where it is.
fn peek(cluster: &mut Cluster, node: usize, key: &str) -> MetaReply {
    cluster.meta(node, &format!("mg {key} v c t u")).expect("an answer and no error")
}

/// Lets A replace B, calls `prepare`, and then tries each command through each node, on a pair of its own.
fn check_commands(options: ClusterOptions, prepare: impl Fn(&mut Cluster, &[Pair])) {
    let _mask = TokenMask::set(MASK);
    let mut cluster = started(options);
    let pairs = pairs(cluster.size() * COMMANDS.len());
    replace_b_by_a(&mut cluster, &pairs);
    prepare(&mut cluster, &pairs);

    let cases = ALL.into_iter().flat_map(|node| COMMANDS.map(|command| (node, command)));
    for (Pair { a, b }, (node, (protocol, template, expected))) in pairs.iter().zip(cases) {
        let before = peek(&mut cluster, node, a);
        assert_eq!(before.value.as_deref(), Some(VALUE_OF_A.as_bytes()), "{a} through node {node}");

        let cas = before.token.expect("it was asked for").to_string();
        let line = template.replace("{a}", a).replace("{b}", b).replace("{cas}", &cas);
        let reply = cluster.call_in(protocol, node, &line).expect("an answer");
        let case = format!("{line:?} through node {node} was answered {reply:?}");
        assert!(!is_error(&reply), "{case}");
        assert!(!matches!(expected, Expected::Miss) || finds_nothing_but(&reply, a), "{case}");

        let created = if let Expected::Creates(value) = expected { Some(value) } else { None };
        let returned = MetaReply::parse(&reply).and_then(|reply| reply.value);
        assert!(returned.is_none() || returned.as_deref() == created.map(str::as_bytes), "{case}");

        cluster.run_for(millis(20));
        assert_eq!(cluster.get(node, b).as_deref(), created, "{case}");
        let after = peek(&mut cluster, node, a);
        assert!(after.code == "EN" || after == before, "{case}, and has changed {a} to {after:?}");
    }
}

fn finds_nothing_but(reply: &Response, a: &str) -> bool {
    match reply {
        Response::NotFound | Response::NotStored => true,
        Response::Values { values, .. } => values.iter().all(|(key, item)| key == a && item.value == VALUE_OF_A),
        other => MetaReply::parse(other).is_some_and(|reply| ["NF", "EN"].contains(&reply.code.as_str())),
    }
}

#[test]
fn a_mask_shortens_only_the_tokens_of_keys_and_ends_with_its_guard() {
    let whole = Token::of(b"abc");
    let mask = TokenMask::set(MASK);

    let hashed_together: Vec<KeyRef<'_>> = KeyRef::each_of([&b"abc"[..]; 5].into_iter());
    assert!(hashed_together.iter().all(|key| key.digest() == KeyDigest::of(b"abc")));
    assert_eq!(KeyDigest::of(b"abc").token(), Token(whole.0 & MASK));
    assert_eq!(Token::of(b"abc"), whole, "vnodes stay where they are");

    drop(mask);
    assert_eq!(KeyDigest::of(b"abc").token(), whole);
}

#[test]
fn no_command_sees_the_value_of_a_colliding_key_on_a_lone_node() {
    check_commands(lone_node(), |_, _| {});
}

#[test]
fn no_command_sees_the_value_of_a_colliding_key_in_a_ring() {
    check_commands(ClusterOptions::default(), |_, _| {});
}

#[test]
fn no_command_sees_the_value_of_a_colliding_key_through_its_witness_records() {
    check_commands(cold_ring(), drop_spare_copies);
}

#[test]
fn no_command_sees_the_value_of_a_colliding_key_on_disk() {
    for options in [lone_node(), ClusterOptions::default()] {
        check_commands(with_disks(options), |cluster, pairs| {
            assert_eq!(cluster.count(0, "extstore_objects_used"), pairs.len() as u64);
        });
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn no_command_sees_the_value_of_a_colliding_key_after_a_restart_with_witness_records() {
    check_commands(ClusterOptions { has_data_dir: true, ..cold_ring() }, |cluster, pairs| {
        drop_spare_copies(cluster, pairs);
        restart_all(cluster);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn no_command_sees_the_value_of_a_colliding_key_after_a_restart_with_both_values_on_disk() {
    for options in [lone_node(), ClusterOptions { has_data_dir: true, ..ClusterOptions::default() }] {
        check_commands(with_disks(options), |cluster, _| restart_all(cluster));
    }
}

#[test]
fn no_command_sees_the_value_of_a_colliding_key_after_a_crash_with_both_values_on_disk() {
    check_commands(with_disks(ClusterOptions::default()), |cluster, _| {
        cluster.restart_after(2, seconds(1));
        cluster.await_healthy(&ALL, seconds(60));
        cluster.run_for(seconds(3));
        assert!(cluster.count(2, "disk_restored_bytes") > 0, "the node finds its values by their tokens");
    });
}

/// The node that misses the newest write of B, and the nodes that get it.
const OUTDATED: usize = 2;
const CURRENT: [usize; 2] = [0, 1];

/// One replica misses the newest write of B. On the others, A replaces that write, and then `lose_a` happens.
fn check_old_value_stays_gone(lose_a: impl Fn(&mut Cluster, &[Pair])) {
    let _mask = TokenMask::set(MASK);
    // So many that the outdated replica has each rank, both for reads and for appends.
    let pairs = pairs(40);

    for is_in_every_quorum in [false, true] {
        let mut cluster = started(ClusterOptions { hint_memory_bytes: 0, ..cold_ring() });
        store(&mut cluster, pairs.iter().map(|pair| &pair.b), OLD_VALUE_OF_B);
        cluster.isolate(OUTDATED);
        cluster.run_for(seconds(3));

        // A replica that has only a witness record of B cannot tell that A is another key.
        store(&mut cluster, pairs.iter().map(|pair| &pair.b), NEW_VALUE_OF_B);
        for pair in &pairs[pairs.len() / 2..] {
            CURRENT.iter().for_each(|node| cluster.drop_value(*node, &pair.b));
        }
        store(&mut cluster, pairs.iter().map(|pair| &pair.a), VALUE_OF_A);
        lose_a(&mut cluster, &pairs);
        // Expired and flushed items are removed in the background.
        cluster.run_for(seconds(3));
        assert!(pairs.iter().all(|pair| cluster.holds(OUTDATED, &pair.b)));
        assert!(pairs.iter().all(|pair| CURRENT.iter().all(|node| !cluster.holds(*node, &pair.a))));

        cluster.network.heal();
        if is_in_every_quorum {
            cluster.isolate(CURRENT[0]);
        }
        // The first rounds come before repair has found the outdated copies.
        for _ in 0..10 {
            read_b(&mut cluster, &pairs, &[CURRENT[1], OUTDATED]);
            cluster.run_for(millis(300));
        }

        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(60));
        cluster.run_for(seconds(3));
        assert_eq!(read_b(&mut cluster, &pairs, &ALL), pairs.len() * ALL.len(), "a healthy ring answers");
    }
}

/// Reads each B through these nodes, half of them after an append, and rejects the old value. Returns how many reads succeeded.
fn read_b(cluster: &mut Cluster, pairs: &[Pair], nodes: &[usize]) -> usize {
    let mut answered = 0;
    for (number, Pair { b, .. }) in pairs.iter().enumerate() {
        for &node in nodes.iter().cycle().skip(number / 2).take(nodes.len()) {
            if number.is_multiple_of(2) {
                cluster.call(node, &format!("append {b} 0 0 1\r\n5"));
            }

            let Some(Response::Values { values, .. }) = cluster.call(node, &format!("get {b}")) else { continue };
            let is_current = values.iter().all(|(_, item)| item.value.starts_with(NEW_VALUE_OF_B.as_bytes()));
            assert!(is_current, "{b} through node {node}: {values:?}");
            answered += 1;
        }
    }
    answered
}

fn on_each_copy_of_a(cluster: &Cluster, pairs: &[Pair], action: fn(&Cluster, usize, &str)) {
    for pair in pairs {
        CURRENT.into_iter().for_each(|node| action(cluster, node, &pair.a));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_old_value_stays_gone_when_the_colliding_key_is_evicted() {
    check_old_value_stays_gone(|cluster, pairs| on_each_copy_of_a(cluster, pairs, Cluster::evict));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_old_value_stays_gone_when_the_colliding_key_becomes_a_witness_record() {
    check_old_value_stays_gone(|cluster, pairs| on_each_copy_of_a(cluster, pairs, Cluster::drop_value));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_old_value_stays_gone_when_the_witness_records_of_the_colliding_key_are_evicted() {
    check_old_value_stays_gone(|cluster, pairs| {
        on_each_copy_of_a(cluster, pairs, Cluster::drop_value);
        on_each_copy_of_a(cluster, pairs, Cluster::evict);
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_old_value_stays_gone_when_the_colliding_key_is_flushed_by_its_prefix() {
    check_old_value_stays_gone(|cluster, _| flush(cluster, "a:"));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_old_value_stays_gone_when_the_colliding_key_expires() {
    check_old_value_stays_gone(|cluster, pairs| {
        for Pair { a, .. } in pairs {
            assert_eq!(cluster.call(0, &format!("touch {a} 1")), Some(Response::Touched));
        }
    });
}

#[test]
fn a_prefix_flush_leaves_a_colliding_key_of_another_prefix_alone() {
    let _mask = TokenMask::set(MASK);
    let pairs = pairs(12);

    for options in [lone_node(), cold_ring()] {
        let mut cluster = started(options);
        let nodes = &ALL[..cluster.size()];
        replace_b_by_a(&mut cluster, &pairs);
        drop_spare_copies(&mut cluster, &pairs[..6]);
        let reads = || pairs.iter().flat_map(|pair| nodes.iter().map(move |node| (pair, *node)));

        flush(&mut cluster, "b:");
        for when in ["at once", "after the search for flushed items"] {
            for (Pair { a, b }, node) in reads() {
                // A lookup of the flushed key must not take the other key's entry for flushed.
                assert_eq!(cluster.meta(node, &format!("mg {b} v Lone")).expect("an answer").value, None);

                let found = peek(&mut cluster, node, a).value;
                assert_eq!(found.as_deref(), Some(VALUE_OF_A.as_bytes()), "{a} through node {node}, {when}");
            }
            cluster.run_for(seconds(2));
        }

        flush(&mut cluster, "a:");
        for (Pair { a, b }, node) in reads() {
            assert_eq!([a, b].map(|key| cluster.get(node, key)), [None, None], "{a} and {b} through node {node}");
        }
    }
}
