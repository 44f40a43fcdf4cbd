//! Cleaning: frees a segment, the [`Victim`], and rewrites its values that are worth keeping.
//!
//! A value is kept if it was read since it was written, or if its segment is *sparse*: mostly garbage.

use memring_cluster::now::Now;
use memring_store::disk::{LoadOutcome, Stub, Victim};

use super::file;
use super::writer::DiskWriter;

impl DiskWriter {
    /// Writes the pending values and frees segments for more. Call it when
    /// [`DiskTier::on_work`](memring_store::disk::DiskTier::on_work) fires, and a few times a second.
    pub fn work(&mut self, now: Now) {
        let shares = self.shared.store.disk_values().disk_shares(&self.tier);
        for _ in 0..self.tier.config().segments {
            // Do not clean a disk that fails writes: its values may still be readable.
            if !self.flush(now) {
                return;
            }

            // Halved as a margin for the keys, so that all values of a sparse segment can be moved.
            let sparse_below = (self.tier.movable_bytes() as usize).min(self.tier.config().segment_bytes) / 2;
            let victim = self.tier.next_victim(&shares, sparse_below, now.cluster.seconds() as u32);
            let Some(victim) = victim else { return };
            self.clean(now, victim);
        }
    }

    fn clean(&mut self, now: Now, victim: Victim) {
        self.flush(now);

        let footer = self.read_footer(victim.region);
        if footer.is_damaged {
            // Stubs that the footer does not list are dropped later, when they are read or evicted.
            self.tier.count_damaged(1);
            tracing::warn!("a segment of {} is damaged; its values are misses", self.file.name());
        }
        self.move_or_evict(now, victim, footer.stubs);

        self.erase_footer(victim.region);
        self.chains.remove(&victim.number);
        self.tier.free(victim);
    }

    /// Moves the victim's values that are worth keeping, as far as the budget allows, and evicts the others.
    fn move_or_evict(&mut self, now: Now, victim: Victim, mut stubs: Vec<Stub>) {
        // Unless the segment is sparse, free at least half of it.
        let budget_max = if victim.is_sparse { u64::MAX } else { self.tier.config().segment_bytes as u64 / 2 };
        let mut budget = self.tier.movable_bytes().min(budget_max);

        // Small values give more hits for the same bytes.
        stubs.sort_by_key(|stub| stub.at.value_len);

        for stub in &stubs {
            let Some(was_read) = self.shared.store.disk_values().was_read(now.cluster, stub) else { continue };

            let is_worth_keeping = was_read || victim.is_sparse;
            let bytes = stub.key.len() as u64 + u64::from(stub.at.value_len);
            let mut value = None;
            if is_worth_keeping
                && bytes <= budget
                && let LoadOutcome::Value(read) = file::read(&self.tier, &*self.file, stub.read())
            {
                budget -= bytes;
                value = Some(read);
            }
            self.shared.store.disk_values().move_value(now.cluster, stub, value);

            if self.tier.has_work() {
                self.flush(now);
            }
        }
    }
}
