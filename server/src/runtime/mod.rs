//! What every other module runs on: threads, clocks, signals, files of the process, counters and random numbers.

pub(crate) mod clock;
pub(crate) mod counter;
pub(crate) mod data_dir;
pub(crate) mod machine;
pub(crate) mod pid_file;
pub(crate) mod process;
pub(crate) mod rng;
pub(crate) mod signals;
pub(crate) mod threads;
