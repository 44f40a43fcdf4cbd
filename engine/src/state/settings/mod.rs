//! The state's settings.

mod keeper_counts;
mod levels;
mod live_levels;
mod memory_limit;
mod namespaces;
mod portion;
mod startup;

pub(crate) use self::keeper_counts::KeeperCounts;
pub use self::levels::{LevelsView, NamespaceView};
pub use self::live_levels::Levels;
pub(crate) use self::live_levels::LiveLevels;
pub use self::namespaces::NamespaceReport;
pub(crate) use self::namespaces::{NamespaceReads, NamespaceSets, ShareConfig};
pub use self::portion::MemoryPortion;
pub use self::startup::{MemcachedCompatSettings, Namespace, Settings, TlsSettings, UnmetPolicy};
