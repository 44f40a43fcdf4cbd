//! Whole clusters through seeded faults. `SIM_SEEDS=n` chooses how many, `SIM_SEED=x` replays one, and
//! `SIM_FROM=x` starts at another one. Even seeds run with full memory, and with `SIM_FULL=1` all.

use std::path::Path;

use memring_protocol::key::TokenMask;
use memring_tests::check::excuses::Excuse;
use memring_tests::sim::availability::Outage;
use memring_tests::sim::configurations::{self, run_any_configuration};
use memring_tests::sim::connection::ENTRY_POINTS;
use memring_tests::sim::disk_runs::{self, run_on_bad_disks, run_on_disks};
use memring_tests::sim::duplicate_names::{self, one_name_twice};
use memring_tests::sim::faults::COVERAGE;
use memring_tests::sim::planned_operations::{self, operate_without_loss};
use memring_tests::sim::planned_stops::{self, stop_and_return};
use memring_tests::sim::prefix_flushes::{self, flush_prefixes_through_faults};
use memring_tests::sim::runs::{run_contention, run_faults, run_leases};
use memring_tests::sim::seeds::{assert_coverage, env_number, run_seeds};
use memring_tests::sim::swarm::{self, run_swarm};
use memring_tests::sim::wrong_clocks::{self, run_with_wrong_clocks};
use memring_tests::sim::{collisions, neighbours, single_copy, splits};

/// The seeds of `make test`: one with free memory and one with full. CI runs 20, and `make test-all` 100.
const SEEDS: u64 = 2;

/// The seeds that CI runs of the slow tests.
const SLOW_SEEDS: u64 = 4;

/// So many seeds meet everything that can go wrong.
const MEETS_ALL: u64 = 100;

/// In so many seeds of the swarm, each pair of faults overlaps, also within a long absence.
const SWARM_MEETS_ALL: u64 = 2_000;

#[test]
fn no_acknowledged_write_is_lost_and_no_quorum_read_is_stale_under_faults() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim", count, run_faults);
    let faults: &[&str] = if count >= MEETS_ALL { &COVERAGE } else { &[] };
    assert_coverage("sim", &met, &[&ENTRY_POINTS, faults].concat(), count >= SEEDS);
}

#[test]
fn no_configuration_aborts_a_node_or_returns_a_value_that_nobody_wrote() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim configurations", count, run_any_configuration);
    assert_coverage("sim configurations", &met, &configurations::COVERAGE, count >= MEETS_ALL);
}

#[test]
fn no_swarm_of_faults_brings_an_old_value_back_or_costs_an_item_that_enough_copies_have_kept() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let mut met = run_seeds("sim swarm", count, run_swarm);

    for excuse in Excuse::ALL {
        let (keys, page) = (met.remove(excuse.name()).unwrap_or(0), excuse.statement().page);
        println!("sim swarm excused {keys} keys, {} ({page}:{})", excuse.name(), line_of(excuse));
    }

    for (kind, names) in [("pairs", swarm::pair_names()), ("pairs within a long absence", swarm::triple_names())] {
        let seeds: Vec<(u64, &str)> = names.iter().map(|name| (met.remove(name).unwrap_or(0), *name)).collect();
        let missing: Vec<&str> = seeds.iter().filter(|(seeds, _)| *seeds == 0).map(|(_, name)| *name).collect();

        let (fewest, rarest) = seeds.iter().min().expect("there are pairs");
        let (overlapped, all) = (names.len() - missing.len(), names.len());
        println!("sim swarm: {overlapped} of {all} {kind} have overlapped; the rarest in {fewest} seeds: {rarest}");

        let is_enough = count >= SWARM_MEETS_ALL && env_number("SIM_SEED").is_none();
        assert!(!is_enough || missing.is_empty(), "these faults have never overlapped: {missing:?}");
    }
    assert_coverage("sim swarm", &met, &swarm::COVERAGE, count >= SWARM_MEETS_ALL);
}

#[test]
fn the_manual_states_each_excuse_of_the_checkers() {
    assert!(Excuse::ALL.into_iter().all(|excuse| line_of(excuse) > 0));
}

/// Returns the line on which the manual states an excuse.
fn line_of(excuse: Excuse) -> usize {
    let statement = excuse.statement();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(statement.page);

    let text = std::fs::read_to_string(path).expect("the page exists");
    statement.line_in(&text).unwrap_or_else(|| panic!("the manual does not state {excuse:?}: {statement:?}"))
}

#[test]
#[ignore = "slow: make sim"]
fn availability_holds_in_every_outage_of_three_nodes() {
    // Each outage gets an even and an odd seed, for full and for free memory.
    let count = env_number("SIM_SEEDS").unwrap_or(0).max(2 * Outage::all_of_three().len() as u64);
    run_seeds("sim availability of three", count, |seed| {
        let outages = Outage::all_of_three();
        outages[seed as usize / 2 % outages.len()].check(seed)
    });
}

#[test]
#[ignore = "slow: make sim"]
fn availability_holds_in_sampled_outages_of_five_and_twelve_nodes() {
    run_seeds("sim availability", env_number("SIM_SEEDS").unwrap_or(SEEDS), |seed| Outage::sampled(seed).check(seed));
}

#[test]
fn nothing_is_lost_or_stale_while_values_are_on_disk() {
    run_seeds("sim disks", env_number("SIM_SEEDS").unwrap_or(SEEDS).div_ceil(4), run_on_disks);
}

#[test]
#[ignore = "slow: make sim"]
fn nothing_is_stale_while_disks_are_slow_torn_lost_or_full() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim bad disks", count.div_ceil(4), run_on_bad_disks);
    assert_coverage("sim bad disks", &met, &disk_runs::COVERAGE, count >= MEETS_ALL);
}

#[test]
fn nothing_returns_from_a_planned_stop_that_was_overwritten_deleted_flushed_or_expired() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim planned stops", count, stop_and_return);
    assert_coverage("sim planned stops", &met, &planned_stops::COVERAGE, count >= MEETS_ALL);
}

#[test]
fn wrong_clocks_neither_expire_items_early_nor_bring_them_back_nor_stop_writes() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim wrong clocks", count, run_with_wrong_clocks);
    assert_coverage("sim wrong clocks", &met, &wrong_clocks::COVERAGE, count >= MEETS_ALL);
}

#[test]
#[ignore = "slow: make sim"]
fn no_planned_operation_loses_a_cold_item() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim planned operations", count, operate_without_loss);
    assert_coverage("sim planned operations", &met, &planned_operations::COVERAGE, count >= MEETS_ALL);
}

#[test]
fn the_only_copy_of_a_key_is_neither_lost_nor_stale_while_nodes_join_and_leave() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim single copy", count, single_copy::grow_and_shrink);
    assert_coverage("sim single copy", &met, &single_copy::COVERAGE, true);
}

#[test]
fn contested_keys_have_one_order_in_stable_clusters_on_the_majoritys_side_and_with_rival_leaders() {
    run_seeds("sim order", env_number("SIM_SEEDS").unwrap_or(SEEDS).div_ceil(6).max(2), run_contention);
}

#[test]
fn each_lease_is_won_once_through_any_nodes_under_faults() {
    run_seeds("sim leases", env_number("SIM_SEEDS").unwrap_or(SEEDS).div_ceil(6).max(2), run_leases);
}

#[test]
#[ignore = "slow: make sim"]
fn one_name_has_one_process_and_no_acknowledged_write_is_lost_over_it() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim names", count, one_name_twice);
    assert_coverage("sim names", &met, &duplicate_names::COVERAGE, count >= MEETS_ALL);
}

#[test]
fn no_item_of_a_flushed_prefix_returns_and_no_later_write_is_lost() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim prefixes", count, flush_prefixes_through_faults);
    assert_coverage("sim prefixes", &met, &prefix_flushes::COVERAGE, count >= MEETS_ALL);
}

#[test]
#[ignore = "slow: make sim"]
fn colliding_keys_may_miss_but_never_return_another_keys_value_or_an_outdated_one() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS).max(collisions::WORKLOADS);
    let met = run_seeds("sim collisions", count, |seed| {
        let _mask = TokenMask::set(collisions::mask_of(seed));
        collisions::run_colliding(seed)
    });

    let rare: &[&str] = if count >= MEETS_ALL { &collisions::COVERAGE } else { &[] };
    assert_coverage("sim collisions", &met, &[&[collisions::COLLIDING_HITS], rare].concat(), true);
}

#[test]
#[ignore = "slow: make sim"]
fn clusters_that_exchange_addresses_never_merge_nor_serve_each_others_items_nor_lose_a_node() {
    let count = env_number("SIM_SEEDS").unwrap_or(SLOW_SEEDS);
    let met = run_seeds("sim neighbours", count, neighbours::exchange_addresses);
    assert_coverage("sim neighbours", &met, &neighbours::COVERAGE, count >= MEETS_ALL);
}

#[test]
#[ignore = "slow: make sim"]
fn split_rings_merge_after_a_minute_and_serve_nothing_that_was_overwritten_in_either() {
    let count = env_number("SIM_SEEDS").unwrap_or(SLOW_SEEDS);
    let met = run_seeds("sim splits", count, splits::split_and_merge);
    assert_coverage("sim splits", &met, &splits::COVERAGE, count >= MEETS_ALL);
}
