//! The reactor, and the open sockets for clients and gossip.

pub mod gossip_socket;
pub mod listener;
pub(crate) mod pieces;
pub mod reactor;
