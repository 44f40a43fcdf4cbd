//! What a link that ends, or is cut, says of its peer.

use std::time::Duration;

use super::*;

/// The links of all others to `to` end, as the kernel sees to when a process dies.
fn end_links(world: &mut World, to: usize) {
    let peer = world.nodes[to].address;
    for node in (0..world.nodes.len()).filter(|node| *node != to) {
        world.act(node, |machine, now, out| machine.on_link_lost(now, peer, out));
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_crash_that_ends_links_is_known_within_two_seconds_however_many_they_are() {
    for (seed, count) in (0..SEEDS_OF_LONG).flat_map(|seed| [(seed, 3), (seed, 30)]) {
        let mut world = World::new(count, seed, lossless());
        world.run_until(at(20.0 + seed as f64 * 0.037));
        let (crash, victim) = (world.now, count - 1);
        world.nodes[victim].machine = None;
        end_links(&mut world, victim);
        world.run_until(crash.after(Duration::from_secs(2)));
        for node in 0..victim {
            assert_eq!(world.state(node, victim), Some(MemberState::Failed), "node {node} of {count}, seed {seed}");
        }
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_live_node_survives_the_loss_of_its_links() {
    for (seed, loss) in (0..SEEDS_OF_LONG).flat_map(|seed| [(seed, 0.0), (seed, 0.05)]) {
        let mut world = World::new(5, seed, Box::new(move |_, _, _| loss));
        world.run_until(at(20.0));
        for second in 0..10 {
            end_links(&mut world, 4);
            world.run_until(at(21.0 + f64::from(second)));
        }
        world.run_until(at(35.0));
        for (node, of) in pairs(5) {
            assert_eq!(world.verdicts(node, of), 0, "node {node} on {of}, seed {seed}");
        }
        assert!(world.is_whole(), "seed {seed}");
    }
}

/// The last node suspects all but its one neighbour, and each refutation must find that link within `suspect_after`.
#[test]
fn a_node_with_one_working_link_declares_no_live_node_failed() {
    const NODES: usize = 12;
    let is_cut = |low: usize, high: usize| match high {
        11 => low != 0,
        _ => (low + high).is_multiple_of(2),
    };

    for seed in 0..3 {
        let loss = move |now, from: usize, to: usize| f64::from(now > at(5.0) && is_cut(from.min(to), from.max(to)));
        let mut world = World::new(NODES, seed, Box::new(loss));
        world.run_until(at(25.0));

        for (node, of) in pairs(NODES) {
            assert_eq!(world.verdicts(node, of), 0, "node {node} on {of}, seed {seed}");
        }
    }
}
