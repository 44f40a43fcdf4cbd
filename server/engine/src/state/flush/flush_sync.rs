//! The stamp leases that this node has received, which keep it from writing across a flush that it has missed.
//!
//! A member that reports its flushes also grants a *stamp lease*: any flush that it takes part in later, and that misses
//! this node, gets a stamp above the lease. A leader gives a write only a stamp that a majority of the partition's
//! replicas has leased to it. So it either knows a flush, or the flush covers its write. A lease bounds stamps and not
//! time, so it also binds a node whose clock has stood still.
//!
//! Pongs renew the leases of replicas in use. After an idle period, the first write requests them itself.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::version::{SLOTS_MAX, Slot, Stamp};

use crate::state::Topology;

/// How far a stamp lease reaches beyond the clock of the member that grants it. A member in use is pinged twice as often.
pub(crate) const STAMP_LEASE: Duration = Duration::from_secs(1);

/// Returns the end of a stamp lease that is granted at this time.
pub(crate) fn lease_from(unix_ms: u64) -> Stamp {
    Stamp::end_of(unix_ms.saturating_add(STAMP_LEASE.as_millis() as u64))
}

/// The highest [`Stamp`] that each member has leased to this node.
#[derive(Debug)]
pub(crate) struct FlushSync {
    /// The minimum over all members, so that most writes check one number.
    all: AtomicU64,
    /// By slot.
    each: Box<[AtomicU64]>,
    /// Counts the events that may let a waiting write continue.
    changes: AtomicU64,
}

impl FlushSync {
    pub(in crate::state) fn new() -> Self {
        let each = (0..SLOTS_MAX).map(|_| AtomicU64::new(0)).collect();
        Self { all: AtomicU64::new(0), each, changes: AtomicU64::new(0) }
    }

    /// Records a member's lease. The flushes that came with it must be merged first.
    pub(crate) fn note(&self, slot: Slot, lease: Stamp) {
        self.each[slot.index()].fetch_max(lease.0, Ordering::Release);
        self.note_change();
    }

    pub(super) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// A number that changes with each new lease, and at the end of each hold.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub(super) fn forget(&self) {
        self.all.store(0, Ordering::Relaxed);
        for lease in &self.each {
            lease.store(0, Ordering::Relaxed);
        }
    }

    /// Updates the lease of all members. `others` are the members without this node.
    pub(crate) fn update_all(&self, others: impl Iterator<Item = Slot>) {
        let lowest = others.map(|slot| self.each[slot.index()].load(Ordering::Acquire)).min();
        self.all.store(lowest.unwrap_or(u64::MAX), Ordering::Release);
    }

    pub(crate) fn is_leased_by(&self, slot: Slot, stamp: Stamp) -> bool {
        stamp.0 <= self.each[slot.index()].load(Ordering::Acquire)
    }

    /// Whether a majority of the partition's replicas has leased this stamp. This node must be one of them.
    #[inline]
    pub(crate) fn is_leased(&self, topology: &Topology, partition: Partition, stamp: Stamp) -> bool {
        stamp.0 <= self.all.load(Ordering::Acquire) || self.is_leased_by_majority(topology, partition, stamp)
    }

    #[cold]
    fn is_leased_by_majority(&self, topology: &Topology, partition: Partition, stamp: Stamp) -> bool {
        let Some(layout) = topology.layout() else { return false };
        let me = topology.me();

        let replicas = layout.replicas(partition);
        let granters = replicas.iter().filter(|replica| Some(**replica) == me || self.is_leased_by(**replica, stamp));
        granters.count() >= majority(replicas.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_of_all_members_is_the_shortest_one() {
        let (sync, slots) = (FlushSync::new(), [1, 2].map(|number| Slot::new(number).expect("a slot")));
        let all = |sync: &FlushSync| sync.all.load(Ordering::Relaxed);
        sync.note(slots[0], Stamp(6));
        sync.update_all(slots.into_iter());
        assert_eq!(all(&sync), 0);
        sync.note(slots[1], Stamp(5));
        sync.update_all(slots.into_iter());
        assert_eq!(all(&sync), 5);

        // An answer that was overtaken is no news.
        sync.note(slots[0], Stamp(1));
        assert!(sync.is_leased_by(slots[0], Stamp(6)) && !sync.is_leased_by(slots[0], Stamp(7)));

        sync.update_all(std::iter::empty());
        assert_eq!(all(&sync), u64::MAX, "nobody else");
        sync.forget();
        assert!(all(&sync) == 0 && !sync.is_leased_by(slots[0], Stamp(1)));
    }
}
