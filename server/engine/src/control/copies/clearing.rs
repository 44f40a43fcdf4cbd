//! Removes the entries of dropped and emptied copies, in steps.
//!
//! Until the last step, a copy can hold entries that must never count again. So it is neither fetched nor completed
//! meanwhile. It still stores writes, of which some survive. That is as if it had been emptied at the end, and those
//! writes had arrived late.

use memring_protocol::key::Partition;

use super::LocalCopies;

/// The most ranges that one step clears, even if they are empty.
const RANGES_PER_STEP: usize = 2048;

impl LocalCopies {
    pub(in crate::control) fn begin_clearing(&mut self, partition: Partition) {
        debug_assert!(!self.shared.roles.is_synced(partition), "a copy that counts in quorums is never emptied");

        if self.shared.store.replication().begin_clearing(partition) {
            self.recovery.suspend(partition);
        }
    }

    /// Does one step. Returns whether more is left.
    pub(in crate::control) fn clear_some(&mut self) -> bool {
        let store = &self.shared.store;
        for _ in store.maintenance().step_budget().limit(0..RANGES_PER_STEP) {
            let Some(partition) = self.recovery.first_suspended() else { return false };

            if !store.replication().clear_next(partition) {
                self.recovery.resume(partition);
                self.changed.push(partition);
            }
        }
        true
    }
}
