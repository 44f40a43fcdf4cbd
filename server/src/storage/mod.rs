//! Files on disk: snapshots, hints and values.

pub mod hint_disk;
pub mod job;
pub mod snapshot;
pub mod value_disks;
