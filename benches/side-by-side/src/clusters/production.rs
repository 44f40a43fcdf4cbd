//! Full clusters under the workloads of production systems.
//!
//! ```text
//! shapes           workloads from statistics    workload  items, requests, phases   costs     the tables of `make bench`
//! read_through     gets of values of one size   client    sends the requests        baseline  two builds of memring
//! gets             a trace with keys and sizes  measure   one workload, all setups  hits      hits of many workloads
//! single_commands  many connections             row       medians of several runs   restart   hits in a rolling restart
//! source           any of these four            traffic   bytes of connections      goals     ratios to the rivals
//!                                               outcome   results of one cluster
//! ```

mod baseline;
mod client;
pub(crate) mod costs;
mod gets;
mod goals;
pub(crate) mod hits;
mod measure;
mod outcome;
mod read_through;
pub(crate) mod restart;
mod row;
mod shapes;
mod single_commands;
mod source;
mod traffic;
mod workload;
