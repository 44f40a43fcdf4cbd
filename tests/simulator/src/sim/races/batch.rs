//! Many schedules with one kind of fault share a cluster, because starting one and waiting for its timers cost far more
//! than a race.
//!
//! Each schedule has a partition of its own, and runs up to its fault while time stands still. Its key is chosen so that
//! the fault falls on the same nodes for all. The fault then happens once, and all continue together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use memring_protocol::key::PARTITIONS;

use super::execution::{Execution, OPERATIONS, RaceStep, RoleNodes, deliver_all};
use super::schedule::{ROLES, RaceFault, RaceSchedule};
use crate::sim::steps::{key_of, millis, seconds};
use crate::sim::{Cluster, ClusterOptions};

/// The nodes between which the lost frames travel.
const SENDER: usize = 0;
const RECEIVER: usize = 1;

const CRASHING: usize = 0;

/// Enough that no node evicts by itself.
const MEMORY_BYTES: usize = 64 << 20;

/// How long the link goes on losing frames. A node retries a write only if its peer stays silent.
const LOSS_LASTS: Duration = seconds(1);

/// So long after that, the nodes trust each other again.
const LOSS_ENDS_WITHIN: Duration = seconds(2);

/// Keys of distinct partitions, by their placement, which is the same in each batch.
static KEYS: OnceLock<BTreeMap<RoleNodes, Vec<String>>> = OnceLock::new();

/// What happens to the whole cluster of a batch. An eviction affects only its own key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SharedFault {
    Nothing,
    Loss,
    Reset,
    Crash,
}

impl SharedFault {
    pub(super) fn of(schedule: &RaceSchedule) -> Self {
        match schedule.fault_kind() {
            None | Some(RaceFault::Eviction) => Self::Nothing,
            Some(RaceFault::Loss) => Self::Loss,
            Some(RaceFault::Reset) => Self::Reset,
            Some(RaceFault::SenderCrash | RaceFault::ReceiverCrash) => Self::Crash,
        }
    }
}

pub(super) struct RaceBatch {
    cluster: Cluster,
    fault: SharedFault,
    unused_keys: Vec<(RoleNodes, std::slice::Iter<'static, String>)>,
    executions: Vec<Execution>,
}

impl RaceBatch {
    pub(super) fn new(fault: SharedFault) -> Self {
        let cluster = start_cluster();
        let keys = KEYS.get_or_init(|| keys_by_placement(&cluster));
        let unused_keys = keys.iter().map(|(nodes, keys)| (*nodes, keys.iter())).collect();
        Self { cluster, fault, unused_keys, executions: Vec::new() }
    }

    /// Runs a schedule up to its fault, and returns its steps. Returns `None` if no suitable key is left.
    pub(super) fn run(&mut self, schedule: &RaceSchedule) -> Option<Vec<RaceStep>> {
        let fits = |nodes: &RoleNodes| {
            schedule.fault.is_none_or(|fault| match fault.kind {
                RaceFault::Eviction => true,
                RaceFault::SenderCrash => nodes[fault.from] == CRASHING,
                RaceFault::ReceiverCrash => nodes[fault.to] == CRASHING,
                RaceFault::Loss | RaceFault::Reset => (nodes[fault.from], nodes[fault.to]) == (SENDER, RECEIVER),
            })
        };
        let mut placements = self.unused_keys.iter_mut().filter(|(nodes, _)| fits(nodes));
        let (nodes, key) = placements.find_map(|(nodes, keys)| Some((*nodes, keys.next()?)))?;

        let mut execution = Execution::new(schedule.clone(), key, nodes, self.executions.len() as u64 * OPERATIONS);
        execution.prepare(&mut self.cluster);
        let steps = execution.run(&mut self.cluster);

        self.executions.push(execution);
        Some(steps)
    }

    /// Lets the fault happen and the commands end, reads each key through each node, and returns the failures.
    pub(super) fn finish(mut self) -> Vec<String> {
        match self.fault {
            SharedFault::Reset => self.cluster.reset_links(SENDER, RECEIVER),
            SharedFault::Crash => self.cluster.crash(CRASHING),
            SharedFault::Loss => self.cluster.network.cut(SENDER, RECEIVER),
            SharedFault::Nothing => {}
        }

        for execution in &mut self.executions {
            execution.resume(&mut self.cluster);
        }
        if self.fault == SharedFault::Loss {
            self.cluster.run_for(LOSS_LASTS);
            self.cluster.network.heal();
            self.cluster.run_for(LOSS_ENDS_WITHIN);
        }
        self.await_replies();

        // The leader is the likeliest to have the last write, so a read through it could repair what the others show.
        for role in (0..ROLES.len()).rev() {
            for execution in &mut self.executions {
                deliver_all(&mut self.cluster, |cluster| execution.read(cluster, role));
            }
            self.await_replies();
        }

        let reads = (0..ROLES.len()).filter(|node| self.cluster.is_running(*node)).count();
        self.executions.iter().filter_map(|execution| execution.failure(reads)).collect()
    }

    /// This ends, because the cluster panics if a request misses its deadline.
    fn await_replies(&mut self) {
        loop {
            for reply in self.cluster.take_answers() {
                self.executions[(reply.operation / OPERATIONS) as usize].on_reply(reply.operation, &reply.response);
            }
            if !self.executions.iter().any(|execution| execution.is_waiting(&self.cluster)) {
                return;
            }
            self.cluster.run_for(millis(20));
        }
    }
}

fn start_cluster() -> Cluster {
    let options =
        ClusterOptions { workers: 1, memory_limit_bytes: MEMORY_BYTES, ..ClusterOptions::ring_of(ROLES.len()) };
    let mut cluster = Cluster::started(options, 1);

    // With equal delays, the order of one key's frames does not depend on the other keys.
    cluster.network.conditions.delay_max_us = cluster.network.conditions.delay_min_us;
    cluster.run_for(seconds(1));
    cluster
}

fn keys_by_placement(cluster: &Cluster) -> BTreeMap<RoleNodes, Vec<String>> {
    let mut partitions = BTreeSet::new();
    let mut keys: BTreeMap<RoleNodes, Vec<String>> = BTreeMap::new();

    let names = (0..3 * usize::from(PARTITIONS)).map(|number| format!("race-{number}"));
    for name in names.filter(|name| partitions.insert(key_of(name).partition())) {
        let mut nodes = cluster.replicas_of(0, &name);
        nodes.extend((0..ROLES.len()).find(|node| !nodes.contains(node)));
        keys.entry(nodes.try_into().expect("one node has no copy")).or_default().push(name);
    }
    keys
}
