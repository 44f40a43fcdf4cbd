//! Owns what the operator has configured, including the parts that can change while the node serves.
//!
//! It must not know where a setting comes from: flags and files are parsed and checked outside the engine.
//!
//! | file | contains |
//! |---|---|
//! | `startup` | all settings, as the node was started with them |
//! | `live_levels` | the configured consistency levels, which a reload can replace |
//! | `levels` | the level of a key, and how many copies that takes in the current ring |
//! | `memory`, `portion` | changes of the memory limit and the shares of namespaces; a share in bytes or percent |
//! | `buffers` | the limits of the memory outside the store |
//! | `keeper_counts` | how many replicas keep a cold item |
//! | `eviction` | the eviction policy of each namespace |

mod buffers;
mod eviction;
mod keeper_counts;
mod levels;
mod live_levels;
mod memory;
mod portion;
mod startup;

pub use memring_messages::ClientPorts;

pub use self::buffers::BufferLimits;
pub(super) use self::keeper_counts::KeeperCounts;
pub use self::levels::{LevelsView, NamespaceView};
pub use self::live_levels::{Levels, LiveLevels};
pub(super) use self::memory::ShareConfig;
pub use self::portion::MemoryPortion;
pub(crate) use self::startup::Transport;
pub use self::startup::{MemcachedCompatSettings, Namespace, Settings, TlsSettings, UnmetPolicy};
