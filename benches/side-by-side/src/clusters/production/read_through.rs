//! Generates the workloads of applications that get many values of one size at a time, and set those that they miss.

use super::workload::{Item, Operation, Request, Step, Workload};
use crate::clusters::Plan;
use crate::random::seeded;
use crate::zipf::Zipf;

const EXPONENT: f64 = 0.9;

/// The values of all keys take this many times the memory of the cluster.
const OVERSUBSCRIPTION: usize = 4;

/// The warm-up reads this many times as many values as the cluster can hold.
const WARM_UP_CAPACITIES: usize = 4;

const LOKI: ReadThrough = ReadThrough {
    name: "loki",
    nodes: 3,
    node_mib: 128,
    value_bytes: 256_000,
    get_keys: 4,
    calm_gets: 1_000,
    options: "--replicas 2 --read one --write one",
};

const MIMIR: ReadThrough = ReadThrough {
    name: "mimir",
    nodes: 3,
    node_mib: 64,
    value_bytes: 16_000,
    get_keys: 100,
    calm_gets: 500,
    options: "--read one --write one",
};

pub(super) const WEB: ReadThrough = ReadThrough {
    name: "web",
    nodes: 3,
    node_mib: 16,
    value_bytes: 1_000,
    get_keys: 20,
    calm_gets: 5_000,
    options: "",
};

pub(super) const ALL: [ReadThrough; 4] =
    [WEB, MIMIR, LOKI, ReadThrough { name: "loki-six", nodes: 6, node_mib: 64, ..LOKI }];

#[derive(Clone, Copy)]
pub(super) struct ReadThrough {
    pub(super) name: &'static str,
    pub(super) get_keys: usize,
    /// In a full run.
    calm_gets: usize,
    nodes: usize,
    node_mib: u64,
    value_bytes: usize,
    options: &'static str,
}

impl ReadThrough {
    pub(super) fn workload(self, plan: Plan) -> Workload {
        let Self { name, nodes, node_mib, value_bytes, get_keys, calm_gets, options } = self;
        let capacity = self.capacity();
        let item = |rank| Item { key: format!("tenant/{rank:024}"), value_bytes };

        let mut steps = self.steps(0);
        let mut draw = |reads: usize| steps.by_ref().take(reads / get_keys).collect();

        Workload {
            name: name.to_owned(),
            recipe: format!("gets of {get_keys} x {} KB, zipf {EXPONENT}", value_bytes / 1000),
            nodes,
            node_mib,
            options,
            items: (0..OVERSUBSCRIPTION * capacity).map(item).collect(),
            refill: Operation::Set,
            warm_up: draw(WARM_UP_CAPACITIES * capacity),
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
