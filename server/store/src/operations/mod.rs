//! What callers can do with a [`Store`](super::Store) beyond the read and the write of one key. A topic that few
//! callers need has a type of its own, which borrows the store.
//!
//! They own what spans shards: which shard is locked, in which order and for how long, the cursors of long walks, and
//! the sums of results. Slow work, such as hashing keys and freeing large values, is done here without a lock.
//!
//! They must not know how a record is laid out or which one is evicted, and change a shard only through its methods.

mod bulk;
mod cold;
mod export;
mod flushes;
mod inspect;
mod limit;
mod loading;
mod partitions;
mod sweep;
mod tiering;
mod unverified;

pub use self::bulk::{InheritedItem, RecoveredEntry};
pub use self::cold::SpareCopies;
pub use self::export::{ExportBatch, ExportCursor, Restarts};
pub(super) use self::loading::LoadProgress;
pub use self::partitions::{CopyDigests, Replication, VersionPage};
pub use self::sweep::Maintenance;
pub(super) use self::sweep::SweepState;
pub use self::tiering::DiskValues;
