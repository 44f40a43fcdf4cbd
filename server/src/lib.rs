//! The I/O shell of a memring node: sockets, clocks, threads, signals, configuration and the admin HTTP port.
//!
//! The engine decides and returns effects. This crate carries bytes to it and performs its effects. Must not know what
//! a request means or who owns a key.
//!
//! A module imports only those below it, which `tests/tests/tidy.rs` checks.
//!
//! ```text
//! run         starts and stops a node: acceptors, worker threads, shutdown
//! admin       the HTTP port: probes, metrics, API
//! connection  one client
//! node        what all threads share; the control thread, joining, reloading
//! peer        links, and the event loop that uses them
//! storage     snapshots, value disks, hint files
//! telemetry   logs, latencies, traces, usage, `watch`, profiles
//! security    certificates, handshakes, sealed gossip
//! limits      connections, memory, rates, logins
//! net         the reactor, listeners, addresses
//! config      options, checked once
//! doctor      the rules of `memring doctor`
//! runtime     clocks, threads, signals, the process's files
//! ```

mod admin;
pub mod config;
mod connection;
pub mod doctor;
mod limits;
mod net;
mod node;
mod peer;
mod run;
mod runtime;
mod security;
mod storage;
mod telemetry;

pub use memring_engine::report::{OPERATIONS, VERSION as MEMCACHED_VERSION};
pub use run::{check_start, serve, serve_and_notify};
pub use runtime::process::raise_open_files_max;
pub use telemetry::usage::{UsageReport, UsageRow};
