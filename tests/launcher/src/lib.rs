//! The harness of all Rust tests and benchmarks that use real servers: one [`Node`], one [`Cluster`] and one [`Client`].
//!
//! It depends on no part of memring, so it sees of a server what a user sees, and runs earlier releases and other
//! servers too. Must not know what a process is started for.

pub mod client;
pub mod clock;
mod cluster;
mod error;
pub mod flood;
mod log;
mod node;
pub mod ports;
pub mod prerequisite;
mod process;

pub use client::Client;
pub use cluster::Cluster;
pub use error::{Error, Result};
pub use node::{Hosts, Node, http_get};
pub use process::{KILL_WITH_PARENT, Process, command_without_configuration, signal};
