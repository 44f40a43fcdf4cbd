//! The size of the memory that is kept for changes and deletes when eviction is off (`-M`). `no_eviction` decides which
//! writes may use it.

use super::Shard;
use crate::records::Addr;

/// The reserve is a shard's share divided by this, plus what touches can add. It is more than tombstones may take.
pub(super) const RESERVE_DIVISOR: usize = 32;

impl Shard {
    pub(super) fn reserve_for_changes(&self) -> usize {
        let share = self.budget.share();
        share / RESERVE_DIVISOR + self.touch_reserve + self.table.segments().missing_expiries_bytes(share)
    }

    /// Adds to the reserve what a touch can add to a record that was just written.
    #[inline(always)]
    pub(super) fn take_touch_reserve(&mut self, addr: Addr) {
        if !self.config.evict {
            self.touch_reserve += self.touch_growth(addr);
        }
    }

    /// Undoes [`Shard::take_touch_reserve`] for a record that is about to be removed or overwritten.
    #[inline(always)]
    pub(super) fn release_touch_reserve(&mut self, addr: Addr) {
        if !self.config.evict {
            self.touch_reserve -= self.touch_growth(addr);
        }
    }

    #[cold]
    fn touch_growth(&self, addr: Addr) -> usize {
        let record = self.record(addr);
        if record.is_tombstone() { 0 } else { record.touch_growth() }
    }
}
