//! `--cold-replicas`: a full cache keeps the values of cold items on their keepers only, and witness records elsewhere.

use memring_engine::state::{MemoryPortion, Namespace, Settings};
use memring_protocol::ring::NodeName;
use memring_protocol::text::Response;
use memring_tests::sim::steps::{ALL, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const VALUE_BYTES: usize = 8000;

/// So many items fill two thirds of three nodes with one copy, and twice the memory with three.
pub(crate) const ITEMS: usize = 750;

pub(crate) fn options() -> ClusterOptions {
    ClusterOptions { adjust: |settings| settings.cold_replicas = Some(1), ..ClusterOptions::default() }
}

pub(crate) fn ring(options: ClusterOptions) -> Cluster {
    let mut cluster = Cluster::started(options, 1);
    // The nodes learn from pings that the others' copies are complete.
    cluster.run_for(seconds(3));
    cluster
}

pub(crate) fn name(number: usize) -> String {
    format!("item-{number}")
}

pub(crate) fn value(number: usize) -> String {
    format!("{number:x>VALUE_BYTES$}")
}

pub(crate) fn fill(cluster: &mut Cluster, items: usize) {
    (0..items).for_each(|number| cluster.set(0, &name(number), &value(number)));
    cluster.run_for(millis(200));
}

fn filled(options: ClusterOptions) -> Cluster {
    let mut cluster = ring(options);
    fill(&mut cluster, ITEMS);
    cluster
}

/// Counts the items that a read finds, without making them popular.
fn hits(cluster: &mut Cluster, node: usize, items: usize, level: &str) -> usize {
    let mut is_hit = |number: &usize| {
        let found = cluster.meta(node, &format!("mg {} v u L{level}", name(*number))).expect("an answer").value;
        found.inspect(|found| assert_eq!(found[..], *value(*number).as_bytes())).is_some()
    };
    (0..items).filter(|number| is_hit(number)).count()
}

pub(crate) fn holders(cluster: &Cluster, key: &str) -> Vec<usize> {
    (0..cluster.size()).filter(|node| cluster.is_running(*node) && cluster.holds(*node, key)).collect()
}

/// Stores an item, and leaves its value on these ranks of its replicas only. Returns the replicas.
pub(crate) fn set_cold(cluster: &mut Cluster, key: &str, value: &str, ranks: &[usize]) -> Vec<usize> {
    cluster.set(0, key, value);
    cluster.run_for(millis(20));
    let replicas = cluster.replicas_of(0, key);
    (0..3).filter(|rank| !ranks.contains(rank)).for_each(|rank| cluster.drop_value(replicas[rank], key));
    replicas
}

#[test]
fn all_copies_stay_while_memory_is_free_and_then_only_the_keepers() {
    let mut cluster = ring(options());
    fill(&mut cluster, 200);
    assert!((0..200).all(|number| holders(&cluster, &name(number)) == ALL));
    fill(&mut cluster, ITEMS);
    for number in 0..300 {
        assert_eq!(holders(&cluster, &name(number)), cluster.replicas_of(0, &name(number))[..1], "{number}");
    }
    assert_eq!(cluster.sum(&ALL, "evictions"), 0);
    assert_eq!(cluster.sum(&ALL, "curr_items") + cluster.sum(&ALL, "witness_records"), 3 * ITEMS as u64);
    assert_eq!(cluster.differing(&ALL), 0, "witness records count in digests");
    for (node, level) in ALL.into_iter().zip(["one", "quorum", "all"]) {
        assert_eq!(hits(&mut cluster, node, ITEMS, level), ITEMS, "at {level}");
    }
}

#[test]
fn a_namespace_has_its_own_number_of_cold_replicas() {
    let mut cluster =
        ring(ClusterOptions { adjust: |settings| settings.namespaces[0].cold_replicas = Some(2), ..options() });
    (0..50).for_each(|number| cluster.set(0, &name(number), &value(number)));
    (0..430).for_each(|number| cluster.set(0, &format!("fast:{number}"), &value(number)));
    assert!((0..50).all(|number| holders(&cluster, &name(number)) == ALL));
    assert!((0..20).all(|number| holders(&cluster, &format!("fast:{number}")).len() == 2));
}

#[test]
fn sessions_keep_all_copies_beside_cold_rows_that_overfill_the_cache() {
    let adjust = |settings: &mut Settings| {
        settings.cold_replicas = Some(1);
        settings.namespaces = vec![Namespace {
            prefix: b"session:".to_vec(),
            cold_replicas: Some(3),
            memory_min: Some(MemoryPortion::Percent(25)),
            ..Namespace::default()
        }];
    };
    let mut cluster = ring(ClusterOptions { adjust, ..options() });
    let sessions: Vec<String> = (0..50).map(|number| format!("session:{number}")).collect();

    sessions.iter().for_each(|key| cluster.set(0, key, &value(0)));
    fill(&mut cluster, 3 * ITEMS);

    assert!(cluster.sum(&ALL, "evictions") > 0);
    for key in &sessions {
        assert_eq!(holders(&cluster, key), ALL, "{key}");
    }
}

#[test]
fn a_read_of_a_cold_item_takes_one_message_through_any_replica() {
    let mut cluster = ring(options());
    set_cold(&mut cluster, "key", &value(0), &[0]);
    for node in ALL {
        let before = cluster.read_messages();
        assert!(cluster.meta(node, "mg key v u").expect("an answer").value.is_some());
        assert_eq!(cluster.read_messages() - before, 1, "through node {node}");
    }
    assert_eq!(cluster.sum(&ALL, "read_repairs"), 0);
}

#[test]
fn an_item_that_becomes_hot_gets_its_copies_back_and_survives_its_keeper() {
    let mut cluster = filled(options());
    let key = name(0);
    let [keeper] = holders(&cluster, &key)[..] else { panic!("the item is cold") };
    for node in ALL.into_iter().cycle().take(60) {
        assert!(cluster.finds(node, &key));
        cluster.run_for(millis(20));
    }
    assert_eq!(holders(&cluster, &key), ALL);
    cluster.crash(keeper);
    cluster.run_for(seconds(5));
    let other = cluster.others(keeper)[0];
    assert_eq!(cluster.get(other, &key), Some(value(0)));
    assert!((ITEMS * 2 / 3..ITEMS).contains(&hits(&mut cluster, other, ITEMS, "quorum")), "its cold items are misses");
}

#[test]
fn hot_items_survive_a_crash_with_two_copies_at_level_one() {
    const HOT: usize = 30;
    let mut cluster = ring(ClusterOptions { replicas: 2, ..options() });
    fill(&mut cluster, ITEMS + 200);
    assert!((0..HOT).all(|number| holders(&cluster, &name(number)).len() == 1), "the items are cold");

    // Only a sample of the reads restores a copy.
    for node in ALL.into_iter().cycle().take(150) {
        assert!((0..HOT).all(|number| cluster.finds(node, &name(number))));
        cluster.run_for(millis(20));
    }
    cluster.crash(0);
    cluster.run_for(seconds(5));

    assert_eq!(hits(&mut cluster, 1, HOT, "one"), HOT);
}

#[test]
fn writes_that_need_the_old_value_find_it_on_any_replica() {
    let mut cluster = ring(options());
    for (rank, node) in (0..3).flat_map(|rank| ALL.map(|node| (rank, node))) {
        let key = format!("key-{rank}-{node}");
        set_cold(&mut cluster, &key, "1", &[rank]);
        assert_eq!(cluster.call(node, &format!("add {key} 0 0 1\r\n2")), Some(Response::NotStored), "{key}");
        assert_eq!(cluster.call(node, &format!("append {key} 0 0 1\r\n2")), Some(Response::Stored), "{key}");
        assert_eq!(cluster.get(node, &key).as_deref(), Some("12"), "{key}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_item_whose_keeper_is_away_is_a_miss_until_it_returns_unless_it_was_deleted() {
    let mut cluster = ring(options());
    for (key, delete) in [("read", None), ("deleted", Some("Lquorum")), ("deleted-at-one", Some("Lone"))] {
        let replicas = set_cold(&mut cluster, key, "value", &[0]);
        cluster.isolate(replicas[0]);
        cluster.run_for(seconds(5));
        assert_eq!(cluster.get(replicas[1], key), None);
        delete.map(|level| cluster.meta(replicas[1], &format!("md {key} {level}")).expect("an answer"));
        cluster.network.heal();
        cluster.await_healthy(&ALL, seconds(60));
        cluster.run_for(seconds(3));
        assert_eq!(ALL.map(|node| cluster.finds(node, key)), [delete.is_none(); 3], "{key}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn an_outdated_value_is_not_used_when_the_newest_has_only_witness_records_left() {
    for (outdated, evicts_witnesses) in [(0, false), (1, false), (2, false), (1, true), (2, true)] {
        let mut cluster = ring(ClusterOptions { hint_memory_bytes: 0, ..options() });
        let replicas = set_cold(&mut cluster, "key", "old", &[0, 1, 2]);
        let others = cluster.isolate(replicas[outdated]);
        cluster.run_for(seconds(3));
        cluster.set(others[0], "key", "new");
        for node in &others {
            cluster.drop_value(*node, "key");
            if evicts_witnesses {
                cluster.evict(*node, "key");
            }
        }
        cluster.network.heal();
        for node in ALL.into_iter().cycle().take(30) {
            assert!(!cluster.finds(node, "key"), "through node {node}, outdated rank {outdated}");
            cluster.run_for(millis(100));
        }
        assert_eq!(cluster.call(others[0], "append key 0 0 1\r\n!"), Some(Response::NotStored));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_leader_does_not_append_to_an_outdated_value_that_its_lookup_finds() {
    for evicts_witness in [false, true] {
        let mut cluster = ring(ClusterOptions { hint_memory_bytes: 0, ..options() });
        let [leader, current, outdated] = set_cold(&mut cluster, "key", "old", &[0, 1, 2])[..] else { unreachable!() };

        cluster.network.cut(leader, outdated);
        cluster.set(leader, "key", "new");
        cluster.network.heal();
        cluster.run_for(millis(600));
        assert!(cluster.held(outdated, "key") < cluster.held(leader, "key"), "repair has come too early");

        // The append follows at once, before the leader reports its eviction.
        cluster.evict(leader, "key");
        cluster.drop_value(current, "key");
        if evicts_witness {
            cluster.evict(current, "key");
        }
        assert_eq!(cluster.call(leader, "append key 0 0 1\r\n!"), Some(Response::NotStored));
    }
}

#[test]
fn a_stopping_keeper_does_not_hand_an_outdated_value_to_the_witnesses_of_a_newer_one() {
    let mut cluster = ring(ClusterOptions { hint_memory_bytes: 0, ..options() });
    let keeper = set_cold(&mut cluster, "key", "old", &[0])[0];
    // It is handed over too, and shows that the handover has happened.
    let mut names = (0..).map(name);
    let current = names.find(|key| cluster.replicas_of(0, key)[0] == keeper).expect("it keeps a third of the keys");
    set_cold(&mut cluster, &current, "current", &[0]);
    let others = cluster.isolate(keeper);
    cluster.run_for(seconds(3));
    cluster.set(others[0], "key", "new");
    others.iter().for_each(|node| cluster.drop_value(*node, "key"));
    cluster.network.heal();
    cluster.run_for(seconds(1));
    cluster.terminate(keeper, seconds(60));
    cluster.await_exit(&[keeper], seconds(10));
    assert!(!holders(&cluster, &current).is_empty());
    assert_eq!(holders(&cluster, "key"), [0; 0]);
}

#[test]
fn a_replica_that_restarts_empty_proves_cold_items_again() {
    let mut cluster = filled(options());
    let kept_by_others = (0..ITEMS).filter(|number| holders(&cluster, &name(*number)) != [2]).count();
    cluster.restart_after(2, seconds(1));
    cluster.await_healthy(&ALL, seconds(60));
    assert_eq!(cluster.differing(&ALL), 0);
    assert_eq!(hits(&mut cluster, 2, ITEMS, "quorum"), kept_by_others);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_rolling_restart_keeps_the_cold_items() {
    // They just fit on two nodes. Without the handover, each stop would lose a third of them.
    let (items, enough) = (540, 530);
    for has_data_dir in [false, true] {
        let mut cluster = ring(ClusterOptions { has_data_dir, ..options() });
        fill(&mut cluster, items);
        assert!(cluster.sum(&ALL, "witness_records") > 400);
        for node in ALL {
            cluster.terminate(node, seconds(60));
            cluster.await_exit(&[node], seconds(5));
            assert!(hits(&mut cluster, (node + 1) % 3, items, "quorum") >= enough, "without node {node}");
            cluster.start(node);
            cluster.await_healthy(&ALL, seconds(60));
            cluster.run_for(seconds(3));
        }
        assert!(hits(&mut cluster, 0, items, "quorum") >= enough);
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_cluster_that_stops_as_a_whole_returns_with_its_cold_items() {
    let mut cluster = filled(ClusterOptions { has_data_dir: true, ..options() });
    ALL.into_iter().for_each(|node| cluster.terminate(node, seconds(60)));
    cluster.await_exit(&ALL, seconds(10));
    cluster.start_all(&ALL);
    cluster.await_healthy(&ALL, seconds(60));
    assert_eq!(hits(&mut cluster, 0, ITEMS, "quorum"), ITEMS);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_drain_gives_the_cold_items_to_their_next_keepers() {
    let mut cluster = filled(ClusterOptions { nodes: 4, expect: Some(4), ..options() });
    assert!(cluster.sum(&ALL, "witness_records") > 300);
    cluster.drain(3);
    cluster.await_healthy(&ALL, seconds(60));
    assert_eq!(hits(&mut cluster, 0, ITEMS, "quorum"), ITEMS);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn copies_that_a_join_has_made_spare_displace_no_item_in_a_drain() {
    // They fill nine tenths of the fullest node that remains.
    let items = 850;

    // The drain begins before repair has compared the copies, or after that.
    for pause in [seconds(1), seconds(60)] {
        let mut cluster = Cluster::new(ClusterOptions { nodes: 4, expect: Some(3), ..options() }, 1);
        cluster.start_all(&ALL);
        cluster.await_healthy(&ALL, seconds(60));
        cluster.run_for(seconds(3));
        fill(&mut cluster, items);
        let before = hits(&mut cluster, 0, items, "quorum");

        cluster.start(3);
        cluster.await_healthy(&[0, 1, 2, 3], seconds(60));
        cluster.run_for(pause);

        cluster.drain(1);
        cluster.await_healthy(&[0, 2, 3], seconds(60));
        assert_eq!(hits(&mut cluster, 0, items, "quorum"), before, "after {pause:?}");
    }
}

/// Stores items whose values are on their first replicas only, although memory is free.
pub(crate) fn fill_cold(cluster: &mut Cluster, items: usize) {
    for number in 0..items {
        set_cold(cluster, &name(number), &value(number), &[0]);
    }
}

pub(crate) fn stop(cluster: &mut Cluster, node: usize) {
    cluster.terminate(node, seconds(60));
    cluster.await_exit(&[node], seconds(20));
}

fn restart_in_turn(cluster: &mut Cluster) {
    for node in ALL {
        stop(cluster, node);
        cluster.start(node);
        cluster.await_healthy(&ALL, seconds(60));
        cluster.run_for(seconds(7));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_new_keeper_asks_every_replica_for_its_values() {
    let mut cluster = ring(ClusterOptions { nodes: 4, expect: Some(4), ..options() });
    fill_cold(&mut cluster, 200);
    cluster.drain(3);
    cluster.await_healthy(&ALL, seconds(60));
    assert!(cluster.run_until(seconds(10), |cluster| cluster.shared(3).unwrap().topology().me().is_none()));
    assert_eq!(hits(&mut cluster, 0, 200, "quorum"), 200);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_drain_gives_the_values_to_the_replica_that_stands_in_for_an_absent_keeper() {
    let mut cluster = ring(ClusterOptions { nodes: 5, expect: Some(5), ..options() });
    fill_cold(&mut cluster, 200);
    let keys = (0..200).map(name).filter(|key| cluster.replicas_of(0, key)[..2] == [4, 3]);
    let keys: Vec<String> = keys.collect();

    stop(&mut cluster, 3);
    cluster.drain(4);
    assert!(cluster.run_until(seconds(60), |cluster| cluster.shared(4).unwrap().topology().me().is_none()));
    assert!(!keys.is_empty() && keys.iter().all(|key| cluster.finds(0, key)));
}

#[test]
fn a_stopping_keeper_hands_over_the_values_on_its_disk() {
    let mut cluster = ring(ClusterOptions { value_segments: Some(1024), ..options() });
    fill_cold(&mut cluster, 100);
    cluster.move_to_disk(2);
    stop(&mut cluster, 2);
    assert_eq!(hits(&mut cluster, 0, 100, "quorum"), 100);
}

#[test]
fn a_keeper_that_returns_empty_gets_its_values_before_the_others_drop_theirs() {
    let mut cluster = ring(ClusterOptions { replicas: 2, ..options() });
    fill(&mut cluster, 500);
    restart_in_turn(&mut cluster);
    assert_eq!(hits(&mut cluster, 0, 500, "one"), 500);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn values_that_their_keeper_saves_displace_no_last_copy() {
    let mut cluster = filled(ClusterOptions { has_data_dir: true, ..options() });
    stop(&mut cluster, 2);
    assert!(cluster.sum(&[0, 1], "values_restored") > 50, "free memory is used");

    // These writes need memory, which the values of the absent keeper give up.
    (0..40).for_each(|number| cluster.set(0, &format!("new-{number}"), &value(number)));
    assert_eq!(cluster.sum(&[0, 1], "evictions"), 0);

    cluster.start(2);
    cluster.await_healthy(&ALL, seconds(60));
    assert_eq!(hits(&mut cluster, 0, ITEMS, "quorum"), ITEMS);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_rolling_restart_of_a_full_cache_keeps_what_two_nodes_hold() {
    let items = 1100;
    let mut cluster = ring(options());
    fill(&mut cluster, items);

    stop(&mut cluster, 2);
    let on_two = hits(&mut cluster, 0, items, "quorum");
    cluster.start(2);
    cluster.await_healthy(&ALL, seconds(60));
    cluster.run_for(seconds(7));

    restart_in_turn(&mut cluster);
    let kept = hits(&mut cluster, 0, items, "quorum");
    assert!(on_two < items && kept * 100 >= on_two * 90, "{kept} items are left of {on_two}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_further_copy_displaces_no_item_of_a_nearly_full_cache() {
    let items = 1120;
    let mut cluster = ring(ClusterOptions { replicas: 2, has_data_dir: true, ..options() });
    fill(&mut cluster, items);
    let before = hits(&mut cluster, 0, items, "quorum");

    cluster.given_replicas.fill(Some(3));
    for node in ALL {
        stop(&mut cluster, node);
        cluster.start(node);
        assert!(cluster.run_until(seconds(60), |cluster| cluster.shared(node).unwrap().is_settled()));
    }
    assert!(cluster.run_until(seconds(60), |cluster| cluster.replicas_of(0, "any").len() == 3));
    cluster.await_healthy(&ALL, seconds(60));

    assert_eq!(hits(&mut cluster, 0, items, "quorum"), before);
}

#[test]
fn the_number_of_copies_changes_only_when_the_last_restarted_node_has_recovered() {
    let mut cluster = ring(ClusterOptions { replicas: 2, ..options() });
    fill(&mut cluster, 200);
    cluster.given_replicas.fill(Some(3));
    for node in ALL {
        cluster.await_healthy(&ALL, seconds(60));
        stop(&mut cluster, node);
        cluster.start(node);
    }
    cluster.network.slow_down(2, 100_000);

    let is_moving = |cluster: &Cluster| {
        cluster.shared(0).unwrap().topology().layout().is_some_and(|layout| layout.config.is_in_transition())
    };
    assert!(cluster.run_until(seconds(60), |cluster| cluster.is_synced(2) || is_moving(cluster)));
    assert!(!is_moving(&cluster));
    assert!(cluster.run_until(seconds(10), is_moving));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn saved_spare_copies_may_go_as_soon_as_recovery_has_found_them_on_their_keeper() {
    let mut cluster = ring(ClusterOptions { has_data_dir: true, ..options() });
    // Node 2 orders these writes, so only acknowledgements have shown that the keepers hold them.
    let is_spare = |cluster: &Cluster, number: &usize| cluster.replicas_of(0, &name(*number))[..2] == [0, 2];
    let spares: Vec<usize> = (ITEMS..3 * ITEMS).filter(|number| is_spare(&cluster, number)).take(200).collect();
    stop(&mut cluster, 0);
    spares.iter().for_each(|number| cluster.set(2, &name(*number), &value(*number)));
    cluster.start(0);
    cluster.await_healthy(&ALL, seconds(60));

    stop(&mut cluster, 2);
    cluster.start(2);
    cluster.await_healthy(&ALL, seconds(60));
    cluster.run_for(seconds(1));

    let own: Vec<usize> = (0..ITEMS).filter(|number| cluster.replicas_of(0, &name(*number))[0] == 2).collect();
    own.iter().for_each(|number| cluster.set(2, &name(*number), &value(*number)));
    assert_eq!(cluster.count(2, "evictions"), 0);
}

#[test]
fn operators_learn_which_items_have_only_one_copy() {
    let mut cluster = filled(options());
    let single = (0..ITEMS).filter(|number| holders(&cluster, &name(*number)) == [2]).count() as u64;
    assert!(single > 100 && (single..ITEMS as u64 / 2).contains(&cluster.count(2, "only_copies")));

    cluster.crash(2);
    cluster.run_for(seconds(5));
    let name = NodeName::new("n3").expect("a legal name");
    let plan = cluster.operate(0, |control, _, _| control.plan_removal(&[name])).expect("it runs").expect("n3 is down");
    assert_eq!(plan.partitions_lost, 0);
    assert!(plan.partitions_without_keeper.is_some_and(|partitions| (4000..7000).contains(&partitions)), "{plan:?}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_replica_that_leads_as_a_spare_drops_its_copies_once_the_keeper_has_them() {
    let mut cluster = ring(options());
    // Others take over the partitions of the node that is away, and go on leading them.
    cluster.crash(0);
    cluster.run_for(seconds(5));
    (0..ITEMS).for_each(|number| cluster.set(1, &name(number), "small"));
    cluster.start(0);
    cluster.await_healthy(&ALL, seconds(60));
    cluster.run_for(seconds(3));
    (0..ITEMS).for_each(|number| assert!(cluster.call(1, &format!("delete {}", name(number))).is_some()));
    fill(&mut cluster, ITEMS);
    assert!((0..300).all(|number| holders(&cluster, &name(number)) == cluster.replicas_of(0, &name(number))[..1]));
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn disks_hold_each_cold_item_once_and_keep_it_over_a_crash() {
    let items = 3 * ITEMS;
    let mut cluster = ring(ClusterOptions { value_segments: Some(2048), ..options() });
    fill(&mut cluster, items);
    assert!(cluster.sum(&ALL, "extstore_objects_written") < items as u64);
    // A simulated disk is written only on request, and takes a limited number of values at a time.
    ALL.into_iter().cycle().take(6).for_each(|node| cluster.move_to_disk(node));
    assert_eq!(hits(&mut cluster, 0, items, "quorum"), items);
    cluster.restart_after(2, seconds(1));
    cluster.await_healthy(&ALL, seconds(120));
    assert!(hits(&mut cluster, 0, items, "quorum") > items * 95 / 100);
}
