//! Repair: which copies to compare and when, and which of their differences are missed writes and not evictions.
//!
//! Two homes of a partition compare their copies in three steps, each for what differed in the last: digests of
//! partitions, digests of their buckets, versions of entries. The home that has an entry sends it to the one that lacks
//! it, like the write that it missed. In each pair the home with the lower slot asks, so a pair compares once.
//!
//! If only one home has an entry, the other has missed or evicted it. An evicted entry must not come back: it would be
//! evicted again, for ever. Marks for evicted versions would cost memory for each. So two stamps tell the cases apart,
//! and only an entry above both is sent:
//!
//! - The highest stamp that the home without the entry has evicted from the partition. A home that misses writes evicts nothing for them,
//!   so what it has missed is above.
//! - The stamp up to which the pair has once offered each other everything in the partition (*agreed*). So each entry
//!   is offered once, whatever happens to it later.
//!
//! One case remains. A home misses a write and gets no hint, and all others evict the write before the next comparison,
//! within half a minute. That home then keeps its older value. Reads at level one see it, but it is never proven (`witness`).
//!
//! If several homes have what another lacks, the one that stamped it sends it, and the others look again later. A home
//! also sends a newer version in place of an older one, whatever its age.
//!
//! An entry that is too young to be everywhere waits for the next comparison. This needs no clock: each answer names a
//! stamp below which neither home stamps anything afterwards, and a write is at the home that stamps it before anybody
//! else hears of it. So everything that one of the two has stamped up to there is in the next lists, and is judged
//! exactly once. Must not know the store, nor how messages travel.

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

/// The pairs in which this node asks.
#[derive(Debug, Default)]
pub struct RepairScheduler {
    pairs: BTreeMap<Slot, ReplicaPair>,
}

impl RepairScheduler {
    /// The partitions that this node shares from now on with each home that it asks. Pairs that continue keep what they
    /// have agreed.
    pub fn set_shared(&mut self, now: Mono, shared: BTreeMap<Slot, BTreeSet<Partition>>) {
        self.pairs.retain(|slot, _| shared.contains_key(slot));
        for (slot, partitions) in shared {
            self.pairs.entry(slot).or_default().set_shared(now, &partitions);
        }
    }

    /// The homes that this node asks.
    pub fn peers(&self) -> Vec<Slot> {
        self.pairs.keys().copied().collect()
    }

    /// The pair with this home, if this node asks in it.
    pub fn pair(&mut self, peer: Slot) -> Option<&mut ReplicaPair> {
        self.pairs.get_mut(&peer)
    }

    /// This node's copy was made anew: its agreements are void.
    pub fn on_copy_rebuilt(&mut self, partition: Partition) {
        self.pairs.values_mut().for_each(|pair| pair.forget_agreed(partition));
    }

    /// How many partitions wait for a comparison with a reason, or are being compared closely, counted for each pair.
    pub fn pending(&self) -> usize {
        self.pairs.values().map(ReplicaPair::pending).sum()
    }
}
