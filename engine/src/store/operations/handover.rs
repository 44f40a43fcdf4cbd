//! Exports a store for the next run of its process, and imports it there. Each live item carries its access history, so
//! that the eviction order survives the restart.
//!
//! The export makes four passes over the *segments*, the blocks of memory that hold the records. The first visits the
//! *promoted* items, which reads have moved to the main queue. The others visit the small queue of new items by *heat*:
//! read twice or more, once, and never.

use bytes::Bytes;
use memring_protocol::entry::{Entry, EntryRef, UnixMillis};
use memring_protocol::key::{KeyRef, Partition};
use memring_protocol::version::Version;

use crate::store::Store;
use crate::store::change::ApplyOutcome;
use crate::store::records::{AccessContext, AccessHistory, ItemView, NONE, RecordTable, set_history};
use crate::store::replication::{Heat, heat_of};
use crate::store::shard::WitnessState;

/// The passes of an export, as `(promoted, heat)`. The most valuable items come first.
const PASSES: [(bool, Heat); 4] = [(true, Heat::Hot), (false, Heat::Hot), (false, Heat::Warm), (false, Heat::Cold)];

/// The access history of a stored item, as eviction uses it.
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

/// An exported item, borrowed under its shard's lock.
pub struct HandoverItem<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// The partition of its key.
    pub partition: Partition,
    /// Its version.
    pub version: Version,
    /// Its access history.
    pub access: AccessState,
    /// Its value and metadata.
    pub item: ItemView<'a>,
}

/// The cursor of a handover. The store should no longer be written to: a record that moves meanwhile is missed or
/// visited twice.
#[derive(Debug, Default)]
pub struct Handover {
    /// How many of the passes have begun.
    begun: usize,
    /// Each shard's remaining segments in this pass, the newest last.
    remaining: Vec<Vec<u32>>,
    /// The shard to visit next. Shards alternate, so that the newest segments of all come first.
    shard: usize,
}

impl Store {
    /// Visits the live items of the next segment in queue order, newest segments first. Returns false when there are no
    /// more.
    pub fn hand_over(&self, now: UnixMillis, handover: &mut Handover, visit: impl FnMut(&HandoverItem<'_>)) -> bool {
        while handover.remaining.iter().all(Vec::is_empty) {
            let Some((promoted, _)) = PASSES.get(handover.begun) else { return false };
            handover.remaining = self.shards.iter().map(|shard| segments_of(&shard.lock().table, *promoted)).collect();
            (handover.begun, handover.shard) = (handover.begun + 1, 0);
        }
        let shard = handover.shard;
        handover.shard = (shard + 1) % self.shards.len();
        if let Some(number) = handover.remaining[shard].pop() {
            let (promoted, heat) = PASSES[handover.begun - 1];
            visit_segment(&self.shards[shard].lock().table, self.context(now), number, promoted, heat, visit);
        }
        true
    }

    /// Visits a partition's tombstones, witness records, and items whose values are only on disk. An expired item that
    /// another replica may have missed appears as a tombstone.
    pub(crate) fn hand_over_valueless(
        &self,
        now: UnixMillis,
        partition: Partition,
        mut visit: impl FnMut(&[u8], &Entry, Option<WitnessState>),
    ) {
        let (ctx, mut shard) = (self.context(now), self.lock(partition));
        shard.reclaim_dead_of(ctx, partition);
        for addr in shard.table.members_where(partition, |record| !record.has_value()) {
            visit(shard.record(addr).key(), &shard.table.entry_with(addr, Bytes::new()), shard.witness_state(addr));
        }
    }

    /// Stores an item that an earlier run exported, unless the key has a newer entry.
    pub fn inherit(
        &self,
        now: UnixMillis,
        key: &KeyRef<'_>,
        entry: &EntryRef<'_>,
        access: AccessState,
    ) -> ApplyOutcome {
        self.with_shard(now, key.partition(), |shard, ctx| {
            // The disk's scan may have restored this item as a stub without its value. Prefer the full item.
            if let Some((stub, _)) = shard.stub_of(ctx, key).filter(|(stub, _)| shard.version(*stub) <= entry.version) {
                shard.remove(stub);
            }
            if shard.find(key).is_some() || ctx.flushes(key, entry.version.stamp) {
                return ApplyOutcome::Superseded;
            }
            shard.prepare_inherited(key, access.promoted);
            match shard.put(ctx, key, None, entry, false) {
                Ok(addr) => {
                    let AccessState { fetched, frequency, accessed_s, .. } = access;
                    set_history(shard.table.bytes_mut(addr), AccessHistory { fetched, frequency, accessed_s });
                    ApplyOutcome::Stored
                }
                Err(error) => error.into(),
            }
        })
    }
}

/// Returns the segments of the main queues, or of the small ones, oldest first within each queue.
fn segments_of(table: &RecordTable, promoted: bool) -> Vec<u32> {
    let older = |number: &u32| Some(table.segments().get(*number).older).filter(|&older| older != NONE);
    let newest = table.item_queues().filter(|queue| queue.is_main() == promoted);
    let newest = newest.map(|queue| table.logs()[queue].newest_segment()).filter(|&newest| newest != NONE);
    let mut numbers: Vec<u32> = newest.flat_map(|newest| std::iter::successors(Some(newest), older)).collect();
    numbers.reverse();
    numbers
}

fn visit_segment(
    table: &RecordTable,
    ctx: AccessContext,
    number: u32,
    promoted: bool,
    heat: Heat,
    mut visit: impl FnMut(&HandoverItem<'_>),
) {
    if !table.segments().is_mapped(number) || table.segments().get(number).queue.is_main() != promoted {
        return;
    }
    for addr in table.addrs_in(number) {
        let record = table.record(addr);
        if record.is_removed() || !record.is_item() || ctx.is_dead(record) || heat_of(table, addr) != heat {
            continue;
        }
        let AccessHistory { fetched, frequency, accessed_s } = record.history();
        let access = AccessState { promoted, fetched, frequency, accessed_s };
        let item = ItemView::new(table, addr, ctx.now);
        let (key, partition, version) = (record.key(), record.partition(), table.version(addr));
        visit(&HandoverItem { key, partition, version, access, item });
    }
}
