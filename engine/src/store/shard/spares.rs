//! Spare copies, which a full store gives up so that a cluster holds more distinct items (`--cold-replicas`).
//!
//! A key's replicas have an order, in which those that are away do not count. The first few are its *keepers*, which
//! store it like any item. On the others it is a *spare copy*. Spare copies may use all memory that is free, but are
//! evicted first. So only new and hot items have all their copies in a full cache.
//!
//! An evicted spare copy leaves a witness record (`witnesses`). A copy of which no other replica is known to have the
//! value, or whose node has become a keeper, moves to the ordinary queues instead.

use std::sync::Arc;

use memring_protocol::key::{KeyRef, Token};
use memring_protocol::version::Version;

use super::Shard;
use crate::store::memory::allocation;
use crate::store::records::{AccessContext, set_held_elsewhere};
use crate::store::replication::{KeeperRanks, Spares, WANTED_MAX};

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
            if record.is_removed()
                || !record.has_value()
                || !self.is_spare(record.partition(), record.key(), self.table.value_len(record))
            {
                continue;
            }
            if !self.may_drop(addr) {
                staying += 1;
            } else {
                self.requeue_spare(ctx, addr);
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

    /// Whether an item is a spare copy whose value another replica keeps.
    ///
    /// The replica that has made a version keeps the value until the keepers have acknowledged it. So the others may
    /// rely on that replica while it is up, and need no message about each write.
    pub(super) fn may_drop(&self, addr: u32) -> bool {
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
