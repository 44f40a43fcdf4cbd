//! What memring performs: sockets, clocks, threads, signals, configuration, admin HTTP.
//!
//! The engine decides and returns effects; everything here carries bytes to it and effects out of it. Nothing here knows
//! what a request means or who owns a key.
//!
//! ```text
//! run            puts a node together: one control thread, W workers
//!   acceptor     takes connections, deals them to workers in turn
//!   worker       one thread: node, clients, links          connection/  one client
//!   security/    certificates and keys, handshakes, sealed gossip
//!   control      one thread: gossip                        link/        peers, both directions
//!   joining      looks for other nodes, tells what is waited for       knock  who is at an address
//!   event_loop   what both threads share: call the machine, perform its effects, turn its timers     machine
//!   reactor/     one wait for a thread's sockets, tasks and times
//!   front_door   what connections share: logins, shutdown  registry     who is connected
//!   backlog      replies that wait for all clients         large        room for large values
//!   rates        limits by user, address and key prefix    logins       who guesses passwords
//!   budget       how much is left until when               ledger       a budget for each of many
//!   watch        who is told what happens                  reload       applies a changed configuration file
//!   hint_disk    one thread: files of hints               data_dir     the folder they are in
//!   snapshot/    the file of a lone node's items
//!   admin        HTTP; admin_door lets visitors in         metrics/     what a scrape is told
//!   profile/     where processor time goes                 usage/       the busiest clients and key prefixes
//!   health       what the probes say                       hello        the first lines of a log
//!   spans/       the way of traced requests             chance       random numbers
//!   stopwatch    how long clients wait                     signals, sockets, client_socket, gossip_socket,
//!                                                          own_address, threads, clock, process, gauges, facts, log,
//!                                                          pid_file, gzip
//! doctor/        what is wrong with a cluster, and the remedies
//! config/        what the node is told, checked once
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
