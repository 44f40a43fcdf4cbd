//! What a node reports about itself: `stats`, values for metrics, its view of the cluster, and node lists for clients.
//!
//! These are plain functions over the shared state. They query no other node, and only `stats reset`, `stats detail`
//! and `feed read` change anything.
//!
//! | place | answers |
//! |---|---|
//! | `stats/` | the forms of `stats` that one node can answer alone |
//! | `node_stats` | `/metrics` |
//! | `view` | `/api/cluster` and `config get status` |
//! | `serving` | `/readyz?serving` |
//! | `discovery` | `config get cluster` and `config get ring` |
//! | `explain/` | `stats explain` and `/api/explain` |
//! | `estimate` | `stats estimate` |
//! | `feed` | `feed read` and `feed notes` |
//! | `dump` | `lru_crawler metadump` and `mgdump` |

pub(crate) mod discovery;
mod dump;
mod estimate;
mod explain;
mod feed;
mod node_stats;
mod serving;
pub(crate) mod stats;
mod view;

pub use self::dump::{DumpCursor, dump};
pub use self::estimate::{EstimateView, NamespaceCurve, estimate_view};
pub use self::explain::{Explanation, MemberAnswer, ReplicaRow, explain};
pub(crate) use self::feed::feed_notes;
pub use self::feed::{feed_page, feed_response};
pub use self::node_stats::{
    HintStats, NodeStats, PartitionCounts, PeerStats, QueueStats, hot_keys, node_stats, reads_and_store_stats,
};
pub use self::serving::check_serving;
pub use self::stats::{NamespaceRow, VERSION, stat_lines};
pub(crate) use self::view::cluster_view_for;
pub use self::view::{ClusterView, MemberLoad, MemberRow, OPERATIONS, StatusFormatter, StatusView, cluster_view};
