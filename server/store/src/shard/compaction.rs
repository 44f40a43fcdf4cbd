//! Compacts the runs of segments that the [`Compactor`](super::compactor::Compactor) finds.

use super::Shard;
use super::compactor::{CompactionEffort, dead_bytes_in};
use crate::records::AccessContext;

/// Maintenance compacts while the waste exceeds the shard's share divided by this.
const BACKGROUND_DIVISOR: usize = 16;

/// The segments that one maintenance call examines for each step of compaction.
const BACKGROUND_SEARCH_MAX: usize = 256;

impl Shard {
    /// Compacts one run of segments, and returns its bytes. Returns `None` if it finds none that is worth it.
    #[inline(never)]
    pub(super) fn compact_step(&mut self, ctx: AccessContext, effort: CompactionEffort) -> Option<usize> {
        let start = self.compactor.find_waste(&self.table, ctx, effort)?;
        let queue = self.table.segments().get(start).queue();
        let run = self.table.log(queue).run_from(self.table.segments(), start);

        for &number in run.numbers() {
            if dead_bytes_in(&self.table, ctx, number) > 0 {
                self.reclaim_dead_in(ctx, number);
            }
        }
        if !self.memory.can_track_expiries_of(&self.table, &run) {
            return None;
        }

        let compacted = self.table.compact(ctx, queue, &run);
        self.counters.count_compaction(compacted.moved_bytes);
        self.compactor.on_compacted(compacted.gap_in);
        self.memory.unmap_excess(&mut self.table);
        Some(run.numbers().len() * self.table.segments().size())
    }

    /// Compacts about `bytes_max` bytes while there is much waste, so that writes rarely have to.
    pub(super) fn compact_in_background(&mut self, ctx: AccessContext, bytes_max: usize) {
        let effort = CompactionEffort { cost_max: BACKGROUND_DIVISOR, search_max: BACKGROUND_SEARCH_MAX };

        let mut bytes = 0;
        while bytes < bytes_max && self.table.garbage() > self.memory.share() / BACKGROUND_DIVISOR {
            let Some(run_bytes) = self.compact_step(ctx, effort) else { return };
            bytes += run_bytes;
        }
    }
}
