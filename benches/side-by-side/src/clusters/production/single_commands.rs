//! Generates workloads in which each request is one get or one set. All items fit into memory.

use super::workload::{CLIENTS_PER_NODE, Item, Level, NODES, Operation, Replication, Request, Step, Workload};
use crate::clusters::Plan;
use crate::random::seeded;
use crate::zipf::Zipf;

const KEYS: usize = 60_000;

const VALUE_BYTES: usize = 224;

const EXPONENT: f64 = 0.9;

/// One node could hold all items twice.
const NODE_MIB: u64 = 64;

/// The steps that are not timed have many keys.
const UNTIMED_STEP_KEYS: usize = 100;

/// The first read of an item through a node costs more than later ones.
const WARM_UP_READS: usize = NODES;

const GETS: SingleCommands = SingleCommands {
    name: "gets-quorum",
    nodes: NODES,
    sets_percent: 0,
    replication: Replication::DEFAULT,
    calm_commands: 30_000,
    rate: 5_000,
};

const AT_ONE: Replication = Replication { level: Level::One, ..Replication::DEFAULT };

const IN_ZONES: Replication = Replication { has_zones: true, ..Replication::DEFAULT };

pub(super) const ALL: [SingleCommands; 6] = [
    GETS,
    SingleCommands { name: "gets-one", replication: AT_ONE, ..GETS },
    SingleCommands { name: "mixed-quorum", sets_percent: 10, ..GETS },
    SingleCommands { name: "mixed-one", sets_percent: 10, replication: AT_ONE, ..GETS },
    SingleCommands { name: "sets-quorum", sets_percent: 100, ..GETS },
    SingleCommands { name: "zones-gets", nodes: 12, replication: IN_ZONES, rate: 2_000, ..GETS },
];

#[derive(Clone, Copy)]
pub(super) struct SingleCommands {
    pub(super) name: &'static str,
    nodes: usize,
    sets_percent: u64,
    replication: Replication,
    /// With [`Plan::FULL`].
    calm_commands: usize,
    rate: u32,
}

impl SingleCommands {
    pub(super) fn workload(self, plan: Plan) -> Workload {
        let Self { name, nodes, sets_percent, replication, calm_commands, rate } = self;
        let item = |rank| Item { key: format!("tenant/{rank:024}"), value_bytes: VALUE_BYTES };

        let mut warm_up = in_order(Operation::Set, KEYS);
        let reads = in_order(Operation::Get, KEYS).into_iter();
        warm_up.extend(reads.flat_map(|step| std::iter::repeat_n(step, WARM_UP_READS)));

        Workload {
            name: name.to_owned(),
            recipe: format!("single commands for {VALUE_BYTES} B, {sets_percent} % sets, zipf {EXPONENT}"),
            nodes,
            node_mib: NODE_MIB,
            replication,
            items: (0..KEYS).map(item).collect(),
            refill: Operation::Set,
            fits_in_memory: true,
            clients: nodes * CLIENTS_PER_NODE,
            rate,
            warm_up,
            calm: self.commands().take(calm_commands * plan.calm / Plan::FULL.calm).collect(),
            after_kill: in_order(Operation::Get, plan.after_kill),
        }
    }

    fn commands(self) -> impl Iterator<Item = Step> {
        let ranks = Zipf::new(KEYS as u32, EXPONENT);
        let mut rng = seeded(0);

        std::iter::repeat_with(move || {
            let operation = if rng.below(100) < self.sets_percent { Operation::Set } else { Operation::Get };
            vec![Request { operation, item: ranks.rank(rng.unit()) as usize }]
        })
    }
}

fn in_order(operation: Operation, keys: usize) -> Vec<Step> {
    let requests: Vec<Request> = (0..keys).map(|item| Request { operation, item }).collect();
    requests.chunks(UNTIMED_STEP_KEYS).map(Vec::from).collect()
}

#[cfg(test)]
mod tests {
    use super::{GETS, Operation, SingleCommands};

    #[test]
    fn sets_have_their_share_of_the_commands() {
        let sets = |sets_percent| {
            let commands = SingleCommands { sets_percent, ..GETS }.commands().take(1000);
            commands.filter(|step| step[0].operation == Operation::Set).count()
        };

        assert_eq!([sets(0), sets(100)], [0, 1000]);
        assert!((70..130).contains(&sets(10)));
    }
}
