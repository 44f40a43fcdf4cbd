//! The transport of a client, which decides the ports that discovery gives it.

/// How a client is connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transport {
    Plain,
    Tls,
}
