//! Owns what this node knows about the flushes of other members, and merges their flushes into the store.
//!
//! It must not know which items a flush hides, which the store decides, nor how a worker runs a flush command.
//!
//! | file | contains |
//! |---|---|
//! | `exchange` | reads and merges flushes, of all keys and of prefixes |
//! | `flush_sync` | whether this node has heard from enough replicas to have missed no flush |

mod exchange;
mod flush_sync;

pub use self::exchange::Flushes;
pub(crate) use self::flush_sync::FLUSH_SYNC_TTL;
pub(super) use self::flush_sync::FlushSync;
