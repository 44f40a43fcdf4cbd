//! Spare copies, which a full store gives up so that a cluster holds more distinct items (`--cold-replicas`).
//!
//! A key's keepers ([`KeeperRanks`]) store it like any item. On its other replicas it is a *spare copy*. Spare copies
//! may use all memory that is free, but are evicted first. So only new and hot items have all their copies in a full
//! cache.
//!
//! An evicted spare copy leaves a witness record (`witnesses`). A copy of which no other replica is known to have the
//! value, or whose node has become a keeper, moves to the ordinary queues instead.

use std::sync::Arc;

use memring_protocol::key::{Partition, Token};
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{Stamp, Version};

use super::Shard;
use super::entries::Entries;
use crate::memory::allocation;
use crate::policy::FREQUENCY_MAX;
use crate::records::{Addr, Queue, Witness, set_held_elsewhere};
use crate::replication::{KeeperRanks, Spares};

/// Hot spare copies may take the store's memory divided by this. Hits grow with about the logarithm of the memory, so
/// this costs a calm cache less than one point, and saves over half of the hits that a crash would lose.
pub(super) const HOT_SPARES_DIVISOR: usize = 20;

impl Shard {
    pub(crate) fn set_keeper_ranks(&mut self, ranks: Arc<KeeperRanks>, shards: usize) {
        self.entries.witness_sweep.search_lost_values(ranks.is_calm);
        if let Some(spares) = &mut self.entries.spares {
            let weight = |queue| self.entries.table.logs()[queue].weight();
            spares.set_ranks(ranks, weight(Queue::SPARE_SMALL) + weight(Queue::SPARE_MAIN));
            return;
        }

        self.loading.ranks = None;

        // The first call allocates the queues of spare copies.
        let old_bytes = self.entries.table.logs().bytes();
        self.entries.table.grow_pools(1);

        let ranks_bytes = allocation(size_of_val(&*ranks.ranks)) / shards;
        let spares = Spares::new(ranks, self.entries.memory.share(), shards);
        self.entries.memory.charge_external(
            &self.entries.table,
            old_bytes,
            self.entries.table.logs().bytes() + ranks_bytes + spares.bytes(),
        );
        // Saved items may have filled the store.
        self.entries.memory.unmap_excess(&mut self.entries.table);
        self.entries.spares = Some(Box::new(spares));
    }
}

impl Entries {
    /// Records that the keepers hold a token's item, if it has this version or none is given.
    pub(crate) fn mark_held_elsewhere(&mut self, token: Token, version: Option<Version>) {
        if self.spares.is_some()
            && let Some(addr) = self.table.find_token(token)
            && self.record(addr).is_item()
            && version.is_none_or(|version| self.version(addr) == version)
        {
            set_held_elsewhere(self.table.bytes_mut(addr));
        }
    }

    #[inline(always)]
    pub(super) fn is_spare(&self, partition: Partition, key: &[u8]) -> bool {
        self.spares.as_ref().is_some_and(|spares| spares.ranks().is_spare(partition, self.namespace_of(key)))
    }

    /// Whether this node should keep the item of a witness record.
    pub(super) fn is_keeper_of(&self, witness: &Witness) -> bool {
        self.spares.as_ref().is_none_or(|spares| !spares.ranks().is_spare(witness.token.partition(), witness.namespace))
    }

    /// Counts a read of a token's witness record: on this node, or on one that has `reported` its popularity. Nothing
    /// ages that here, so a report replaces it. Returns false if there is no such record.
    pub(super) fn on_witness_read(&mut self, token: Token, reported: Option<Popularity>) -> bool {
        let Some(mut witness) = self.table.witnesses().get(token) else { return false };
        let before = witness.state.popularity;
        let raised = Popularity { frequency: (before.frequency + 1).min(FREQUENCY_MAX), ..before };
        let popularity = reported.filter(|reported| *reported != Popularity::default()).unwrap_or(raised);

        self.table.set_witness_popularity(witness, popularity);
        self.memory.unmap_excess(&mut self.table);
        witness.state.popularity = popularity;

        let is_keeper = self.is_keeper_of(&witness);

        // Evictions keep a full queue a little below its share.
        let would_displace = self.exceeds_hot_share(|bytes| bytes + bytes / 8 + witness.state.value_len);

        if let Some(spares) = &mut self.spares {
            spares.on_witness_read(&witness, is_keeper, would_displace);
        }
        true
    }

    /// Whether the hot spare copies exceed their share both in this shard and in the store, after `grow` has changed
    /// their bytes. A shard's own share can be less than one large value.
    pub(super) fn exceeds_hot_share(&self, grow: impl Fn(usize) -> usize) -> bool {
        let Some(bytes) = self.report_hot_spares() else { return false };
        let account = self.memory.budget().account();

        grow(bytes) > self.memory.share() / HOT_SPARES_DIVISOR
            && grow(account.hot_spare_bytes()) > account.limit_bytes() / HOT_SPARES_DIVISOR
    }

    /// Publishes the bytes of the hot spare copies to the other shards, and returns them. `None` without spare copies.
    pub(super) fn report_hot_spares(&self) -> Option<usize> {
        let spares = self.spares.as_ref()?;
        let bytes = self.table.log(Queue::SPARE_MAIN).weight();
        spares.report_hot_bytes(self.memory.budget(), bytes);
        Some(bytes)
    }

    /// Tells the other replicas that this node is about to evict an item.
    #[inline(never)]
    pub(super) fn announce_eviction(&mut self, addr: Addr) {
        let record = self.table.record(addr);
        let namespace = self.namespace_of(record.key());
        if let Some(spares) = &mut self.spares
            && !spares.announce_eviction(record.token(), self.table.version(addr), namespace)
        {
            self.require_comparison(record.token());
        }
    }

    /// Whether the keeper of an item is restarting, and has saved the value. This copy then serves reads while memory is
    /// free, but displaces no item of which this node has the last copy.
    pub(super) fn is_saved_by_keeper(&self, partition: Partition, key: &[u8], stamp: Stamp) -> bool {
        // The keeper may never return, so a disk with free space takes the value like any other.
        if self.table.has_disks() && self.table.disks().tier_for(partition).has_free_space() {
            return false;
        }

        self.spares.as_ref().is_some_and(|spares| spares.ranks().is_saved(partition, self.namespace_of(key), stamp))
    }

    /// Whether an item is a spare copy whose value another replica keeps.
    ///
    /// The replica that has made a version keeps the value until the keepers have acknowledged it. So the others may
    /// rely on that replica while it is up, and need no message about each write.
    pub(super) fn may_drop(&self, addr: Addr) -> bool {
        let record = self.record(addr);
        let partition = record.partition();
        let key = record.key();
        let Some(ranks) = self.spares.as_deref().map(Spares::ranks) else { return false };

        if !self.is_spare(partition, key) {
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
