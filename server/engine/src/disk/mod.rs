//! The work of a disk's threads: writing and reading values, cleaning segments, and keeping values across a restart.
//!
//! These are the only functions of the engine that block. They do so in a [`DiskFile`]: a real file in the server, a
//! buffer with injected faults in the simulator. This module must not know requests or peers.
//! `memring_store::disk` shows the layout of the file, and decides what goes where.
//!
//! - `file`: the interface of a file, and the read of one value
//! - `writer`: writes values and footers, and handles failures
//! - `cleaner`: the writer's regular work, which frees segments
//! - `startup`, `shutdown`, `header`: the start and the graceful shutdown of a run, and their record in the file
//! - `last_run`: which files of a standalone node are those of its last run

mod cleaner;
mod file;
mod header;
mod last_run;
mod shutdown;
mod startup;
mod writer;

pub use self::file::{DiskFile, read};
pub use self::header::MAGIC as FILE_MAGIC;
pub use self::last_run::{ClosedBy, LastSnapshot, LastUse};
pub use self::startup::DiskScan;
pub use self::writer::DiskWriter;
