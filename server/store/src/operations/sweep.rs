//! Spreads the background work of `shard/sweep.rs` over the shards, in steps that hold a lock only briefly. A *lap* is
//! one pass over all shards.

use memring_protocol::entry::UnixMillis;

use crate::Store;
use crate::scan::{STEP_ENTRIES, ScanBudget};
use crate::sync::{AtomicU64, AtomicUsize, Ordering};

/// The most segments that one maintenance call visits, at about 50 ns each.
const MAINTAIN_SEGMENTS_MAX: usize = 4096;

/// Searching a table of the index costs as much as this many of its entries, even if it is empty.
const TABLE_COST_ENTRIES: usize = 4;

/// How far the background work has come over the shards of a store.
pub(crate) struct SweepState {
    /// The shard that the next sweep starts from.
    sweep_from: AtomicUsize,
    /// The shard that the next maintenance starts from.
    maintain_from: AtomicUsize,
    /// Counts the turns of the search for spare copies.
    gather_turns: AtomicUsize,
    /// How often sweeps have come past the last shard.
    laps: AtomicU64,
}

impl SweepState {
    pub(crate) fn new() -> Self {
        Self {
            sweep_from: AtomicUsize::new(0),
            maintain_from: AtomicUsize::new(0),
            gather_turns: AtomicUsize::new(0),
            laps: AtomicU64::new(0),
        }
    }

    pub(super) fn next_to_gather(&self) -> usize {
        self.gather_turns.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn reset_laps(&self) {
        self.laps.store(0, Ordering::Relaxed);
    }
}

/// The background work of a store. [`Store::maintenance`] returns it.
#[derive(Clone, Copy)]
pub struct Maintenance<'a> {
    store: &'a Store,
}

impl Store {
    /// Returns the operations that reclaim memory in the background.
    #[inline(always)]
    pub fn maintenance(&self) -> Maintenance<'_> {
        Maintenance { store: self }
    }
}

impl Maintenance<'_> {
    /// Reclaims expired and flushed entries, and tombstones older than
    /// [`TOMBSTONE_TTL_MS`](crate::TOMBSTONE_TTL_MS). Examines up to `entries_max` segments and records from
    /// where the last call stopped, one lap at most, and returns how many entries it removed.
    pub fn sweep(self, now: UnixMillis, entries_max: usize) -> usize {
        let ctx = self.store.context(now);
        let mut left = entries_max;
        let mut removed = 0;
        let first = self.store.sweeps.sweep_from.load(Ordering::Relaxed);

        // One lap, and then the first shard again for the part before its cursor.
        for step in 0..=self.store.shards.len() {
            let at = (first + step) % self.store.shards.len();
            let swept = self.store.shards[at].lock().sweep(ctx, left);
            left -= swept.examined;
            removed += swept.removed;

            if swept.finished && at + 1 == self.store.shards.len() {
                self.store.sweeps.laps.fetch_add(1, Ordering::Relaxed);
            }
            if left == 0 {
                let next = if swept.finished { at + 1 } else { at };
                self.store.sweeps.sweep_from.store(next % self.store.shards.len(), Ordering::Relaxed);
                break;
            }
        }
        removed
    }

    /// Scans about `entries_max` entries in the segments that are known to hold many dead ones, and compacts queues with
    /// too much garbage. No shard is locked for longer than a millisecond. Returns how many entries it removed.
    pub fn maintain(self, now: UnixMillis, entries_max: usize) -> usize {
        let budget = self.store.meter.budget(entries_max);
        let ctx = self.store.context(now);
        let first = self.store.sweeps.maintain_from.load(Ordering::Relaxed);
        let mut segments = 0;
        let mut removed = 0;
        let had_memory_shortage = self.store.account.take_shortage();

        for step in 0..self.store.shards.len() {
            let at = (first + step) % self.store.shards.len();
            self.store.sweeps.maintain_from.store(at, Ordering::Relaxed);
            if (step > 0 && budget.is_spent()) || segments >= MAINTAIN_SEGMENTS_MAX {
                break;
            }

            let mut shard = self.store.shards[at].lock();
            let progress = shard.maintain(ctx, MAINTAIN_SEGMENTS_MAX - segments, &budget);
            // A large value found too little memory, so each shard returns the budget that it does not use.
            if had_memory_shortage {
                shard.release_unused();
            }
            self.store.unlock_after_scan(shard);

            segments += progress.segments;
            removed += progress.removed;
            if progress.finished && at + 1 == self.store.shards.len() {
                self.store.sweeps.laps.fetch_add(1, Ordering::Relaxed);
            }
        }

        if self.store.account.debt() > 0 {
            self.store.repay_debt(ctx, None);
        }
        removed
    }

    /// Reclaims the entries of flushed prefixes, searching about `entries_max` entries. Returns whether more is to be
    /// searched. Only one thread may call it.
    pub fn reclaim_prefixes(self, now: UnixMillis, entries_max: usize) -> bool {
        if !self.store.flush.is_reclaiming() {
            return false;
        }

        // The index tables of all shards are numbered in a row, as if each shard had as many as the one with most.
        let per_shard =
            self.store.shards.iter().map(|shard| shard.lock().table().index().table_count()).fold(1, usize::max);
        let tables = self.store.shards.len() * per_shard;

        let mut searched = 0;
        while searched < entries_max {
            let Some(table) = self.store.flush.next_table(tables as u64).map(|table| table as usize) else {
                return false;
            };
            let ctx = self.store.context(now);
            let mut shard = self.store.shards[table / per_shard].lock();
            searched += shard.reclaim_flushed_in(ctx, table % per_shard, per_shard) + TABLE_COST_ENTRIES;

            self.store.unlock_after_scan(shard);
        }
        true
    }

    /// Does one step of splitting the index tables of shards in which they are crowded. Returns whether more is left.
    pub fn split_index(self) -> bool {
        let budget = self.step_budget();
        for shard in &self.store.shards {
            while shard.lock().split_index() {
                if budget.is_spent() {
                    return true;
                }
            }
        }
        false
    }

    /// Whether [`Maintenance::split_index`] has work.
    pub fn is_splitting_index(self) -> bool {
        self.store
            .shards
            .iter()
            .map(|shard| shard.lock())
            .any(|shard| shard.table().index().must_split(shard.memory().share()))
    }

    /// Returns the budget for one step of a loop that scans the store.
    pub fn step_budget(self) -> ScanBudget {
        self.store.meter.budget(STEP_ENTRIES)
    }

    /// Returns how many entries have been scanned: for expiry, compaction, repair, recovery and listings.
    pub fn scanned_entries(self) -> u64 {
        self.store.meter.total()
    }

    /// Returns how many passes over the entire store sweeps have completed.
    pub fn laps(self) -> u64 {
        self.store.sweeps.laps.load(Ordering::Relaxed)
    }

    /// Returns the most segments and records that a complete sweep examines.
    pub fn sweep_len(self) -> usize {
        self.store.shards.iter().map(|shard| shard.lock().sweep_len()).sum()
    }
}
