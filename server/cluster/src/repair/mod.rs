//! Anti-entropy repair: decides which copies to compare and when, and tells missed writes from evictions.
//!
//! Two replicas of a partition compare their copies in three steps, each only for what differed in the one before:
//! digests of partitions, digests of their buckets, versions of entries. The replica with the lower [`Slot`] sends the
//! queries. A newer version always replaces an older one. If several replicas have an entry that another lacks, the one
//! that made the write sends it, and the others compare again later.
//!
//! In a full cache the digests always differ, because replicas evict different items. So they also compare their
//! *histories*: sums over all entries that they have ever stored, which eviction and expiry leave alone. If the *offset*
//! between the two is as it was before a comparison that found nothing missing, both have stored the same writes since.
//! Entries are therefore scanned only where a write was missed.
//!
//! If only one replica holds a key, the other has either missed the write or evicted the entry. An evicted entry must
//! not be sent, because it would be evicted and sent again for ever. A record of each eviction would cost too much
//! memory, so the entry's [`Stamp`](memring_protocol::version::Stamp) decides. It is sent only if its stamp is above:
//!
//! - The highest stamp that the receiver has evicted from the partition. While a replica misses writes, it evicts
//!   nothing to store them, so their stamps are above this one.
//! - The *agreed* stamp, up to which the two have already offered each other everything. So no entry is offered twice.
//!
//! The agreed stamp may rise to S only after a comparison that has seen every write of the two replicas up to S. That
//! needs no synchronized clocks. A reply carries S, and afterwards both replicas issue only higher stamps. Each stores
//! its own writes before it sends them, so all those up to S are in every later list. After [`SETTLED_AFTER`] they are
//! no longer in flight either. The next comparison handles the entries up to S and leaves younger ones for later.
//!
//! One case is not repaired: a replica misses a write, nobody replays it, and all others evict it before the next
//! comparison (within half a minute). That replica keeps its older value, and reads at consistency level one see it.
//! Higher levels do not use it, because too few replicas can prove that it is the newest (`cluster::voucher`).

mod agreements;
mod difference;
mod pair;
mod replies;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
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
    pairs: LiteMap<Slot, ReplicaPair>,
}

impl RepairScheduler {
    /// Sets the partitions that this node shares with each replica that it queries. Existing pairs keep what they have
    /// agreed.
    pub fn set_shared(&mut self, now: Mono, shared: LiteMap<Slot, BTreeSet<Partition>>) {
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
        for (_, pair) in &mut self.pairs {
            pair.forget_agreed(partition);
        }
    }

    /// See [`ReplicaPair::set_audited_entries`].
    pub fn set_audited_entries(&mut self, entries: u64) {
        for (_, pair) in &mut self.pairs {
            pair.set_audited_entries(entries);
        }
    }

    /// How many partitions wait for a comparison or are in one, summed over all pairs.
    pub fn pending(&self) -> usize {
        self.pairs.values().map(ReplicaPair::pending).sum()
    }
}
