//! An outage beyond the guarantees, chosen by seed: any number of nodes fail for longer than every timer, and return in
//! any order.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use crate::sim::cluster::Cluster;
use crate::sim::network::{Coverage, NetConditions};
use crate::sim::node_options::AbsenceTimeouts;
use crate::sim::steps::{millis, seconds};

/// The least timeouts of any node. They are shorter than the defaults, because a run takes as long as its outage.
pub const TIMEOUTS_MIN: AbsenceTimeouts = AbsenceTimeouts { refound_after: seconds(9), remove_after: seconds(32) };

/// The first fault of a node begins within this time. That is long enough for the others to notice an earlier one.
const BEGINS_MAX_MS: u64 = 7_000;

/// How long a node works between two faults.
const GAP_MS: Range<u64> = 100..12_000;

/// How long a fault lasts: less than TCP retransmits, about `--refound-after`, longer, and longer than `--remove-after`.
const LASTS_MS: [Range<u64>; 5] = [300..3_000, 3_000..9_000, 9_000..18_000, 18_000..30_000, 42_000..50_000];

/// How long a node may wait after SIGTERM.
const STOP_WAIT: Duration = seconds(1);

/// A node that was stopped for at least this long spends the second half of that time on loading its items.
const SLOW_START_MS_MIN: u64 = 18_000;

/// How often it tells the others of its progress.
const LOADING_NOTICE_EVERY_MS: usize = 3_000;

/// What happens to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeFault {
    /// It is killed, and returns empty.
    Crash,
    /// It gets SIGTERM, and returns with its saved items if it has a `--data-dir`.
    Stop,
    /// It is paused.
    Hang,
    /// Its machine is suspended.
    Freeze,
    /// It reaches no other node.
    Isolate,
    /// It reaches only the nodes that have the same fault.
    Split,
}

/// A node's fault, with the times at which it begins and ends.
#[derive(Clone, Debug)]
pub struct PlannedFault {
    node: usize,
    fault: NodeFault,
    during_ms: Range<u64>,
}

/// The faults of one outage.
#[derive(Debug)]
pub struct OutagePlan {
    faults: Vec<PlannedFault>,
    is_degraded: bool,
    retransmits: bool,
}

/// What runs beside an outage.
pub trait OutageClients {
    /// Runs the cluster and its clients. A fault has just begun or ended.
    fn run(&mut self, cluster: &mut Cluster, time: Duration);

    /// Called before a node starts again, so that its options can change.
    fn before_start(&mut self, _cluster: &mut Cluster, _node: usize) {}
}

impl OutagePlan {
    /// Draws up to two faults for each node.
    pub fn random(random: &mut StdRng, nodes: usize) -> Self {
        use NodeFault::{Crash, Freeze, Hang, Isolate, Split, Stop};
        const FAULTS: [NodeFault; 10] = [Crash, Crash, Crash, Stop, Hang, Freeze, Isolate, Isolate, Split, Split];

        // Most outages end before a member is removed, and some before a partition is re-founded.
        let lengths = &LASTS_MS[..[1, 3, 4, 4, 4, 5][random.random_range(0..6)]];

        let mut faults = Vec::new();
        for node in 0..nodes {
            let mut begins = random.random_range(0..BEGINS_MAX_MS);
            for _ in 0..[0, 1, 1, 1, 2][random.random_range(0..5)] {
                let length = lengths[random.random_range(0..lengths.len())].clone();
                let ends = begins + random.random_range(length);

                let fault = FAULTS[random.random_range(0..FAULTS.len())];
                faults.push(PlannedFault { node, fault, during_ms: begins..ends });
                begins = ends + random.random_range(GAP_MS);
            }
        }
        Self { faults, is_degraded: random.random_bool(0.15), retransmits: random.random_bool(0.7) }
    }

    /// Draws faults that begin when another ends, so that the copies differ when one is given up. Independent faults
    /// seldom meet in this way.
    pub fn consecutive(random: &mut StdRng, nodes: usize) -> Self {
        use NodeFault::{Crash, Hang, Isolate, Split};

        let mut order: Vec<usize> = (0..nodes).collect();
        order.shuffle(random);
        let fault = |place: usize, fault, during_ms| PlannedFault { node: order[place], fault, during_ms };

        let turn_ms = random.random_range(1_500..4_000);
        let soon_ms = turn_ms + random.random_range(100..1_500);

        let faults = if nodes >= 5 && random.random_bool(0.7) {
            // A minority with all replicas of some keys is removed.
            let ends_ms = random.random_range(LASTS_MS[4].clone());
            vec![fault(0, Split, 0..ends_ms), fault(1, Split, 0..ends_ms)]
        } else if random.random_bool(0.25) {
            // The source of a recovery is lost before the other one has returned.
            vec![fault(0, Crash, 0..soon_ms), fault(1, Crash, 100..300), fault(2, Crash, turn_ms..soon_ms)]
        } else {
            // Of the two replicas with the latest writes, one returns empty and the other late.
            let absence = if random.random_bool(0.7) { Isolate } else { Hang };
            let ends_ms = turn_ms + random.random_range(12_000..17_000);
            vec![fault(0, Isolate, 0..turn_ms), fault(1, Crash, turn_ms..soon_ms), fault(2, absence, turn_ms..ends_ms)]
        };
        Self { faults, is_degraded: random.random_bool(0.3), retransmits: random.random_bool(0.3) }
    }

    /// Runs the outage until its last fault has ended.
    pub fn run(&self, cluster: &mut Cluster, clients: &mut dyn OutageClients) {
        let mut times: Vec<u64> =
            self.faults.iter().flat_map(|fault| [fault.during_ms.start, fault.during_ms.end]).collect();
        times.extend(self.faults.iter().flat_map(PlannedFault::loading_notices_ms));
        times.sort_unstable();
        times.dedup();

        cluster.network.retransmits = self.retransmits;
        if self.is_degraded {
            cluster.network.conditions = NetConditions::degraded();
        }

        let mut now_ms = 0;
        for at_ms in times {
            clients.run(cluster, millis(at_ms - now_ms));
            now_ms = at_ms;

            for planned in &self.faults {
                if planned.during_ms.start == at_ms {
                    planned.begin(cluster);
                } else if planned.during_ms.end == at_ms {
                    planned.end(cluster, clients);
                } else if planned.loading_notices_ms().any(|notice_ms| notice_ms == at_ms) {
                    planned.announce_loading(cluster, at_ms);
                }
            }
            self.cut_links(cluster, at_ms);
        }
        cluster.network.conditions = NetConditions::good();
    }

    /// Counts the kinds of faults, and how long they last.
    pub fn coverage(&self) -> Coverage {
        let mut coverage = Coverage::new();

        for PlannedFault { fault, during_ms, .. } in &self.faults {
            let length = millis(during_ms.end - during_ms.start);
            let kinds = [
                (length > TIMEOUTS_MIN.refound_after).then(|| fault.name()),
                (length > TIMEOUTS_MIN.remove_after).then_some("longer than --remove-after"),
            ];
            kinds.into_iter().flatten().for_each(|kind| *coverage.entry(kind).or_default() += 1);
        }
        coverage
    }

    fn cut_links(&self, cluster: &mut Cluster, at_ms: u64) {
        let active = || self.faults.iter().filter(|planned| planned.during_ms.contains(&at_ms));
        let nodes_with = |fault| active().filter(move |planned| planned.fault == fault).map(|planned| planned.node);

        let side: Vec<usize> = nodes_with(NodeFault::Split).collect();
        let rest: Vec<usize> = (0..cluster.size()).filter(|node| !side.contains(node)).collect();
        cluster.network.heal();
        cluster.network.split(&side, &rest);

        for node in nodes_with(NodeFault::Isolate) {
            cluster.isolate(node);
        }
    }
}

impl PlannedFault {
    /// Returns when the node loads its items. That takes no time after most faults.
    fn loading_ms(&self) -> Range<u64> {
        let Range { start, end } = self.during_ms;
        let is_slow = self.fault == NodeFault::Stop && end - start >= SLOW_START_MS_MIN;
        if is_slow { start.midpoint(end)..end } else { end..end }
    }

    fn loading_notices_ms(&self) -> impl Iterator<Item = u64> {
        self.loading_ms().step_by(LOADING_NOTICE_EVERY_MS)
    }

    fn announce_loading(&self, cluster: &mut Cluster, at_ms: u64) {
        if cluster.has_saved_items(self.node) {
            let Range { start, end } = self.loading_ms();
            cluster.announce_loading(self.node, ((at_ms - start) * 100 / (end - start)) as u8);
            cluster.network.record("slow start");
        }
    }

    fn begin(&self, cluster: &mut Cluster) {
        match self.fault {
            NodeFault::Crash => cluster.crash(self.node),
            NodeFault::Stop => cluster.terminate(self.node, STOP_WAIT),
            NodeFault::Hang => cluster.pause(self.node),
            NodeFault::Freeze => cluster.freeze(self.node),
            NodeFault::Isolate | NodeFault::Split => {}
        }
    }

    fn end(&self, cluster: &mut Cluster, clients: &mut dyn OutageClients) {
        match self.fault {
            NodeFault::Crash | NodeFault::Stop => {
                // A node that is still waiting is killed, as an orchestrator does after its grace period.
                if cluster.is_running(self.node) {
                    cluster.crash(self.node);
                }
                clients.before_start(cluster, self.node);

                let loading_ms = self.loading_ms();
                cluster.start_after_loading(self.node, millis(loading_ms.end - loading_ms.start));
            }
            NodeFault::Hang => cluster.resume(self.node),
            NodeFault::Freeze => cluster.thaw(self.node),
            NodeFault::Isolate | NodeFault::Split => {}
        }
    }
}

impl NodeFault {
    fn name(self) -> &'static str {
        match self {
            Self::Crash => "long crash",
            Self::Stop => "long stop",
            Self::Hang => "long hang",
            Self::Freeze => "long freeze",
            Self::Isolate => "long isolation",
            Self::Split => "long split",
        }
    }
}
