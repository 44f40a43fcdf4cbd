//! The simulator: a whole cluster of production state machines on one thread, in virtual time, from one seed.
//!
//! `Worker` and `Control` are the production types. This module performs their effects on a simulated network with
//! delay, loss, duplication, reordering and partitions, and crashes and restarts nodes. Nothing here sleeps or reads a
//! clock.
//!
//! ```text
//! core       cluster (nodes, event queue, virtual time, capacity), network, disk (hints), value_disk, data_dir (snapshots),
//!            connection (passes requests to workers), wire (encodes requests, decodes replies), node_options
//! clients    workload (registers, counters), contention, leases, meta (parses replies), pressure (keeps memory full),
//!            in_flight (open operations), key_pool (contended keys), pipelined (sends without waiting),
//!            all_commands (any command at any level), all_commands_clients
//! steps      steps (commands, waits and questions that scenarios share)
//! faults     swarm (any faults and operations, for any time), faults (short faults that may cost no item),
//!            runs (the scenarios with such faults, and their final checks)
//! scenarios  events, duplicate_names, neighbours, splits, removals, reconfiguration, planned_stops, prefix_flushes,
//!            disk_runs, single_copy, planned_operations, collisions, connection_order, availability,
//!            configurations, wrong_clocks
//! runners    seeds (checks many seeds), measurements (collects a result from each), trace (logs one seed),
//!            races (tries the schedules of two commands systematically)
//! ```

pub mod all_commands;
mod all_commands_clients;
pub mod availability;
pub mod cluster;
pub mod collisions;
pub mod configurations;
pub mod congestion;
pub mod connection;
pub mod connection_order;
pub mod contention;
pub mod data_dir;
pub mod disk;
pub mod disk_runs;
pub mod duplicate_names;
pub mod events;
pub mod faults;
mod in_flight;
pub mod key_pool;
pub mod leases;
pub mod measurements;
pub mod meta;
pub mod neighbours;
pub mod network;
pub mod node_options;
pub mod pipelined;
pub mod planned_operations;
pub mod planned_stops;
pub mod prefix_flushes;
pub mod pressure;
pub mod races;
pub mod reconfiguration;
pub mod removals;
pub mod runs;
pub mod seeds;
pub mod single_copy;
pub mod splits;
pub mod steps;
pub mod swarm;
mod trace;
pub mod value_disk;
mod wire;
pub mod workload;
pub mod wrong_clocks;

pub use self::cluster::{Cluster, ClusterOptions};
