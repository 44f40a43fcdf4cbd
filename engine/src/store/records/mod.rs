//! The store's records.

mod context;
mod expiries;
mod index;
mod invalidations;
mod large;
mod layout;
mod log;
mod metadata;
mod queue;
mod record;
mod segments;
mod table;
mod terms;

pub(crate) use self::context::AccessContext;
pub(crate) use self::index::Index;
pub(crate) use self::invalidations::InvalidationLog;
pub(crate) use self::layout::RecordLayout;
pub(crate) use self::log::{Log, Tail};
pub(crate) use self::metadata::EvictionWatch;
pub use self::metadata::{Evictions, ItemMetadata, MissReason};
pub(crate) use self::queue::Queue;
pub(crate) use self::record::{
    AccessHistory, FIXED_BYTES, FREQUENCY_MAX, Record, record_fetch, second_of, set_disk, set_frequency,
    set_held_elsewhere, set_history,
};
pub(crate) use self::segments::{EXPIRIES_BYTES, NONE, Segment, Segments};
pub(crate) use self::table::{Draft, RecordTable, STUB_HEAD_BYTES_MAX, Valueless, expiry_second, item_of};
pub use self::table::{ItemView, PREFETCH_KEYS_MAX};
