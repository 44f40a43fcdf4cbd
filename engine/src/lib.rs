//! What memring decides and remembers: the deterministic half of a node.
//!
//! It has no socket, clock, thread, tokio or randomness of its own. Every input carries `now` and every output is a
//! value, so one seed replays a whole cluster.
//!
//! ```text
//!      requests, frames, packets, timers                     effects: responses, frames, packets
//!                │                                                     ▲
//!                ▼                                                     │
//!   worker/   one client's request from start to end; one a thread ────┤
//!   control/  gossip, ring, recovery, repair; one a process ───────────┘
//!                │
//!   replica/  what a home answers at once     report/  what a node tells of itself     disk/  files of values
//!                │                               │
//!   state/    what all threads share ────────────┘
//!                │
//!   cluster/  quorum, read, mutation, membership, ring, hints      store/  shards, eviction, expiry, fences
//! ```
//!
//! Imports go down only.
//!
//! A *home* is a replica of a key's partition: a node that the ring chooses to hold a copy. The *leader* is the home
//! that orders the partition's writes.
//!
//! Peers, clients and networks lead to a `Result`. A broken invariant of the engine itself panics, and a release build
//! then aborts: a node that is wrong about itself must not go on answering, and the other homes hold its copies.

pub mod buffer_pool;
pub mod clock;
pub mod cluster;
pub mod control;
pub mod disk;
pub mod effect;
pub mod event;
pub mod now;
pub mod replica;
pub mod report;
pub mod state;
pub mod store;
#[cfg(test)]
mod tests;
mod trace;
pub mod worker;
