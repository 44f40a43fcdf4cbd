//! The store's stats.

mod classes;
mod counters;
mod hot;
mod namespaces;
mod removals;
mod totals;

pub use self::classes::{CLASSES, ClassStats, class_bytes, class_of, item_size};
pub(crate) use self::counters::{ItemFootprint, ShardCounters};
pub(crate) use self::hot::{HOT_SAMPLE, HotKeys};
pub use self::namespaces::NamespaceStats;
pub(crate) use self::namespaces::ShardNamespaces;
pub(crate) use self::removals::Removals;
pub use self::totals::StoreStats;
pub(crate) use self::totals::stats_struct;
