//! Threads, clocks, signals and other services of the operating system.

pub(crate) mod clock;
pub(crate) mod data_dir;
pub(crate) mod machine;
pub(crate) mod pid_file;
pub(crate) mod process;
pub(crate) mod rng;
pub(crate) mod signals;
pub(crate) mod threads;
