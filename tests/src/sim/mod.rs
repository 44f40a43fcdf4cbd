//! The simulator: a whole cluster of production machines on one thread, in virtual time, from one seed.
//!
//! `Node` and `Control` are the production types; this room performs their effects on a made-up network with delay, loss,
//! duplication, reordering and partitions, and crashes and restarts nodes. Nothing here sleeps or reads a clock.
//!
//! ```text
//! cluster   nodes, events, virtual time        network   who hears whom, and how late
//! faults    what goes wrong, by seed           lives     runs through it, and what is asked of them
//! workload  clients and what they saw          contest   clients of keys that all change
//! leases    clients of keys that go stale      meta      answers to meta commands
//! events    what operators do and machines suffer, mixed with faults
//! namesakes two processes of one name          pressure  full memory
//! reconfiguration  nodes replaced under new names; another number of replicas
//! prefix_flushes  clients that flush key prefixes
//! removals  members are removed, a minority is forced to continue, a drain is cancelled
//! neighbours two clusters that exchange addresses    splits  rings that merge
//! seeds     many seeds of one story, on all cores
//! stories   the same for what is measured: what each seed came to
//! disk      what of a node outlives it            value_disk  values that are not in memory
//! data_dir  its saved items                       planned_stops  nodes that stop and return with them
//! ```

pub mod cluster;
pub mod contention;
pub mod data_dir;
pub mod disk;
pub mod disk_runs;
pub mod duplicate_names;
pub mod events;
pub mod faults;
pub mod leases;
pub mod measurements;
pub mod meta;
pub mod neighbours;
pub mod network;
pub mod planned_stops;
pub mod prefix_flushes;
pub mod pressure;
pub mod reconfiguration;
pub mod removals;
pub mod runs;
pub mod seeds;
pub mod splits;
mod trace;
pub mod value_disk;
pub mod workload;

pub use self::cluster::{Cluster, ClusterOptions};
