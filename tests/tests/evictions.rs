//! Replicas evict on their own: a key that one of them lacks may still be on the others.

use memring_protocol::key::Token;
use memring_protocol::text::Response;
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::meta::MetaReply;
use memring_tests::sim::pressure::neighbour;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

use crate::uses::adaptive;

/// Commands that depend on the item, with KEY for its key.
const DEPENDENT: [&str; 12] = [
    "delete KEY",
    "md KEY",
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
    cluster.set(node, key, value);
    cluster.run_for(millis(20));
}

fn get(cluster: &mut Cluster, node: usize, key: &str, level: &str) -> Option<String> {
    let value = cluster.meta(node, &format!("mg {key} v L{level}")).expect("an answer and no error").value?;
    Some(String::from_utf8_lossy(&value).into_owned())
}

/// Has a node evict a new item of a key's partition, so that it cannot rule out having evicted a newer version of the key.
fn evict_a_neighbour(cluster: &mut Cluster, node: usize, key: &str) {
    set(cluster, node, neighbour(key), "x");
    cluster.evict(node, neighbour(key));
}

/// A ring in which only one replica of "key" holds it, in an old version: its hint was dropped, and the others have evicted the
/// new one. Returns the leader, the other replica that has evicted, and the outdated one.
fn ring_with_an_outdated_copy(seed: u64) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
    set(&mut cluster, 0, "key", "old");
    let [leader, next, last] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    // With an even seed the outdated replica is the one that would take over.
    let (second, outdated) = if seed.is_multiple_of(2) { (last, next) } else { (next, last) };
    cluster.freeze(outdated);
    set(&mut cluster, leader, "key", "new");
    cluster.evict(leader, "key");
    cluster.evict(second, "key");
    cluster.thaw(outdated);
    cluster.run_for(seconds(2));
    (cluster, [leader, second, outdated])
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.crash(node);
    cluster.start(node);
    cluster.await_healthy(&ALL, seconds(60));
}

/// Stores twice the memory of a node in values that nobody reads.
fn stream_cold_values(cluster: &mut Cluster, node: usize) {
    let value = "x".repeat(8000);
    for number in 0..1000 {
        assert_eq!(cluster.call(node, &format!("set cold-{number} 0 0 8000\r\n{value}")), Some(Response::Stored));
    }
    assert!(cluster.stat(node, "evictions") > Some(400));
}

const HOT_KEYS: usize = 200;

/// Stores a hot set, and reads it through the first node at level one.
fn with_a_hot_set(mut cluster: Cluster) -> Cluster {
    for key in 0..HOT_KEYS {
        set(&mut cluster, 0, &format!("hot-{key}"), &"x".repeat(2000));
    }
    // Reads right after a write do not count.
    (0..20).for_each(|key| set(&mut cluster, 0, &format!("later-{key}"), &"x".repeat(8000)));
    for key in (0..HOT_KEYS).cycle().take(3 * HOT_KEYS) {
        assert!(get(&mut cluster, 0, &format!("hot-{key}"), "one").is_some());
    }
    cluster.run_for(millis(200));
    cluster
}

fn hot_items(cluster: &Cluster, node: usize) -> usize {
    (0..HOT_KEYS).filter(|key| cluster.holds(node, &format!("hot-{key}"))).count()
}

fn says_absent(response: &Response) -> bool {
    match response {
        Response::NotFound | Response::NotStored => true,
        Response::Values { values, .. } => values.is_empty(),
        other => MetaReply::parse(other).is_some_and(|answer| ["NF", "EN"].contains(&answer.code.as_str())),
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
            for (_, node) in
                cluster.replicas_of(0, &key).into_iter().enumerate().filter(|(bit, _)| evicting >> bit & 1 == 1)
            {
                cluster.evict(node, &key);
                evict_a_neighbour(&mut cluster, node, &key);
            }
            let answer = cluster.call(number % 3, &command.replace("KEY", &key)).expect("an answer");
            if says_absent(&answer) {
                assert!(evicting.count_ones() > 1, "{key}: a majority holds it, and {command} says {answer:?}");
                cluster.run_for(millis(20));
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
fn a_quorum_read_finds_what_a_majority_holds_whichever_node_leads_and_coordinates() {
    let mut cluster = ring(1);
    for (evicting, coordinator) in ALL.into_iter().flat_map(|evicting| ALL.map(|coordinator| (evicting, coordinator))) {
        let key = format!("key-{evicting}-{coordinator}");
        set(&mut cluster, 0, &key, "value");
        let evicting = cluster.replicas_of(0, &key)[evicting];
        cluster.evict(evicting, &key);
        evict_a_neighbour(&mut cluster, evicting, &key);
        assert_eq!(get(&mut cluster, coordinator, &key, "quorum").as_deref(), Some("value"), "{key}");
        cluster.run_for(millis(20));
        assert!(coordinator != evicting || cluster.holds(evicting, &key), "{key}: the read restores the copy");
    }
}

#[test]
fn a_quorum_read_finds_the_last_copy_on_the_leader_through_every_node() {
    let mut cluster = ring(1);
    (0..30).for_each(|number| set(&mut cluster, 0, &format!("key-{number}"), "value"));
    for (number, coordinator) in (0..30).zip(ALL.into_iter().cycle()) {
        let key = format!("key-{number}");
        cluster.replicas_of(0, &key)[1..].iter().for_each(|node| cluster.evict(*node, &key));
        let command = if number % 2 == 0 { format!("get {key}") } else { format!("get other {key}") };
        assert!(
            !says_absent(&cluster.call(coordinator, &command).expect("an answer")),
            "{command} through {coordinator}"
        );
    }
}

#[test]
fn a_late_stamp_of_an_old_term_is_not_taken_for_newer_than_what_was_evicted() {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
    let [deposed, leader, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    set(&mut cluster, deposed, "key", "old");

    cluster.freeze(deposed);
    cluster.isolate(deposed);
    cluster.run_for(millis(5));
    set(&mut cluster, leader, "key", "new");
    let (new, _) = cluster.held(leader, "key").expect("it was stored");

    // The former leader knows nothing of that, and gives the overwritten value a later stamp.
    cluster.resume(deposed);
    cluster.call(deposed, "touch key 1000");
    let (old, _) = cluster.held(deposed, "key").expect("it was kept");
    assert!(old.stamp > new.stamp && old.ballot < new.ballot, "{old:?}, {new:?}");

    cluster.evict(leader, "key");
    cluster.evict(third, "key");
    cluster.network.heal();
    cluster.await_healthy(&ALL, seconds(60));
    cluster.run_for(seconds(2));
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "quorum")), [None, None, None]);
}

#[test]
fn a_read_of_an_export_restores_no_evicted_copy() {
    let mut cluster = ring(1);
    for position in ALL {
        let key = format!("key-{position}");
        set(&mut cluster, 0, &key, "value");
        let evicting = cluster.replicas_of(0, &key)[position];
        cluster.evict(evicting, &key);
        assert_eq!(get(&mut cluster, evicting, &key, "quorum u").as_deref(), Some("value"), "{key}");
        cluster.run_for(millis(20));
        assert!(!cluster.holds(evicting, &key), "{key}");
    }
}

#[test]
fn a_node_with_less_memory_costs_no_hit() {
    let mut cluster = Cluster::started(ClusterOptions { memory_limit_bytes: 32 << 20, ..ClusterOptions::default() }, 1);
    assert_eq!(cluster.call(0, "cache_memlimit 8"), Some(Response::Ok));
    let value = "x".repeat(6000);
    for key in 0..2000 {
        assert_eq!(cluster.call(key % 3, &format!("set k{key} 0 0 6000\r\n{value}")), Some(Response::Stored));
    }
    assert!(cluster.stat(0, "evictions") > Some(400));
    assert_eq!((0..2000).filter(|key| get(&mut cluster, key % 3, &format!("k{key}"), "quorum").is_none()).count(), 0);
}

#[test]
fn commands_on_keys_that_were_never_stored_leave_no_tombstones() {
    let mut cluster = ring(1);
    for (number, command) in DEPENDENT.iter().enumerate() {
        ALL.into_iter().for_each(|node| evict_a_neighbour(&mut cluster, node, &format!("key-{number}")));
        let answer = cluster.call(number % 3, &command.replace("KEY", &format!("key-{number}"))).expect("an answer");
        assert!(says_absent(&answer), "{command}: {answer:?}");
    }
    assert_eq!(ALL.map(|node| cluster.stat(node, "tombstones")), [Some(0); 3]);
}

#[test]
fn what_a_write_did_not_find_does_not_return_with_a_replica_that_was_away() {
    let mut cluster = ring(1);
    set(&mut cluster, 0, "key", "old");
    let [leader, second, away] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.evict(leader, "key");
    cluster.evict(second, "key");
    cluster.freeze(away);
    assert_eq!(cluster.call(leader, "touch key -1"), Some(Response::NotFound));
    cluster.thaw(away);
    cluster.run_for(seconds(10));
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "one")), [None, None, None]);
}

#[test]
fn what_a_write_did_not_find_does_not_return_with_copies_that_were_being_restored() {
    let mut cluster = ring(1);
    set(&mut cluster, 0, "key", "text");
    let [leader, second, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    for replica in [second, third] {
        cluster.evict(replica, "key");
        cluster.network.slow_link(leader, replica, 50_000);
    }
    // This changes nothing, so the leader only restores the other copies. The next write's lookup overtakes that.
    assert!(cluster.request_line(leader, 0, "add key 0 0 1\r\n1"));
    cluster.network.heal();
    cluster.evict(leader, "key");
    assert_eq!(cluster.call(leader, "touch key 100"), Some(Response::NotFound));
    cluster.run_for(millis(200));
    assert_eq!(ALL.map(|node| cluster.holds(node, "key")), [false; 3]);
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "quorum")), [None, None, None]);
}

#[test]
fn a_delayed_lookup_does_not_restore_what_a_later_write_did_not_find() {
    let mut cluster = ring(1);
    set(&mut cluster, 0, "key", "1");
    let [leader, second, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.evict(leader, "key");

    // Both replicas report their copies, and evict them while the replies are on their way.
    for replica in [second, third] {
        cluster.network.slow_link(replica, leader, 50_000);
    }
    assert!(cluster.request_line(leader, 0, "incr key 1"));
    cluster.run_for(millis(10));
    for replica in [second, third] {
        cluster.evict(replica, "key");
    }

    cluster.network.heal();
    assert_eq!(cluster.call(leader, "delete key"), Some(Response::NotFound));

    cluster.run_for(millis(200));
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "quorum")), [None, None, None]);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_leader_does_not_use_the_single_copy_of_a_replica_that_missed_a_write() {
    for command in ["append key 0 0 1\r\n!", "gat 100 key"] {
        let (mut cluster, [leader, _, outdated]) = ring_with_an_outdated_copy(1);
        assert!(says_absent(&cluster.call(leader, command).expect("an answer")), "{command}");
        cluster.run_for(seconds(5));
        assert!(!cluster.holds(outdated, "key"), "{command}");
    }
}

#[test]
fn a_quorum_read_removes_a_copy_that_can_never_be_proven() {
    let (mut cluster, [.., outdated]) = ring_with_an_outdated_copy(1);
    assert_eq!(get(&mut cluster, outdated, "key", "quorum"), None);
    cluster.run_for(millis(20));
    assert!(!cluster.holds(outdated, "key"));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_new_leader_does_not_use_an_outdated_copy() {
    for_seeds(40, |seed| {
        let (mut cluster, [leader, second, outdated]) = ring_with_an_outdated_copy(seed);
        cluster.crash(leader);
        cluster.run_for(seconds(5));
        let coordinator = [second, outdated][seed as usize / 2 % 2];
        assert_eq!(get(&mut cluster, coordinator, "key", "quorum"), None);
        assert_eq!(cluster.call(coordinator, "append key 0 0 1\r\n!"), Some(Response::NotStored));
    });
}

#[test]
fn a_new_leader_that_missed_a_key_does_not_take_it_for_never_stored() {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
    let [leader, next, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.freeze(next);
    set(&mut cluster, leader, "key", "old");
    cluster.evict(third, "key");
    cluster.freeze(leader);
    cluster.thaw(next);
    cluster.run_for(seconds(5));
    assert_eq!(cluster.call(next, "touch key -1"), Some(Response::NotFound));
    cluster.thaw(leader);
    cluster.run_for(seconds(10));
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "one")), [None, None, None]);
}

#[test]
fn recovery_does_not_make_a_second_copy_of_an_outdated_one() {
    let (mut cluster, [leader, _, outdated]) = ring_with_an_outdated_copy(1);
    restart(&mut cluster, leader);
    assert!(cluster.holds(outdated, "key") && !cluster.holds(leader, "key"));
    assert_eq!(ALL.map(|node| get(&mut cluster, node, "key", "quorum")), [None, None, None]);
}

#[test]
fn recovery_keeps_what_both_sources_hold_though_they_have_evicted() {
    let mut cluster = ring(1);
    set(&mut cluster, 0, "key", "value");
    set(&mut cluster, 0, neighbour("key"), "x");
    ALL.into_iter().for_each(|node| cluster.evict(node, neighbour("key")));
    for node in ALL {
        restart(&mut cluster, node);
        assert!(cluster.holds(node, "key"), "node {node}");
    }
}

#[test]
fn a_late_write_does_not_replace_a_newer_one_that_was_evicted() {
    let mut cluster = ring(1);
    let [leader, second, third] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    set(&mut cluster, leader, "key", "first");
    cluster.network.slow_link(leader, second, 50_000);
    cluster.set(leader, "key", "old");
    cluster.network.heal();
    cluster.network.cut(leader, third);
    cluster.set(leader, "key", "new");
    cluster.evict(second, "key");
    cluster.run_for(millis(100));
    assert!(!cluster.holds(second, "key"));
}

#[test]
fn a_deleted_item_does_not_return_when_its_tombstones_have_found_no_space() {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
    set(&mut cluster, 0, "key", "old");
    let [leader, second, away] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.freeze(away);
    assert_eq!(cluster.call(leader, "delete key"), Some(Response::Deleted));
    for number in 0..600 {
        cluster.set(leader, &format!("{number:0240}"), "x");
        assert_eq!(cluster.call(leader, &format!("delete {number:0240}")), Some(Response::Deleted));
    }
    assert!([leader, second].into_iter().all(|node| cluster.stat(node, "tombstones_dropped") > Some(0)));
    cluster.thaw(away);
    cluster.crash(leader);
    cluster.run_for(seconds(5));
    assert_eq!([second, away].map(|node| get(&mut cluster, node, "key", "quorum")), [None, None]);
}

#[test]
fn a_hint_of_an_evicted_item_hides_no_other_copy() {
    let mut cluster = ring(1);
    let [leader, second, behind] = cluster.replicas_of(0, "key")[..] else { panic!("three replicas") };
    cluster.isolate(behind);
    set(&mut cluster, leader, "key", "value");
    cluster.evict(leader, "key");
    cluster.network.heal();
    cluster.network.split(&[behind], &[second]);
    cluster.run_for(seconds(3));

    let [tombstone, item] = [behind, second].map(|node| cluster.held(node, "key").expect("an entry").0);
    assert!(tombstone < item, "the hint's tombstone must lose to the item in every read and repair");

    cluster.network.heal();
    cluster.run_for(seconds(3));
    assert_eq!(get(&mut cluster, behind, "key", "all").as_deref(), Some("value"));
}

/// A ring of one that holds "key", and a second node that has just started.
fn ring_with_a_joiner() -> Cluster {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 2, expect: Some(1), ..ClusterOptions::default() }, 1);
    cluster.start(0);
    cluster.await_healthy(&[0], seconds(20));
    set(&mut cluster, 0, "key", "value");
    cluster.start(1);
    cluster
}

#[test]
fn a_write_in_flight_at_the_end_of_a_join_is_not_undone_by_a_read() {
    let mut cluster = ring_with_a_joiner();
    let deadline = cluster.now_us() + 20_000_000;
    let has_joined = |cluster: &Cluster, node| cluster.view(node).is_some_and(|view| view.epoch == 3);
    while !has_joined(&cluster, 1) {
        assert!(cluster.step(deadline) && !has_joined(&cluster, 0), "the new node knows it first");
    }
    // The new replica refuses the write's old epoch, and the read comes before it is sent again.
    assert!(cluster.request_line(0, 1, "set key 0 0 3\r\nnew"));
    cluster.evict(0, "key");
    assert!(cluster.run_until(millis(10), |cluster| has_joined(cluster, 0)));
    assert!(cluster.request_line(0, 2, "mg key v Lquorum"));
    cluster.run_for(seconds(1));
    assert_eq!(cluster.take_answers_to(1..2)[0].response, Response::Stored);
    assert_ne!(get(&mut cluster, 0, "key", "quorum").as_deref(), Some("value"));
}

#[test]
fn a_delete_that_finds_nothing_reaches_a_replica_that_is_joining() {
    let mut cluster = ring_with_a_joiner();
    let deadline = cluster.now_us() + 20_000_000;
    while !cluster.holds(1, "key") {
        assert!(cluster.step(deadline), "the key is not copied");
    }
    assert_eq!(cluster.replicas_of(0, "key"), [0], "the move is over");
    cluster.evict(0, "key");
    assert_eq!(cluster.call(0, "delete key"), Some(Response::NotFound));
    cluster.await_healthy(&[0, 1], seconds(20));
    assert_eq!(get(&mut cluster, 1, "key", "quorum"), None);
}

#[test]
fn a_delete_at_level_one_finds_the_last_copy() {
    let mut cluster = ring(1);
    for (holder, coordinator) in ALL.into_iter().flat_map(|holder| ALL.map(|coordinator| (holder, coordinator))) {
        let key = format!("fast:{holder}-{coordinator}");
        set(&mut cluster, 0, &key, "value");
        let holder = cluster.replicas_of(0, &key)[holder];
        ALL.into_iter().filter(|node| *node != holder).for_each(|node| cluster.evict(node, &key));
        assert_eq!(cluster.call(coordinator, &format!("delete {key}")), Some(Response::Deleted), "{key}");
        assert!(!cluster.holds(holder, &key), "{key}");
    }
}

#[test]
fn what_is_read_on_one_replica_is_not_evicted_as_unread_on_the_others() {
    let mut cluster = with_a_hot_set(Cluster::started(adaptive(), 1));
    stream_cold_values(&mut cluster, 0);
    let kept = ALL.map(|node| hot_items(&cluster, node));
    assert!(kept.iter().all(|kept| *kept * 100 >= HOT_KEYS * 95), "{kept:?}");
}

#[test]
fn a_hot_set_that_is_read_through_one_node_survives_that_node() {
    let hits = |cluster: &mut Cluster, node| {
        (0..HOT_KEYS).filter(|key| get(cluster, node, &format!("hot-{key}"), "one").is_some()).count()
    };
    let (mut cluster, value) = (with_a_hot_set(ring(1)), "x".repeat(8000));
    for number in 0..1500 {
        assert_eq!(cluster.call(0, &format!("set cold-{number} 0 0 8000\r\n{value}")), Some(Response::Stored));
        if number % 100 == 0 {
            hits(&mut cluster, 0);
        }
    }
    assert!(cluster.stat(1, "evictions") > Some(900));
    cluster.crash(0);
    cluster.run_for(seconds(5));
    let found = hits(&mut cluster, 1);
    println!("hot set: {found} of {HOT_KEYS} are hits on the next node");
    assert!(found * 100 >= HOT_KEYS * 95);
}

#[test]
fn a_recovered_item_arrives_with_its_popularity() {
    let mut cluster = with_a_hot_set(Cluster::started(adaptive(), 1));
    restart(&mut cluster, 1);
    stream_cold_values(&mut cluster, 1);
    assert_eq!(hot_items(&cluster, 1), HOT_KEYS);
}

#[test]
fn a_replayed_item_arrives_with_its_popularity() {
    let mut cluster = Cluster::started(adaptive(), 1);
    cluster.freeze(2);
    cluster.run_for(seconds(3));
    set(&mut cluster, 0, "missed", "value");
    (0..20).for_each(|key| set(&mut cluster, 0, &format!("later-{key}"), &"y".repeat(8100)));
    (0..3).for_each(|_| assert!(get(&mut cluster, 0, "missed", "one").is_some()));
    cluster.run_for(millis(200));
    cluster.thaw(2);
    assert!(cluster.run_until(seconds(10), |cluster| cluster.holds(2, "missed")));
    stream_cold_values(&mut cluster, 2);
    assert!(cluster.holds(2, "missed"));
}

#[test]
fn an_append_does_not_undo_a_set_that_the_leader_evicts_while_it_is_in_flight() {
    for_seeds(20, |seed| {
        let mut cluster = ring(seed);
        for round in 0..100 {
            let key = format!("key-{round}");
            set(&mut cluster, 0, &key, "old");
            let leader = cluster.replicas_of(0, &key)[0];
            assert!(cluster.request_line(leader, 2 * round, &format!("set {key} 0 0 3\r\nnew")));
            cluster.evict(leader, &key);
            assert!(cluster.request_line(leader, 2 * round + 1, &format!("append {key} 0 0 1\r\n!")));
            cluster.run_for(millis(50));
            assert_eq!(cluster.take_answers_to(2 * round..2 * round + 2).len(), 2);
            let value = get(&mut cluster, leader, &key, "quorum");
            assert!(value.as_ref().is_none_or(|value| value.starts_with("new")), "{key}: {value:?}");
        }
    });
}

#[test]
fn an_item_on_a_majority_is_found_while_its_leader_writes_the_same_partition() {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
    let leader = cluster.replicas_of(0, "key")[0];
    let partition_of = |key: &str| Token::of(key.as_bytes()).partition();
    let mut keys = (0..).map(|number| format!("other-{number}"));
    let neighbour = keys.find(|other| partition_of(other) == partition_of("key")).expect("there is one");

    cluster.set(leader, "key", "1");
    cluster.run_for(millis(100));
    cluster.evict(leader, "key");

    // This write stays in flight for longer than any number of lookups.
    cluster.network.slow_down(leader, 100_000);
    assert!(cluster.request_line(leader, 1, &format!("set {neighbour} 0 0 1\r\n2")));
    cluster.network.heal();
    assert_eq!(cluster.get(leader, "key").as_deref(), Some("1"));
}

#[test]
fn a_lookup_waits_for_a_write_that_its_leader_has_evicted_in_flight() {
    let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
    let leader = cluster.replicas_of(0, "key")[0];
    cluster.set(leader, "key", "1");
    cluster.run_for(millis(100));

    assert!(cluster.request_line(leader, 1, "set key 0 0 1\r\n5"));
    cluster.evict(leader, "key");
    cluster.network.slow_down(leader, 2_000);
    assert_eq!(cluster.call(leader, "incr key 1"), Some(Response::Number(6)));
}
