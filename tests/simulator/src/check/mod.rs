//! History checkers: pure functions that verify what the clients of a simulated or real cluster observed.
//!
//! ```text
//! registers    single-writer keys and counters: no lost, stale or resurrected values
//! key_order    linearizability of keys that all clients change
//! lease_order  linearizability of leases
//! order        the linearizability search that these two use
//! evictable    the same search for keys that may be evicted
//! key_events   the same search for one key through losses of its copies, and flushes
//! excuses      why a key may miss or return an old value, and where the manual says so
//! last_write   sets and deletes at level one: the later one wins, and clients read their own
//! histories    runs that search on each key, and limits the undecided ones
//! flushes      keys whose prefixes are flushed
//! provenance   any commands at any level: each value comes from the commands for its key
//! connection_order  two writes of one connection to different keys
//! ```
//!
//! Must not know where a history comes from.

pub mod connection_order;
pub mod evictable;
pub mod excuses;
pub mod flushes;
pub mod histories;
pub mod key_events;
pub mod key_order;
pub mod last_write;
pub mod lease_order;
pub mod order;
pub mod provenance;
pub mod registers;

/// One operation of one client, as recorded in a history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation<Action, Outcome> {
    /// The index of the key.
    pub key: usize,
    /// What the client requested.
    pub action: Action,
    /// The node that received the request.
    pub node: usize,
    /// When the request was sent, in microseconds.
    pub start_us: u64,
    /// When the reply arrived; `u64::MAX` if the operation is in doubt.
    pub end_us: u64,
    /// The result that the client observed.
    pub outcome: Outcome,
}
