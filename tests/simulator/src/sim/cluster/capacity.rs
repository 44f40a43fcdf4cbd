//! Limits the CPU time and the bandwidth of simulated nodes, so that load makes queues.
//!
//! A worker handles its frames and its clients' requests one after the other. Requests wait until the server's
//! [`RequestWindow`] admits them. The frames of all workers share the node's outgoing bandwidth. The control thread has
//! connections and a share of the processor of its own, and so is not limited.

use std::collections::{BTreeMap, VecDeque};

use memring_engine::state::Settings;
use memring_engine::worker::{RequestWindow, WindowShare, value_bytes};
use memring_protocol::text::{Response, TextLimits};
use rand::RngExt;

use super::{CONTROL, Cluster, SimEvent, ThreadAddr};
use crate::sim::congestion::Stream;
use crate::sim::wire;

/// The most requests that start in one loop iteration.
const TURN_REQUESTS_MAX: usize = 64;

/// How often a worker with a full window checks it again.
const WINDOW_POLL_US: u64 = 500;

/// So many bytes of a frame or a request take as much CPU time as one more message.
const BYTES_PER_MESSAGE: u64 = 2048;

/// What a node's machine can do.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The CPU time of a worker for one short frame or request, in microseconds.
    pub message_us: u64,
    /// The outgoing bandwidth, in megabytes a second.
    pub megabytes_per_s: u64,
}

/// The queues of one process.
pub(super) struct Queues {
    sends_until_us: u64,
    workers: Vec<WorkerQueue>,
}

struct WorkerQueue {
    busy_until_us: u64,
    window: RequestWindow,
    /// The operation numbers and lines of the requests that are not admitted yet.
    waiting: VecDeque<(u64, String)>,
    admitted: BTreeMap<u64, WindowShare>,
}

impl Queues {
    pub(super) fn new(settings: &Settings) -> Self {
        let worker = |_| WorkerQueue {
            busy_until_us: 0,
            window: RequestWindow::new(settings),
            waiting: VecDeque::new(),
            admitted: BTreeMap::new(),
        };
        Self { sends_until_us: 0, workers: (0..settings.workers).map(worker).collect() }
    }
}

impl WorkerQueue {
    /// Queues the work for a message, and returns after how many microseconds it is done.
    fn add_work(&mut self, now_us: u64, capacity: Capacity, bytes: usize) -> u64 {
        let work_us = capacity.message_us * (BYTES_PER_MESSAGE + bytes as u64) / BYTES_PER_MESSAGE;
        self.busy_until_us = self.busy_until_us.max(now_us) + work_us;
        self.busy_until_us - now_us
    }
}

impl Cluster {
    /// Like [`Cluster::request_line`] for a node with a [`Capacity`]: the request waits for admission.
    pub fn queue_request(&mut self, node: usize, operation: u64, line: String) -> bool {
        let thread = self.random.random_range(0..self.options.workers);
        let generation = self.hosts[node].generation;
        let Some(running) = &mut self.hosts[node].running else { return false };

        let waiting = &mut running.queues.workers[thread].waiting;
        waiting.push_back((operation, line));
        if waiting.len() == 1 {
            self.push(0, SimEvent::Turn { to: ThreadAddr { node, generation, thread } });
        }
        true
    }

    /// Starts the waiting requests that fit into a worker's window.
    pub(super) fn on_turn(&mut self, to: ThreadAddr) {
        let now = self.node_now(to.node).mono;
        let capacity = self.capacities[to.node].expect("only a node with a capacity queues requests");
        let host = &mut self.hosts[to.node];
        let Some(running) = host.running.as_mut().filter(|_| host.generation == to.generation) else { return };

        let queue = &mut running.queues.workers[to.thread];
        if now >= queue.window.period_ends() {
            queue.window.end_period(now, running.workers[to.thread].has_congested_peer(now));
        }

        let limits = TextLimits { item_bytes_max: self.options.item_bytes_max, get_line_bytes_max: 8 << 20 };
        let mut admitted = Vec::new();
        let mut next_turn_us = WINDOW_POLL_US;
        while admitted.len() < TURN_REQUESTS_MAX
            && queue.window.is_open()
            && let Some((operation, line)) = queue.waiting.pop_front()
        {
            let kept_value_bytes = || running.workers[to.thread].kept_value_bytes();
            let share = queue.window.start(&wire::command_of(&wire::text_request(&line), &limits), kept_value_bytes);
            queue.admitted.insert(operation, share);
            next_turn_us = queue.add_work(self.now_us, capacity, line.len());
            self.deadlines.on_request(operation, &line);
            admitted.push((operation, line));
        }

        if !queue.waiting.is_empty() {
            self.push(next_turn_us, SimEvent::Turn { to });
        }
        self.serve_on(to.node, to.thread, |iteration| {
            for (operation, line) in &admitted {
                iteration.receive_text(*operation, line);
            }
        });
    }

    pub(super) fn release_share(&mut self, from: ThreadAddr, operation: u64, response: &Response) {
        let Some(running) = &mut self.hosts[from.node].running else { return };
        let queue = &mut running.queues.workers[from.thread];
        if let Some(share) = queue.admitted.remove(&operation) {
            queue.window.finish(share, value_bytes(response));
        }
    }

    /// Returns after how many microseconds a worker has handled this event, or `None` if it takes no time.
    pub(super) fn processing_us(&mut self, event: &SimEvent) -> Option<u64> {
        let (node, thread, bytes) = match event {
            SimEvent::Frame { from, to, bytes, .. } => (*to, from.thread, bytes.len()),
            SimEvent::Answer { to, bytes, .. } => (to.node, to.thread, bytes.len()),
            _ => return None,
        };

        let capacity = self.capacities[node].filter(|_| thread != CONTROL && self.is_up(node))?;
        let queue = &mut self.hosts[node].running.as_mut()?.queues.workers[thread];
        Some(queue.add_work(self.now_us, capacity, bytes))
    }

    /// Returns how many microseconds a frame waits in queues, in its node and in the network.
    pub(super) fn transfer_us(&mut self, stream: Stream, bytes: usize) -> u64 {
        let (sender, _, thread) = stream;
        let sending_us = self.sending_us(sender, thread, bytes);
        sending_us + self.network.congestion_us(stream, self.now_us + sending_us)
    }

    /// Returns after how many microseconds a frame has left its node.
    fn sending_us(&mut self, node: usize, thread: usize, bytes: usize) -> u64 {
        let Some(capacity) = self.capacities[node].filter(|_| thread != CONTROL) else { return 0 };
        let Some(running) = &mut self.hosts[node].running else { return 0 };

        let until_us = &mut running.queues.sends_until_us;
        *until_us = self.now_us.max(*until_us) + bytes as u64 / capacity.megabytes_per_s;
        *until_us - self.now_us
    }
}
