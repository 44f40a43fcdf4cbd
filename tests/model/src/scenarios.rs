//! Exhaustive searches of the model of outages: no read returns an old value, and no add has two winners.
//!
//! The replicas are the members with the lowest numbers. So a node with a low number displaces a replica when it joins, and
//! one with a high number only changes the voters.

use std::collections::BTreeSet;

use crate::Move::{Join, Leave, Replicas};
use crate::{Budget, EXAMPLES, Move, Scenario};

fn scenario(
    members: &[u8],
    replicas: usize,
    moves: &[Move],
    [writes, crashes, restarts, evictions]: [u8; 4],
) -> Scenario {
    let budget = Budget { writes, crashes, restarts, evictions };
    Scenario { members: members.to_vec(), replicas, moves: moves.to_vec(), budget, has_delays: false }
}

fn with_delays(scenario: Scenario) -> Scenario {
    Scenario { has_delays: true, ..scenario }
}

/// Returns the examples that the scenarios have reached.
fn search(scenarios: impl IntoIterator<Item = Scenario>) -> BTreeSet<&'static str> {
    let search_one = |scenario: Scenario| {
        let description = format!("{scenario:?}");
        let exhausted = scenario.search().unwrap_or_else(|violation| panic!("{description}\n{violation}"));
        println!("{:>9} states: {description}", exhausted.states);
        exhausted.examples
    };
    scenarios.into_iter().flat_map(search_one).collect()
}

#[test]
fn small_scenarios_are_safe_and_reach_every_example() {
    let examples = search([
        with_delays(scenario(&[0, 1, 2], 3, &[], [2, 2, 0, 0])),
        scenario(&[0, 1, 2], 3, &[], [2, 2, 1, 1]),
        scenario(&[0, 1, 2], 3, &[Leave(2)], [2, 1, 0, 0]),
        scenario(&[0, 1, 2], 1, &[Leave(0)], [2, 1, 0, 0]),
        scenario(&[1, 2], 1, &[Join(3), Leave(1)], [2, 0, 0, 0]),
        scenario(&[1, 2], 2, &[Join(0), Leave(0)], [2, 0, 0, 0]),
    ]);
    assert_eq!(examples, BTreeSet::from(EXAMPLES));
}

#[test]
#[ignore = "slow: about a million states"]
fn three_nodes_are_safe_for_long() {
    search([
        scenario(&[0, 1, 2], 3, &[], [3, 2, 1, 1]),
        with_delays(scenario(&[0, 1, 2], 3, &[], [2, 2, 1, 0])),
        with_delays(scenario(&[0, 1, 2], 2, &[Leave(0)], [2, 1, 0, 0])),
        scenario(&[0, 1, 2], 1, &[Leave(0), Join(0)], [2, 1, 0, 0]),
        scenario(&[0, 1, 2], 3, &[Replicas(2), Replicas(3)], [2, 1, 0, 0]),
        scenario(&[1, 2, 3], 3, &[Join(0), Leave(1)], [2, 0, 0, 0]),
    ]);
}

#[test]
#[ignore = "slow: over half a million states"]
fn five_nodes_are_safe_for_long() {
    search([
        scenario(&[0, 1, 2, 3, 4], 5, &[], [2, 3, 0, 0]),
        scenario(&[1, 2, 3, 4, 5], 3, &[Join(0)], [2, 1, 0, 0]),
        scenario(&[0, 1, 2, 3, 4], 3, &[Leave(0)], [2, 1, 0, 0]),
    ]);
}
