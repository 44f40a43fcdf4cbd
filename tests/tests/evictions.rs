//! Replicas evict on their own: a key that one of them lacks may still be on the others.

use std::time::Duration;

use memring_protocol::key::Key;
use memring_protocol::text::Response;
use memring_tests::sim::meta::MetaAnswer;
use memring_tests::sim::stories::for_seeds;
use memring_tests::sim::{Cluster, ClusterOptions};

const ALL: [usize; 3] = [0, 1, 2];

/// Commands that depend on the item, with KEY for its key.
const DEPENDENT: [&str; 10] = [
    "md KEY I",
    "md KEY C1",
    "replace KEY 0 0 1\r\n2",
    "append KEY 0 0 1\r\n2",
    "prepend KEY 0 0 1\r\n2",
    "cas KEY 0 0 1 1\r\n2",
    "incr KEY 1",
    "touch KEY -1",
    "gat 100 KEY",
    "mg KEY T100",
];

fn ring(seed: u64) -> Cluster {
    Cluster::started(ClusterOptions::default(), seed)
}

/// Stores a value, and waits until all replicas that can be reached have it.
fn set(cluster: &mut Cluster, node: usize, key: &str, value: &str) {
    assert_eq!(cluster.ask(node, &format!("set {key} 0 0 {}\r\n{value}", value.len())), Some(Response::Stored));
    cluster.run_for(Duration::from_millis(20));
}

fn get(cluster: &mut Cluster, node: usize, key: &str, level: &str) -> Option<String> {
    let answer = cluster.ask(node, &format!("mg {key} v L{level}")).expect("an answer");
    let value = MetaAnswer::read(&answer).expect("no error").value?;
    Some(String::from_utf8_lossy(&value).into_owned())
}

fn evict(cluster: &Cluster, node: usize, key: &str) {
    let key = Key::copy_from(key.as_bytes()).expect("a legal key");
    cluster.shared(node).expect("it runs").evict(cluster.cluster_time(node), &key);
}

/// Has a node evict a new item, so that it cannot rule out having evicted a newer version of any older one.
fn evict_something_new(cluster: &mut Cluster, node: usize) {
    set(cluster, node, "other", "x");
    evict(cluster, node, "other");
}

fn says_absent(response: &Response) -> bool {
    match response {
        Response::NotFound | Response::NotStored => true,
        Response::Values { values, .. } => values.is_empty(),
        other => MetaAnswer::read(other).is_some_and(|answer| ["NF", "EN"].contains(&answer.code.as_str())),
    }
}

#[test]
fn a_write_finds_what_a_majority_holds_and_what_it_does_not_find_stays_gone() {
    let mut cluster = ring(1);
    // A bit for each replica that evicts the key.
    for evicting in 1..8_usize {
        for (number, command) in DEPENDENT.iter().enumerate() {
            let key = format!("key-{evicting}-{number}");
            set(&mut cluster, 0, &key, "1");
            for (_, node) in cluster.homes(0, &key).into_iter().enumerate().filter(|(bit, _)| evicting >> bit & 1 == 1)
            {
                evict(&cluster, node, &key);
                evict_something_new(&mut cluster, node);
            }
            let answer = cluster.ask(number % 3, &command.replace("KEY", &key)).expect("an answer");
            if says_absent(&answer) {
                assert!(evicting.count_ones() > 1, "{key}: a majority holds it, and {command} says {answer:?}");
                cluster.run_for(Duration::from_millis(20));
                assert_eq!(
                    ALL.map(|node| get(&mut cluster, node, &key, "one")),
                    [None, None, None],
                    "{key}: {command}"
                );
            }
        }
    }
}

#[test]
fn a_quorum_read_finds_what_a_majority_holds_whichever_node_leads_and_is_asked() {
    let mut cluster = ring(1);
    for (evicting, asked) in ALL.into_iter().flat_map(|evicting| ALL.map(|asked| (evicting, asked))) {
        let key = format!("key-{evicting}-{asked}");
        set(&mut cluster, 0, &key, "value");
        let evicting = cluster.homes(0, &key)[evicting];
        evict(&cluster, evicting, &key);
        evict_something_new(&mut cluster, evicting);
        assert_eq!(get(&mut cluster, asked, &key, "quorum").as_deref(), Some("value"), "{key}");
    }
}

#[test]
fn a_node_with_less_memory_costs_no_hit() {
    let mut cluster = Cluster::started(ClusterOptions { memory_limit_bytes: 32 << 20, ..ClusterOptions::default() }, 1);
    assert_eq!(cluster.ask(0, "cache_memlimit 8"), Some(Response::Ok));
    let value = "x".repeat(6000);
    for key in 0..2000 {
        assert_eq!(cluster.ask(key % 3, &format!("set k{key} 0 0 6000\r\n{value}")), Some(Response::Stored));
    }
    assert!(cluster.stat(0, "evictions") > Some(400));
    assert_eq!((0..2000).filter(|key| get(&mut cluster, key % 3, &format!("k{key}"), "quorum").is_none()).count(), 0);
}

#[test]
fn commands_on_keys_that_were_never_stored_leave_no_tombstones() {
    let mut cluster = ring(1);
    ALL.into_iter().for_each(|node| evict_something_new(&mut cluster, node));
    for (number, command) in DEPENDENT.iter().enumerate() {
        let answer = cluster.ask(number % 3, &command.replace("KEY", &format!("key-{number}"))).expect("an answer");
        assert!(says_absent(&answer), "{command}: {answer:?}");
    }
    assert_eq!(ALL.map(|node| cluster.stat(node, "tombstones")), [Some(0); 3]);
}

#[test]
fn what_a_write_did_not_find_does_not_return_with_a_replica_that_was_away() {
    let mut cluster = ring(1);
    set(&mut cluster, 0, "key", "old");
    let [leader, second, away] = cluster.homes(0, "key")[..] else { panic!("three replicas") };
    evict(&cluster, leader, "key");
    evict(&cluster, second, "key");
    cluster.freeze(away);
    assert_eq!(cluster.ask(leader, "touch key -1"), Some(Response::NotFound));
    cluster.thaw(away);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "one")), [None, None, None]);
}

#[test]
fn a_leader_does_not_use_the_single_copy_of_a_replica_that_missed_a_write() {
    for command in ["append key 0 0 1\r\n!", "gat 100 key"] {
        let mut cluster = Cluster::started(ClusterOptions { hint_memory_bytes: 0, ..ClusterOptions::default() }, 1);
        set(&mut cluster, 0, "key", "old");
        let [leader, second, stale] = cluster.homes(0, "key")[..] else { panic!("three replicas") };
        cluster.freeze(stale);
        set(&mut cluster, leader, "key", "new");
        evict(&cluster, leader, "key");
        evict(&cluster, second, "key");
        cluster.thaw(stale);
        cluster.run_for(Duration::from_secs(2));
        assert_eq!(get(&mut cluster, stale, "key", "quorum"), None);
        assert!(says_absent(&cluster.ask(leader, command).expect("an answer")), "{command}");
    }
}

#[test]
fn an_append_does_not_undo_a_set_that_the_leader_evicts_while_it_is_in_flight() {
    for_seeds(20, |seed| {
        let mut cluster = ring(seed);
        for round in 0..100 {
            let key = format!("key-{round}");
            set(&mut cluster, 0, &key, "old");
            let leader = cluster.homes(0, &key)[0];
            assert!(cluster.request_line(leader, 2 * round, &format!("set {key} 0 0 3\r\nnew")));
            evict(&cluster, leader, &key);
            assert!(cluster.request_line(leader, 2 * round + 1, &format!("append {key} 0 0 1\r\n!")));
            cluster.run_for(Duration::from_millis(50));
            assert_eq!(cluster.take_answers_to(2 * round..2 * round + 2).len(), 2);
            let value = get(&mut cluster, leader, &key, "quorum");
            assert!(value.as_ref().is_none_or(|value| value.starts_with("new")), "{key}: {value:?}");
        }
    });
}
