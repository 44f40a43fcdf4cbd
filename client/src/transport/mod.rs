//! Opens a stream to one server: its address, TLS, the login and the choice of protocol. This module must not know the
//! requests that follow.

pub(crate) mod access;
pub(crate) mod address;
pub(crate) mod login;
pub(crate) mod negotiate;
pub(crate) mod stream;
pub(crate) mod tls;
