//! Turns evicted spare copies into witness records, and evicts stubs.

use memring_protocol::popularity::Popularity;

use crate::policy::FREQUENCY_MAX;
use crate::records::{AccessContext, Addr, Queue, STUB_HEAD_BYTES_MAX, Tail, Witness, WitnessState, item_of};
use crate::replication::popularity_of;
use crate::shard::Shard;
use crate::shard::demotion::{STUB_MOVES_MAX, STUBS_DIVISOR};

impl Shard {
    /// Replaces an item by a witness record. The caller unmaps a segment if their table has outgrown the budget.
    pub(in crate::shard) fn drop_spare(&mut self, addr: Addr) {
        let record = self.record(addr);
        debug_assert!(record.has_value(), "only an item in memory becomes a witness record");

        let popularity = match self.table.queue(addr) {
            // It was hot here, so the keeper's slower queue has counted as many reads as it can.
            Queue::SPARE_MAIN => Popularity { frequency: FREQUENCY_MAX, is_promoted: true },
            _ => popularity_of(&self.table, addr),
        };
        let state = WitnessState { value_len: self.table.value_len(record), popularity };
        let namespace = self.namespace_of(record.key());
        let witness = Witness::new(record.token(), self.version(addr), item_of(record), namespace, state);

        self.memory.release_touch_reserve(&self.table, addr);
        self.counters.count_remove(&self.table, addr);
        self.table.replace_by_witness(addr, witness);
        self.counters.count_dropped_spare();
    }

    /// Evicts an item whose value is only on disk.
    pub(in crate::shard) fn drop_stub(&mut self, ctx: AccessContext, addr: Addr) {
        if ctx.is_dead(self.record(addr)) {
            self.reclaim(ctx, addr);
            return;
        }
        self.record_eviction(ctx, addr, Queue::STUBS);
        self.remove(addr);
    }

    pub(super) fn has_too_many_stubs(&self) -> bool {
        let stub_bytes = self.table.log(Queue::STUBS).segments() * self.table.segments().size();
        stub_bytes + self.table.witnesses().bytes() > self.memory.share() / STUBS_DIVISOR
    }

    /// Evicts the oldest stub, or skips the garbage before it. Stubs of a namespace below its minimum are reinserted
    /// instead. Witness records go first if there are too many, and else last. Returns false if neither is left.
    #[cold]
    pub(super) fn evict_oldest_stub(&mut self, ctx: AccessContext) -> bool {
        if self.has_too_many_witnesses() {
            return self.witness_remover().evict_oldest();
        }

        let mut moves = 0;
        loop {
            let addr = match self.table.tail(Queue::STUBS) {
                Tail::Empty => return self.config.evict && self.witness_remover().evict_oldest(),
                Tail::Garbage(_) => return true,
                Tail::Live(addr) => addr,
            };
            let is_spared = moves < STUB_MOVES_MAX && self.is_below_minimum(self.record(addr).key());
            if !is_spared || !self.memory.has_space_in(&mut self.table, Queue::STUBS, STUB_HEAD_BYTES_MAX) {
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
        let (namespace, all) = (namespaces.shares().namespace_of(key), self.table.keys());
        namespaces.stats()[namespace].items
            < namespaces.shares().of(namespace).scaled(self.memory.budget().account().limit_bytes(), all).min as u64
    }
}
