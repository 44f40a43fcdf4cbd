//! The operations for whose replies simulated clients are waiting.

use std::collections::BTreeMap;
use std::ops::Range;

use memring_protocol::text::Response;

use super::cluster::Cluster;
use super::connection::Protocol;

/// How long a client waits before it counts its operation as in doubt: longer than any node retries.
const TIMEOUT_US: u64 = 6_000_000;

/// All operations that are open now have ended after this time.
pub(super) const ENDED_WITHIN_US: u64 = TIMEOUT_US + 1_000_000;

/// Returns the end of an operation whose reply is taken now. It precedes the requests that are sent next, which the
/// checkers would take as concurrent if the times were equal.
pub(super) fn reply_time_us(start_us: u64, now_us: u64) -> u64 {
    start_us.max(now_us - 1)
}

/// The open operations of one workload.
pub(super) struct InFlight<T> {
    /// The operation numbers that belong to the workload.
    numbers: Range<u64>,
    /// By number: the node, the start in microseconds, and the operation.
    open: BTreeMap<u64, (usize, u64, T)>,
    /// How many requests were attempted.
    pub(super) attempts: u64,
}

impl<T> InFlight<T> {
    pub(super) fn new(numbers: Range<u64>) -> Self {
        Self { numbers, open: BTreeMap::new(), attempts: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Sends the request of an operation. Returns false if the node cannot be reached.
    pub(super) fn send(&mut self, cluster: &mut Cluster, node: usize, line: &str, operation: T) -> bool {
        self.send_in(Protocol::Text, cluster, node, line, operation)
    }

    /// Like [`Self::send`], in either protocol.
    pub(super) fn send_in(
        &mut self,
        protocol: Protocol,
        cluster: &mut Cluster,
        node: usize,
        line: &str,
        operation: T,
    ) -> bool {
        self.attempts += 1;
        let number = self.numbers.start + self.attempts;
        let is_sent = cluster.request_in(protocol, node, number, line);
        if is_sent {
            self.open.insert(number, (node, cluster.now_us(), operation));
        }
        is_sent
    }

    /// Like [`Self::send`], for requests that one client pipelines. Returns how many the node has admitted.
    pub(super) fn send_pipeline(&mut self, cluster: &mut Cluster, node: usize, requests: Vec<(String, T)>) -> usize {
        let first = self.numbers.start + self.attempts + 1;
        self.attempts += requests.len() as u64;

        let (lines, operations): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
        let admitted = cluster.request_pipeline(node, first, &lines);
        for (number, operation) in (first..).zip(operations).take(admitted) {
            self.open.insert(number, (node, cluster.now_us(), operation));
        }
        admitted
    }

    /// Takes the operations that have a reply, and then those that have timed out or whose node has exited.
    pub(super) fn take_ended(&mut self, cluster: &mut Cluster) -> Vec<(T, Option<Response>)> {
        let answers = cluster.take_answers_to(self.numbers.clone()).into_iter();
        let mut ended: Vec<_> = answers
            .filter_map(|answer| Some((self.open.remove(&answer.operation)?.2, Some(answer.response))))
            .collect();
        let now = cluster.now_us();
        let lost =
            self.open.extract_if(.., |_, (node, start, _)| now - *start > TIMEOUT_US || !cluster.is_running(*node));
        ended.extend(lost.map(|(_, (.., operation))| (operation, None)));
        ended
    }
}
