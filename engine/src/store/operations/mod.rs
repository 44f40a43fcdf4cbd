//! The store's operations.

mod cold;
mod handover;
mod inspect;
mod limit;
mod partitions;
mod reserved;
mod tiering;

pub use self::handover::{AccessState, Handover, HandoverItem};
pub use self::inspect::HotKey;
pub(crate) use self::partitions::bucket_of;
pub use self::partitions::{EntryPage, KnownEntries, MissingValue, VersionPage};
