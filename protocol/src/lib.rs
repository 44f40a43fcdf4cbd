//! memring's protocols and the placement of keys.
//!
//! This crate has the plain types (key, version, entry, level, ring), memcached's text and binary protocols, and the
//! messages that nodes exchange. It must not know sockets, clocks, randomness, async, or how anything is stored or
//! decided: everything here is a function of its arguments. Server, client and engine share it, so that there is one
//! grammar and one ring.
//!
//! The node-to-node modules need the default feature `peer`, which the client library switches off.
//!
//! ```text
//! key ── Token ── Partition ── ring (who owns it)
//! version, entry, expiry (what is stored)     level (how many replicas must answer)
//! text/, binary/ (client to node)             message, frame, codec, gossip (node to node)
//! ```

pub mod binary;
#[cfg(feature = "peer")]
pub mod codec;
pub mod entry;
#[cfg(feature = "peer")]
pub mod estimate;
mod expiry;
pub mod feed;
pub mod flush;
#[cfg(feature = "peer")]
pub mod frame;
#[cfg(feature = "peer")]
pub mod gossip;
mod hashing;
pub mod key;
#[cfg(feature = "peer")]
pub mod key_report;
pub mod level;
pub mod limits;
#[cfg(feature = "peer")]
pub mod message;
#[cfg(feature = "peer")]
pub mod partial;
pub mod popularity;
#[cfg(feature = "peer")]
pub mod prefix_flush;
pub mod ring;
#[cfg(feature = "peer")]
pub mod ring_message;
pub mod text;
pub mod version;
pub mod witness;
