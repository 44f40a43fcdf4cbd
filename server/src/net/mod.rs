//! The reactor, the pool of socket buffers, and the open sockets for clients and gossip.

pub(crate) mod buffer_pool;
pub mod gossip_socket;
pub mod listener;
pub(crate) mod pieces;
pub mod reactor;
