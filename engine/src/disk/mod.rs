//! The work of a disk's threads: writing and reading values, cleaning segments, and keeping values across a restart.
//!
//! These are the only functions of the engine that block. They do so in a [`DiskFile`]: a real file in the server, a
//! buffer with injected faults in the simulator. This module must not know requests or peers.

mod cleaner;
mod file;
mod header;
mod restart;
mod writer;

pub use self::file::{DiskFile, read};
pub use self::header::MAGIC as FILE_MAGIC;
pub use self::restart::DiskScan;
pub use self::writer::DiskWriter;
