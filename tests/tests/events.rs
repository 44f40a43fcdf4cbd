//! What operators do and machines suffer, each mixed with another fault, in thirty simulated nodes and in a hundred. `SIM_EVENTS=n`
//! chooses how many seeds, `SIM_SEED=x` replays one, and `SIM_FROM=x` starts at another one.

use memring_tests::sim::events::{COVERAGE, hundred_nodes, thirty_nodes};
use memring_tests::sim::seeds::{assert_coverage, env_number, run_seeds};

/// So many seeds meet everything.
const MEETS_ALL: u64 = 150;

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn no_event_in_thirty_nodes_breaks_a_promise() {
    let count = env_number("SIM_EVENTS").unwrap_or(3);
    let met = run_seeds("sim thirty", count, thirty_nodes);
    assert_coverage("sim thirty", &met, &COVERAGE, count >= MEETS_ALL);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn no_event_in_a_hundred_nodes_breaks_a_promise() {
    let count = env_number("SIM_EVENTS").unwrap_or(50);
    let met = run_seeds("sim hundred", count, hundred_nodes);
    assert_coverage("sim hundred", &met, &COVERAGE, count >= MEETS_ALL);
}
