//! Asserts in every run that a node answers each admitted request within the time that docs/consistency.md promises,
//! unless it exits. The time for which it is paused does not count. A pipelined request has its own time from the last
//! answer to the earlier ones that it follows, so its whole wait is at most the sum of their times and its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::sim::connection::{Connections, UnansweredRequest};

const READ_WITHIN_US: u64 = 2_000_000;

/// This also holds for flushes, and for all other commands that are no reads.
const WRITE_WITHIN_US: u64 = 4_000_000;

/// How much of a command a failure shows.
const SHOWN_CHARS_MAX: usize = 60;

#[derive(Default)]
pub(super) struct AnswerDeadlines {
    /// The commands of the next loop iteration, by operation number.
    arriving: BTreeMap<u64, TimedCommand>,
    /// By deadline and connection.
    running: BTreeMap<(u64, u64), AdmittedRequest>,
    /// The requests of paused nodes, by their remaining time and connection.
    paused: BTreeMap<(u64, u64), AdmittedRequest>,
    /// The requests that have not started, each with the connections of those that it waits for.
    deferred: BTreeMap<u64, (Vec<u64>, AdmittedRequest)>,
    /// The keys that may be stale or leased, which makes a plain `mg` a write.
    leased_keys: BTreeSet<String>,
}

struct TimedCommand {
    shown: String,
    within_us: u64,
}

struct AdmittedRequest {
    node: usize,
    command: TimedCommand,
}

impl AnswerDeadlines {
    /// Notes a command before its admission. One that is not noted has the deadline of a write.
    pub(super) fn on_request(&mut self, operation: u64, line: &str) {
        let line = line.lines().next().unwrap_or_default();
        let mut words = line.split(' ');
        let name = words.next().unwrap_or_default();
        let key = words.next().unwrap_or_default();
        let has_flag = |flags: &[char]| words.clone().any(|word| word.starts_with(flags));

        if matches!(name, "mg" | "ms" | "md") && has_flag(&['I', 'N', 'R']) {
            self.leased_keys.insert(key.to_owned());
        }
        let is_read = match name {
            "get" | "gets" | "me" => true,
            "mg" => !has_flag(&['T']) && !self.leased_keys.contains(key),
            _ => false,
        };

        let within_us = if is_read { READ_WITHIN_US } else { WRITE_WITHIN_US };
        self.arriving
            .insert(operation, TimedCommand { shown: line.chars().take(SHOWN_CHARS_MAX).collect(), within_us });
    }

    /// Starts the deadlines of these requests, unless they wait for earlier ones.
    pub(super) fn on_admitted(&mut self, now_us: u64, node: usize, requests: impl Iterator<Item = UnansweredRequest>) {
        for UnansweredRequest { connection, operation, predecessors } in requests {
            let unknown = || TimedCommand { shown: format!("operation {operation}"), within_us: WRITE_WITHIN_US };
            let command = self.arriving.remove(&operation).unwrap_or_else(unknown);

            let request = AdmittedRequest { node, command };
            if predecessors.is_empty() {
                self.running.insert((now_us + request.command.within_us, connection), request);
            } else {
                self.deferred.insert(connection, (predecessors, request));
            }
        }
        self.arriving.clear();
    }

    /// Starts the deadlines of the requests whose predecessors have all been answered by now.
    pub(super) fn on_response(&mut self, now_us: u64, connections: &Connections) {
        let can_start = |predecessors: &[u64]| !predecessors.iter().any(|earlier| connections.is_unanswered(*earlier));

        for (connection, (_, request)) in self.deferred.extract_if(.., |_, (predecessors, _)| can_start(predecessors)) {
            self.running.insert((now_us + request.command.within_us, connection), request);
        }
    }

    pub(super) fn on_pause(&mut self, now_us: u64, node: usize) {
        for ((due_us, connection), request) in self.running.extract_if(.., |_, request| request.node == node) {
            self.paused.insert((due_us.saturating_sub(now_us), connection), request);
        }
    }

    pub(super) fn on_resume(&mut self, now_us: u64, node: usize) {
        for ((left_us, connection), request) in self.paused.extract_if(.., |_, request| request.node == node) {
            self.running.insert((now_us + left_us, connection), request);
        }
    }

    pub(super) fn on_exit(&mut self, node: usize) {
        self.running.retain(|_, request| request.node != node);
        self.paused.retain(|_, request| request.node != node);
        self.deferred.retain(|_, (_, request)| request.node != node);
    }

    /// Panics if a deadline has passed without an answer.
    pub(super) fn check(&mut self, now_us: u64, connections: &Connections) {
        while let Some(entry) = self.running.first_entry().filter(|entry| entry.key().0 < now_us) {
            let ((due_us, connection), AdmittedRequest { node, command }) = entry.remove_entry();
            let TimedCommand { shown, within_us } = command;
            assert!(
                !connections.is_unanswered(connection),
                "node {node} has not answered {shown:?} within {within_us} us, at {due_us} us"
            );
        }
    }
}
