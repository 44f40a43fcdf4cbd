//! The tests that generate the reference pages on metrics, statistics and the admin API, and keep them current.

mod api;
pub(super) mod metrics;
mod page;
