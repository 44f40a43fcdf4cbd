//! The time and flush state that one access to the store works with.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::version::Stamp;

use super::record::Record;
use crate::flush::{Floors, FlushRegister};

/// The time and flush state of one access to the store, which decide whether a record is dead.
#[derive(Clone, Copy)]
pub(crate) struct AccessContext<'a> {
    /// Cluster time.
    pub(crate) now: UnixMillis,
    pub(crate) floors: Floors<'a>,
    /// Whether evicted items are recorded for a watcher.
    pub(crate) watches_evictions: bool,
}

impl AccessContext<'_> {
    #[inline]
    pub(crate) fn is_flushed(self, record: Record<'_>) -> bool {
        record.stamp() <= self.floors.highest && covers_record(self.floors.register, record)
    }

    /// Returns whether an entry with this key and stamp is flushed.
    #[inline]
    pub(crate) fn flushes(self, key: &KeyRef<'_>, stamp: Stamp) -> bool {
        stamp <= self.floors.highest && covers_key(self.floors.register, key, stamp)
    }

    /// Returns whether an entry with this stamp is flushed, whatever its key.
    pub(crate) fn flushes_all_keys(self, partition: Partition, stamp: Stamp) -> bool {
        stamp <= self.floors.highest && stamp <= self.floors.register.floor_of(partition, &[])
    }

    /// Returns whether a record is flushed or expired. No reader sees it then, and it stays only until it is reclaimed.
    #[inline(always)]
    pub(crate) fn is_dead(self, record: Record<'_>) -> bool {
        self.is_flushed(record) || record.is_expired(self.now)
    }
}

#[cold]
#[inline(never)]
fn covers_record(register: &FlushRegister, record: Record<'_>) -> bool {
    // After a flush of all keys, millions of records are checked. They need no lookup of their prefixes.
    record.stamp() <= register.floor_of_all() || record.stamp() <= register.floor_of(record.partition(), record.key())
}

#[cold]
#[inline(never)]
fn covers_key(register: &FlushRegister, key: &KeyRef<'_>, stamp: Stamp) -> bool {
    stamp <= register.floor_of(key.partition(), key.as_bytes())
}
