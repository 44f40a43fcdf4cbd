//! Exports a store for the next run of its process, where `loading` imports it. Each live item carries its access
//! history, so that the eviction order survives the restart.
//!
//! The export makes four passes over the segments. The first visits the *promoted* items, which reads have moved to the
//! main queue. The others visit the small queue of new items by [`Heat`]: read twice or more, once, and never.

use memring_protocol::entry::{Entry, UnixMillis};
use memring_protocol::key::{KeyRef, Partition};

use crate::Store;
use crate::records::WitnessState;
use crate::replication::Heat;
use crate::shard::{ExportPass, ExportedItem};

/// The passes of an export. The most valuable items come first.
const PASSES: [ExportPass; 4] = [
    ExportPass { promoted: true, heat: Heat::Hot },
    ExportPass { promoted: false, heat: Heat::Hot },
    ExportPass { promoted: false, heat: Heat::Warm },
    ExportPass { promoted: false, heat: Heat::Cold },
];

/// The cursor of an export. The store should no longer be written to: a record that moves meanwhile is missed or
/// visited twice.
#[derive(Debug, Default)]
pub struct ExportCursor {
    /// How many of the passes have begun.
    begun: usize,
    /// Each shard's remaining segments in this pass, the newest last.
    remaining: Vec<Vec<u32>>,
    /// The shard to visit next. Shards alternate, so that the newest segments of all come first.
    shard: usize,
    /// The size of each shard's segments.
    segment_bytes: Vec<usize>,
}

/// Neighbouring segments of one shard. Several threads can each export a batch.
#[derive(Debug)]
pub struct ExportBatch {
    shard: usize,
    pass: ExportPass,
    /// The oldest first.
    segments: Vec<u32>,
}

/// The export and import of a store's items. [`Store::restarts`] returns it.
#[derive(Clone, Copy)]
pub struct Restarts<'a> {
    pub(super) store: &'a Store,
}

impl Store {
    /// Returns the operations that carry items over to the next run of the process.
    #[inline(always)]
    pub fn restarts(&self) -> Restarts<'_> {
        Restarts { store: self }
    }
}

impl Restarts<'_> {
    /// Visits the live items of the next segment in queue order, newest segments first. Returns false when there are no
    /// more.
    pub fn export(self, now: UnixMillis, cursor: &mut ExportCursor, visit: impl FnMut(&ExportedItem<'_>)) -> bool {
        let Some(batch) = self.next_export_batch(cursor, 0) else { return false };
        self.export_batch(now, &batch, visit);
        true
    }

    /// Takes the newest remaining segments of the next shard: as many as fit into `bytes`, or one.
    pub fn next_export_batch(self, cursor: &mut ExportCursor, bytes: usize) -> Option<ExportBatch> {
        while cursor.remaining.iter().all(Vec::is_empty) {
            let pass = *PASSES.get(cursor.begun)?;
            cursor.remaining = self.store.shards.iter().map(|shard| shard.lock().segments_of(pass)).collect();
            cursor.segment_bytes =
                self.store.shards.iter().map(|shard| shard.lock().table().segments().size()).collect();
            cursor.begun += 1;
            cursor.shard = 0;
        }

        let shard = cursor.shard;
        cursor.shard = (shard + 1) % self.store.shards.len();

        let count = (bytes / cursor.segment_bytes[shard]).max(1);
        let remaining = &mut cursor.remaining[shard];
        let segments = remaining.split_off(remaining.len().saturating_sub(count));
        Some(ExportBatch { shard, pass: PASSES[cursor.begun - 1], segments })
    }

    /// Visits the live items of a batch, the oldest first.
    pub fn export_batch(self, now: UnixMillis, batch: &ExportBatch, mut visit: impl FnMut(&ExportedItem<'_>)) {
        for &number in &batch.segments {
            self.store.shards[batch.shard].lock().visit_segment(
                self.store.context(now),
                number,
                batch.pass,
                &mut visit,
            );
        }
    }

    /// Visits a partition's tombstones, witness records, and items whose values are only on disk. An expired item that
    /// another replica may have missed appears as a tombstone.
    pub fn export_valueless(
        self,
        now: UnixMillis,
        partition: Partition,
        visit: impl FnMut(KeyRef<'_>, &Entry, Option<WitnessState>),
    ) {
        let ctx = self.store.context(now);
        self.store.lock(partition).visit_valueless(ctx, partition, visit);
    }

    /// Sizes the empty index for `entries` entries, which are spread evenly over these sorted partitions. A table that
    /// grows later must read each of its records again.
    pub fn reserve_index(self, partitions: &[Partition], entries: usize) {
        let mut by_shard = partitions.to_vec();
        by_shard.sort_by_key(|partition| self.store.shard_of(*partition));

        for own in by_shard.chunk_by(|one, other| self.store.shard_of(*one) == self.store.shard_of(*other)) {
            self.store.lock(own[0]).reserve_index(own, entries / partitions.len());
        }
    }
}
