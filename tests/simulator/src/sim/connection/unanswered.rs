//! Shows which requests have no answer yet, so that their deadlines can be checked.

use super::Connections;

impl Connections {
    /// Returns the number of the newest connection.
    pub(in crate::sim) fn newest(&self) -> u64 {
        self.opened
    }

    /// Returns the connections after this one that wait for an answer, each with its operation number.
    pub(in crate::sim) fn unanswered_after(&self, connection: u64) -> impl Iterator<Item = (u64, u64)> {
        self.pending.range(connection + 1..).map(|(connection, pending)| (*connection, pending.operation))
    }

    pub(in crate::sim) fn is_unanswered(&self, connection: u64) -> bool {
        self.pending.contains_key(&connection)
    }
}
