//! The deterministic core of a memring node: its state, and the steps that serve requests and keep the cluster.
//!
//! It has no socket, clock, thread, tokio or randomness of its own. Every input carries `now` and every output is a
//! value, so one seed replays a whole cluster.
//!
//! ```text
//!      requests, frames, packets, timers                     effects: responses, frames, packets
//!                │                                                     ▲
//!                ▼                                                     │
//!   worker/   clients' requests from start to end; one per thread ─────┤
//!   control/  gossip, ring, recovery, repair; one per process ─────────┘
//!                │
//!   replica/  answers from the local copy     report/  statistics and views     disk/  files of values
//!                │                               │
//!   state/    what all threads share ────────────┘
//!                │
//!   estimate/ the hit ratio at other sizes
//! ```
//!
//! Imports go down only. The protocol's decisions are in the crate [`memring_cluster`], and the items in
//! [`memring_store`].
//!
//! Errors of peers, clients and networks are returned as a `Result`. A broken invariant of the engine itself panics,
//! and a release build then aborts: a node with inconsistent state must stop answering, and the other replicas hold its
//! data.

pub mod control;
pub mod disk;
pub mod effect;
pub mod estimate;
pub mod event;
pub mod replica;
pub mod report;
pub mod state;
mod trace;
pub mod worker;
