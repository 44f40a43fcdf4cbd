//! Real clusters through faults, each run a program of its own: see `tests/src/real`. Run by `scripts/faults.sh`.
//!
//! `MEMRING_BIN` names the program, `FAULT_SEED` the seed, `WRITES` the writes of the loop of kills.

use std::process::Command;

#[expect(clippy::disallowed_methods, reason = "a test's own knobs")]
pub(crate) fn knob(name: &str, otherwise: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| otherwise.to_owned())
}

/// The path of the program under test.
pub(crate) fn memring() -> String {
    knob("MEMRING_BIN", concat!(env!("CARGO_MANIFEST_DIR"), "/../target/quick/memring"))
}

/// Runs one scenario with full and with free memory: only the latter shows that nothing is lost.
#[track_caller]
fn run_scenario(scenario: &str) {
    run(scenario, &[]);
    run(scenario, &["--free-memory"]);
}

/// Like [`run_scenario`], and once more with a single copy of cold items.
#[track_caller]
fn run_also_with_cold_replicas(scenario: &str) {
    run_scenario(scenario);
    run(scenario, &["--cold-replicas", "1"]);
}

/// Its output is for people.
#[track_caller]
fn run(scenario: &str, options: &[&str]) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_faults"));
    command.args(["--binary", &memring(), "--seed", &knob("FAULT_SEED", "1"), "--writes", &knob("WRITES", "100000")]);
    let status = command.args(["--seconds", &knob("SECONDS_A_FAULT", "5"), scenario]).args(options).status();
    assert!(status.expect("the scenario runner starts").success(), "{scenario} {options:?}: see above");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn the_checkers_see_what_real_nodes_at_level_one_do_not_promise() {
    run("weak", &["--free-memory"]);
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn porcupine_accepts_one_memcached_and_rejects_three() {
    run("control", &[]);
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn clients_that_race_through_real_nodes_see_one_memcached() {
    run_also_with_cold_replicas("races");
}

#[test]
#[ignore = "real processes in network namespaces, root: scripts/faults.sh"]
fn a_lock_on_real_nodes_has_one_holder_while_a_link_loses_packets() {
    run("locks", &["--free-memory"]);
}

#[test]
#[ignore = "real processes in network namespaces, root: scripts/faults.sh"]
fn no_real_node_exits_under_all_commands_at_mixed_levels() {
    run_also_with_cold_replicas("levels");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn uncontended_sets_and_deletes_succeed_while_a_real_node_crashes_or_hangs() {
    run_also_with_cold_replicas("failover");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_with_two_copies_give_back_what_was_written_through_them() {
    run_scenario("own");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_that_are_killed_and_stopped_lose_nothing_and_serve_nothing_stale() {
    run_also_with_cold_replicas("kills");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn a_long_outage_of_most_real_nodes_brings_no_old_value_back() {
    run_scenario("outages");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_that_are_removed_behind_a_cut_serve_no_old_value() {
    run_scenario("removal");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn overloaded_real_nodes_keep_serving_through_a_kill() {
    run_scenario("overload");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn a_rolling_restart_of_real_nodes_with_one_copy_keeps_the_cache() {
    run("restarts", &[]);
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_are_replaced_under_new_names_without_a_loss_of_hits() {
    run("replace", &[]);
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_change_their_number_of_copies_without_a_loss_of_hits() {
    run("copies", &[]);
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn a_cluster_moves_to_tls_and_back_and_changes_its_keys_while_it_serves() {
    run_scenario("tls");
}

#[test]
#[ignore = "real processes in network namespaces, root: scripts/faults.sh"]
fn a_real_node_that_is_cut_off_answers_nothing_falsely_and_is_equal_within_ten_seconds() {
    run_scenario("minority");
}

#[test]
#[ignore = "real processes in network namespaces, root: scripts/faults.sh"]
fn real_nodes_keep_their_promises_over_links_that_fail_one_way_in_part_or_now_and_then() {
    run_also_with_cold_replicas("partitions");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_keep_their_promises_over_links_that_delay_reorder_and_double() {
    run_also_with_cold_replicas("relay");
}

#[test]
#[ignore = "real processes: scripts/faults.sh"]
fn real_nodes_keep_their_disks_through_a_restart_and_a_kill() {
    run("disks", &[]);
}
