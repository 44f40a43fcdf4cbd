//! The entries of one shard as bytes in memory: their layout, the logs that hold them, and the index that finds them.
//!
//! Records are added, moved and removed only through [`RecordTable`]. This folder must not know what to store or to
//! evict, the shard's budget, statistics or other replicas.
//!
//! - `table`: ties the other files together; start here
//! - `record`, `layout`: decode and encode one record
//! - `queue`, `log/`, `segments`: the queues, the log of each, and the blocks of memory in a log
//! - `expiries`: when the bytes of a segment expire
//! - `index`, `addr_table`: from a key to its record
//! - `large`, `terms`: the values and ballots that a record refers to by number
//! - `witnesses/`: the entries that have neither key nor value
//! - `prefetch`: loads records before a scan or a copy
//! - `context`: whether a record is expired or flushed
//! - `view`, `metadata`, `size_class`, `watch`: what readers, dumps and watchers see of an item

mod addr_table;
mod context;
mod expiries;
mod index;
mod large;
mod layout;
mod log;
mod metadata;
mod prefetch;
mod queue;
mod record;
mod segments;
mod size_class;
mod table;
mod terms;
mod view;
mod watch;
mod witnesses;

pub(super) use self::context::AccessContext;
pub(super) use self::index::Index;
pub(super) use self::layout::{RecordLayout, ValueSize};
pub(super) use self::log::{Log, Run, Tail};
pub use self::metadata::{ItemMetadata, MissReason};
pub(super) use self::prefetch::{prefetch_records, prefetch_segment};
pub(super) use self::queue::Queue;
pub(super) use self::record::{
    AccessHistory, FIXED_BYTES, Record, second_of, set_disk, set_frequency, set_held_elsewhere, set_history,
};
pub(super) use self::segments::{Addr, EXPIRIES_BYTES, NONE, Position, Segments};
pub use self::size_class::{CLASSES, class_bytes, class_of, item_size};
pub use self::table::PREFETCH_KEYS_MAX;
pub(super) use self::table::{Draft, RecordTable, STUB_HEAD_BYTES_MAX, Valueless, item_of};
pub use self::view::ItemView;
pub(super) use self::watch::EvictionWatch;
pub use self::watch::Evictions;
pub use self::witnesses::WitnessState;
pub(super) use self::witnesses::{WITNESS_GROWTH_BYTES, Witness};
