//! Notices when an item's first read is nearly always its last, as in a queue of jobs.
//!
//! LRU would keep each finished job for another lifetime, in place of one that still waits. So a first read then earns
//! nothing, as always in memcached.

/// First reads count as last ones if they are this many times as frequent as all other uses.
const FIRST_READS_PER_OTHER_USE: u32 = 8;

/// Fewer other uses count as this many, so that a few first reads decide nothing.
const OTHER_USES_MIN: u32 = 8;

/// The counts are halved at this sum, so that they follow a workload that changes.
const USES_MAX: u32 = 2048;

/// Recent uses that have earned their item more time, or would have.
#[derive(Clone, Debug)]
pub(super) struct FirstReads {
    first_reads: u32,
    other_uses: u32,
}

impl FirstReads {
    pub(super) const fn new() -> Self {
        Self { first_reads: 0, other_uses: 0 }
    }

    /// Counts a use, and returns whether it is probably the last one of its item.
    pub(super) fn is_last_use(&mut self, is_first_read: bool) -> bool {
        self.first_reads += u32::from(is_first_read);
        self.other_uses += u32::from(!is_first_read);
        if self.first_reads + self.other_uses > USES_MAX {
            self.first_reads /= 2;
            self.other_uses /= 2;
        }

        is_first_read && self.first_reads > FIRST_READS_PER_OTHER_USE * self.other_uses.max(OTHER_USES_MIN)
    }
}
