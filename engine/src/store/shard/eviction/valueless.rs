//! Turns evicted spare copies into witness records, and evicts witness records and stubs.

use super::placement::Placement;
use crate::store::records::{AccessContext, Queue, STUB_HEAD_BYTES_MAX, Tail, Valueless, second_of, set_frequency};
use crate::store::shard::Shard;
use crate::store::shard::demotion::{STUB_MOVES_MAX, STUBS_DIVISOR, is_worth_writing};

/// Witness records of values on other disks may take a shard's memory divided by this, however few its own stubs are.
const ON_DISK_DIVISOR: usize = 32;

/// The most witness records that move before the oldest is evicted although it was read.
const MOVES_MAX: usize = 16;

impl Shard {
    /// Replaces an item by a witness record, or evicts it if there is no memory for one.
    pub(in crate::store::shard) fn drop_spare(&mut self, ctx: AccessContext, addr: u32) {
        debug_assert!(self.record(addr).has_value(), "only an item in memory becomes a witness record");

        let from = self.table.queue(addr);
        let Placement { queue, frequency } = self.place_dropped_spare(addr, from);
        if !self.has_space_in(queue, STUB_HEAD_BYTES_MAX) {
            self.record_eviction(ctx, addr, from);
            return self.remove(addr);
        }
        let witness = self.strip_value(ctx, addr, Valueless::Witness { queue, frequency });
        self.table.track_expiry(witness, second_of(ctx.now));
        self.counters.count_dropped_spare();
    }

    /// Evicts an item whose value is only on disk.
    pub(in crate::store::shard) fn drop_stub(&mut self, ctx: AccessContext, addr: u32) {
        if ctx.is_dead(self.record(addr)) {
            self.reclaim(ctx, addr);
            return;
        }
        self.record_eviction(ctx, addr, Queue::STUBS);
        self.remove(addr);
    }

    pub(super) fn has_too_many_stubs(&self) -> bool {
        let segments = self.log(Queue::STUBS).segments() + self.log(Queue::WITNESSES).segments();
        segments * self.table.segments().size() > self.budget.share() / STUBS_DIVISOR
    }

    /// Evicts the oldest stub, or skips the garbage before it. Stubs of a namespace below its minimum are reinserted
    /// instead. Witness records of values on other disks go in step with the stubs. Returns false if neither is left.
    #[cold]
    pub(super) fn evict_oldest_stub(&mut self, ctx: AccessContext) -> bool {
        if self.has_too_many_witnesses() {
            return self.evict_oldest_witness(ctx);
        }
        let mut moves = 0;
        loop {
            let addr = match self.table.tail(Queue::STUBS) {
                Tail::Empty => return self.evict_oldest_witness(ctx),
                Tail::Garbage(_) => return true,
                Tail::Live(addr) => addr,
            };
            let is_spared = moves < STUB_MOVES_MAX && self.is_below_minimum(self.record(addr).key());
            if !is_spared || !self.has_space_in(Queue::STUBS, STUB_HEAD_BYTES_MAX) {
                self.drop_stub(ctx, addr);
                return true;
            }
            self.table.relocate(ctx, addr, Queue::STUBS);
            moves += 1;
        }
    }

    /// Returns whether a key's namespace has a smaller fraction of this shard's items than its minimum is of the
    /// memory.
    fn is_below_minimum(&self, key: &[u8]) -> bool {
        let Some(namespaces) = self.counters.namespaces() else { return false };
        let (namespace, all) = (namespaces.shares().namespace_of(key), self.counters.items(&self.table));
        namespaces.stats()[namespace].items
            < namespaces.shares().of(namespace).scaled(self.budget.pool().limit_bytes(), all).min as u64
    }

    /// Evicts a witness record, or keeps it for longer if the keeper probably moves the value to a disk.
    #[cold]
    pub(super) fn evict_witness(&mut self, ctx: AccessContext, addr: u32) {
        let (record, from) = (self.record(addr), self.table.queue(addr));
        debug_assert!(record.is_witness(), "stubs and tombstones have their own eviction");
        let goes_to_disk = self.table.has_disks() && from != Queue::WITNESSES && {
            let tier = self.table.disks().tier_for(record.partition());
            is_worth_writing(tier, record.witness_value_len(), record.expiry(), second_of(ctx.now))
        };
        let stamp = record.stamp();
        if goes_to_disk && self.has_space_in(Queue::WITNESSES, STUB_HEAD_BYTES_MAX) {
            self.table.relocate(ctx, addr, Queue::WITNESSES);
            // Two go for the one that came, so that the queue also follows a falling number of stubs.
            for _ in 0..2 {
                if self.has_too_many_witnesses() {
                    self.evict_oldest_witness(ctx);
                }
            }
            return;
        }
        self.watermarks.raise_evicted_upto(stamp);
        self.remember_evicted(addr, from);
        self.discard(addr);
    }

    /// Whether the queue of witness records is longer than the other replicas' disks need. These hold at most N − 1
    /// values for each of this node's, and one more allows for differences between the nodes.
    fn has_too_many_witnesses(&self) -> bool {
        let log = self.log(Queue::WITNESSES);
        let replicas = self.spares.as_ref().map_or(0, |spares| spares.ranks().replicas);
        log.records() > replicas * self.log(Queue::STUBS).len()
            && log.segments() * self.table.segments().size() > self.budget.share() / ON_DISK_DIVISOR
    }

    /// Evicts the oldest witness record of a value on another disk that was not read, or skips the garbage before it.
    /// Returns false if there is none.
    fn evict_oldest_witness(&mut self, ctx: AccessContext) -> bool {
        let mut moves = 0;
        loop {
            let addr = match self.table.tail(Queue::WITNESSES) {
                Tail::Empty => return false,
                Tail::Garbage(_) => return true,
                Tail::Live(addr) => addr,
            };
            if ctx.is_dead(self.record(addr)) {
                self.reclaim(ctx, addr);
                return true;
            }
            let was_read = self.record(addr).frequency() > 0;
            if !was_read || moves == MOVES_MAX || !self.has_space_in(Queue::WITNESSES, STUB_HEAD_BYTES_MAX) {
                self.evict_witness(ctx, addr);
                return true;
            }
            let moved = self.table.relocate(ctx, addr, Queue::WITNESSES);
            set_frequency(self.table.bytes_mut(moved), 0);
            moves += 1;
        }
    }
}
