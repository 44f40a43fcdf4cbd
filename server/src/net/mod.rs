//! Sockets, listeners and the reactor.

pub(crate) mod advertise;
pub(crate) mod gossip_socket;
pub(crate) mod http;
pub(crate) mod listener;
pub(crate) mod probe;
pub(crate) mod reactor;
pub(crate) mod sockets;
