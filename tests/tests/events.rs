//! What operators do and machines suffer, each mixed with another fault, in six simulated nodes, in thirty and in a hundred. `SIM_EVENTS=n`
//! chooses how many seeds, `SIM_SEED=x` replays one, and `SIM_FROM=x` starts at another one.

use memring_tests::sim::events::{COVERAGE, hundred_nodes, six_nodes, thirty_nodes};
use memring_tests::sim::seeds::{assert_coverage, env_number, run_seeds};

/// So many seeds meet everything.
const MEETS_ALL: u64 = 150;

/// Thirty nodes take some ten times as long to simulate as six. Fewer than three seeds have so few keys that a single
/// undecided one would exceed the allowed share.
fn seeds(of_thirty: bool) -> u64 {
    let some = env_number("SIM_SEEDS").unwrap_or(20) / 6;
    env_number("SIM_EVENTS").unwrap_or(if of_thirty { some.div_ceil(6).max(3) } else { some })
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn no_event_in_six_nodes_breaks_a_promise() {
    let met = run_seeds("sim events", seeds(false), six_nodes);
    assert_coverage("sim events", &met, &COVERAGE, seeds(false) >= MEETS_ALL);
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn no_event_in_thirty_nodes_breaks_a_promise() {
    let met = run_seeds("sim thirty", seeds(true), thirty_nodes);
    assert_coverage("sim thirty", &met, &COVERAGE, seeds(true) >= MEETS_ALL);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn no_event_in_a_hundred_nodes_breaks_a_promise() {
    let count = env_number("SIM_EVENTS").unwrap_or(50);
    let met = run_seeds("sim hundred", count, hundred_nodes);
    assert_coverage("sim hundred", &met, &COVERAGE, count >= MEETS_ALL);
}
