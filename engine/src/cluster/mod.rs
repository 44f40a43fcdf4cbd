//! The cluster's decisions: quorums, reads, mutations, membership, the ring, recovery, repair and hints.
//!
//! Everything here is a pure state machine or value: it takes the time and an event, and returns a decision. This layer
//! must not know the store, the wire format, or the code that carries its decisions out. `docs/design.md` explains how
//! the parts fit together.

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
pub mod voucher;
