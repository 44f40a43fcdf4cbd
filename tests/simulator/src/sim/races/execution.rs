//! Runs one schedule on one key, step by step, and judges its history.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use memring_protocol::text::Response;

use super::schedule::{ROLES, RaceFault, RaceSchedule};
use crate::check::evictable::Memory;
use crate::check::key_order::{KeyAction, KeyOp, KeyOutcome, check_keys};
use crate::sim::cluster::{Cluster, InterceptedFrame};
use crate::sim::contention::{classic, meta, outcome_of};
use crate::sim::pressure::{UNANSWERED, neighbour};

/// The operation numbers of one execution: a first set, two commands, and a read through each node.
pub(super) const OPERATIONS: u64 = 3 + ROLES.len() as u64;

/// The value of an existing key, and the clients' numbers. All their sums differ, and none is stored with a TTL.
const OLD_NUMBER: u64 = 100;
const CLIENT_NUMBERS: [u64; 2] = [200, 400];

/// A race that takes more steps without any time passing is a livelock.
const STEPS_MAX: usize = 500;

/// The node of each role.
pub(super) type RoleNodes = [usize; ROLES.len()];

pub(super) struct Execution {
    schedule: RaceSchedule,
    key: &'static str,
    nodes: RoleNodes,
    first_operation: u64,
    ready: VecDeque<RaceInput>,
    delayed: VecDeque<RaceInput>,
    /// Its times count requests and replies, because steps take no time.
    history: Vec<KeyOp>,
    clock: u64,
    /// The indexes of the operations without a reply.
    open: Vec<usize>,
}

/// A step that an execution has taken.
pub(super) struct RaceStep {
    /// The roles of the sender and the receiver. They are equal for a client's command.
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) can_be_delayed: bool,
    receiver_has_copy: bool,
    input: u64,
    /// For each role, a hash of its earlier inputs in their order, which determine its state.
    states: [u64; ROLES.len()],
}

struct RaceInput {
    /// A hash of what has caused the input, which is the same in all schedules.
    id: u64,
    from: usize,
    to: usize,
    content: InputContent,
}

enum InputContent {
    Command(KeyAction),
    Frame(InterceptedFrame),
}

impl RaceStep {
    /// Returns a hash of the state that a fault before this step leads to, or `None` if it cannot occur here.
    pub(super) fn state_after(&self, fault: RaceFault) -> Option<u64> {
        let target = match fault {
            RaceFault::Eviction => self.receiver_has_copy.then(|| hash(("eviction", self.input)))?,
            _ if self.from == self.to => return None,
            RaceFault::Loss => hash(("loss", self.input)),
            RaceFault::Reset => hash(("reset", self.from.min(self.to), self.from.max(self.to))),
            RaceFault::SenderCrash => hash(("crash", self.from)),
            RaceFault::ReceiverCrash => hash(("crash", self.to)),
        };
        Some(hash((self.states, target)))
    }
}

impl Execution {
    pub(super) fn new(schedule: RaceSchedule, key: &'static str, nodes: RoleNodes, first_operation: u64) -> Self {
        let clients = schedule.race.clients.into_iter().zip(CLIENT_NUMBERS);
        let commands = clients.map(|(client, number)| RaceInput {
            id: number,
            from: client.role,
            to: client.role,
            content: InputContent::Command(client.action(number)),
        });

        Self {
            ready: commands.collect(),
            delayed: VecDeque::new(),
            schedule,
            key,
            nodes,
            first_operation,
            history: Vec::new(),
            clock: 0,
            open: Vec::new(),
        }
    }

    /// Gives the key and its partition the state in which the race begins. Either write makes the first replica lead.
    pub(super) fn prepare(&mut self, cluster: &mut Cluster) {
        let race = self.schedule.race;
        let leader = self.nodes[0];

        if race.key_exists {
            deliver_all(cluster, |cluster| self.send(cluster, leader, KeyAction::Set(OLD_NUMBER), classic));
            self.collect(cluster);
            assert_eq!(self.history[0].outcome, KeyOutcome::Done(None), "{}", self.schedule);
        }

        let other_key = neighbour(self.key);
        if race.is_full || !race.key_exists {
            let line = classic(other_key, KeyAction::Set(OLD_NUMBER));
            deliver_all(cluster, |cluster| assert!(cluster.request_line(leader, UNANSWERED, &line)));
            assert!(cluster.holds(leader, other_key), "{}", self.schedule);
        }
        if race.is_full {
            let (evicted, _) = cluster.held(leader, other_key).expect("it was just stored");
            for node in self.nodes {
                cluster.evict(node, other_key);
                // No time passes, so the node without a copy would date its writes before the evicted item.
                cluster.shared(node).expect("it runs").clock.observe(evicted.stamp);
            }
        }
    }

    /// Takes steps until no input is left, or up to a fault that affects other keys too.
    pub(super) fn run(&mut self, cluster: &mut Cluster) -> Vec<RaceStep> {
        let mut steps = Vec::new();
        let mut states = [0; ROLES.len()];

        loop {
            assert!(steps.len() < STEPS_MAX, "{} does not end", self.schedule);
            for _ in self.schedule.delays.iter().filter(|step| **step == steps.len()) {
                self.delayed.extend(self.ready.pop_front());
            }

            let can_be_delayed = !self.ready.is_empty() && self.ready.len() + self.delayed.len() > 1;
            let Some(input) = self.next_input() else { return steps };
            let RaceInput { id, from, to, content } = input;

            if let Some(fault) = self.schedule.fault.filter(|fault| fault.step == steps.len()) {
                assert_eq!((from, to), (fault.from, fault.to), "{} has taken other steps before", self.schedule);
                if fault.kind != RaceFault::Eviction {
                    return steps;
                }
                cluster.evict(self.nodes[to], self.key);
            }

            let receiver_has_copy = cluster.holds(self.nodes[to], self.key);
            steps.push(RaceStep { from, to, can_be_delayed, receiver_has_copy, input: id, states });
            states[to] = hash((states[to], id));

            let frames = cluster.intercept(|cluster| self.deliver(cluster, to, content));
            self.enqueue(frames, states[to]);
            self.collect(cluster);
        }
    }

    /// Delivers the inputs that have survived the fault. The network carries all later frames.
    pub(super) fn resume(&mut self, cluster: &mut Cluster) {
        let Some(fault) = self.schedule.fault else { return };

        while let Some(RaceInput { from, to, content, .. }) = self.next_input() {
            let is_on_link = (from, to) == (fault.from, fault.to) || (to, from) == (fault.from, fault.to);
            let is_lost = (fault.kind == RaceFault::Reset && is_on_link) || !cluster.is_running(self.nodes[from]);
            if !is_lost {
                self.deliver(cluster, to, content);
            }
        }
    }

    /// Starts a read through the node of a role, if it runs.
    pub(super) fn read(&mut self, cluster: &mut Cluster, role: usize) {
        self.send(cluster, self.nodes[role], KeyAction::Read, meta);
    }

    pub(super) fn is_waiting(&self, cluster: &Cluster) -> bool {
        self.open.iter().any(|index| cluster.is_running(self.history[*index].node))
    }

    pub(super) fn on_reply(&mut self, operation: u64, response: &Response) {
        let index = (operation - self.first_operation) as usize;
        self.open.retain(|open| *open != index);
        self.clock += 1;

        let operation = &mut self.history[index];
        operation.outcome = outcome_of(operation.action, response);
        if operation.outcome != KeyOutcome::InDoubt {
            operation.end_us = self.clock;
        }
    }

    /// Describes what is wrong with the history, which ends with this many reads.
    pub(super) fn failure(&self, reads: usize) -> Option<String> {
        let Self { schedule, history, nodes, .. } = self;
        let memory = if schedule.fault_kind() == Some(RaceFault::Eviction) { Memory::Full } else { Memory::Free };
        let must_succeed = if schedule.fault.is_some() { &history[history.len() - reads..] } else { history };

        let reason = if check_keys(history, 1, memory) != (Vec::new(), 0) {
            "no order explains the replies"
        } else if must_succeed.iter().any(|operation| operation.outcome == KeyOutcome::InDoubt) {
            "a request that met no fault has failed"
        } else {
            return None;
        };

        let lines: String = history.iter().map(|operation| format!("\n    {operation:?}")).collect();
        Some(format!("SIM_RACE=\"{schedule}\": {reason}; {ROLES:?} are nodes {nodes:?}{lines}"))
    }

    fn next_input(&mut self) -> Option<RaceInput> {
        self.ready.pop_front().or_else(|| self.delayed.pop_front())
    }

    /// Queues the frames of one step by the roles of their receivers, so that their order is the same for every key.
    fn enqueue(&mut self, mut frames: Vec<InterceptedFrame>, sender_state: u64) {
        let role_of = |node: usize| self.nodes.iter().position(|other| *other == node).expect("each node has a role");
        frames.sort_by_key(|frame| role_of(frame.to));

        for (index, frame) in frames.into_iter().enumerate() {
            self.ready.push_back(RaceInput {
                id: hash((sender_state, index)),
                from: role_of(frame.from),
                to: role_of(frame.to),
                content: InputContent::Frame(frame),
            });
        }
    }

    fn deliver(&mut self, cluster: &mut Cluster, role: usize, content: InputContent) {
        match content {
            InputContent::Command(action) => self.send(cluster, self.nodes[role], action, classic),
            InputContent::Frame(frame) => cluster.deliver(frame),
        }
    }

    fn send(&mut self, cluster: &mut Cluster, node: usize, action: KeyAction, line: fn(&str, KeyAction) -> String) {
        let index = self.history.len();
        if !cluster.request_line(node, self.first_operation + index as u64, &line(self.key, action)) {
            return;
        }

        self.clock += 1;
        self.open.push(index);
        self.history.push(KeyOp {
            key: 0,
            action,
            node,
            start_us: self.clock,
            end_us: u64::MAX,
            outcome: KeyOutcome::InDoubt,
        });
    }

    fn collect(&mut self, cluster: &mut Cluster) {
        for reply in cluster.take_answers_to(self.first_operation..self.first_operation + OPERATIONS) {
            self.on_reply(reply.operation, &reply.response);
        }
    }
}

/// Runs `action`, and delivers all frames that follow from it, in no time.
pub(super) fn deliver_all(cluster: &mut Cluster, action: impl FnOnce(&mut Cluster)) {
    let mut frames = VecDeque::from(cluster.intercept(action));
    while let Some(frame) = frames.pop_front() {
        frames.extend(cluster.intercept(|cluster| cluster.deliver(frame)));
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
