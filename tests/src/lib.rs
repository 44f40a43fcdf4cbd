//! Support for tests of whole clusters: the simulator, clusters of real processes, and the history checkers for both.

pub mod real;

pub use memring_simulator::{check, sim};
