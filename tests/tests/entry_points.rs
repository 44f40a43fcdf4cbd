//! A request gets the same answer through every entry point of a worker, and the fast path declines what the local copy
//! cannot answer alone.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use memring_engine::state::Settings;
use memring_engine::worker::{OUTPUT_BYTES_MAX, Worker};
use memring_protocol::text::{Command, Response, StoreVerb};
use memring_tests::sim::connection::Protocol;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// A key in each state. The first four are hits.
const KEYS: [&str; 9] =
    ["plain", "empty", "overwritten", "expiring", "deleted", "expired", "gone:by-prefix", "flushed", "absent"];

/// Brings the keys with this prefix into their states.
fn prepare_keys(cluster: &mut Cluster, prefix: &str) {
    for line in [
        "set @flushed 0 0 1\r\nx",
        "flush_all",
        "set @gone:by-prefix 0 0 1\r\nx",
        "flush_prefix @gone:",
        "set @plain 7 0 1\r\na",
        "set @empty 0 0 0\r\n",
        "set @overwritten 1 0 1\r\nx",
        "set @overwritten 2 0 1\r\nb",
        "set @expiring 0 1000 1\r\nc",
        "set @deleted 0 0 1\r\nx",
        "delete @deleted",
        "set @expired 0 1 1\r\nx",
    ] {
        let reply = cluster.call(1, &line.replace('@', prefix));
        assert!(matches!(reply, Some(Response::Stored | Response::Deleted | Response::Ok)), "{line}: {reply:?}");
        cluster.run_for(millis(100));
    }
    cluster.run_for(seconds(2));
}

/// A way to request several keys.
#[derive(Clone, Copy, Debug)]
enum Form {
    OneByOne(Protocol),
    Together,
    MultiGet,
}

/// What clients and operators see of some gets.
#[derive(PartialEq, Debug)]
struct Observed {
    values_and_flags: Vec<(Bytes, u32)>,
    cas_tokens: Vec<u64>,
    /// The growth of `cmd_get`, `get_hits` and `get_misses`.
    counted: [u64; 3],
}

fn observe(cluster: &mut Cluster, form: Form, keys: &[String]) -> Observed {
    let counters = |cluster: &mut Cluster| ["cmd_get", "get_hits", "get_misses"].map(|name| cluster.count(0, name));
    let before = counters(cluster);

    let lines: Vec<String> = keys.iter().map(|key| format!("gets {key}")).collect();
    let replies: Vec<Option<Response>> = match form {
        Form::OneByOne(protocol) => lines.iter().map(|line| cluster.call_in(protocol, 0, line)).collect(),
        Form::MultiGet => vec![cluster.call(0, &format!("gets {}", keys.join(" ")))],
        Form::Together => {
            assert!(cluster.request_together(0, 0, &lines));
            cluster.run_for(millis(100));
            let mut answers = cluster.take_answers();
            answers.sort_by_key(|answer| answer.operation);
            answers.into_iter().map(|answer| Some(answer.response)).collect()
        }
    };

    let mut items = Vec::new();
    for reply in replies {
        let Some(Response::Values { values, .. }) = reply else { panic!("{form:?}: {reply:?}") };
        items.extend(values.into_iter().map(|(_, item)| item));
    }
    let after = counters(cluster);
    Observed {
        values_and_flags: items.iter().map(|item| (item.value.clone(), item.flags)).collect(),
        cas_tokens: items.iter().map(|item| item.cas).collect(),
        counted: std::array::from_fn(|index| after[index] - before[index]),
    }
}

/// Reads all keys in all forms: once, and so often that a multi-get is long, and that it must be split.
fn assert_forms_agree(cluster: &mut Cluster, prefix: &str) {
    prepare_keys(cluster, prefix);

    for times in [1, 25, 70] {
        let keys: Vec<String> = KEYS.repeat(times).iter().map(|key| format!("{prefix}{key}")).collect();
        let hits = [("a", 7), ("", 0), ("b", 2), ("c", 0)].repeat(times);
        let hits: Vec<_> = hits.into_iter().map(|(value, flags)| (Bytes::from(value), flags)).collect();

        let expected = observe(cluster, Form::OneByOne(Protocol::Text), &keys);
        assert_eq!(expected.values_and_flags, hits);
        assert_eq!(expected.counted, [9, 4, 5].map(|count| count * times as u64));

        for form in [Form::OneByOne(Protocol::Binary), Form::Together, Form::MultiGet] {
            assert!(observe(cluster, form, &keys) == expected, "{form:?} differs for {} keys", keys.len());
        }
    }
}

fn assert_reached(cluster: &Cluster, entry_points: &[&str]) {
    for entry_point in entry_points {
        assert!(cluster.entry_points().contains_key(entry_point), "no request has reached {entry_point}");
    }
}

#[test]
fn all_forms_of_a_get_agree_at_quorum() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    assert_forms_agree(&mut cluster, "");

    assert_reached(&cluster, &["on_long_get", "long get in parts"]);
    assert!(cluster.comparisons() > 0 && cluster.read_messages() > 0);
}

#[test]
fn all_forms_of_a_get_agree_at_level_one() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    assert_forms_agree(&mut cluster, "fast:");

    assert_reached(&cluster, &["answer_locally, get", "answer_binary, get", "long get in parts"]);
}

#[test]
fn all_forms_of_a_get_agree_with_a_single_copy() {
    let mut cluster = Cluster::started(ClusterOptions { replicas: 1, ..ClusterOptions::ring_of(2) }, 1);
    assert_forms_agree(&mut cluster, "");

    assert_reached(&cluster, &["answer_locally, get", "answer_binary, get", "answer_locally, set"]);
}

#[test]
fn a_long_get_of_values_on_other_nodes_takes_one_message_to_each() {
    let options = ClusterOptions { replicas: 1, item_bytes_max: 1 << 20, ..ClusterOptions::default() };
    let mut cluster = Cluster::started(options, 1);
    let keys: Vec<String> = (0..100).map(|number| format!("key-{number}")).collect();
    keys.iter().for_each(|key| cluster.set(0, key, "value"));

    let before = cluster.read_messages();
    let answer = cluster.call(0, &format!("get {}", keys.join(" ")));

    assert!(matches!(answer, Some(Response::Values { values, .. }) if values.len() == 100));
    assert_eq!(cluster.read_messages() - before, 2);
    assert!(!cluster.entry_points().contains_key("long get in parts"));
}

#[test]
fn a_long_get_of_large_values_is_split_until_its_batches_fit() {
    let mut cluster = Cluster::started(ClusterOptions { item_bytes_max: 1 << 20, ..ClusterOptions::default() }, 1);
    cluster.set(0, "key", &"x".repeat(100_000));
    cluster.run_for(millis(10));

    let answer = cluster.call(0, &format!("get{}", " key".repeat(100)));

    assert!(matches!(answer, Some(Response::Values { values, .. }) if values.len() == 100));
    assert!(cluster.entry_points()["on_long_get"] >= 5, "10 MB need five replies");
}

#[test]
fn a_local_miss_at_level_one_asks_another_replica() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    for key in ["all:text", "all:meta", "all:binary"] {
        cluster.set(1, key, "value");
        cluster.evict(0, key);
    }

    assert!(cluster.finds(0, "all:text"));
    assert_eq!(cluster.meta(0, "mg all:meta v").and_then(|reply| reply.value), Some("value".into()));
    let binary = cluster.call_in(Protocol::Binary, 0, "get all:binary");
    assert!(matches!(&binary, Some(Response::Values { values, .. }) if values.len() == 1), "{binary:?}");
}

#[test]
fn a_node_that_was_removed_while_it_slept_answers_nothing_from_its_copy() {
    let adjust = |settings: &mut Settings| settings.remove_after = Some(seconds(10));
    let mut cluster = Cluster::started(ClusterOptions { replicas: 1, adjust, ..ClusterOptions::default() }, 1);
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| cluster.replicas_of(0, key) == [0]).expect("a third of the keys");
    cluster.set(0, &key, "old");

    cluster.freeze(0);
    cluster.run_for(seconds(90));
    cluster.set(1, &key, "new");

    cluster.isolate(0);
    cluster.thaw(0);
    assert!(cluster.request_together(0, 0, &[format!("get {key}"), format!("set {key} 0 0 4\r\nlost")]));
    for answer in cluster.take_answers() {
        assert!(is_error(&answer.response), "{answer:?}");
    }
}

#[test]
fn a_worker_that_is_preempted_while_a_replica_joins_stores_nothing_alone() {
    let mut cluster = Cluster::new(ClusterOptions { expect: Some(1), ..ClusterOptions::default() }, 1);
    cluster.start(0);
    cluster.await_healthy(&[0], seconds(60));

    // The simulator runs each step to its end, so this thread is outside of it.
    let mut worker = Worker::new(Arc::clone(cluster.shared(0).expect("it runs")), 1);
    let set = |key| Command::Store { verb: StoreVerb::Set, key, flags: 0, exptime: 0, value: b"x", quiet: false };
    let sets = [set(b"before".as_slice()), set(b"after")];
    let now = cluster.node_now(0);
    let answered = worker.answer_locally(now, &sets, None, OUTPUT_BYTES_MAX, &mut BytesMut::new(), |_, _| {
        if !cluster.is_running(1) {
            cluster.start(1);
            cluster.await_healthy(&[0, 1], seconds(60));
        }
    });

    assert!(cluster.holds(1, "before") && !cluster.holds(1, "after"));
    assert_eq!(answered, 1, "a set was acknowledged that the new replica lacks");
}
