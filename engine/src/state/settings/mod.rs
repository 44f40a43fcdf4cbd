//! Owns what the operator has configured, including the parts that can change while the node serves.
//!
//! It must not know where a setting comes from: flags and files are parsed and checked outside the engine.
//!
//! | file | contains |
//! |---|---|
//! | `startup` | all settings, as the node was started with them |
//! | `live_levels` | the configured levels, which a reload can replace |
//! | `levels` | the level of a key, and how many copies that takes in the current ring |
//! | `memory_limit` | changes of the memory limit |
//! | `namespaces`, `portion` | the numbers and memory shares of namespaces; a share in bytes or percent |
//! | `transport` | whether a client uses TLS |
//! | `keeper_counts` | how many replicas keep a cold item |
//! | `eviction` | the eviction policy of each namespace |

mod eviction;
mod keeper_counts;
mod levels;
mod live_levels;
mod memory_limit;
mod namespaces;
mod portion;
mod startup;
mod transport;

pub use memring_messages::ClientPorts;

pub(super) use self::keeper_counts::KeeperCounts;
pub use self::levels::{LevelsView, NamespaceView};
pub use self::live_levels::Levels;
pub(super) use self::live_levels::LiveLevels;
pub(super) use self::namespaces::ShareConfig;
pub use self::portion::MemoryPortion;
pub use self::startup::{MemcachedCompatSettings, Namespace, Settings, TlsSettings, UnmetPolicy};
pub(crate) use self::transport::Transport;
