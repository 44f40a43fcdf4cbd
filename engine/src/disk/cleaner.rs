//! Makes room on a disk: a segment goes, and what is still wanted in it is written anew.
//!
//! Wanted is what was read since it was written there, and all that lives in a segment that is mostly dead. Must not know
//! which segment goes: the store's `space` does.

use super::file;
use super::writer::DiskWriter;
use crate::now::Now;
use crate::store::LoadOutcome;
use crate::store::disk::Victim;

/// Cleaning writes at most this part of the bytes that were admitted: it bounds the wear of the disk.
const MOVE_BUDGET_DIVISOR: u64 = 4;

impl DiskWriter {
    /// Writes what waits, and makes room for more. Call it when [`DiskTier::on_work`](crate::store::DiskTier::on_work) says
    /// so, and a few times a second.
    pub fn work(&mut self, now: Now) {
        let shares = self.shared.store.disk_shares(&self.tier);
        for _ in 0..self.tier.config.segments {
            // What a disk holds that takes nothing may still be read.
            if !self.flush(now) {
                return;
            }
            // With a margin for the keys, so that nothing of a sparse segment is lost.
            let sparse_below = (self.movable_bytes() as usize).min(self.tier.config.segment_bytes) / 2;
            let victim = self.tier.lock().space.next_victim(&shares, sparse_below, now.cluster.seconds() as u32);
            let Some(victim) = victim else { return };
            self.clean(now, victim);
        }
    }

    fn movable_bytes(&self) -> u64 {
        let stats = &self.tier.lock().stats;
        (stats.admitted_bytes / MOVE_BUDGET_DIVISOR).saturating_sub(stats.moved_bytes)
    }

    fn clean(&mut self, now: Now, victim: Victim) {
        self.flush(now);
        let footer = self.read_footer(victim.slot);
        if footer.is_damaged {
            // The stubs that it does not name go when they are asked for, or for room.
            self.tier.lock().stats.damaged += 1;
            tracing::warn!("a segment of {} is damaged; its values are misses", self.file.name());
        }
        // Half of the segment at least is won.
        let budget_max = if victim.is_sparse { u64::MAX } else { self.tier.config.segment_bytes as u64 / 2 };
        let mut budget = self.movable_bytes().min(budget_max);
        let mut stubs = footer.stubs;
        // Small values give more hits for the same bytes.
        stubs.sort_by_key(|stub| stub.at.value_len);
        for stub in &stubs {
            let Some(was_read) = self.shared.store.was_read(now.cluster, stub) else { continue };
            let (bytes, mut value) = (stub.key.len() as u64 + u64::from(stub.at.value_len), None);
            if (was_read || victim.is_sparse)
                && bytes <= budget
                && let LoadOutcome::Value(read) = file::read(&self.tier, &*self.file, stub.read())
            {
                (budget, value) = (budget - bytes, Some(read));
            }
            self.shared.store.move_value(now.cluster, stub, value);
            if self.tier.lock().has_work() {
                self.flush(now);
            }
        }
        self.erase_footer(victim.slot);
        self.chains.remove(&victim.number);
        let mut state = self.tier.lock();
        state.space.remove(victim);
        *if victim.is_sparse { &mut state.stats.cleaned_segments } else { &mut state.stats.evicted_segments } += 1;
    }
}
