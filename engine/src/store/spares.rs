//! Spare copies, which a full store gives up so that a cluster holds more distinct items (`--cold-replicas`).
//!
//! A key's replicas have an order, in which those that are away do not count. The first few are its *keepers*, which
//! store it like any item. On the others it is a *spare copy*. Spare copies have a small and a main queue of their own,
//! which S3-FIFO manages like the others. They may use all memory that is free, but are evicted first until they hold
//! only a tenth of it. So only new and hot items have all their copies in a full cache.
//!
//! An evicted spare copy leaves a witness record (`witnesses`). A copy of which no other replica is known to have the
//! value, or whose node has become a keeper, moves to the ordinary queues instead.

use std::sync::Arc;

use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::version::{Slot, Version};

use super::Store;
use super::accounting::allocation;
use super::queue::Queue;
use super::record::{FIXED_BYTES, set_held_elsewhere};
use super::shard::Shard;
use super::shares::DEFAULT_NAMESPACE;
use super::table::{Draft, RecordTable};

/// New spare copies may take a shard's memory divided by this. They need only wait for the keeper's acknowledgement.
const SMALL_DIVISOR: usize = 64;

/// Hot spare copies may take a shard's memory divided by this. Hits grow with about the logarithm of the memory, so
/// this costs a calm cache about one point, and saves more than half of the hits that a crash would lose.
const MAIN_DIVISOR: usize = 12;

/// The most values that a shard asks for between two ticks of the control thread.
pub(super) const WANTED_MAX: usize = 128;

/// Where this node stands among the replicas of each partition, and so which of its copies are spare.
#[derive(Debug, Default)]
pub(crate) struct KeeperRanks {
    /// By partition: how many available replicas come before this node.
    pub(crate) ranks: Box<[u8]>,
    /// By namespace: how many replicas are keepers.
    pub(crate) keepers: Box<[u8]>,
    /// The other members that are up and have complete copies, sorted.
    pub(crate) available: Box<[Slot]>,
    /// The number of replicas of a partition.
    pub(crate) replicas: usize,
}

/// A shard's state for spare copies.
#[derive(Debug)]
pub(super) struct Spares {
    pub(super) ranks: Arc<KeeperRanks>,
    /// The tokens of witness records whose values this node wants back.
    pub(super) wanted: Vec<Token>,
    /// Counts the reads of witness records, of which some make the value wanted.
    pub(super) witness_reads: u32,
}

/// What happens to the oldest record of a queue.
pub(super) enum CopyFate {
    /// It moves to this queue with this frequency, or is evicted.
    Ordinary(Option<(Queue, u8)>),
    /// It is replaced by a witness record.
    Drop,
}

impl Store {
    /// Sets which copies are spare. Those that are stored already change their queues when eviction reaches them.
    pub(crate) fn set_keeper_ranks(&self, ranks: KeeperRanks) {
        let bytes_each = allocation(ranks.ranks.len()) / self.shards.len();
        let ranks = Arc::new(ranks);
        for shard in &self.shards {
            shard.lock().set_keeper_ranks(Arc::clone(&ranks), bytes_each);
        }
    }

    /// Records that the keepers have stored a version that this node has written.
    pub(crate) fn mark_held_elsewhere(&self, key: &KeyRef<'_>, version: Version) {
        self.lock(key.partition()).mark_held_elsewhere(key, version);
    }
}

impl Shard {
    fn set_keeper_ranks(&mut self, ranks: Arc<KeeperRanks>, ranks_bytes: usize) {
        if let Some(spares) = &mut self.spares {
            spares.ranks = ranks;
            return;
        }
        self.fixed_bytes -= self.table.logs().bytes();
        self.table.grow_pools(1);
        self.fixed_bytes += self.table.logs().bytes() + ranks_bytes;
        self.fixed_bytes += allocation(size_of::<Spares>()) + allocation(WANTED_MAX * size_of::<Token>());
        self.spares = Some(Box::new(Spares { ranks, wanted: Vec::with_capacity(WANTED_MAX), witness_reads: 0 }));
    }

    /// Whether this node's copy of an item is spare. It never is if the value is shorter than a witness record, because
    /// dropping it would save less than half.
    pub(super) fn is_spare(&self, partition: Partition, key: &[u8], value_len: usize) -> bool {
        let Some(spares) = self.spares.as_ref().filter(|_| value_len >= FIXED_BYTES + key.len()) else { return false };
        let namespace = self.counters.namespaces().map_or(DEFAULT_NAMESPACE, |all| all.shares().namespace_of(key));
        spares.ranks.ranks[partition.index()] >= spares.ranks.keepers[namespace]
    }

    pub(super) fn mark_held_elsewhere(&mut self, key: &KeyRef<'_>, version: Version) {
        if self.spares.is_some()
            && let Some(addr) = self.find(key)
            && self.record(addr).is_item()
            && self.version(addr) == version
        {
            set_held_elsewhere(self.table.bytes_mut(addr));
        }
    }

    /// Returns the queue for an item that is written, or `None` if the ordinary rules choose it.
    #[cold]
    pub(super) fn spare_queue_for(&mut self, current: Option<u32>, draft: &mut Draft<'_>) -> Option<Queue> {
        let witness = current.and_then(|addr| self.witness_state(addr));
        if !self.is_spare(draft.key.partition(), draft.key.as_bytes(), draft.entry.value_len()) {
            draft.history.frequency = witness.map_or(draft.history.frequency, |witness| witness.frequency);
            return None;
        }
        match (current.map(|addr| self.table.queue(addr)), witness) {
            (Some(queue), None) if queue.is_small() || queue.is_main() => return None,
            // The keeper's item stays in its main queue, and the next witness record must follow it there.
            (_, Some(witness)) if witness.is_promoted => {
                self.ghost.remember(self.table.index().hash(draft.key.digest().token()), witness.frequency > 0);
            }
            _ => {}
        }
        Some(Queue::SPARE_SMALL)
    }

    /// Returns a queue of spare copies that is above its share of the memory.
    pub(super) fn excess_spares(&self) -> Option<Queue> {
        let is_above = |queue, divisor| self.log(queue).weight() > self.budget.share() / divisor;
        let shares = [(Queue::SPARE_SMALL, SMALL_DIVISOR), (Queue::SPARE_MAIN, MAIN_DIVISOR)];
        shares.into_iter().find(|(queue, divisor)| is_above(*queue, *divisor)).map(|(queue, _)| queue)
    }

    /// Returns a queue of spare copies that takes any memory.
    pub(super) fn any_spares(&self) -> Option<Queue> {
        [Queue::SPARE_SMALL, Queue::SPARE_MAIN].into_iter().find(|queue| self.log(*queue).segments() > 0)
    }

    /// Decides on the oldest record of a queue. `ordinary` is what would happen to it if it were no spare copy.
    /// `must_free` means that the write may move no more records.
    #[cold]
    pub(super) fn fate_of_copy(&self, addr: u32, ordinary: Option<(Queue, u8)>, must_free: bool) -> CopyFate {
        let (record, queue) = (self.record(addr), self.table.queue(addr));
        let frequency = record.frequency();
        if !record.has_value() {
            return CopyFate::Ordinary(ordinary);
        }
        if !self.may_drop(addr) {
            let pool = self.pool_of(record.key());
            let to = if queue.is_main() { Queue::main(pool) } else { Queue::small(pool) };
            return CopyFate::Ordinary(if queue.is_spare() { Some((to, frequency)) } else { ordinary });
        }
        // A copy needs two reads to enter the main queue of spare copies, and one to stay there.
        let reads_needed = if queue == Queue::SPARE_MAIN { 1 } else { 2 };
        if frequency >= reads_needed && !must_free && self.table.can_move_to(Queue::SPARE_MAIN, record.len()) {
            return CopyFate::Ordinary(Some((Queue::SPARE_MAIN, frequency - 1)));
        }
        CopyFate::Drop
    }

    /// Whether an item is a spare copy whose value another replica keeps.
    ///
    /// The replica that has made a version keeps the value until the keepers have acknowledged it. So the others may
    /// rely on that replica while it is available, and need no message about each write.
    fn may_drop(&self, addr: u32) -> bool {
        let record = self.record(addr);
        let is_author_available =
            || self.spares.as_ref().is_some_and(|spares| spares.ranks.available.contains(&record.stamp().slot()));
        self.is_spare(record.partition(), record.key(), self.table.value_len(record))
            && (record.is_held_elsewhere() || self.watermarks.is_settled(record) || is_author_available())
    }
}

/// Returns the bytes of a shard's spare copies.
pub(super) fn spare_bytes(table: &RecordTable) -> usize {
    table.item_queues().filter(|queue| queue.is_spare()).map(|queue| table.logs()[queue].weight()).sum()
}
