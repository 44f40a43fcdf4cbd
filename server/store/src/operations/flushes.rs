//! The store's operations on flushes. A flush only changes the register, and its entries are reclaimed later.

use std::sync::Arc;

use memring_protocol::entry::UnixMillis;
use memring_protocol::flush::FlushState;
use memring_protocol::key::{Key, KeyRef};
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::version::Stamp;

use crate::Store;
use crate::flush::Prefixes;

impl Store {
    /// Returns the flush state. A pending or paced flush advances when an access or a sweep finds it due.
    pub fn flush(&self) -> FlushState {
        self.flush.state()
    }

    /// Merges a flush state. The higher *floor*, the stamp up to which all entries are flushed, wins. So does the
    /// pending (delayed) flush that was requested later. Once a call's `now` reaches the time of that flush, the floor
    /// rises to the end of that millisecond. To cancel a pending flush as well, an immediate flush passes both its
    /// floor and a pending flush with that floor as its request stamp and a time in the past. Of two paced flushes,
    /// which proceed partition by partition, the later one continues, and the floor rises to the other one's stamp.
    pub fn merge_flush(&self, other: FlushState) {
        self.flush.merge(other);
    }

    /// Applies the delayed and paced flushes that are due, as any access does.
    pub fn apply_due_flushes(&self, now: UnixMillis) {
        self.flush.floors(now);
    }

    /// The stamp up to which all keys are flushed.
    pub fn flushed_upto(&self, now: UnixMillis) -> Stamp {
        self.flush.floors(now).everywhere
    }

    /// The flushed prefixes.
    pub fn prefixes(&self) -> Arc<Prefixes> {
        self.flush.prefixes()
    }

    /// Merges a table of prefix flushes.
    pub fn merge_prefixes(&self, other: &PrefixTable) {
        self.flush.merge_prefixes(other);
    }

    /// Merges a new prefix flush. False if the table is full.
    pub fn add_prefix(&self, flush: &PrefixTable) -> bool {
        self.flush.add_prefix(flush)
    }

    /// The stamp up to which this key is flushed. A paced flush does not count, because its stamp is that of its start.
    pub fn unpaced_floor(&self, now: UnixMillis, key: KeyRef<'_>) -> Stamp {
        let floor = self.flush.floors(now).register.floor_of(key.partition(), key.as_bytes());
        if floor == self.flush.paced_stamp() { Stamp::ZERO } else { floor }
    }

    /// The stamp of the latest flush that covers this key and stamp, or that will when it reaches the key's partition.
    #[inline]
    pub fn covering_flush(&self, now: UnixMillis, key: &Key, stamp: Stamp) -> Option<Stamp> {
        let floors = self.flush.floors(now);
        if stamp > floors.highest {
            return None;
        }

        let latest = floors.register.floor_of(key.partition(), key.as_bytes()).max(self.flush.paced_stamp());
        (stamp <= latest).then_some(latest)
    }

    /// Whether an entry with this key and stamp is flushed, by a flush of all keys or of a prefix.
    pub fn is_flushed(&self, now: UnixMillis, key: &Key, stamp: Stamp) -> bool {
        self.context(now).flushes(&key.into(), stamp)
    }
}
