//! Shows which requests have no answer yet, so that their deadlines can be checked.

use super::Connections;

/// A request that waits for its answer.
pub(in crate::sim) struct UnansweredRequest {
    pub(in crate::sim) connection: u64,
    pub(in crate::sim) operation: u64,
    /// The connections of the pipelined requests that must be answered before it starts.
    pub(in crate::sim) predecessors: Vec<u64>,
}

impl Connections {
    /// Returns the number of the newest connection.
    pub(in crate::sim) fn newest(&self) -> u64 {
        self.opened
    }

    /// Returns the requests of the connections after this one.
    pub(in crate::sim) fn unanswered_after(&self, connection: u64) -> impl Iterator<Item = UnansweredRequest> {
        self.pending.range(connection + 1..).map(|(connection, pending)| UnansweredRequest {
            connection: *connection,
            operation: pending.operation,
            predecessors: pending.predecessors.clone(),
        })
    }

    pub(in crate::sim) fn is_unanswered(&self, connection: u64) -> bool {
        self.pending.contains_key(&connection)
    }
}
