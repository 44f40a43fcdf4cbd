//! Measures the recent demand for each partition. A node that is still recovering counts the reads that it forwards,
//! and copies the most requested partitions first.
//!
//! Each sample halves the counts, so that they decay.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use memring_protocol::key::{PARTITIONS, Partition};

/// Reads of keys that this node owns, or will own, and had to pass on.
#[derive(Debug)]
pub(crate) struct PartitionDemand {
    counting: AtomicBool,
    counts: Box<[AtomicU32]>,
}

impl PartitionDemand {
    pub(in crate::state) fn new() -> Self {
        let counts = (0..PARTITIONS).map(|_| AtomicU32::new(0)).collect();
        Self { counting: AtomicBool::new(false), counts }
    }

    pub(crate) fn set_counting(&self, counting: bool) {
        self.counting.store(counting, Ordering::Relaxed);
    }

    /// Counts a client's read that is forwarded to other replicas.
    #[inline]
    pub(crate) fn note(&self, partition: Partition) {
        if self.counting.load(Ordering::Relaxed) {
            self.counts[partition.index()].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The count of each partition. Halves all counts.
    pub(crate) fn sample(&self) -> Vec<u32> {
        let sample = |count: &AtomicU32| {
            let seen = count.load(Ordering::Relaxed);
            // A read counted at this moment can get lost. The count is only a guess.
            count.store(seen / 2, Ordering::Relaxed);
            seen
        };
        self.counts.iter().map(sample).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_wanted_counts_less_and_less() {
        let (wanted, partition) = (PartitionDemand::new(), Partition::new(7).unwrap());
        wanted.note(partition);
        assert_eq!(wanted.sample()[7], 0, "nobody requests it");
        wanted.set_counting(true);
        (0..4).for_each(|_| wanted.note(partition));
        assert_eq!([0; 4].map(|_| wanted.sample()[7]), [4, 2, 1, 0]);
    }
}
