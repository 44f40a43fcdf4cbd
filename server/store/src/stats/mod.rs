//! What a shard counts and remembers for operators.
//!
//! The shard reports each event, and this folder reads the record that it concerns. It changes no record, and must not
//! know shards, other replicas or how statistics are printed.
//!
//! - `counters`: turns events into the statistics of the next three files
//! - `totals`, `classes`, `namespaces`: the statistics of the store, of each size class and of each namespace
//! - `hot`: the most read keys
//! - `removals`: why keys were recently removed

mod classes;
mod counters;
mod hot;
mod namespaces;
mod removals;
mod totals;

pub use self::classes::ClassStats;
pub(super) use self::classes::ItemFootprint;
pub(super) use self::counters::{ShardCounters, SweepOutcome};
pub use self::hot::HotKey;
pub(super) use self::hot::{HOT_SAMPLE, HotKeys};
pub use self::namespaces::NamespaceStats;
pub(super) use self::namespaces::ShardNamespaces;
pub(super) use self::removals::Removals;
pub use self::totals::StoreStats;
