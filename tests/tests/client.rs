//! The client library on real nodes and on memcached: see `tests/src/real/routing.rs`. Run by `scripts/client.sh`.
//!
//! `MEMRING_BIN` names the program; `MEMCACHED_BIN` that of memcached, without which its test says that it was left out.

use std::path::{Path, PathBuf};

use memring_launcher::prerequisite;
use memring_tests::real::{loading, routing};

use crate::faults::{knob, memring};

/// Runs a scenario of the program, in a folder that goes with it if it ends well.
#[track_caller]
fn run_scenario(name: &str, binary: &str, scenario: impl FnOnce(&str, &Path) -> Result<(), String>) {
    let logs: PathBuf = std::env::temp_dir().join(format!("memring-client-{name}-{}", std::process::id()));
    if let Err(why) = scenario(binary, &logs) {
        panic!("{name}: {why}; logs in {}", logs.display());
    }
    let _ = std::fs::remove_dir_all(logs);
}

#[test]
#[ignore = "real processes: scripts/client.sh"]
fn gets_at_level_one_go_straight_to_a_replica_before_and_after_a_node_is_added() {
    run_scenario("straight", &memring(), routing::routes_to_replicas);
}

#[test]
#[ignore = "real processes: scripts/client.sh"]
fn a_node_that_is_killed_costs_no_read() {
    run_scenario("killed", &memring(), routing::killed);
}

#[test]
#[ignore = "real processes: scripts/client.sh"]
fn one_client_loads_a_value_for_all_who_miss_it() {
    run_scenario("loading", &memring(), loading::loading);
}

#[test]
#[ignore = "a part of the test above"]
fn one_process_of_those_that_miss_a_value() {
    let done = loading::one_process(&knob(loading::SEEDS, ""), &knob(loading::KEY, ""));
    done.expect("it gets the value");
}

#[test]
#[ignore = "real processes: scripts/client.sh"]
fn every_call_does_what_it_says_on_a_cluster() {
    run_scenario("calls", &memring(), routing::every_call);
}

#[test]
#[ignore = "real processes: scripts/client.sh"]
fn every_call_does_what_it_says_on_memcached_servers() {
    let Some(binary) = prerequisite::memcached() else { return };
    run_scenario("memcached", &binary, routing::memcached);
}
