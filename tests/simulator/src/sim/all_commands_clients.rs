//! Simulated clients that send [all commands](super::all_commands): alone, in pipelines, and in both protocols.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use memring_engine::state::Shared;
use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::all_commands::{CommandGenerator, KEYS, KeyCommand};
use super::cluster::Cluster;
use super::connection::Protocol;
use super::in_flight::{ENDED_WITHIN_US, InFlight};
use super::pipelined::{FIRST_OPERATION, PipelinedClient};
use super::pressure::UNANSWERED;
use crate::check::provenance::{ValueAction, ValueOp, ValueOutcome};

/// The most commands of a pipeline.
const PIPELINED_MAX: usize = 8;

/// The clients of one run, and their history.
pub(super) struct AllCommandsClients {
    random: StdRng,
    pub(super) commands: CommandGenerator,
    /// The probability that a request is a flush.
    pub(super) flush_probability: f64,
    /// Each request has one operation for each of its keys.
    open: InFlight<Vec<ValueOp>>,
    pipeline: Option<OpenPipeline>,
    /// All finished operations.
    pub(super) history: Vec<ValueOp>,
}

struct OpenPipeline {
    client: PipelinedClient,
    /// The process that has the connection.
    process: Arc<Shared>,
    operations: Vec<ValueOp>,
}

impl AllCommandsClients {
    pub(super) fn new(seed: u64, copies_max: usize, flush_probability: f64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed ^ 0x0061_6c6c),
            commands: CommandGenerator::new(seed ^ 0x636d_6473, 0, copies_max),
            flush_probability,
            open: InFlight::new(0..FIRST_OPERATION),
            pipeline: None,
            history: Vec::new(),
        }
    }

    /// Sends requests for this time.
    pub(super) fn run(&mut self, cluster: &mut Cluster, time: Duration) {
        let until = cluster.now_us() + time.as_micros() as u64;
        while cluster.now_us() < until {
            self.issue(cluster);

            let pause_us = self.random.random_range(0..10_000).min(until - cluster.now_us());
            cluster.run_for(Duration::from_micros(pause_us));
            self.collect(cluster);
        }
    }

    /// Runs the cluster until all requests have ended.
    pub(super) fn finish(&mut self, cluster: &mut Cluster) {
        let until = cluster.now_us() + PIPELINED_MAX as u64 * ENDED_WITHIN_US;
        while !self.open.is_empty() || self.pipeline.is_some() {
            assert!(cluster.now_us() < until, "a pipeline is never answered");

            cluster.run_for(Duration::from_millis(10));
            self.collect(cluster);
        }
    }

    /// Sends a command, and waits for its reply.
    pub(super) fn call(&mut self, cluster: &mut Cluster, node: usize, command: &KeyCommand) -> Option<Response> {
        let operation = in_doubt(cluster, node, command.key, command.action);
        let response = cluster.call(node, &command.line);

        self.record(cluster, operation, response.as_ref());
        response
    }

    pub(super) fn issue(&mut self, cluster: &mut Cluster) {
        let node = self.random.random_range(0..cluster.size());
        if self.random.random_bool(self.flush_probability) {
            cluster.request_line(node, UNANSWERED, self.commands.flush());
            return;
        }

        match self.random.random_range(0..20) {
            0 => self.send_multi_get(cluster, node),
            1 if self.pipeline.is_none() => self.send_pipeline(cluster, node),
            _ => self.send_command(cluster, node),
        }
    }

    fn send_command(&mut self, cluster: &mut Cluster, node: usize) {
        let KeyCommand { key, action, line } = self.commands.command();
        let has_binary_form = ["get ", "set ", "delete "].iter().any(|verb| line.starts_with(verb));
        let protocol = if has_binary_form && self.random.random_bool(0.3) { Protocol::Binary } else { Protocol::Text };

        self.open.send_in(protocol, cluster, node, &line, vec![in_doubt(cluster, node, key, action)]);
    }

    /// Reads neighbouring keys, whose levels may differ.
    fn send_multi_get(&mut self, cluster: &mut Cluster, node: usize) {
        let first = self.random.random_range(0..KEYS.len() - 1);
        let keys = first..=self.random.random_range(first + 1..KEYS.len());

        let line = format!("gets {}", KEYS[keys.clone()].join(" "));
        let reads = keys.map(|key| in_doubt(cluster, node, key, ValueAction::Other)).collect();
        self.open.send(cluster, node, &line, reads);
    }

    /// Sends several commands for two keys on one connection, so that some are merged and others wait.
    fn send_pipeline(&mut self, cluster: &mut Cluster, node: usize) {
        let Some(process) = cluster.shared(node).filter(|_| cluster.is_up(node)).cloned() else { return };
        let first = self.random.random_range(0..KEYS.len() - 1);

        let (mut lines, mut operations) = (Vec::new(), Vec::new());
        for _ in 0..self.random.random_range(2..=PIPELINED_MAX) {
            let command = self.commands.command_for(first + usize::from(self.random.random_bool(0.2)));
            operations.push(in_doubt(cluster, node, command.key, command.action));
            lines.push(command.line);
        }

        let client = PipelinedClient::send(cluster, node, Protocol::Text, &lines);
        self.pipeline = Some(OpenPipeline { client, process, operations });
    }

    pub(super) fn collect(&mut self, cluster: &mut Cluster) {
        for (operations, response) in self.open.take_ended(cluster) {
            for operation in operations {
                self.record(cluster, operation, response.as_ref());
            }
        }

        self.pipeline = self.pipeline.take().and_then(|pipeline| self.advance_pipeline(cluster, pipeline));
    }

    /// Returns the pipeline unless it has ended.
    fn advance_pipeline(&mut self, cluster: &mut Cluster, mut pipeline: OpenPipeline) -> Option<OpenPipeline> {
        let node = pipeline.operations[0].node;
        if !cluster.shared(node).is_some_and(|process| Arc::ptr_eq(process, &pipeline.process)) {
            pipeline.client.close(cluster);
            self.history.extend(pipeline.operations);
            return None;
        }

        if cluster.is_up(node) {
            pipeline.client.advance(cluster);
        }
        let Some(responses) = pipeline.client.responses() else { return Some(pipeline) };

        for (operation, response) in pipeline.operations.into_iter().zip(responses) {
            self.record(cluster, operation, Some(response));
        }
        None
    }

    fn record(&mut self, cluster: &Cluster, mut operation: ValueOp, response: Option<&Response>) {
        if let Some(response) = response {
            let reply = reply_for(KEYS[operation.key], response);
            let (line, rest) = reply.split_once("\r\n").expect("a reply has a line");
            let block = rest.split_once("\r\n").map(|(block, _)| block.as_bytes());
            operation.outcome = self.commands.on_reply(operation.key, line, block);
        }

        if operation.outcome != ValueOutcome::InDoubt {
            operation.end_us = cluster.now_us();
        }
        self.history.push(operation);
    }
}

/// Returns an operation that starts now, as the history records it if no reply comes.
fn in_doubt(cluster: &Cluster, node: usize, key: usize, action: ValueAction) -> ValueOp {
    ValueOp { key, action, node, start_us: cluster.now_us(), end_us: u64::MAX, outcome: ValueOutcome::InDoubt }
}

/// Returns the text of a reply, without the values of other keys.
fn reply_for(key: &str, response: &Response) -> String {
    let mut response = response.clone();
    if let Response::Values { values, .. } = &mut response {
        values.retain(|(name, _)| name == key);
    }

    let mut text = BytesMut::new();
    response.encode(&mut text);
    String::from_utf8_lossy(&text).into_owned()
}
