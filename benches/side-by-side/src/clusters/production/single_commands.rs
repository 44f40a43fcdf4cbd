//! Workloads in which many connections send one command at a time. All items fit into memory.

use std::io::Result;
use std::net::SocketAddr;

use memring_launcher::Node;

use super::workload::{Item, Level, NODES, Operation, Replication, Request, Workload};
use crate::clusters::Plan;
use crate::clusters::clients::Routing;
use crate::clusters::cluster::Cluster;
use crate::items::put_key;
use crate::speed::generator::{Generator, Keys};
use crate::speed::replies::Order;
use crate::speed::targets::send_all;
use crate::speed::workloads::{self as speed, GET_1K, Items};

const CONNECTIONS: usize = 48;

const ITEMS: Items = Items { first: 0, count: 32_000, value_bytes: 224 };

/// One node could hold all items several times.
const NODE_MIB: u64 = 64;

const WARM_UP_COMMANDS: u64 = 5_000;

/// The gets after the kill are not timed, so they can have many keys.
const AFTER_KILL_GET_KEYS: usize = 100;

pub(super) const ALL: [SingleCommands; 4] = [
    SingleCommands { name: "gets-quorum", has_sets: false, level: Level::Quorum },
    SingleCommands { name: "gets-one", has_sets: false, level: Level::One },
    SingleCommands { name: "mixed-quorum", has_sets: true, level: Level::Quorum },
    SingleCommands { name: "mixed-one", has_sets: true, level: Level::One },
];

#[derive(Clone, Copy)]
pub(super) struct SingleCommands {
    pub(super) name: &'static str,
    /// Whether every tenth command is a set.
    has_sets: bool,
    level: Level,
}

impl SingleCommands {
    pub(super) fn workload(self, plan: Plan) -> Workload {
        let reads: Vec<_> = (0..plan.after_kill).map(|item| Request { operation: Operation::Get, item }).collect();

        Workload {
            name: self.name.to_owned(),
            recipe: format!("{CONNECTIONS} connections, {} B", ITEMS.value_bytes),
            nodes: NODES,
            node_mib: NODE_MIB,
            replication: Replication { level: self.level, ..Replication::DEFAULT },
            items: (0..ITEMS.count).map(item).collect(),
            refill: Operation::Set,
            single_commands: Some(self),
            warm_up: Vec::new(),
            calm: Vec::new(),
            after_kill: reads.chunks(AFTER_KILL_GET_KEYS).map(Vec::from).collect(),
        }
    }

    /// Stores all items, and returns the connections. They treat a miss as an error.
    pub(super) fn warm_up(self, cluster: &Cluster) -> Result<Generator> {
        let addresses: Vec<SocketAddr> = cluster.endpoints().iter().map(Node::socket_address).collect();
        let filling = speed::Workload::filling(ITEMS);

        if cluster.routing() == Routing::ByKey {
            // The generator does not hash keys, so each independent server needs all of them.
            addresses.iter().try_for_each(|address| send_all(&filling, *address, Order::AsRequested))?;
        } else {
            // A fill through one node could make it the leader of all partitions.
            let filling = speed::Workload { connections: addresses.len(), ..filling };
            let mut generator = Generator::connect(&filling, &addresses, Order::AsRequested, Keys::in_order(ITEMS))?;
            generator.run_batches(u64::from(ITEMS.count).div_ceil(filling.batch.operations()))?;
        }

        let load = speed::Workload { items: ITEMS, connections: CONNECTIONS, is_mixed: self.has_sets, ..GET_1K };
        let mut generator = Generator::connect(&load, &addresses, Order::AsRequested, Keys::random(ITEMS, 0))?;
        generator.run_batches(WARM_UP_COMMANDS)?;
        Ok(generator)
    }
}

fn item(number: u32) -> Item {
    let mut key = Vec::new();
    put_key(&mut key, number.into());
    Item { key: String::from_utf8(key).expect("keys are ASCII"), value_bytes: ITEMS.value_bytes }
}
