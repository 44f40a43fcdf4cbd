//! The work of a disk's own threads: values are written and read, segments are cleaned, and a run hands its values to the next.
//!
//! These are the only functions of the engine that wait, and they do so in a [`DiskFile`] that they are given: a real file by
//! the server, bytes with faults by the simulator. Must not know requests or peers.

mod cleaner;
mod file;
mod header;
mod restart;
mod writer;

pub use self::file::{DiskFile, read};
pub use self::restart::DiskScan;
pub use self::writer::DiskWriter;
