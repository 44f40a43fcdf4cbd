//! The state that a shard has only because other replicas exist.
//!
//! This folder must not know shards, messages or the ring. Its callers pass in what they have learned from peers.
//!
//! - `watermarks`: what the absence of a key proves, and which tombstones may go
//! - `popularity`: the reads that replicas report to each other
//! - `ranks`: which copies are spare, which values this node wants back, and which it has evicted

mod popularity;
mod ranks;
mod watermarks;

pub use self::popularity::Heat;
pub(super) use self::popularity::{PopularityReports, heat_of, popularity_of, raise_popularity};
pub(super) use self::ranks::Spares;
pub use self::ranks::{KeeperRanks, Rank};
pub(super) use self::watermarks::WatermarkTable;
