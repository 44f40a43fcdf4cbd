//! Scenarios of copies that differ: comparing brings them together, and nothing else happens.
//!
//! Nobody reads in them, so that no read repairs anything.

use memring_protocol::key::{Key, Token};
use memring_protocol::text::Response;
use memring_tests::sim::measurements::for_seeds;
use memring_tests::sim::network::NetConditions;
use memring_tests::sim::pressure::key_in;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// A replica is cut off, and misses writes, overwrites and deletes of keys that it holds.
fn miss_writes(cluster: &mut Cluster, lonely: usize) {
    for key in 0..60 {
        cluster.set(key % 3, &format!("key-{key}"), "old");
    }
    cluster.run_for(seconds(1));
    let others = cluster.isolate(lonely);
    cluster.run_for(seconds(2));
    for key in 0..60 {
        let (through, key) = (others[key % 2], format!("key-{key}"));
        match key.len() % 2 {
            0 => cluster.set(through, &key, "new"),
            _ => assert_eq!(cluster.call(through, &format!("delete {key}")), Some(Response::Deleted), "{key}"),
        }
        cluster.set(through, &format!("more-{key}"), "new");
    }
    cluster.run_for(seconds(2));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn copies_that_differ_become_equal_within_ten_seconds_though_nobody_reads() {
    for_seeds(30, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
        let lonely = (seed % 3) as usize;
        miss_writes(&mut cluster, lonely);
        assert!(cluster.differing(&ALL) > 50, "it has missed what was written");
        cluster.count_arrivals();
        cluster.network.heal();
        cluster.await_equal(&ALL, seconds(10));
        assert!(cluster.arrivals().all(|(_, _, node, count)| node == lonely && count == 1), "to whom it was missing");
        assert_eq!(cluster.sum(&ALL, "repairs_sent"), 120);
        assert_eq!(cluster.sum(&ALL, "hints_replayed"), 0);
        cluster.run_for(seconds(60));
        assert_eq!(cluster.sum(&ALL, "repairs_sent"), 120, "and that is all");
        assert_eq!(cluster.sum(&ALL, "repairs") + cluster.sum(&ALL, "repairs_pending"), 0);
        for key in 0..60 {
            let key = format!("key-{key}");
            let expected = (key.len() % 2 == 0).then(|| "new".to_owned());
            assert_eq!(cluster.get(lonely, &key), expected, "{key}");
        }
    });
}

#[test]
fn the_last_writes_of_a_crashed_leader_reach_all_other_replicas() {
    let mut cluster = Cluster::started(ClusterOptions::default(), 1);
    let keys = (0..60).map(|key| format!("key-{key}")).filter(|key| cluster.replicas_of(0, key)[0] == 0);
    let keys: Vec<String> = keys.collect();
    keys.iter().for_each(|key| cluster.set(0, key, "old"));
    cluster.run_for(seconds(10));
    cluster.network.cut(0, 2);
    keys.iter().for_each(|key| cluster.set(0, key, "new"));
    cluster.crash(0);
    let differing = |cluster: &Cluster| keys.iter().filter(|key| cluster.held(1, key) != cluster.held(2, key)).count();
    assert!(differing(&cluster) > 10);
    cluster.run_for(seconds(10));
    assert_eq!(differing(&cluster), 0);
}

#[test]
fn a_paused_replica_gets_the_writes_whose_hints_were_dropped() {
    for paused in ALL {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), 1);
        cluster.run_for(seconds(10));

        cluster.pause(paused);
        cluster.run_for(seconds(2));
        for key in 0..30 {
            cluster.set((paused + 1) % 3, &format!("key-{key}"), "value");
        }
        cluster.run_for(seconds(1));
        cluster.resume(paused);

        cluster.run_for(millis(20));
        assert!(cluster.differing(&ALL) > 20, "node {paused} has missed the writes");
        cluster.await_equal(&ALL, seconds(10));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_version_that_another_node_than_its_author_confirmed_reaches_all_replicas() {
    let mut cluster =
        Cluster::started(ClusterOptions { replicas: 5, hint_memory_bytes: 0, ..ClusterOptions::ring_of(5) }, 1);
    let replicas = cluster.replicas_of(0, "key");
    let (minority, majority) = replicas.split_at(2);
    let author = minority[0];
    cluster.set(author, "key", "value");
    cluster.run_for(seconds(10));
    let (written, _) = cluster.held(author, "key").expect("it was stored");

    // A failed add makes a new leader confirm the value in its own term. The author has nothing new to send.
    cluster.network.split(minority, majority);
    cluster.run_for(seconds(1));
    assert_eq!(cluster.call(majority[0], "add key 0 0 1\r\nx"), Some(Response::NotStored));
    let (confirmed, _) = cluster.held(majority[0], "key").expect("it was kept");
    assert!(confirmed.stamp == written.stamp && confirmed.ballot.holder() != written.ballot.holder());

    cluster.network.heal();
    cluster.await_equal(&replicas, seconds(10));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_write_of_an_earlier_term_reaches_a_replica_that_the_leader_cannot_reach() {
    let options = ClusterOptions { replicas: 5, hint_memory_bytes: 0, ..ClusterOptions::ring_of(5) };
    let mut cluster = Cluster::started(options, 1);
    let replicas = cluster.replicas_of(0, "key");
    let [leader, author, .., target] = replicas[..] else { panic!("five replicas") };

    cluster.network.split(&[leader, target], &replicas[1..4]);
    cluster.run_for(seconds(5));
    cluster.set(author, "key", "value");

    // The first replica gets the write and its partition back, and begins a term with another key.
    cluster.network.heal();
    cluster.isolate(target);
    let neighbour = key_in(Token::of(b"key").partition());
    for _ in 0..20 {
        cluster.run_for(seconds(1));
        cluster.set(leader, neighbour, "value");
    }
    let ballot_of = |key| cluster.held(author, key).expect("it was stored").0.ballot;
    assert!(ballot_of("key") < ballot_of(neighbour));

    cluster.network.heal();
    cluster.network.split(&[leader], &[target]);
    assert!(cluster.run_until(seconds(10), |cluster| cluster.holds(target, "key")));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn partitions_are_compared_when_a_replica_has_left() {
    let mut cluster = Cluster::started(ClusterOptions::ring_of(4), 1);
    cluster.run_for(seconds(10));
    assert_eq!(cluster.sum(&ALL, "repairs_pending"), 0);
    let epoch = cluster.epoch(0);
    // Comparisons wait until the last write has settled, and are pending meanwhile.
    (0..4).for_each(|node| cluster.set(node, &format!("key-{node}"), "value"));
    cluster.drain(3);
    assert!(cluster.run_until(seconds(30), |cluster| cluster.epoch(0) == epoch + 2));
    cluster.run_for(seconds(1));
    assert!(cluster.sum(&ALL, "repairs_pending") > 10_000, "three quarters of the partitions have lost a replica");
    cluster.run_for(seconds(9));
    assert_eq!(cluster.sum(&ALL, "repairs_pending"), 0);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn what_hints_bring_is_not_sent_by_repair_too() {
    for_seeds(30, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::default(), seed);
        let lonely = (seed % 3) as usize;
        miss_writes(&mut cluster, lonely);
        cluster.count_arrivals();
        cluster.network.heal();
        cluster.await_equal(&ALL, seconds(10));
        cluster.run_for(seconds(40));
        assert_eq!((cluster.sum(&ALL, "hints_replayed"), cluster.sum(&ALL, "repairs_sent")), (120, 0));
        assert!(cluster.arrivals().all(|(_, _, node, count)| node == lonely && count == 1), "each once");
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn both_sides_of_a_split_get_what_the_other_wrote_at_level_one() {
    for_seeds(30, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
        let lonely = (seed % 3) as usize;
        let others = cluster.others(lonely);
        for key in 0..40 {
            // Some partitions have had a leader, which is on the other side then.
            cluster.set(key % 3, &format!("strict-{key}"), "x");
            cluster.set(key % 3, &format!("fast:key-{key}"), "old");
        }
        cluster.network.split(&[lonely], &others);
        cluster.run_for(seconds(2));
        for key in 0..40 {
            cluster.set(others[key % 2], &format!("strict-{key}"), "y");
            cluster.set(lonely, &format!("fast:key-{key}"), "here");
            cluster.set(lonely, &format!("fast:here-{key}"), "here");
            cluster.set(others[key % 2], &format!("fast:there-{key}"), "there");
        }
        cluster.run_for(seconds(2));
        cluster.network.heal();
        cluster.await_equal(&ALL, seconds(15));
        for (node, key) in (0..40).flat_map(|key| ALL.map(|node| (node, key))) {
            assert_eq!(cluster.get(node, &format!("fast:key-{key}")).as_deref(), Some("here"));
            assert_eq!(cluster.get(node, &format!("fast:here-{key}")).as_deref(), Some("here"));
            assert_eq!(cluster.get(node, &format!("fast:there-{key}")).as_deref(), Some("there"));
        }
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_entry_older_than_the_present_term_reaches_all_replicas_through_its_leader() {
    for_seeds(30, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
        let lonely = (seed % 3) as usize;
        let others = cluster.others(lonely);
        let of = |key: &str| Key::copy_from(key.as_bytes()).expect("a key").partition();
        // Of each partition one key at level one, and one at quorum, which gives the partition its terms.
        let beside = |fast: &str| {
            let alike = (0..).map(|number| format!("strict-{number}")).find(|key| of(key) == of(fast));
            alike.expect("there are as many as one likes")
        };
        let keys: Vec<(String, String)> =
            (0..8).map(|key| format!("fast:{key}")).map(|fast| (beside(&fast), fast)).collect();
        for (strict, fast) in &keys {
            cluster.set(lonely, strict, "x");
            cluster.set(lonely, fast, "old");
        }
        cluster.network.split(&[lonely], &others);
        cluster.run_for(seconds(4));
        for (strict, fast) in &keys {
            cluster.set(others[0], strict, "y");
            cluster.set(lonely, fast, "new");
        }
        cluster.network.heal();
        cluster.await_equal(&ALL, seconds(10));
        for (node, (_, fast)) in ALL.into_iter().flat_map(|node| keys.iter().map(move |key| (node, key))) {
            assert_eq!(cluster.get(node, fast).as_deref(), Some("new"), "{fast}");
        }
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn frames_that_vanish_leave_no_difference_behind() {
    for_seeds(30, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
        cluster.network.conditions = NetConditions { frame_loss: 0.02, ..NetConditions::good() };
        for key in 0..300 {
            let line = format!("set key-{} 0 0 3\r\n{key:03}", key % 100);
            // In doubt is an answer, too.
            cluster.call(key % 3, &line);
        }
        cluster.network.conditions = NetConditions::good();
        cluster.await_equal(&ALL, seconds(60));
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_deleted_key_does_not_return_from_a_replica_that_missed_the_delete() {
    for_seeds(30, |seed| {
        let mut cluster = Cluster::started(ClusterOptions::without_hints(), seed);
        let lonely = (seed % 3) as usize;
        let others = cluster.others(lonely);
        for key in 0..40 {
            cluster.set(key % 3, &format!("key-{key}"), "x");
        }
        // Long enough that all copies were compared, and what is there was agreed upon.
        cluster.run_for(seconds(40));
        cluster.network.split(&[lonely], &others);
        cluster.run_for(seconds(2));
        for key in 0..40 {
            assert_eq!(cluster.call(others[key % 2], &format!("delete key-{key}")), Some(Response::Deleted));
        }
        cluster.network.heal();
        cluster.run_for(seconds(10));
        assert_eq!(cluster.differing(&ALL), 0);
        for other in &others {
            cluster.crash(*other);
            cluster.start(*other);
            cluster.await_healthy(&ALL, seconds(60));
        }
        for (node, key) in (0..40).flat_map(|key| ALL.map(|node| (node, key))) {
            assert_eq!(cluster.get(node, &format!("key-{key}")), None, "key-{key} through node {node}");
        }
    });
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn while_copies_evict_nothing_travels_twice_and_comparing_settles() {
    for_seeds(20, |seed| {
        let options = ClusterOptions { memory_limit_bytes: 1 << 20, ..ClusterOptions::without_hints() };
        let mut cluster = Cluster::started(options, seed);
        cluster.count_arrivals();
        let long = "v".repeat(900);
        for round in 0..12 {
            let lonely = round % 3;
            let others = cluster.others(lonely);
            for key in 0..300 {
                cluster.set(key % 3, &format!("fast:{round}-{key}"), &long);
                // What is read stays longer: at level one, so here only.
                cluster.call(key % 3, &format!("get fast:{round}-{}", key / 2));
                cluster.call(key % 3, &format!("get fast:{round}-{}", key / 2));
            }
            cluster.network.split(&[lonely], &others);
            cluster.run_for(seconds(2));
            for key in 0..50 {
                cluster.set(others[key % 2], &format!("missed-{round}-{key}"), &long);
            }
            cluster.network.heal();
            cluster.run_for(seconds(10));
        }
        let evicted = cluster.sum(&ALL, "evictions");
        assert!(evicted > 5_000, "{evicted} evictions");

        // Copies that have seen the same writes can evict the same keys, so each loses some that the others keep.
        (270..300).for_each(|key| cluster.evict(key % 3, &format!("fast:11-{key}")));
        cluster.run_for(seconds(70));
        assert!(cluster.differing(&ALL) > 10, "copies differ by what they have evicted");
        let (sent, pending) = (cluster.sum(&ALL, "repairs_sent"), cluster.sum(&ALL, "repairs_pending"));
        let compared = cluster.sum(&ALL, "partitions_differing");
        cluster.run_for(seconds(120));
        assert_eq!((cluster.sum(&ALL, "repairs_sent"), pending), (sent, 0), "still sending");
        assert_eq!(cluster.sum(&ALL, "partitions_differing"), compared, "still listing what has not changed");
        assert!(sent > 300, "{sent} sent of the 600 that were missed");
        let twice = cluster.arrivals().filter(|(.., count)| *count > 1).count();
        assert_eq!(twice, 0, "travelled twice");
        println!("seed {seed}: {evicted} evicted, {sent} of 600 sent, {} differ", cluster.differing(&ALL));
    });
}

/// Items of the large scenario, their size, and how many of them differ.
const MANY: usize = 1_000_000;
const VALUE_BYTES: usize = 1024;
const DIFFERING: usize = MANY / 100;

/// `make repair`: two million entries in two stores of 2 GB take a few minutes.
#[test]
#[ignore = "takes gigabytes and minutes: make repair"]
fn a_million_items_that_differ_in_a_hundredth_become_equal_for_less_than_thrice_their_bytes() {
    let options = ClusterOptions {
        nodes: 2,
        replicas: 2,
        expect: Some(2),
        memory_limit_bytes: 2 << 30,
        ..ClusterOptions::without_hints()
    };
    let mut cluster = Cluster::started(options, 1);
    let store = |cluster: &mut Cluster, node: usize, key: usize, letter: char| {
        let line = format!("set item-{key} 0 0 {VALUE_BYTES}\r\n{}", letter.to_string().repeat(VALUE_BYTES));
        assert!(cluster.request_line(node, key as u64, &line));
        if key % 256 == 255 {
            cluster.run_for(millis(2));
            assert!(cluster.take_answers().iter().all(|answer| answer.response == Response::Stored));
        }
    };
    (0..MANY).for_each(|key| store(&mut cluster, key % 2, key, 'a'));
    cluster.run_for(seconds(60));
    assert_eq!((cluster.differing(&[0, 1]), cluster.count(0, "curr_items")), (0, MANY as u64));
    assert_eq!(cluster.count(0, "evictions") + cluster.count(1, "evictions"), 0);

    cluster.network.split(&[0], &[1]);
    cluster.run_for(seconds(2));
    // Every hundredth is overwritten, on one side or the other.
    for number in 0..DIFFERING {
        store(&mut cluster, number % 2, number * (MANY / DIFFERING), 'b');
        if number % 256 == 0 {
            cluster.run_for(millis(2));
        }
    }
    cluster.run_for(seconds(2));
    let differ = cluster.differing(&[0, 1]);
    let (before, healed) = (cluster.sent_bytes(), cluster.now_us());
    cluster.network.heal();
    cluster.await_equal(&[0, 1], seconds(120));
    let (sent, took_ms) = (cluster.sent_bytes() - before, (cluster.now_us() - healed) / 1000);
    let entries = cluster.count(0, "repairs_sent") + cluster.count(1, "repairs_sent");
    let differing = (DIFFERING * VALUE_BYTES) as u64;
    println!("{MANY} items of {VALUE_BYTES} bytes, {DIFFERING} of them differ, in {differ} partitions");
    println!("equal {took_ms} ms after the heal, {entries} entries sent");
    println!("{sent} bytes of frames for {differing} bytes that differ: {:.2} times", sent as f64 / differing as f64);
    assert_eq!(entries, DIFFERING as u64, "each was sent once");
    assert!(sent <= 3 * differing);
}

/// A second open query would have each reply read as the reply to the other one. It shows as twice the rate.
#[test]
fn a_replica_that_is_trusted_again_gets_one_query_at_a_time() {
    const PARTITIONS_PER_QUERY: u64 = 512;
    const ROUND_TRIPS_PER_SECOND: u64 = 5;

    let mut cluster = Cluster::started(ClusterOptions { replicas: 2, ..ClusterOptions::ring_of(2) }, 1);
    let mut most_per_second = 0;

    // The first return starts a comparison of all partitions, and the later ones fall into it.
    for _ in 0..3 {
        cluster.network.slow_down(1, 250_000);
        for node in [0, 1] {
            cluster.call(node, "get key");
        }

        cluster.network.slow_down(1, 500_000 / ROUND_TRIPS_PER_SECOND);
        for _ in 0..5 {
            let before = cluster.sum(&[0, 1], "partitions_compared");
            cluster.run_for(seconds(1));
            most_per_second = most_per_second.max(cluster.sum(&[0, 1], "partitions_compared") - before);
        }
    }

    let queries = most_per_second.div_ceil(PARTITIONS_PER_QUERY);
    assert!(queries.abs_diff(ROUND_TRIPS_PER_SECOND) <= 1, "{queries} queries in a second");
}
