//! Events for `watch`: lookups, stores, deletions and evictions, as plain data.
//!
//! Must not know who watches or how a line looks.

use bytes::Bytes;
use memring_protocol::text::WatchKinds;

use crate::store::MissReason;

/// One event. Sizes are the values' bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A client's key was looked up.
    Fetched {
        /// The client's connection.
        connection: u64,
        /// The key.
        key: Bytes,
        /// The item's size, or why this node finds none.
        found: Result<usize, MissReason>,
        /// Its class; 0 if there is none.
        class: u32,
    },
    /// A client wanted to store something.
    Stored {
        /// The client's connection.
        connection: u64,
        /// A client sent a store command.
        key: Bytes,
        /// What became of it.
        status: StoreStatus,
        /// Its outcome.
        verb: StoreCommand,
        /// Seconds that the item has left; 0 for ever. Past times wrap around, as in memcached.
        ttl_s: u32,
        /// The item's class; 0 if there is no item.
        class: u32,
        /// The item's size, or that of the value sent if it was not stored.
        size: usize,
    },
    /// A client deleted an item.
    Deleted {
        /// The key.
        key: Bytes,
        /// Whether the command was md.
        meta: bool,
        /// Its class; 0 if this node does not hold the key.
        class: u32,
        /// Its size; 0 if this node does not hold the key.
        size: usize,
    },
    /// An item was evicted for room.
    Evicted {
        /// The key.
        key: Bytes,
        /// Whether a client had read it.
        fetched: bool,
        /// Seconds that it had left; -1 for ever.
        ttl_s: i64,
        /// Seconds since its last read or store.
        idle_s: u64,
        /// Its class.
        class: u32,
        /// Its size.
        size: usize,
    },
    /// This many more items were evicted than could be noted.
    EvictionsMissed(u64),
}

impl Event {
    /// The kind of events that a watcher must ask for to see this one.
    pub fn kind(&self) -> WatchKinds {
        match self {
            Self::Fetched { .. } => WatchKinds::FETCHERS,
            Self::Stored { .. } => WatchKinds::MUTATIONS,
            Self::Deleted { .. } => WatchKinds::DELETIONS,
            Self::Evicted { .. } | Self::EvictionsMissed(_) => WatchKinds::EVICTIONS,
        }
    }
}

/// The outcome of a store command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreStatus {
    /// STORED.
    Stored,
    /// NOT_STORED.
    NotStored,
    /// EXISTS.
    Exists,
    /// NOT_FOUND.
    NotFound,
    /// The item exceeds the limit.
    TooLarge,
    /// No room.
    NoMemory,
}

/// The store command in memcached's words.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreCommand {
    /// set. Also the empty item that md leaves.
    Set,
    /// add. Also an item that ma creates.
    Add,
    /// replace.
    Replace,
    /// append.
    Append,
    /// prepend.
    Prepend,
    /// cas; a set or replace with a token.
    Cas,
    /// No longer known.
    Unknown,
}
