//! What a store hands over to the one of its process's next life: every live item with what eviction knows of it, so that
//! what goes next is what would have gone next.
//!
//! Must not know where the items are meanwhile.

use bytes::Bytes;
use memring_protocol::entry::{Entry, EntryRef, UnixMillis};
use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::version::Version;

use super::partitions::Heat;
use super::record::{AccessHistory, set_history};
use super::segments::NONE;
use super::shard::{AccessContext, Shard, WriteError};
use super::view::ItemView;
use super::{ApplyOutcome, Store};

/// In which order items are handed over, what eviction would drop last first: those that are proven, then those on probation by
/// their heat.
const PASSES: [(bool, Heat); 4] = [(true, Heat::Hot), (false, Heat::Hot), (false, Heat::Warm), (false, Heat::Cold)];

/// How a copy of an item has been read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AccessState {
    /// Whether it is in the main queue.
    pub promoted: bool,
    /// Whether a client has read it since it was stored.
    pub fetched: bool,
    /// Reads since it was stored or last moved, up to 3.
    pub frequency: u8,
    /// When it was last read or stored, in unix seconds.
    pub accessed_s: u32,
}

/// An item that is handed over, seen under its shard's lock.
pub struct HandoverItem<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// The partition of its key.
    pub partition: Partition,
    /// Its version.
    pub version: Version,
    /// How it has been read.
    pub access: AccessState,
    /// Its value, and what memcached keeps beside it.
    pub item: ItemView<'a>,
}

/// How far a handover is. Meant for a store that nobody writes to any more: what moves meanwhile is missed or shown twice.
#[derive(Debug, Default)]
pub struct Handover {
    /// Passes begun.
    begun: usize,
    /// Of this pass, each shard's segments that are left, the newest last.
    remaining: Vec<Vec<u32>>,
    /// The shard whose turn it is: all shards' newest segments come first.
    shard: usize,
}

impl Store {
    /// Shows the live items of the next segment, in the order of their queue; the newest segments come first. False when
    /// there are no more.
    pub fn hand_over(&self, now: UnixMillis, handover: &mut Handover, visit: impl FnMut(&HandoverItem<'_>)) -> bool {
        while handover.remaining.iter().all(Vec::is_empty) {
            let Some((promoted, _)) = PASSES.get(handover.begun) else { return false };
            handover.remaining = self.shards.iter().map(|shard| shard.lock().segments_of(*promoted)).collect();
            (handover.begun, handover.shard) = (handover.begun + 1, 0);
        }
        let shard = handover.shard;
        handover.shard = (shard + 1) % self.shards.len();
        if let Some(number) = handover.remaining[shard].pop() {
            let (promoted, heat) = PASSES[handover.begun - 1];
            self.shards[shard].lock().visit(self.context(now), number, promoted, heat, visit);
        }
        true
    }

    /// Shows the tombstones of a partition, and its items whose values are on disk alone. An expired item that another replica may
    /// have missed is shown as a tombstone.
    pub(crate) fn hand_over_valueless(
        &self,
        now: UnixMillis,
        partition: Partition,
        mut visit: impl FnMut(&[u8], &Entry),
    ) {
        let (ctx, mut shard) = (self.context(now), self.lock(partition));
        shard.reclaim_dead_of(ctx, partition);
        for addr in shard.members_where(partition, |record| !record.has_value()) {
            visit(shard.record(addr).key(), &shard.entry_with(addr, Bytes::new()));
        }
    }

    /// Takes an item that an earlier store has handed over, unless there is a newer one.
    pub fn inherit(
        &self,
        now: UnixMillis,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        access: AccessState,
    ) -> ApplyOutcome {
        self.with_shard(now, key.partition(), |shard, ctx| shard.inherit(ctx, key, entry, access))
    }
}

impl Shard {
    /// The segments of the queues of proven items, or of the others, the oldest of each first.
    fn segments_of(&self, promoted: bool) -> Vec<u32> {
        let older = |number: &u32| Some(self.segments.get(*number).older).filter(|&older| older != NONE);
        let newest = self.item_queues().filter(|queue| queue.is_main() == promoted);
        let newest = newest.map(|queue| self.log(queue).newest_segment()).filter(|&newest| newest != NONE);
        let mut numbers: Vec<u32> = newest.flat_map(|newest| std::iter::successors(Some(newest), older)).collect();
        numbers.reverse();
        numbers
    }

    fn visit(
        &self,
        ctx: AccessContext,
        number: u32,
        promoted: bool,
        heat: Heat,
        mut visit: impl FnMut(&HandoverItem<'_>),
    ) {
        if !self.segments.is_mapped(number) || self.segments.get(number).queue.is_main() != promoted {
            return;
        }
        for addr in self.addrs_in(number) {
            let record = self.record(addr);
            if record.is_removed() || record.is_tombstone() || ctx.is_dead(record) || self.heat(addr) != heat {
                continue;
            }
            let AccessHistory { fetched, frequency, accessed_s } = record.history();
            let access = AccessState { promoted, fetched, frequency, accessed_s };
            let item = ItemView::new(self, addr, ctx.now);
            visit(&HandoverItem {
                key: record.key(),
                partition: record.partition(),
                version: self.version(addr),
                access,
                item,
            });
        }
    }

    fn inherit(
        &mut self,
        ctx: AccessContext,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        access: AccessState,
    ) -> ApplyOutcome {
        // A value that was in memory and on disk returns to memory.
        if let Some((stub, _)) = self.stub_of(ctx, key).filter(|(stub, _)| self.version(*stub) <= entry.version) {
            self.remove(stub);
        }
        if self.find(key).is_some() || ctx.flushes(key, entry.version.stamp) {
            return ApplyOutcome::Superseded;
        }
        if access.promoted {
            // Whom the ghost queue remembers goes to the main one.
            self.ghost.remember(self.index.hash(key.digest().token()), true);
        }
        match self.put(ctx, key, None, entry, false) {
            Ok(addr) => {
                let AccessState { fetched, frequency, accessed_s, .. } = access;
                set_history(self.segments.bytes_mut(addr), AccessHistory { fetched, frequency, accessed_s });
                ApplyOutcome::Stored
            }
            Err(WriteError::TooLarge) => ApplyOutcome::TooLarge,
            Err(WriteError::OutOfMemory) => ApplyOutcome::OutOfMemory,
        }
    }
}
