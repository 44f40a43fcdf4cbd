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
use crate::store::records::set_held_elsewhere;
use crate::store::replication::{KeeperRanks, Spares};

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
            spares.set_ranks(ranks);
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

    /// Whether an item is a spare copy whose value another replica keeps.
    ///
    /// The replica that has made a version keeps the value until the keepers have acknowledged it. So the others may
    /// rely on that replica while it is up, and need no message about each write.
    pub(super) fn may_drop(&self, addr: u32) -> bool {
        let record = self.record(addr);
        let partition = record.partition();
        let key = record.key();
        let Some(ranks) = self.spares.as_deref().map(Spares::ranks) else { return false };

        let is_on_keepers = || {
            ranks.are_keepers_complete(partition, self.namespace_of(key))
                && (self.watermarks.is_settled(record) || ranks.complete.contains(&record.stamp().slot()))
        };
        self.is_spare(partition, key, self.table.value_len(record)) && (record.is_held_elsewhere() || is_on_keepers())
    }
}
