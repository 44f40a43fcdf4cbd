//! The I/O shell of a memring node: sockets, clocks, threads, signals, configuration and the admin HTTP port.
//!
//! The engine decides and returns effects. This crate carries bytes to it and performs its effects. Must not know what
//! a request means or who owns a key.
//!
//! A module imports only those below it, which `tests/tests/tidy.rs` checks.
//!
//! ```text
//! run         starts and stops a node: acceptors, worker threads, shutdown
//! admin       the HTTP port: probes, metrics, API      connection  one client
//! node        what all threads share; the control thread, joining, reloading
//! peer        links, and the event loop that uses them storage     snapshots, value disks, hint files
//! telemetry   logs, latencies, traces, usage, `watch`, profiles
//! security    certificates, handshakes, sealed gossip  limits      connections, memory, rates, logins
//! net         the reactor, listeners, addresses
//! config      options, checked once                    doctor      the rules of `memring doctor`
//! runtime     clocks, threads, signals, the process's files
//! ```

mod acceptor;
mod admin;
mod admin_door;
mod attending;
mod backlog;
mod budget;
mod cgroup;
mod chance;
mod client_socket;
mod clock;
pub mod config;
mod connection;
mod context;
mod control;
mod data_dir;
pub mod doctor;
mod event_loop;
mod facts;
mod gauges;
mod gossip_socket;
mod gzip;
mod health;
mod hello;
mod hint_disk;
mod inspect;
mod joining;
mod knock;
mod large;
mod ledger;
mod link;
mod log;
mod logins;
mod machine;
mod metrics;
mod own_address;
mod pid_file;
mod process;
mod profile;
mod rates;
mod reactor;
mod readable;
mod registry;
mod reload;
mod run;
mod security;
mod signals;
mod snapshot;
mod sockets;
mod spans;
mod stopwatch;
mod threads;
mod usage;
mod value_disks;
mod watch;
mod worker;

pub use memring_engine::report::{OPERATIONS, VERSION as MEMCACHED_VERSION};
pub use process::raise_open_files_max;
pub use run::{check_start, serve, serve_and_notify};
pub use usage::{UsageReport, UsageRow};
