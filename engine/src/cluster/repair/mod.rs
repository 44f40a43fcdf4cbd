//! Anti-entropy repair: decides which copies to compare and when, and separates missed writes from evictions.
//!
//! Two replicas of a partition compare their copies in three steps, each only for what differed in the one before:
//! digests of partitions, digests of their buckets, versions of entries. The replica that has an entry sends it to the
//! one that lacks it, like the write that it missed. In each pair only the replica with the lower slot sends queries.
//!
//! If only one replica has an entry, the other has missed or evicted it. An evicted entry must not come back, because
//! it would be evicted again, for ever. A record of each evicted version would cost too much memory. So two stamps
//! separate the cases, and only an entry above both is sent:
//!
//! - The highest stamp that the replica without the entry has evicted from the partition. A replica that misses writes
//!   evicts nothing for them, so what it has missed is above.
//! - The stamp up to which the two have offered each other everything in the partition (*agreed*). So each entry is
//!   offered once, whatever happens to it later.
//!
//! One case remains. A replica misses a write and gets no hint, and all others evict the write before the next
//! comparison, within half a minute. That replica then keeps its older value. Reads at level one see it, but it never
//! has enough witnesses (`cluster::witness`).
//!
//! If several replicas have what another lacks, the one that stamped it sends it, and the others compare again later. A
//! newer version always replaces an older one, whatever its age.
//!
//! An entry that is too young to have arrived everywhere waits for the next comparison. This needs no synchronized
//! clocks: each reply carries a stamp below which neither replica stamps anything afterwards, and a write is stored on
//! the replica that stamps it before any other learns of it. So everything that either has stamped up to there is in
//! the next lists, and is considered exactly once.

mod agreements;
mod difference;
mod pair;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::version::Slot;

pub use self::agreements::Agreements;
pub use self::difference::{ListDiff, diff_lists};
pub use self::pair::{ListSpec, QueuedEntries, RepairQuery, ReplicaPair};
use crate::now::Mono;

/// The least age of an entry that counts as missing: longer than a write takes, and than the delivery of its hint.
pub const SETTLED_AFTER: Duration = Duration::from_secs(3);

/// The anti-entropy state of all pairs of replicas in which this node sends the queries.
#[derive(Debug, Default)]
pub struct RepairScheduler {
    pairs: BTreeMap<Slot, ReplicaPair>,
}

impl RepairScheduler {
    /// Sets the partitions that this node shares with each replica that it queries. Existing pairs keep what they have
    /// agreed.
    pub fn set_shared(&mut self, now: Mono, shared: BTreeMap<Slot, BTreeSet<Partition>>) {
        self.pairs.retain(|slot, _| shared.contains_key(slot));
        for (slot, partitions) in shared {
            self.pairs.entry(slot).or_default().set_shared(now, &partitions);
        }
    }

    /// The replicas that this node queries.
    pub fn peers(&self) -> Vec<Slot> {
        self.pairs.keys().copied().collect()
    }

    /// The pair with this replica, if this node sends the queries in it.
    pub fn pair(&mut self, peer: Slot) -> Option<&mut ReplicaPair> {
        self.pairs.get_mut(&peer)
    }

    /// Forgets all agreements on a partition, because this node's copy was rebuilt.
    pub fn on_copy_rebuilt(&mut self, partition: Partition) {
        self.pairs.values_mut().for_each(|pair| pair.forget_agreed(partition));
    }

    /// How many partitions are marked for comparison or in a pass, summed over all pairs.
    pub fn pending(&self) -> usize {
        self.pairs.values().map(ReplicaPair::pending).sum()
    }
}
