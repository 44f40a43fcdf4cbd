//! Files on disk: snapshots, hints and values.

pub(crate) mod hint_disk;
pub(crate) mod job;
pub(crate) mod snapshot;
pub(crate) mod value_disks;
