//! Periodic maintenance of the store: reclaims dead entries, compacts garbage and reports hot keys.

use bytes::Bytes;
use memring_protocol::entry::UnixMillis;

use super::hot::HOT_SAMPLE;
use super::shards::{PaddedShard, Store};
use super::sync::Ordering;

/// The most bytes that maintenance scans under one lock.
const MAINTAIN_STEP_BYTES: usize = 256 << 10;

/// The most segments that one maintenance call visits, at about 50 ns each.
const MAINTAIN_SEGMENTS_MAX: usize = 4096;

/// Searching a table of the index costs as much as this many of its entries, even if it is empty.
const TABLE_COST_ENTRIES: usize = 4;

/// A frequently read key. About one read in 64 is sampled, and counts decay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotKey {
    /// The key, 1 to 250 bytes.
    pub key: Bytes,
    /// The estimated number of reads.
    pub reads: u64,
    /// The most by which reads of other keys may have inflated the estimate.
    pub error: u64,
}

impl Store {
    /// Reclaims expired and flushed entries, and tombstones older than [`TOMBSTONE_TTL_MS`](super::TOMBSTONE_TTL_MS).
    /// Examines up to `entries_max` segments and records from where the last call stopped, one lap at most, and returns
    /// how many entries it removed.
    pub fn sweep(&self, now: UnixMillis, entries_max: usize) -> usize {
        let ctx = self.context(now);
        let (mut left, mut removed) = (entries_max, 0);
        let first = self.sweep_from.load(Ordering::Relaxed);
        // One lap, and then the first shard again for the part before its cursor.
        for step in 0..=self.shards.len() {
            let at = (first + step) % self.shards.len();
            let mut shard = self.shards[at].lock();
            let swept = shard.sweep(ctx, left);
            left -= swept.examined;
            removed += swept.removed;
            drop(shard);
            if swept.finished && at + 1 == self.shards.len() {
                self.laps.fetch_add(1, Ordering::Relaxed);
            }
            if left == 0 {
                let next = if swept.finished { at + 1 } else { at } % self.shards.len();
                self.sweep_from.store(next, Ordering::Relaxed);
                break;
            }
        }
        removed
    }

    /// Scans about `bytes_max` bytes of the segments that are known to hold many dead entries, and compacts queues with
    /// too much garbage. No shard is locked for longer than a millisecond. Returns how many entries it removed. Call it
    /// about every 50 ms.
    pub fn maintain(&self, now: UnixMillis, bytes_max: usize) -> usize {
        let ctx = self.context(now);
        let first = self.maintain_from.load(Ordering::Relaxed);
        let (mut segments, mut bytes, mut removed) = (0, 0, 0);
        let was_short = self.shared_pool.take_shortage();
        for step in 0..self.shards.len() {
            let at = (first + step) % self.shards.len();
            self.maintain_from.store(at, Ordering::Relaxed);
            if bytes >= bytes_max || segments >= MAINTAIN_SEGMENTS_MAX {
                break;
            }
            let bytes_max = MAINTAIN_STEP_BYTES.min(bytes_max - bytes);
            let mut shard = self.shards[at].lock();
            let progress = shard.maintain(ctx, MAINTAIN_SEGMENTS_MAX - segments, bytes_max);
            let freed = shard.take_freed();
            if was_short {
                shard.release_unused();
            }
            drop(shard);
            drop(freed);
            segments += progress.segments;
            bytes += progress.bytes;
            removed += progress.removed;
            if progress.finished && at + 1 == self.shards.len() {
                self.laps.fetch_add(1, Ordering::Relaxed);
            }
        }
        if self.shared_pool.debt() > 0 {
            self.repay_debt(ctx, None);
        }
        removed
    }

    /// Reclaims the entries of flushed prefixes, searching about `entries_max` entries. Returns whether more is to be searched.
    /// Only one thread may call it.
    pub fn reclaim_prefixes(&self, now: UnixMillis, entries_max: usize) -> bool {
        if !self.flush.is_reclaiming() {
            return false;
        }
        let tables = self.shards.len() * self.shards[0].lock().index.tables().len();
        let mut searched = 0;
        while searched < entries_max {
            let Some(table) = self.flush.next_table(tables as u64).map(|table| table as usize) else { return false };
            let (ctx, mut shard) = (self.context(now), self.shards[table % self.shards.len()].lock());
            searched += shard.reclaim_flushed_in(ctx, table / self.shards.len()) + TABLE_COST_ENTRIES;
            // Large values are freed without the lock.
            let freed = shard.take_freed();
            drop(shard);
            drop(freed);
        }
        true
    }

    /// Returns up to `keys_max` of the keys that clients have recently read most, hottest first.
    pub fn hot_keys(&self, keys_max: usize) -> Vec<HotKey> {
        let of_shard = |shard: &PaddedShard| {
            let hot = shard.lock().hot.top(keys_max);
            hot.into_iter().map(|(key, reads, error)| HotKey {
                key,
                reads: reads * HOT_SAMPLE,
                error: error * HOT_SAMPLE,
            })
        };
        let mut hot: Vec<HotKey> = self.shards.iter().flat_map(of_shard).collect();
        hot.sort_by(|a, b| b.reads.cmp(&a.reads).then_with(|| a.key.cmp(&b.key)));
        hot.truncate(keys_max);
        hot
    }
}
