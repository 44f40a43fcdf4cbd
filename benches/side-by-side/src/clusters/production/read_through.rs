//! Generates the workloads of applications that get many values of one size at a time, and set those that they miss.

use super::workload::{CLIENTS_PER_NODE, Item, Level, Operation, Replication, Request, Step, Workload};
use crate::clusters::Plan;
use crate::random::seeded;
use crate::zipf::Zipf;

const EXPONENT: f64 = 0.9;

/// The values of all keys take this many times the memory of the cluster.
const OVERSUBSCRIPTION: usize = 4;

/// The warm-up reads this many times as many values as the cluster can hold.
const WARM_UP_CAPACITIES: usize = 4;

const FILL_STEP_SETS: usize = 100;

const LOKI: ReadThrough = ReadThrough {
    name: "loki",
    nodes: 3,
    node_mib: 128,
    value_bytes: 256_000,
    get_keys: 4,
    calm_gets: 1_000,
    clients: None,
    rate: 100,
    replication: Replication { copies: 2, level: Level::One, has_zones: false },
};

/// Loki's default size of a chunk.
const LOKI_CHUNKS: ReadThrough =
    ReadThrough { name: "loki-chunks", node_mib: 384, value_bytes: 1_500_000, calm_gets: 500, rate: 20, ..LOKI };

const MIMIR: ReadThrough = ReadThrough {
    name: "mimir",
    nodes: 3,
    node_mib: 64,
    value_bytes: 16_000,
    get_keys: 100,
    calm_gets: 500,
    clients: None,
    rate: 50,
    replication: Replication { level: Level::One, ..Replication::DEFAULT },
};

pub(super) const WEB: ReadThrough = ReadThrough {
    name: "web",
    nodes: 3,
    node_mib: 16,
    value_bytes: 1_000,
    get_keys: 20,
    calm_gets: 5_000,
    clients: None,
    rate: 500,
    replication: Replication::DEFAULT,
};

/// Nothing is batched for a lone client, so wake-ups dominate its costs.
const WEB_ONE_CLIENT: ReadThrough = ReadThrough { name: "web-one-client", clients: Some(1), calm_gets: 1_500, ..WEB };

const ZONES_QUORUM: ReadThrough = ReadThrough {
    name: "zones-quorum",
    nodes: 12,
    calm_gets: 8_000,
    rate: 200,
    replication: Replication { has_zones: true, ..WEB.replication },
    ..WEB
};

/// Each node is nearly idle, so that few requests share a message.
const ZONES_LIGHT_LOAD: ReadThrough =
    ReadThrough { name: "zones-light-load", clients: Some(48), calm_gets: 2_000, ..ZONES_QUORUM };

const ZONES_ONE: ReadThrough = ReadThrough {
    name: "zones-one",
    nodes: 12,
    node_mib: 16,
    calm_gets: 2_000,
    rate: 30,
    replication: Replication { has_zones: true, ..MIMIR.replication },
    ..MIMIR
};

pub(super) const ALL: [ReadThrough; 9] = [
    WEB,
    WEB_ONE_CLIENT,
    MIMIR,
    LOKI,
    ReadThrough { name: "loki-six", nodes: 6, node_mib: 64, calm_gets: 2_000, ..LOKI },
    LOKI_CHUNKS,
    ZONES_QUORUM,
    ZONES_LIGHT_LOAD,
    ZONES_ONE,
];

#[derive(Clone, Copy)]
pub(super) struct ReadThrough {
    pub(super) name: &'static str,
    pub(super) get_keys: usize,
    /// With [`Plan::FULL`].
    calm_gets: usize,
    /// `None` gives each node the usual number.
    clients: Option<usize>,
    rate: u32,
    nodes: usize,
    node_mib: u64,
    value_bytes: usize,
    replication: Replication,
}

impl ReadThrough {
    pub(super) fn workload(self, plan: Plan) -> Workload {
        let Self { name, nodes, node_mib, value_bytes, get_keys, calm_gets, clients, rate, replication } = self;
        let capacity = self.capacity();
        let item = |rank| Item { key: format!("tenant/{rank:024}"), value_bytes };

        let mut steps = self.steps(0);
        let mut draw = |reads: usize| steps.by_ref().take(reads / get_keys).collect();

        // Reads alone would take minutes to fill the many nodes of several zones.
        let warm_up = if replication.has_zones {
            [self.fill(), draw(capacity / 3)].concat()
        } else {
            draw(WARM_UP_CAPACITIES * capacity)
        };

        Workload {
            name: name.to_owned(),
            recipe: format!("gets of {get_keys} x {} KB, zipf {EXPONENT}", value_bytes / 1000),
            nodes,
            node_mib,
            replication,
            items: (0..OVERSUBSCRIPTION * capacity).map(item).collect(),
            refill: Operation::Set,
            fits_in_memory: false,
            clients: clients.unwrap_or(nodes * CLIENTS_PER_NODE),
            rate,
            warm_up,
            calm: draw(calm_gets * get_keys * plan.calm / Plan::FULL.calm),
            // More requests would refill a cache of few items, and hide the loss.
            after_kill: draw(plan.after_kill.min(capacity / 3)),
        }
    }

    /// Returns endless gets, none of which repeats a key.
    pub(super) fn steps(self, seed: u64) -> impl Iterator<Item = Step> {
        let ranks = Zipf::new((OVERSUBSCRIPTION * self.capacity()) as u32, EXPONENT);
        let mut rng = seeded(seed);

        std::iter::repeat_with(move || {
            let mut step = Step::new();
            while step.len() < self.get_keys {
                let request = Request { operation: Operation::Get, item: ranks.rank(rng.unit()) as usize };
                if !step.contains(&request) {
                    step.push(request);
                }
            }
            step
        })
    }

    /// Returns sets of more values than the cluster holds. The popular keys come last, so that they stay.
    fn fill(self) -> Vec<Step> {
        let ranks = (0..self.capacity() * 4 / 3).rev();
        let sets: Vec<Request> = ranks.map(|item| Request { operation: Operation::Set, item }).collect();
        sets.chunks(FILL_STEP_SETS).map(Vec::from).collect()
    }

    /// The number of values that fit into the memory of all nodes.
    fn capacity(self) -> usize {
        self.nodes * (self.node_mib << 20) as usize / self.value_bytes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{LOKI, Plan};

    #[test]
    fn even_a_quick_warm_up_names_more_values_than_the_cluster_holds() {
        let workload = LOKI.workload(Plan::QUICK);
        let named: BTreeSet<usize> = workload.warm_up.iter().flatten().map(|request| request.item).collect();

        assert!(named.len() > LOKI.capacity() * 5 / 4, "{}", named.len());
        assert!(named.iter().all(|item| *item < workload.items.len()));
    }
}
