//! Operators change a cluster with `--cold-replicas 1` while a client reads and writes, and no node fails.
//!
//! The items fit into the nodes that are up at any moment, or into all if the nodes save them. So after each operation
//! every item must still be there: any loss is a violation. At quorum, no read may be stale either.

use std::time::Duration;

use memring_engine::state::{MemoryPortion, Namespace, Settings};
use memring_protocol::level::Level;
use memring_protocol::ring::NodeName;
use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::runs::SimReport;
use super::steps::{millis, seconds};
use crate::check::registers::{
    RegisterAction, RegisterOp, RegisterOutcome, Violation, check_monotonic, check_registers,
};

/// The cases that a long run of seeds must cover.
pub const COVERAGE: [&str; 16] = [
    "Join",
    "Drain",
    "CancelDrain",
    "ChangeWeight",
    "Replace",
    "ChangeReplicas",
    "RollingRestart",
    "WholeRestart",
    "Nothing",
    "DataDir",
    "Disk",
    "two replicas",
    "three replicas",
    "quorum",
    "level one",
    "shares",
];

const OPERATIONS_PER_SEED: usize = 3;
const MEMBERS_MIN: usize = 3;
const VALUE_BYTES: usize = 8000;

/// About 60 % of what a node holds, because the fullest node keeps up to a third more items than the average.
const ITEMS_PER_NODE: usize = 200;

const STOP_WAIT: Duration = seconds(60);
const OPERATION_TIMEOUT: Duration = seconds(120);

/// The time between two requests of the client.
const STEP: Duration = millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Join,
    Drain,
    CancelDrain,
    ChangeWeight,
    Replace,
    ChangeReplicas,
    RollingRestart,
    WholeRestart,
}

/// What the nodes have beside their memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Storage {
    Nothing,
    DataDir,
    Disk,
}

struct OperationRun {
    cluster: Cluster,
    random: StdRng,
    storage: Storage,
    replicas: u8,
    members: Vec<usize>,
    /// The first host that has not run a node yet.
    next_host: usize,
    /// The node that is stopping or starting, which the client leaves alone.
    avoided: Option<usize>,
    items: usize,
    is_level_one: bool,
    /// The client's requests. Each item is a register, and its value is the position of its write in here.
    history: Vec<RegisterOp>,
    report: SimReport,
}

/// Runs one seed.
pub fn operate_without_loss(seed: u64) -> SimReport {
    let mut run = OperationRun::new(seed);
    run.fill();

    for _ in 0..OPERATIONS_PER_SEED {
        let operation = run.choose_operation();
        run.drop_some_spares();
        run.perform(operation);
        run.await_healthy();

        // Spare copies go some seconds after their keepers have returned.
        run.serve_for(seconds(7));
        if let Some(violation) = run.find_loss(operation) {
            eprintln!("seed {seed}, {:?}: {}", run.report.coverage, violation.0);
            run.report.violations.push(violation);
            break;
        }
    }

    if !run.is_level_one {
        run.report.violations.extend(check_registers(&run.history, run.items));
        run.report.violations.extend(check_monotonic(&run.history, run.items));
    }
    run.report
}

fn adjust<const IS_LEVEL_ONE: bool, const HAS_SHARE: bool>(settings: &mut Settings) {
    let level = if IS_LEVEL_ONE { Level::One } else { Level::Quorum };
    settings.read = Some(level);
    settings.write = Some(level);

    settings.namespaces.clear();
    if HAS_SHARE {
        let memory_min = Some(MemoryPortion::Percent(10));
        settings.namespaces.push(Namespace { prefix: b"item-1".to_vec(), memory_min, ..Namespace::default() });
    }
}

fn name(item: usize) -> String {
    format!("item-{item}")
}

fn value(number: u64) -> String {
    format!("{number:x>VALUE_BYTES$}")
}

fn number_in(value: &[u8]) -> u64 {
    String::from_utf8_lossy(value).trim_start_matches('x').parse().expect("the client wrote a number")
}

impl OperationRun {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x6f70_6572);
        let storage = [Storage::Nothing, Storage::DataDir, Storage::Disk][seed as usize % 3];
        let replicas = random.random_range(2..=3);
        let is_level_one = random.random_bool(0.5);
        let has_share = random.random_bool(0.25);
        let members = random.random_range(MEMBERS_MIN..=MEMBERS_MIN + 1);

        let options = ClusterOptions {
            nodes: members + OPERATIONS_PER_SEED,
            workers: 1,
            replicas,
            expect: Some(members),
            value_segments: (storage == Storage::Disk).then_some(8192),
            has_data_dir: storage != Storage::Nothing,
            adjust: match (is_level_one, has_share) {
                (false, false) => adjust::<false, false>,
                (false, true) => adjust::<false, true>,
                (true, false) => adjust::<true, false>,
                (true, true) => adjust::<true, true>,
            },
            ..ClusterOptions::default()
        };
        let mut cluster = Cluster::new(options, seed);
        cluster.cold_replicas = Some(1);

        let items = ITEMS_PER_NODE
            * match storage {
                Storage::Nothing => MEMBERS_MIN - 1,
                Storage::DataDir => MEMBERS_MIN,
                Storage::Disk => 2 * MEMBERS_MIN,
            };
        let mut run = Self {
            cluster,
            random,
            storage,
            replicas,
            members: (0..members).collect(),
            next_host: members,
            avoided: None,
            items,
            is_level_one,
            history: Vec::new(),
            report: SimReport::default(),
        };

        run.cover(&format!("{storage:?}"));
        run.cover(if replicas == 2 { "two replicas" } else { "three replicas" });
        run.cover(if is_level_one { "level one" } else { "quorum" });
        if has_share {
            run.cover("shares");
        }
        run
    }

    fn cover(&mut self, case: &str) {
        let case = COVERAGE.into_iter().find(|known| *known == case).expect("each case is listed");
        *self.report.coverage.entry(case).or_default() += 1;
    }

    fn fill(&mut self) {
        self.cluster.start_all(&self.members);
        self.cluster.await_healthy(&self.members, OPERATION_TIMEOUT);
        // The nodes learn from pings that the others' copies are complete.
        self.cluster.run_for(seconds(3));

        for item in 0..self.items {
            assert!(self.write(self.members[item % self.members.len()], item), "the fill has failed at {item}");
            self.cluster.write_disks();
        }
        self.cluster.run_for(millis(200));
    }

    /// Leaves half of the items on their keepers alone, as a cache would whose other items have just expired.
    fn drop_some_spares(&mut self) {
        for key in (0..self.items).step_by(2).map(name) {
            let replicas = self.cluster.replicas_of(self.members[0], &key);
            let kept = self.cluster.held(replicas[0], &key).filter(|(_, has_value)| *has_value);
            for spare in replicas[1..].iter().filter(|spare| kept.is_some() && self.cluster.held(**spare, &key) == kept)
            {
                self.cluster.drop_value(*spare, &key);
            }
        }
    }

    fn choose_operation(&mut self) -> Operation {
        use Operation::{
            CancelDrain, ChangeReplicas, ChangeWeight, Drain, Join, Replace, RollingRestart, WholeRestart,
        };

        let mut possible = vec![Join, ChangeWeight, Replace, ChangeReplicas, RollingRestart];
        if self.members.len() > MEMBERS_MIN {
            possible.extend([Drain, Drain, CancelDrain]);
        }
        if self.storage != Storage::Nothing {
            possible.push(WholeRestart);
        }

        let operation = *possible.choose(&mut self.random).expect("some are always possible");
        self.cover(&format!("{operation:?}"));
        operation
    }

    fn perform(&mut self, operation: Operation) {
        self.members.shuffle(&mut self.random);
        let node = self.members[0];

        match operation {
            Operation::Join => self.join(),
            Operation::Drain => self.drain(node),
            Operation::CancelDrain => self.cancel_drain(node),
            Operation::ChangeWeight => self.change_weight(node),
            Operation::Replace => self.replace(node),
            Operation::ChangeReplicas => self.change_replicas(),
            Operation::RollingRestart => self.restart_in_turn(),
            Operation::WholeRestart => self.restart_all(),
        }
    }

    fn join(&mut self) {
        let node = self.next_host;
        self.next_host += 1;
        self.members.push(node);
        self.start(node);
    }

    fn drain(&mut self, node: usize) {
        self.cluster.drain(node);
        self.serve_until(|cluster| cluster.shared(node).is_some_and(|shared| shared.topology().me().is_none()));
        self.stop(node);
        self.members.retain(|member| *member != node);
    }

    fn cancel_drain(&mut self, node: usize) {
        self.cluster.drain(node);
        let delay = millis(self.random.random_range(0..1500));
        self.serve_for(delay);
        self.cluster.operate(node, |control, now, effects| control.cancel_drain(now, effects));

        // The leave may end before the cancellation, and the node then joins again.
        self.serve_for(seconds(2));
    }

    fn change_weight(&mut self, node: usize) {
        self.cluster.weights[node] = if self.cluster.weights[node] == 100 { 85 } else { 100 };
        self.stop(node);
        self.start(node);
        self.serve_for(seconds(2));
    }

    /// Starts a node with a new name, and then stops the old one without a drain.
    fn replace(&mut self, node: usize) {
        self.join();
        self.await_healthy();
        self.stop(node);
        self.members.retain(|member| *member != node);
        self.serve_for(seconds(1));

        let name = NodeName::new(&format!("n{}", self.cluster.names[node])).expect("a legal name");
        let remove = |control: &mut memring_engine::control::Control, now, effects: &mut _| {
            control.remove_members(now, &[name], false, effects)
        };
        self.cluster.operate(self.members[0], remove).expect("it runs").expect("a majority is up");
    }

    fn change_replicas(&mut self) {
        self.replicas = if self.replicas == 2 { 3 } else { 2 };
        self.cluster.given_replicas.fill(Some(self.replicas));
        self.restart_in_turn();

        let viewer = self.members[0];
        let replicas = usize::from(self.replicas);
        self.serve_until(|cluster| cluster.replicas_of(viewer, "any").len() == replicas);
    }

    /// Stops each node as soon as the one before it has started, as Kubernetes does.
    fn restart_in_turn(&mut self) {
        for node in self.members.clone() {
            self.stop(node);
            let downtime = millis(self.random.random_range(0..3000));
            self.serve_for(downtime);
            self.start(node);
        }
    }

    fn restart_all(&mut self) {
        for node in &self.members {
            self.cluster.terminate(*node, STOP_WAIT);
        }
        self.cluster.await_exit(&self.members, OPERATION_TIMEOUT);

        for node in &self.members {
            self.cluster.run_for(millis(self.random.random_range(0..15_000)));
            self.cluster.start(*node);
        }
        self.cluster.await_healthy(&self.members, OPERATION_TIMEOUT);
    }

    fn stop(&mut self, node: usize) {
        self.avoided = Some(node);
        self.cluster.terminate(node, STOP_WAIT);
        self.serve_until(|cluster| !cluster.is_running(node));
    }

    /// Starts a node, and serves until its `/startupz` would succeed.
    fn start(&mut self, node: usize) {
        self.avoided = Some(node);
        self.cluster.start(node);
        self.serve_until(|cluster| cluster.shared(node).is_some_and(|shared| shared.is_settled()));
        self.avoided = None;
    }

    fn await_healthy(&mut self) {
        let members = self.members.clone();
        let has_no_others =
            |cluster: &Cluster| cluster.view(members[0]).is_some_and(|view| view.members.len() == members.len());
        self.serve_until(|cluster| has_no_others(cluster) && cluster.is_healthy(&members));
    }

    fn serve_for(&mut self, time: Duration) {
        let end_us = self.cluster.now_us() + time.as_micros() as u64;
        self.serve_until(|cluster| cluster.now_us() >= end_us);
    }

    /// Reads and rewrites items through the members until the condition holds. Panics on timeout.
    #[track_caller]
    fn serve_until(&mut self, is_done: impl Fn(&Cluster) -> bool) {
        let give_up_us = self.cluster.now_us() + OPERATION_TIMEOUT.as_micros() as u64;
        while !is_done(&self.cluster) {
            assert!(self.cluster.now_us() < give_up_us, "the operation does not end: {:?}", self.report.coverage);
            self.send_request();
            self.cluster.run_for(STEP);
            self.cluster.write_disks();
        }
    }

    fn send_request(&mut self) {
        let node = *self.members.choose(&mut self.random).expect("there are members");
        if self.avoided == Some(node) {
            return;
        }

        let item = self.random.random_range(0..self.items);
        let is_answered = if self.random.random_bool(0.1) { self.write(node, item) } else { self.read(node, item) };
        self.report.done += usize::from(is_answered);
        self.report.failed += usize::from(!is_answered);
    }

    /// Returns whether the write was acknowledged.
    fn write(&mut self, node: usize, item: usize) -> bool {
        let number = self.history.len() as u64 + 1;
        let start_us = self.cluster.now_us();
        let is_stored = self.cluster.try_set(node, &name(item), &value(number)) == Some(Response::Stored);

        let outcome = if is_stored { RegisterOutcome::Acknowledged } else { RegisterOutcome::InDoubt };
        self.record(node, item, start_us, RegisterAction::Write(number), outcome);
        is_stored
    }

    /// Returns whether the read was answered. A miss is not recorded, because a keeper may be away with its values.
    fn read(&mut self, node: usize, item: usize) -> bool {
        let start_us = self.cluster.now_us();
        let Some(Response::Values { values, .. }) = self.cluster.call(node, &format!("get {}", name(item))) else {
            return false;
        };

        if let Some((_, found)) = values.first() {
            self.record_hit(node, item, start_us, &found.value);
        }
        true
    }

    fn record_hit(&mut self, node: usize, item: usize, start_us: u64, value: &[u8]) {
        self.record(node, item, start_us, RegisterAction::Read, RegisterOutcome::Saw(Some(number_in(value))));
    }

    fn record(&mut self, node: usize, key: usize, start_us: u64, action: RegisterAction, outcome: RegisterOutcome) {
        let end_us = if outcome == RegisterOutcome::InDoubt { u64::MAX } else { self.cluster.now_us() };
        self.history.push(RegisterOp { key, node, action, start_us, end_us, outcome });
    }

    /// Reads each item without making it popular.
    fn find_loss(&mut self, operation: Operation) -> Option<Violation> {
        let mut lost = Vec::new();
        for item in 0..self.items {
            let node = self.members[item % self.members.len()];
            let start_us = self.cluster.now_us();
            match self.cluster.meta(node, &format!("mg {} v u", name(item))).and_then(|reply| reply.value) {
                Some(found) => self.record_hit(node, item, start_us, &found),
                None => lost.push(name(item)),
            }
            self.cluster.write_disks();
        }
        self.report.searched += self.items;

        let first = lost.first()?;
        let replicas = self.cluster.replicas_of(self.members[0], first);
        let held: Vec<_> = replicas.iter().map(|node| self.cluster.held(*node, first)).collect();
        let counts = ["evictions", "curr_items", "witness_records", "spare_bytes"]
            .map(|stat| (stat, Vec::from_iter(self.members.iter().map(|node| self.cluster.count(*node, stat)))));
        Some(Violation(format!(
            "{operation:?} has lost {} of {} items; the replicas of {first} hold {held:?}; {counts:?}",
            lost.len(),
            self.items
        )))
    }
}
