//! Counts hits and misses by namespace. Without namespaces nothing is counted here, because the node's own counters
//! cover all reads.

use std::sync::Arc;

use litemap::LiteMap;
use parking_lot::Mutex;

use super::counter::Counter;

#[derive(Debug, Default)]
struct HitCounts {
    hits: Counter,
    misses: Counter,
}

/// One worker's reads, by namespace number. Empty if no namespace is configured.
#[derive(Debug, Default)]
pub(crate) struct NamespaceReads {
    each: Box<[HitCounts]>,
}

impl NamespaceReads {
    fn new(namespaces: usize) -> Self {
        let len = if namespaces == 0 { 0 } else { namespaces + 1 };
        Self { each: (0..len).map(|_| HitCounts::default()).collect() }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.each.is_empty()
    }

    /// Counts a read in the namespace with this number. Only the worker's own thread may call it.
    pub(crate) fn count(&self, number: usize, is_hit: bool) {
        if let Some(reads) = self.each.get(number) {
            if is_hit { reads.hits.increment() } else { reads.misses.increment() }
        }
    }
}

/// The [`NamespaceReads`] of all workers.
#[derive(Debug, Default)]
pub(crate) struct NamespaceSets {
    namespaces: usize,
    workers: Mutex<LiteMap<u16, Arc<NamespaceReads>>>,
}

impl NamespaceSets {
    pub(super) fn new(namespaces: usize) -> Self {
        Self { namespaces, workers: Mutex::default() }
    }

    pub(crate) fn of_worker(&self, worker: u16) -> Arc<NamespaceReads> {
        let mut workers = self.workers.lock();
        Arc::clone(workers.entry(worker).or_insert_with(|| Arc::new(NamespaceReads::new(self.namespaces))))
    }

    /// Returns the hits and misses of the namespace with this number.
    pub(super) fn sums(&self, number: usize) -> (u64, u64) {
        let workers = self.workers.lock();

        let mut hits = 0;
        let mut misses = 0;
        for reads in workers.values().filter_map(|reads| reads.each.get(number)) {
            hits += reads.hits.value();
            misses += reads.misses.value();
        }
        (hits, misses)
    }
}
