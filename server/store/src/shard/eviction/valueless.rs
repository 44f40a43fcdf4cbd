//! Handles the eviction of entries that have no value in memory: it turns evicted spare copies into witness records,
//! and evicts stubs.
//!
//! A *spare copy* is an item on a replica that is not one of its keepers (`--cold-replicas`). Its eviction leaves a
//! *witness record*, which has the version but neither key nor value, so that this replica still counts in quorums. A
//! *stub* is what stays in memory of an item whose value is on disk. Stubs have a queue of their own, and share a
//! memory limit with the witness records.

use memring_protocol::popularity::Popularity;

use super::Evictor;
use crate::policy::FREQUENCY_MAX;
use crate::records::{AccessContext, Addr, Queue, STUB_HEAD_BYTES_MAX, Tail, Witness, WitnessState, item_of};
use crate::replication::popularity_of;
use crate::shard::demotion::{STUB_MOVES_MAX, STUBS_DIVISOR};
use crate::shard::entries::Entries;

impl Evictor {
    /// Evicts an item whose value is only on disk.
    pub(in crate::shard) fn drop_stub(&mut self, entries: &mut Entries, ctx: AccessContext, addr: Addr) {
        if ctx.is_dead(entries.record(addr)) {
            entries.reclaim(ctx, addr);
            return;
        }
        self.record_eviction(entries, ctx, addr, Queue::STUBS);
        entries.remove(addr);
    }

    /// Evicts the oldest stub, or skips the garbage before it. Returns false if no stub or witness record can be
    /// evicted.
    ///
    /// A stub whose namespace is below its minimum share is reinserted instead, up to `STUB_MOVES_MAX` times in one
    /// call. Witness records are evicted before stubs if there are too many of them, and otherwise only once no stub is
    /// left.
    #[cold]
    pub(super) fn evict_oldest_stub(&mut self, entries: &mut Entries, ctx: AccessContext) -> bool {
        if entries.has_too_many_witnesses() {
            return entries.witness_remover().evict_oldest();
        }

        let mut moves = 0;
        loop {
            let addr = match entries.table.tail(Queue::STUBS) {
                Tail::Empty => return self.is_enabled && entries.witness_remover().evict_oldest(),
                Tail::Garbage(_) => return true,
                Tail::Live(addr) => addr,
            };
            let is_spared = moves < STUB_MOVES_MAX && entries.is_below_minimum(entries.record(addr).key());
            if !is_spared || !entries.memory.has_space_in(&mut entries.table, Queue::STUBS, STUB_HEAD_BYTES_MAX) {
                self.drop_stub(entries, ctx, addr);
                return true;
            }
            entries.table.relocate(ctx, addr, Queue::STUBS);
            moves += 1;
        }
    }
}

impl Entries {
    /// Replaces an item by a witness record. The table of witness records may grow, so the caller must unmap a segment
    /// if the shard then exceeds its memory budget.
    pub(in crate::shard) fn drop_spare(&mut self, addr: Addr) {
        let record = self.record(addr);
        debug_assert!(record.has_value(), "only an item in memory becomes a witness record");

        let popularity = match self.table.queue(addr) {
            // The item was hot here. The keeper's queue turns over more slowly, so the item's frequency there has
            // reached the maximum.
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
        self.report_hot_spares();
    }

    /// Returns whether stubs and witness records together exceed the part of the shard's memory that they may take.
    pub(super) fn has_too_many_stubs(&self) -> bool {
        let stub_bytes = self.table.log(Queue::STUBS).segments() * self.table.segments().size();
        stub_bytes + self.table.witnesses().bytes() > self.memory.share() / STUBS_DIVISOR
    }

    /// Returns whether a key's namespace is below its minimum share, measured in items and not in bytes. For example, a
    /// namespace whose minimum is 10 % of the memory is below it while it has less than 10 % of this shard's items.
    fn is_below_minimum(&self, key: &[u8]) -> bool {
        let Some(namespaces) = self.counters.namespaces() else { return false };
        let (namespace, all) = (namespaces.shares().namespace_of(key), self.table.keys());
        namespaces.stats()[namespace].items
            < namespaces.shares().of(namespace).scaled(self.memory.budget().account().limit_bytes(), all).min as u64
    }
}
