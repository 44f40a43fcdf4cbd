//! Scenarios of two processes that have one name.

use super::*;

impl World {
    /// A second process of the name of `of`; its number.
    fn add_twin(&mut self, of: usize, generation: u64, address: SocketAddr) -> usize {
        let mut machine = Membership::new(id(of, generation, address), "test", self.config.clone(), generation);
        let twin = self.nodes.len();
        let first = self.nodes[0].address;
        let mut out = Vec::new();
        machine.announce(self.now, first, &mut out);
        self.nodes.push(Node { machine: Some(machine), address, log: Vec::new(), renewed: 0 });
        self.act(twin, |_, _, effects| effects.append(&mut out));
        twin
    }

    fn generations(&self, node: usize) -> bool {
        self.nodes[node].machine.is_some()
    }

    /// Whom `node` takes for the process of this name.
    fn holder(&self, node: usize, of: usize) -> Option<SocketAddr> {
        let mut members = self.nodes[node].machine.as_ref()?.members();
        members.find(|member| member.id.name == name(of)).map(|member| member.id.peer)
    }
}

fn lossy(loss: f64) -> Loss {
    Box::new(move |_, _, _| loss)
}

#[test]
fn a_second_process_of_a_name_gives_way_and_nobody_notices() {
    for (seed, loss) in (0..SEEDS_OF_LONG).flat_map(|seed| [(seed, 0.0), (seed, 0.1)]) {
        let mut world = World::new(3, seed, lossy(loss));
        world.run_until(at(20.0));
        let (renewed, changes) = (world.nodes[2].renewed, world.nodes[0].log.len());
        // Whatever its clock says.
        for (number, generation) in [1, 9_000_000].into_iter().enumerate() {
            let twin = world.add_twin(2, generation, address(50 + number as u16));
            world.run_until(world.now.after(Duration::from_secs(4)));
            assert!(!world.generations(twin) && world.generations(2), "seed {seed}, loss {loss}");
            assert_eq!(world.holder(0, 2), Some(address(3)), "seed {seed}, loss {loss}");
        }
        if loss == 0.0 {
            assert_eq!((world.nodes[2].renewed, world.nodes[0].log.len()), (renewed, changes), "seed {seed}");
        }
    }
}

#[test]
fn who_is_silent_for_three_seconds_loses_its_name_and_gives_way_when_it_wakes() {
    for seed in 0..SEEDS_OF_LONG {
        let mut world = World::new(3, seed, lossless());
        world.run_until(at(20.0));
        let mut sleeper = world.nodes[2].machine.take();
        let twin = world.add_twin(2, [1, 9_000_000][seed as usize % 2], address(50));
        world.run_until(at(22.9));
        assert_eq!(world.holder(0, 2), Some(address(3)), "seed {seed}");
        world.run_until(at(23.5));
        assert_eq!([0, 1].map(|node| world.holder(node, 2)), [Some(address(50)); 2], "seed {seed}");
        std::mem::swap(&mut world.nodes[2].machine, &mut sleeper);
        world.run_until(at(25.0));
        assert!(world.generations(twin) && !world.generations(2), "seed {seed}");
        world.run_until(at(40.0));
        assert_eq!([0, 1].map(|node| world.holder(node, 2)), [Some(address(50)); 2], "seed {seed}");
        assert_eq!(world.state(1, 2), Some(MemberState::Alive), "seed {seed}");
    }
}

#[test]
fn of_two_that_start_together_one_survives() {
    for seed in 0..SEEDS_OF_LONG {
        let mut world = World::new(3, seed, lossless());
        world.run_until(at(20.0));
        world.nodes[2].machine = None;
        let first = world.add_twin(2, 9_000_000 + seed % 2, address(50));
        let apart = world.rng.random_range(0..8_000);
        world.run_until(Mono(world.now.0 + apart));
        let second = world.add_twin(2, 9_000_000, address(51));
        world.run_until(at(40.0));
        assert!(world.generations(first) != world.generations(second), "seed {seed}");
        let left = if world.generations(first) { address(50) } else { address(51) };
        assert_eq!([0, 1].map(|node| world.holder(node, 2)), [Some(left); 2], "seed {seed}");
    }
}

#[test]
fn a_node_whose_clock_went_back_joins_through_a_node_that_has_missed_its_last_run() {
    for seed in 0..SEEDS_OF_LONG {
        // Node 0 is cut off for all of the second run of node 3, and is the first to answer its third.
        let is_cut = |now: Mono, from: usize, to: usize| {
            let misses_run = (at(20.0)..at(40.0)).contains(&now) && (from == 0 || to == 0);
            misses_run || ((at(40.0)..at(41.0)).contains(&now) && from != 3 && to != 3)
        };
        let mut world = World::new(4, seed, Box::new(move |now, from, to| f64::from(is_cut(now, from, to))));
        world.run_until(at(21.0));

        world.start(3, 9_000_000, address(4));
        world.act(3, |machine, now, out| machine.announce(now, address(2), out));
        world.run_until(at(25.0));
        world.nodes[3].machine = None;
        world.run_until(at(40.0));

        world.start(3, 5, address(4));
        world.run_until(at(60.0));
        assert!(world.is_whole(), "seed {seed}");
    }
}

#[test]
fn a_restart_at_the_same_address_and_after_a_goodbye_waits_for_nobody() {
    for seed in 0..SEEDS_OF_LONG {
        let mut world = World::new(3, seed, lossless());
        world.run_until(at(20.0));
        world.nodes[2].machine = None;
        world.start(2, 9_000_000, address(3));
        world.run_until(at(20.1));
        assert!(world.is_whole(), "in place, seed {seed}");
        world.run_until(at(30.0));
        world.act(2, |machine, now, out| machine.leave(now, out));
        world.run_until(at(30.5));
        world.start(2, 9_100_000, address(60));
        world.run_until(at(30.6));
        assert!(world.is_whole(), "elsewhere, seed {seed}");
    }
}

#[test]
fn a_process_that_others_hear_keeps_its_name_though_the_newcomer_does_not_hear_it() {
    for seed in 0..SEEDS_OF_LONG {
        let deaf = |_, from: usize, to: usize| if (from, to) == (2, 3) { 1.0 } else { 0.0 };
        let mut world = World::new(3, seed, Box::new(deaf));
        world.run_until(at(20.0));
        let twin = world.add_twin(2, 9_000_000, address(50));
        world.run_until(at(23.0));
        assert!(!world.generations(twin) && world.generations(2), "seed {seed}");
        assert_eq!(world.holder(0, 2), Some(address(3)), "seed {seed}");
    }
}
