//! What a cluster decides: quorums, reads, mutations, membership, the ring, recovery, repair, hints.
//!
//! Pure machines and values: each takes `now` and an event, and returns what follows. This room must not know the
//! store, the wire, or the node that carries its decisions out.

pub mod availability;
pub mod clocks;
pub mod departure;
pub mod health;
pub mod hints;
pub mod lookup;
pub mod membership;
pub mod mutation;
pub mod ping_schedule;
pub mod prefix_retention;
pub mod quorum;
pub mod read;
pub mod recovery;
pub mod repair;
pub mod ring;
pub mod saved_copies;
pub mod slow_peers;
pub mod witness;
