//! Fault tests on real clusters: three `memring serve` processes, injected faults, and clients whose histories are
//! checked.
//!
//! The checkers are those of the simulator, and Porcupine. An operation lasts from just before its request is sent until
//! its reply is read, on the monotonic clock of one process. `scripts/faults.sh` runs the scenarios.
//!
//! ```text
//! processes  cluster (where the nodes run), monitor (limits of memory and hints)
//! network    namespaces (cuts and loss, by nft), relay (delay, reordering, duplication)
//! clients    context (shared state), registers, contention, pressure (keeps memory full),
//!            transcript (records requests and replies)
//! checks     history (runs the simulator's checkers), porcupine, copies (compares the replicas)
//! scenarios  scenarios (the runner and the short ones), kills, minority, upgrade, restarts, disks, own_writes,
//!            overload, tls_migration, reconfiguration, saved_witnesses, races, locks, failover, mixed_levels,
//!            outages; routing and loading test the client library
//! ```

pub mod cluster;
mod contention;
pub mod context;
pub mod copies;
pub mod disks;
pub mod failover;
pub mod history;
pub mod kills;
pub mod loading;
pub mod locks;
pub mod minority;
pub mod mixed_levels;
pub mod monitor;
pub mod namespaces;
pub mod outages;
pub mod overload;
pub mod own_writes;
mod porcupine;
mod pressure;
pub mod races;
pub mod reconfiguration;
pub mod registers;
pub mod relay;
pub mod restarts;
pub mod routing;
pub mod saved_witnesses;
pub mod scenarios;
pub mod tls_migration;
mod transcript;
pub mod upgrade;
