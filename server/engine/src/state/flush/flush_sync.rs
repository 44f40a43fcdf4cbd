//! Keeps a leader that has missed a flush from writing on top of flushed data, such as by an `append` to an old value.
//!
//! A member's *flush state* (the flushes that it knows) is *fresh* here for [`FLUSH_SYNC_TTL`] after this node queried
//! for it. A replica orders writes only while it has a fresh state from a majority of the partition's replicas, itself
//! included. A flush is acknowledged once a majority of every partition's replicas has it, and the others have been
//! silent for longer than that time. The two majorities overlap, so a leader has either learned of the flush or
//! stopped. A read needs no such care: at quorum it meets a replica that knows the flush, and then goes to the leader.
//!
//! The control thread pings replicas in use often enough. After an idle period, the first write queries them itself.
//!
//! A deposed leader may also get an attempt late, after its retry has been acknowledged and flushed. Its entry would have
//! a stamp above the flush, and the flush has removed the version that outranks it. So a leader has its term confirmed
//! before it applies a write that began before the last flush.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_cluster::now::Mono;
use memring_messages::WriteId;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::version::{SLOTS_MAX, Slot, Stamp};

use crate::state::Topology;

/// How long a member's flush state stays fresh, from when it was queried. A member in use is pinged twice as often.
pub(crate) const FLUSH_SYNC_TTL: Duration = Duration::from_secs(1);

/// Until when each member's flush state is fresh, on this process's monotonic clock.
#[derive(Debug)]
pub(crate) struct FlushSync {
    /// The minimum over all members, so that most writes check one number.
    all: AtomicU64,
    /// By slot.
    each: Box<[AtomicU64]>,
    /// The [`Stamp`] of the last flush that this node knows to have begun.
    last_flush: AtomicU64,
}

impl FlushSync {
    pub(in crate::state) fn new() -> Self {
        let each = (0..SLOTS_MAX).map(|_| AtomicU64::new(0)).collect();
        Self { all: AtomicU64::new(0), each, last_flush: AtomicU64::new(0) }
    }

    /// Records a flush with this stamp.
    pub(crate) fn note_flush(&self, stamp: Stamp) {
        self.last_flush.fetch_max(stamp.0, Ordering::Relaxed);
    }

    /// Records that a flush has begun, and will get its stamp in a moment.
    pub(crate) fn note_probe(&self, now: UnixMillis) {
        self.note_flush(Stamp::end_of(now.0));
    }

    /// Follows a clock that was set back to `stamp`. Otherwise each write would seem to have begun before the last flush.
    pub(crate) fn rewind_to(&self, stamp: Stamp) {
        self.last_flush.fetch_min(stamp.0, Ordering::Relaxed);
    }

    /// Whether a flush may have begun since this write did.
    #[inline]
    pub(crate) fn has_flush_since(&self, write: WriteId) -> bool {
        write.0.0 <= self.last_flush.load(Ordering::Relaxed) && write != WriteId::NONE
    }

    /// Records that a member has sent its flush state, in reply to a query sent at `sent`.
    pub(crate) fn note(&self, slot: Slot, sent: Mono) {
        self.each[slot.index()].fetch_max(sent.after(FLUSH_SYNC_TTL).0, Ordering::Relaxed);
    }

    /// Forgets all members: in another ring the slots belong to others.
    pub(crate) fn forget(&self) {
        self.all.store(0, Ordering::Relaxed);
        for until in &self.each {
            until.store(0, Ordering::Relaxed);
        }
    }

    /// Updates the time for all members. `others` are the members without this node.
    pub(crate) fn update_all(&self, others: impl Iterator<Item = Slot>) {
        let until = others.map(|slot| self.each[slot.index()].load(Ordering::Relaxed)).min();
        self.all.store(until.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn is_fresh(&self, now: Mono, slot: Slot) -> bool {
        now.0 <= self.each[slot.index()].load(Ordering::Relaxed)
    }

    /// Whether this node has a fresh flush state from a majority of the partition's replicas. It must be a replica
    /// itself.
    #[inline]
    pub(crate) fn is_synced(&self, now: Mono, topology: &Topology, partition: Partition) -> bool {
        now.0 <= self.all.load(Ordering::Relaxed) || self.is_majority_synced(now, topology, partition)
    }

    #[cold]
    fn is_majority_synced(&self, now: Mono, topology: &Topology, partition: Partition) -> bool {
        let Some(layout) = topology.layout() else { return false };
        let me = topology.me();

        let replicas = layout.replicas(partition);
        let fresh = replicas.iter().filter(|replica| Some(**replica) == me || self.is_fresh(now, **replica));
        fresh.count() >= majority(replicas.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_are_in_touch_for_as_long_as_each_of_them_is() {
        let (touch, slots) = (FlushSync::new(), [1, 2].map(|number| Slot::new(number).expect("a slot")));
        let all = |touch: &FlushSync| touch.all.load(Ordering::Relaxed);
        touch.note(slots[0], Mono(5_000_000));
        touch.update_all(slots.into_iter());
        assert_eq!(all(&touch), 0);
        touch.note(slots[1], Mono(4_000_000));
        touch.update_all(slots.into_iter());
        assert_eq!(all(&touch), 5_000_000);
        // An answer that was overtaken is no news.
        touch.note(slots[0], Mono(1_000_000));
        assert!(touch.is_fresh(Mono(6_000_000), slots[0]) && !touch.is_fresh(Mono(6_000_001), slots[0]));
        assert!(touch.is_fresh(Mono(5_000_000), slots[1]) && !touch.is_fresh(Mono(5_000_001), slots[1]));
        touch.update_all(std::iter::empty());
        assert_eq!(all(&touch), u64::MAX, "nobody else");
        touch.forget();
        assert!(all(&touch) == 0 && !touch.is_fresh(Mono(1), slots[0]));
    }

    #[test]
    fn a_flush_of_a_ring_whose_time_was_ahead_delays_no_write_of_the_next_ring() {
        let sync = FlushSync::new();
        let now_ms = 1_800_000_000_000;
        let write = WriteId(Stamp::end_of(now_ms));

        sync.note_probe(UnixMillis(now_ms + 3_600_000));
        assert!(sync.has_flush_since(write));

        sync.rewind_to(Stamp::end_of(now_ms - 1));
        assert!(!sync.has_flush_since(write));
    }
}
