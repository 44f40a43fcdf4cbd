//! Full clusters under the workloads of production systems.
//!
//! ```text
//! shapes        workloads from statistics       client    sends the requests         costs     the tables of `make bench`
//! read_through  gets of values of one size      measure   one workload, all setups   hits      hits of many workloads
//! gets          a trace with keys and sizes     traffic   bytes of connections       restart   hits in a rolling restart
//! source        any of these three              workload  items, requests, phases
//! ```

mod client;
pub(crate) mod costs;
mod gets;
pub(crate) mod hits;
mod measure;
mod read_through;
pub(crate) mod restart;
mod shapes;
mod source;
mod traffic;
mod workload;
