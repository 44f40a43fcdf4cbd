//! The time and flush state that one access to the store works with.

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::KeyRef;
use memring_protocol::version::Stamp;

use super::flush::{Floors, FlushRegister};
use super::record::Record;

/// The time and flush state of one access to the store, which decide whether a record is dead.
#[derive(Clone, Copy)]
pub(super) struct AccessContext<'a> {
    /// Cluster time.
    pub(super) now: UnixMillis,
    pub(super) floors: Floors<'a>,
    /// Whether evicted items are recorded for a watcher.
    pub(super) watches_evictions: bool,
}

impl AccessContext<'_> {
    #[inline]
    pub(super) fn is_flushed(self, record: Record<'_>) -> bool {
        record.stamp() <= self.floors.highest && covers_record(self.floors.register, record)
    }

    #[inline]
    pub(super) fn flushes(self, key: &KeyRef<'_>, stamp: Stamp) -> bool {
        stamp <= self.floors.highest && covers_key(self.floors.register, key, stamp)
    }

    /// Returns whether a record is flushed or expired. No reader sees it then, and it stays only until it is reclaimed.
    #[inline(always)]
    pub(super) fn is_dead(self, record: Record<'_>) -> bool {
        self.is_flushed(record) || record.is_expired(self.now)
    }
}

#[cold]
#[inline(never)]
fn covers_record(register: &FlushRegister, record: Record<'_>) -> bool {
    record.stamp() <= register.floor_of(record.partition(), record.key())
}

#[cold]
#[inline(never)]
fn covers_key(register: &FlushRegister, key: &KeyRef<'_>, stamp: Stamp) -> bool {
    stamp <= register.floor_of(key.partition(), key.as_bytes())
}
