//! Admits writes when eviction is off (`-M`), so that a full shard can still change and delete its items.
//!
//! A changed item may be written a second time before the first record becomes garbage, and a touch adds a few bytes.
//! So a *reserve* of the memory is closed to writes that add data. Garbage counts as free, because compaction can
//! always recover it, and the reserve bounds what that costs.

use memring_protocol::entry::BodyRef;

use super::Shard;
use super::compactor::SEARCHED_SEGMENTS_MAX;
use super::entries::Entries;
use super::eviction::Evictor;
use super::memory::{Claim, SpaceRequest};
use super::sweep::may_hold_dead;
use super::write::WriteKind;
use crate::records::{AccessContext, Addr, Draft, Queue, Record, RecordLayout, ValueSize};

/// The bytes that a write scans for dead records before it is refused.
const SEARCH_BYTES_MAX: usize = 1 << 20;

/// The digits of the largest counter. A counter that gains a digit is not new data to its client.
const NUMBER_BYTES_MAX: usize = 20;

impl Shard {
    /// Decides what a write that replaces `current` may claim, and prefers the log for its value.
    #[cold]
    pub(super) fn set_claim(
        &self,
        ctx: AccessContext,
        need: &mut SpaceRequest,
        current: Option<Addr>,
        draft: &mut Draft<'_>,
        kind: WriteKind,
    ) {
        let replaced =
            current.map(|addr| self.entries.record(addr)).filter(|old| old.has_value() && !ctx.is_dead(*old));
        let adds_no_data = match draft.entry.body {
            BodyRef::Tombstone => true,
            BodyRef::Item(_) => {
                replaced.is_some_and(|old| draft.entry.value_len() <= self.entries.table.value_len(old))
            }
        };

        // An allocation of its own takes more memory, so a replica could not hold all that a full one of 0.4.0 does.
        // A value that was loaded into one is replaced by another, because a full shard cannot extend its log.
        let fits_log = draft.disk.is_none() && draft.entry.value_len() <= self.log_value_max;
        if draft.size.is_large() && fits_log && replaced.is_none_or(Record::is_log_only) {
            draft.size = ValueSize::FitsLog;
            draft.layout = RecordLayout::of(draft.key, draft.entry, draft.term, draft.size);
            *need = self.space_request(need.queue, draft);
        }

        need.claim = match kind {
            _ if adds_no_data => Claim::Exchange,
            WriteKind::Replace if replaced.is_some() && draft.entry.value_len() <= NUMBER_BYTES_MAX => Claim::Half,
            WriteKind::Replace => Claim::Nothing,
            WriteKind::Replicate => Claim::Half,
            WriteKind::Inherit | WriteKind::Amend => Claim::Any,
        };

        // Without eviction a live item stays until this write, which frees its large value under the same lock.
        if let Some(number) = replaced.and_then(|old| old.large()) {
            need.large = need.large.saturating_sub(self.entries.table.larges().weight(number));
        }
    }
}

impl Evictor {
    /// Returns `None` if a write would use more of the reserve than it may. Otherwise returns whether dead records had
    /// to be reclaimed for it. `extra` is what it needs outside the log.
    #[cold]
    pub(super) fn admit_without_eviction(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        need: &SpaceRequest,
        extra: usize,
    ) -> Option<bool> {
        if entries.memory.leaves_reserve(&entries.table, need, extra) {
            return Some(false);
        }

        let mut scanned = 0;
        for _ in 0..SEARCHED_SEGMENTS_MAX.min(entries.table.segments().end() as usize) {
            let number = self.compactor.next_to_search(&entries.table);
            if !entries.table.holds_items(number) || !may_hold_dead(&entries.table, ctx, number) {
                continue;
            }

            self.reclaim_dead_in(entries, ctx, number);
            if entries.memory.leaves_reserve(&entries.table, need, extra) {
                return Some(true);
            }

            scanned += entries.table.segments().size();
            if scanned >= SEARCH_BYTES_MAX {
                break;
            }
        }
        None
    }
}

impl Entries {
    /// Returns the segments that a write must leave free. With eviction they would be `usual`.
    pub(super) fn segments_to_leave(&self, need: &SpaceRequest, usual: usize) -> usize {
        // Compaction may need a free segment to pay for an expiry histogram.
        if need.claim == Claim::Exchange {
            return 1;
        }

        // One more for the first tombstone, so that a shard can delete even if an earlier run has filled the reserve.
        usual + usize::from(self.table.log(Queue::TOMBSTONES).segments() == 0)
    }
}
