//! Spare copies, which a full store gives up so that a cluster holds more distinct items (`--cold-replicas`).
//!
//! A key's keepers ([`KeeperRanks`]) store it like any item. On its other replicas it is a *spare copy*. Spare copies
//! may use all memory that is free, but are evicted first. So only new and hot items have all their copies in a full
//! cache.
//!
//! An evicted spare copy leaves a witness record (`witnesses`). A copy of which no other replica is known to have the
//! value, or whose node has become a keeper, moves to the ordinary queues instead.

use std::sync::Arc;

use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::version::Version;

use super::Shard;
use crate::store::records::{Queue, set_held_elsewhere};
use crate::store::replication::{KeeperRanks, Spares, is_worth_dropping};

/// What a witness record knows beyond its entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WitnessState {
    pub(crate) value_len: usize,
    /// Whether the item has outlived the small queue.
    pub(crate) is_promoted: bool,
    pub(crate) frequency: u8,
}

impl Shard {
    pub(crate) fn set_keeper_ranks(&mut self, ranks: Arc<KeeperRanks>, ranks_bytes: usize) {
        if let Some(spares) = &mut self.spares {
            let weight = |queue| self.table.logs()[queue].weight();
            spares.set_ranks(ranks, weight(Queue::SPARE_SMALL) + weight(Queue::SPARE_MAIN));
            return;
        }

        // The first call allocates the queues of spare copies.
        self.fixed_bytes -= self.table.logs().bytes();
        self.table.grow_pools(1);
        self.fixed_bytes += self.table.logs().bytes() + ranks_bytes + Spares::BYTES;
        self.spares = Some(Box::new(Spares::new(ranks)));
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

    pub(super) fn is_spare(&self, partition: Partition, key: &[u8], value_len: usize) -> bool {
        let is_spare =
            |spares: &Spares| spares.ranks().is_spare(partition, self.namespace_of(key), key.len(), value_len);
        self.spares.as_deref().is_some_and(is_spare)
    }

    /// Whether the record is a witness record of an item that this node should keep.
    pub(super) fn is_keeper_of_witness(&self, addr: u32) -> bool {
        let record = self.record(addr);
        record.is_witness() && !self.is_spare(record.partition(), record.key(), record.witness_value_len())
    }

    pub(super) fn on_witness_read(&mut self, addr: u32) {
        let is_keeper = self.is_keeper_of_witness(addr);
        if let Some(spares) = &mut self.spares {
            spares.on_witness_read(self.table.record(addr), is_keeper);
        }
    }

    pub(super) fn witness_state(&self, addr: u32) -> Option<WitnessState> {
        let record = self.record(addr);
        if !record.is_witness() {
            return None;
        }

        let is_promoted = !self.table.queue(addr).is_small();
        Some(WitnessState { value_len: record.witness_value_len(), is_promoted, frequency: record.frequency() })
    }

    /// Whether the keeper of a record's item is restarting, and has saved the value. This copy then serves reads while
    /// memory is free, but displaces no item of which this node has the last copy.
    pub(super) fn is_saved_by_keeper(&self, addr: u32) -> bool {
        let record = self.record(addr);

        // The keeper may never return, so a disk with free space takes the value like any other.
        if self.table.has_disks() && self.table.disks().tier_for(record.partition()).has_free_space() {
            return false;
        }

        let value_len = if record.is_witness() { record.witness_value_len() } else { self.table.value_len(record) };
        let is_saved = |spares: &Spares| {
            spares.ranks().is_saved(record.partition(), self.namespace_of(record.key()), record.stamp())
        };
        is_worth_dropping(record.key_len(), value_len) && self.spares.as_deref().is_some_and(is_saved)
    }

    /// Whether an item is a spare copy whose value another replica keeps.
    ///
    /// The replica that has made a version keeps the value until the keepers have acknowledged it. So the others may
    /// rely on that replica while it is up, and need no message about each write.
    pub(super) fn may_drop(&self, addr: u32) -> bool {
        let record = self.record(addr);
        let partition = record.partition();
        let key = record.key();
        let Some(ranks) = self.spares.as_deref().map(Spares::ranks) else { return false };

        if !self.is_spare(partition, key, self.table.value_len(record)) {
            return false;
        }

        // A keeper that is still recovering has only what it has acknowledged since its start.
        if !ranks.are_keepers_complete(partition, self.namespace_of(key)) {
            return record.is_held_elsewhere() && record.stamp() > ranks.restarted_at;
        }
        record.is_held_elsewhere()
            || self.watermarks.is_settled(record)
            || ranks.complete.contains(&record.stamp().slot())
    }
}
