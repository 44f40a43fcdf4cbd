//! What a node tells of itself: `stats`, figures for metrics, the view of the cluster, lists of nodes for clients.
//!
//! Plain functions over the shared state. Must not ask other nodes, and must not change anything except what `stats`
//! resets.

pub(crate) mod discovery;
mod dump;
mod explain;
mod node_stats;
pub(crate) mod stats;
mod view;

pub use self::dump::{DumpCursor, dump};
pub use self::explain::{Explanation, MemberAnswer, ReplicaRow, explain};
pub use self::node_stats::{HintStats, NodeStats, PeerStats, hot_keys, node_stats, reads_and_store_stats};
pub use self::stats::{NamespaceRow, VERSION, stat_lines};
pub use self::view::{ClusterView, MemberLoad, MemberRow, OPERATIONS, StatusFormatter, StatusView, cluster_view};
