//! Full clusters under the workloads of production systems.
//!
//! ```text
//! shapes           workloads from statistics    load     concurrent clients          costs     `production`
//! read_through     gets of values of one size   rounds   their interleaved turns     tables    its results
//! gets             a trace with keys and sizes  traffic  bytes and messages          baseline  its regressions
//! single_commands  one get or set a request     measure  one workload, all setups    goals     its ratios to the rivals
//! source           any of these four            outcome  the results of one cluster  hits      hits of many workloads
//! workload         items, requests, phases      row      medians of several runs     restart   hits in a rolling restart
//! client           sends the requests
//! ```

mod baseline;
mod client;
pub(crate) mod costs;
mod gets;
mod goals;
pub(crate) mod hits;
mod load;
mod measure;
mod outcome;
mod read_through;
pub(crate) mod restart;
mod rounds;
mod row;
mod shapes;
mod single_commands;
mod source;
mod tables;
mod traffic;
mod workload;
