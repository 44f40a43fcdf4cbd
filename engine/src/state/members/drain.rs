//! This node's progress in leaving the ring (a *drain*), as operators see it.

use serde::Serialize;

/// A node's progress in leaving the ring: the JSON of `/api/drain`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct DrainView {
    /// Whether it leaves.
    pub state: DrainState,
    /// How many partitions it had to hand over.
    pub partitions_total: usize,
    /// How many of them their new replicas do not have completely.
    pub partitions_left: usize,
    /// Why the node cannot leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Whether a node leaves the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainState {
    /// It stays.
    #[default]
    None,
    /// It is leaving: its share is on its way to the others.
    Draining,
    /// It has left: it holds no data and forwards clients.
    Drained,
}
