//! Simulated clusters, and the checkers for the histories of simulated and real ones.
//!
//! This is a crate of its own so that it can be optimised, while the tests that call it compile quickly.

pub mod check;
pub mod sim;
