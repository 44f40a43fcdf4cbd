//! What applications use stays in a full cluster, on all its replicas.

use memring_engine::report::reads_and_store_stats;
use memring_protocol::key::Key;
use memring_protocol::text::Response;
use memring_store::Eviction;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// The values that fill the memory of a node.
const CAPACITY: usize = 450;

/// Commands that show that their key is in use, with KEY for the key and VALUE for a value.
const USES: [&str; 10] = [
    "get KEY",
    "mg KEY",
    "gat 900 KEY",
    "touch KEY 900",
    "incr KEY 1",
    "ma KEY",
    "add KEY 0 0 1\r\n2",
    "cas KEY 0 0 1 1\r\n2",
    "replace KEY 0 0 8000\r\nVALUE",
    "set KEY 0 0 8000\r\nVALUE",
];

/// A number as large as all other values, so that no key stays because it is tiny.
fn value() -> String {
    format!("{:<8000}", 1)
}

fn set(cluster: &mut Cluster, key: &str) {
    assert_eq!(cluster.call(0, &format!("set {key} 0 0 8000\r\n{}", value())), Some(Response::Stored));
}

fn is_hit(cluster: &mut Cluster, node: usize, key: &str, level: &str) -> bool {
    cluster.meta(node, &format!("mg {key} v L{level}")).expect("an answer and no error").value.is_some()
}

pub(crate) fn adaptive() -> ClusterOptions {
    ClusterOptions {
        adjust: |settings| settings.eviction = Some(Eviction::ImpliedAdaptive),
        ..ClusterOptions::default()
    }
}

/// Returns a full cluster whose memory is taken by items that were read twice.
fn full_of_hot_items(options: ClusterOptions) -> Cluster {
    let mut cluster = Cluster::started(options, 1);
    for number in 0..2 * CAPACITY {
        set(&mut cluster, &format!("old-{number}"));
        for node in [0, 1] {
            is_hit(&mut cluster, node, &format!("old-{}", number.saturating_sub(10)), "all");
        }
    }
    cluster
}

fn evicts_like_lru(cluster: &Cluster, node: usize) -> bool {
    let (.., store) = reads_and_store_stats(cluster.shared(node).expect("it runs"));
    store.lru_pools > 0
}

#[test]
fn every_kind_of_use_keeps_a_key_on_all_replicas() {
    assert_that_uses_keep_keys(ClusterOptions::default());
    assert_that_uses_keep_keys(adaptive());
}

fn assert_that_uses_keep_keys(options: ClusterOptions) {
    let mut cluster = full_of_hot_items(options);
    let keys: Vec<String> = (0..USES.len()).map(|number| format!("used-{number}")).collect();
    keys.iter().for_each(|key| set(&mut cluster, key));
    set(&mut cluster, "unused");

    for round in 0..CAPACITY / 3 {
        (0..4).for_each(|number| set(&mut cluster, &format!("scan-{round}-{number}")));
        for (key, command) in keys.iter().zip(USES) {
            // The check comes first, because the command would bring an evicted key back.
            assert_eq!(ALL.map(|node| cluster.holds(node, key)), [true; 3], "round {round}: {command}");
            cluster.call(round % 3, &command.replace("KEY", key).replace("VALUE", &value()));
        }
    }

    assert_eq!(ALL.map(|node| cluster.holds(node, "unused")), [false; 3]);
}

#[test]
fn a_read_through_one_node_shows_on_the_others_until_the_next_write() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    let was_read = |cluster: &mut Cluster, key: &'static str| {
        cluster.run_for(seconds(1));
        let key = Key::new(key.into()).expect("a legal key");
        ALL.map(|node| {
            let store = &cluster.shared(node).expect("it runs").store;
            store.listing(cluster.cluster_time(node), &key).expect("it is held").fetched
        })
    };

    for key in ["read", "rewritten"] {
        set(&mut cluster, key);
        assert!(is_hit(&mut cluster, 0, key, "one"));
    }
    set(&mut cluster, "rewritten");

    assert_eq!(was_read(&mut cluster, "read"), [true; 3]);
    assert_eq!(was_read(&mut cluster, "rewritten"), [false; 3]);
}

/// The alert `MemringWorkingSetTooLarge` compares these two counts.
#[test]
fn evicted_items_count_as_read_on_all_replicas_under_both_policies() {
    for (options, reads) in
        [(ClusterOptions::default(), 2), (adaptive(), 2), (ClusterOptions::default(), 0), (adaptive(), 0)]
    {
        let mut cluster = Cluster::started(options, 1);
        for number in 0..2 * CAPACITY {
            let key = format!("key-{number}");
            set(&mut cluster, &key);
            (0..reads).for_each(|_| assert!(is_hit(&mut cluster, 0, &key, "one")));
            cluster.run_for(millis(20));
        }

        for node in ALL {
            let (.., store) = reads_and_store_stats(cluster.shared(node).expect("it runs"));
            assert_eq!(store.evictions > 2 * store.evicted_unfetched, reads > 0, "node {node}, {reads} reads");
        }
    }
}

#[test]
fn the_newest_items_stay_through_the_recovery_of_all_their_replicas() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    (0..2 * CAPACITY).for_each(|number| set(&mut cluster, &format!("old-{number}")));
    let sessions: Vec<String> = (0..CAPACITY / 20).map(|number| format!("session-{number}")).collect();
    sessions.iter().for_each(|key| set(&mut cluster, key));

    for node in ALL {
        cluster.crash(node);
        cluster.start(node);
        cluster.await_healthy(&ALL, seconds(60));
    }
    (0..CAPACITY / 4).for_each(|number| set(&mut cluster, &format!("new-{number}")));

    for key in &sessions {
        assert_eq!(ALL.map(|node| cluster.holds(node, key)), [true; 3], "{key}");
    }
}

#[test]
fn a_touched_item_outlives_one_that_was_only_read() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    let mut fillers = (0..).map(|number| format!("filler-{number}"));
    fillers.by_ref().take(2 * CAPACITY).for_each(|key| set(&mut cluster, &key));

    for key in ["read", "touched"] {
        set(&mut cluster, key);
        assert!(is_hit(&mut cluster, 0, key, "all"));
    }
    assert_eq!(cluster.call(0, "touch touched 900"), Some(Response::Touched));

    let mut lifetimes = [0, 0];
    for filler in fillers.take(4 * CAPACITY) {
        set(&mut cluster, &filler);
        for (lifetime, key) in lifetimes.iter_mut().zip(["read", "touched"]) {
            *lifetime += usize::from(ALL.iter().all(|node| cluster.holds(*node, key)));
        }
    }

    let [read, touched] = lifetimes;
    assert!((read + CAPACITY / 2..3 * CAPACITY).contains(&touched), "{touched} writes against {read}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn jobs_that_are_read_once_displace_items_that_were_hot() {
    assert_that_jobs_are_found(ClusterOptions::default(), 0);
    assert_that_jobs_are_found(adaptive(), 2 * CAPACITY);
}

fn assert_that_jobs_are_found(options: ClusterOptions, writes_to_learn: usize) {
    let mut cluster = full_of_hot_items(options);
    let delay = CAPACITY / 4;

    for number in 0..3 * CAPACITY {
        set(&mut cluster, &format!("job-{number}"));
        let Some(due) = number.checked_sub(delay) else { continue };
        let is_found = is_hit(&mut cluster, number % 3, &format!("job-{due}"), "quorum");
        assert!(is_found || number < writes_to_learn, "job {due} is lost");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_miss_is_no_loss_if_another_replica_serves_the_read() {
    let mut cluster = Cluster::started(adaptive(), 1);

    for number in 0..CAPACITY / 2 {
        let key = format!("key-{number}");
        set(&mut cluster, &key);
        cluster.run_for(millis(20));

        // An item that was read often earns nothing by another read, so its replica does not report that.
        (0..3).for_each(|_| assert!(is_hit(&mut cluster, 0, &key, "all")));
        cluster.run_for(millis(250));
        cluster.evict(0, &key);

        assert!(is_hit(&mut cluster, 0, &key, "one"));
        assert!(!evicts_like_lru(&cluster, 0), "after {key}");
    }
}

#[test]
fn a_counter_or_a_lock_that_was_evicted_is_a_loss_although_it_is_created_again() {
    for commands in [&["incr KEY 1", "set KEY 0 0 8000\r\nVALUE"][..], &["add KEY 0 0 8000\r\nVALUE"]] {
        let mut cluster = Cluster::started(adaptive(), 1);

        for number in 0..200 {
            let key = format!("key-{number}");
            set(&mut cluster, &key);
            cluster.run_for(millis(20));
            ALL.into_iter().for_each(|node| cluster.evict(node, &key));
            for command in commands {
                cluster.call(0, &command.replace("KEY", &key).replace("VALUE", &value()));
            }
        }

        assert_eq!(ALL.map(|node| evicts_like_lru(&cluster, node)), [true; 3], "{commands:?}");
    }
}
