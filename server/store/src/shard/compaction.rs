//! Compacts the runs of segments that the [`Compactor`](super::compactor::Compactor) finds.

use super::compactor::{CompactionEffort, dead_bytes_in};
use super::entries::Entries;
use super::eviction::Evictor;
use crate::records::AccessContext;

/// Maintenance compacts while the waste exceeds the shard's share divided by this.
const BACKGROUND_DIVISOR: usize = 16;

/// The segments that one maintenance call examines for each step of compaction.
const BACKGROUND_SEARCH_MAX: usize = 256;

impl Evictor {
    /// Compacts one run of segments, and returns its bytes. Returns `None` if it finds none that is worth it.
    #[inline(never)]
    pub(super) fn compact_step(
        &mut self,
        entries: &mut Entries,
        ctx: AccessContext,
        effort: CompactionEffort,
    ) -> Option<usize> {
        let start = self.compactor.find_waste(&entries.table, ctx, effort)?;
        let queue = entries.table.segments().get(start).queue();
        let run = entries.table.log(queue).run_from(entries.table.segments(), start);

        for &number in run.numbers() {
            if dead_bytes_in(&entries.table, ctx, number) > 0 {
                self.reclaim_dead_in(entries, ctx, number);
            }
        }
        if !entries.memory.can_track_expiries_of(&entries.table, &run) {
            return None;
        }

        let compacted = entries.table.compact(ctx, queue, &run);
        entries.counters.count_compaction(compacted.moved_bytes);
        self.compactor.on_compacted(compacted.gap_in);
        entries.memory.unmap_excess(&mut entries.table);
        Some(run.numbers().len() * entries.table.segments().size())
    }

    /// Compacts about `bytes_max` bytes while there is much waste, so that writes rarely have to.
    pub(super) fn compact_in_background(&mut self, entries: &mut Entries, ctx: AccessContext, bytes_max: usize) {
        let effort = CompactionEffort { cost_max: BACKGROUND_DIVISOR, search_max: BACKGROUND_SEARCH_MAX };

        let mut bytes = 0;
        while bytes < bytes_max && entries.table.garbage() > entries.memory.share() / BACKGROUND_DIVISOR {
            let Some(run_bytes) = self.compact_step(entries, ctx, effort) else { return };
            bytes += run_bytes;
        }
    }
}
