//! Keeps each step of background work short, however many items there are.
//!
//! Everything that passes over entries counts them on the store's [`ScanMeter`]. The unit of a scan is one segment or one
//! [`TokenRange`], and a loop over such units ends when its [`ScanBudget`] is spent.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use memring_protocol::key::{PARTITIONS, Partition, Token};

/// The entries that one step scans: about a millisecond of work if it removes them all.
pub const STEP_ENTRIES: usize = 4096;

/// The highest bits of a token, which are its partition.
pub(crate) const PARTITION_BITS: u32 = PARTITIONS.trailing_zeros();

/// Counts the entries that have been scanned in all shards of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScanMeter(Arc<AtomicU64>);

/// The entries that a step may still scan. Other threads' scans count too, so do one unit of work before checking it.
#[derive(Debug)]
pub struct ScanBudget {
    meter: ScanMeter,
    until: u64,
}

/// The tokens from `first` to `last`, all in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TokenRange {
    pub(crate) first: Token,
    pub(crate) last: Token,
}

impl ScanMeter {
    pub(crate) fn add(&self, entries: usize) {
        self.0.fetch_add(entries as u64, Ordering::Relaxed);
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn budget(&self, entries: usize) -> ScanBudget {
        ScanBudget { meter: self.clone(), until: self.total().saturating_add(entries as u64) }
    }
}

impl ScanBudget {
    /// Whether the step must end.
    pub fn is_spent(&self) -> bool {
        self.meter.total() >= self.until
    }

    /// Returns the first of `units`, and more until the budget is spent.
    pub fn limit<T>(self, units: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        let numbered = units.into_iter().enumerate();
        numbered.take_while(move |(number, _)| *number == 0 || !self.is_spent()).map(|(_, unit)| unit)
    }
}

impl TokenRange {
    pub(crate) fn of(partition: Partition) -> Self {
        let first = partition.first_token();
        Self { first, last: Token(first.0 | u64::MAX >> PARTITION_BITS) }
    }

    /// Returns a partition's first token that is not below a cursor, which a peer may have chosen.
    pub(crate) fn start_in(partition: Partition, cursor: Token) -> Option<Token> {
        Some(cursor.max(partition.first_token())).filter(|first| first.partition() == partition)
    }

    #[inline]
    pub(crate) fn contains(self, token: Token) -> bool {
        (self.first..=self.last).contains(&token)
    }

    /// Returns the token that follows, unless the ring ends here.
    pub(crate) fn next_on_ring(self) -> Option<Token> {
        self.last.0.checked_add(1).map(Token)
    }

    /// Returns the token that follows, unless the partition ends here.
    pub(crate) fn next(self) -> Option<Token> {
        self.next_on_ring().filter(|next| next.partition() == self.last.partition())
    }
}
