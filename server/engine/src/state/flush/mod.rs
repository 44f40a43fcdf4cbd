//! Owns what this node knows about the flushes of other members, and merges their flushes into the store.
//!
//! It must not know which items a flush hides, which the store decides, nor how a worker runs a flush command.
//!
//! | file | contains |
//! |---|---|
//! | `exchange` | reads and merges flushes, of all keys and of prefixes |
//! | `flush_sync` | the stamps that this node may give to writes without missing a flush |
//! | `holds` | the writes that wait for a flush, and the stamps that this node has leased to others |

mod exchange;
mod flush_sync;
mod holds;

pub use self::exchange::Flushes;
pub(super) use self::flush_sync::FlushSync;
pub(crate) use self::flush_sync::{STAMP_LEASE, lease_from};
pub(super) use self::holds::FlushHolds;
pub(crate) use self::holds::HOLD_TIMEOUT;
