//! Spare copies, which a full store gives up so that a cluster holds more distinct items (`--cold-replicas`).
//!
//! A key's replicas have an order, in which those that are away do not count. The first few are its *keepers*, which
//! store it like any item. On the others it is a *spare copy*. Spare copies have a small and a main queue of their own,
//! which S3-FIFO manages like the others. They may use all memory that is free, but are evicted first until they hold
//! only 6 % of it. So only new and hot items have all their copies in a full cache.
//!
//! An evicted spare copy leaves a witness record (`witnesses`). A copy of which no other replica is known to have the
//! value, or whose node has become a keeper, moves to the ordinary queues instead.

use std::sync::Arc;

use memring_protocol::key::{KeyRef, Token};
use memring_protocol::version::Version;

use super::Shard;
use crate::store::memory::allocation;
use crate::store::records::{AccessContext, Draft, Queue, set_held_elsewhere};
use crate::store::replication::{KeeperRanks, Spares, WANTED_MAX};

/// New spare copies may take a shard's memory divided by this. They need only wait for the keeper's acknowledgement.
const SMALL_DIVISOR: usize = 100;

/// Hot spare copies may take a shard's memory divided by this. Hits grow with about the logarithm of the memory, so
/// this costs a calm cache less than one point, and saves over half of the hits that a crash would lose.
const MAIN_DIVISOR: usize = 20;

/// What happens to the oldest record of a queue.
pub(crate) enum SpareAction {
    /// It moves to this queue with this frequency, or is evicted.
    Proceed(Option<(Queue, u8)>),
    /// It is replaced by a witness record.
    Drop,
}

impl Shard {
    pub(crate) fn set_keeper_ranks(&mut self, ranks: Arc<KeeperRanks>, ranks_bytes: usize) {
        if let Some(spares) = &mut self.spares {
            spares.ranks = ranks;
            return;
        }
        self.fixed_bytes -= self.table.logs().bytes();
        self.table.grow_pools(1);
        self.fixed_bytes += self.table.logs().bytes() + ranks_bytes;
        self.fixed_bytes += allocation(size_of::<Spares>()) + allocation(WANTED_MAX * size_of::<Token>());
        self.spares = Some(Box::new(Spares::new(ranks)));
    }

    /// Searches the next segment: see [`Store::gather_spares`](crate::store::Store::gather_spares). A copy for which its own queue has no space is dropped.
    pub(crate) fn gather_spares(&mut self, ctx: AccessContext) -> Option<usize> {
        let (segments, search_from) = (self.table.segments(), &mut self.spares.as_mut()?.search_from);
        let number = search_from.take().filter(|number| *number < segments.end())?;
        *search_from = Some(number + 1);
        if !segments.is_mapped(number) || segments.get(number).queue.pool().is_none() {
            return Some(0);
        }
        let mut staying = 0;
        for addr in self.table.addrs_in(number) {
            let record = self.record(addr);
            let (token, len, frequency) = (record.token(), record.len(), record.frequency());
            if record.is_removed()
                || !record.has_value()
                || !self.is_spare(record.partition(), record.key(), self.table.value_len(record))
            {
                continue;
            }
            if !self.may_drop(addr) {
                staying += 1;
            } else if self.has_free_memory_for(len) && self.has_space_in(Queue::SPARE_SMALL, len) {
                if self.table.queue(addr).is_main() {
                    self.ghost.remember(self.table.index().hash(token), frequency > 0);
                }
                self.counters.count_remove(&self.table, addr);
                let moved = self.table.relocate(ctx, addr, Queue::SPARE_SMALL);
                self.counters.count_insert(&self.table, moved);
            } else if frequency < 2 && self.config.evict {
                self.drop_spare(ctx, addr);
            }
        }
        self.unmap_excess();
        Some(staying)
    }

    pub(crate) fn mark_held_elsewhere(&mut self, key: &KeyRef<'_>, version: Version) {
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
    pub(super) fn spare_action(&self, addr: u32, ordinary: Option<(Queue, u8)>, must_free: bool) -> SpareAction {
        let (record, queue) = (self.record(addr), self.table.queue(addr));
        let frequency = record.frequency();
        if !record.has_value() {
            return SpareAction::Proceed(ordinary);
        }
        if !self.may_drop(addr) {
            let to = if queue.is_main() { self.main_queue_for(addr) } else { self.probation_queue_of(addr) };
            return SpareAction::Proceed(if queue.is_spare() { Some((to, frequency)) } else { ordinary });
        }
        // A copy needs two reads to enter the main queue of spare copies, and one to stay there.
        let reads_needed = if queue == Queue::SPARE_MAIN { 1 } else { 2 };
        if frequency >= reads_needed && !must_free && self.table.can_move_to(Queue::SPARE_MAIN, record.len()) {
            return SpareAction::Proceed(Some((Queue::SPARE_MAIN, frequency - 1)));
        }
        SpareAction::Drop
    }

    /// Whether an item is a spare copy whose value another replica keeps.
    ///
    /// The replica that has made a version keeps the value until the keepers have acknowledged it. So the others may
    /// rely on that replica while it is up, and need no message about each write.
    fn may_drop(&self, addr: u32) -> bool {
        let record = self.record(addr);
        let (partition, key) = (record.partition(), record.key());
        let Some(Spares { ranks, .. }) = self.spares.as_deref() else { return false };
        let is_on_keepers = || {
            ranks.are_keepers_complete(partition, self.namespace_of(key))
                && (self.watermarks.is_settled(record) || ranks.complete.contains(&record.stamp().slot()))
        };
        self.is_spare(partition, key, self.table.value_len(record)) && (record.is_held_elsewhere() || is_on_keepers())
    }
}
