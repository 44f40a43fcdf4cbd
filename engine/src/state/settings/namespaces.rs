//! The read counters and memory shares of the configured namespaces.
//!
//! Namespaces are numbered from 1, and 0 stands for all other keys. Without namespaces nothing is counted here, because
//! the node's own counters cover all reads.

use std::sync::Arc;

use litemap::LiteMap;
use parking_lot::Mutex;

use super::portion::MemoryPortion;
use super::startup::Namespace;
use crate::state::telemetry::Counter;
use crate::state::{Shared, Telemetry};
use crate::store::{MemoryShare, NamespaceStats};

/// The configured minimum and maximum memory of a namespace.
pub(crate) type ShareConfig = (Option<MemoryPortion>, Option<MemoryPortion>);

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

#[derive(Debug, Default)]
pub(crate) struct NamespaceSets {
    namespaces: usize,
    workers: Mutex<LiteMap<u16, Arc<NamespaceReads>>>,
}

impl NamespaceSets {
    pub(crate) fn new(namespaces: usize) -> Self {
        Self { namespaces, workers: Mutex::default() }
    }

    pub(crate) fn of_worker(&self, worker: u16) -> Arc<NamespaceReads> {
        let mut workers = self.workers.lock();
        Arc::clone(workers.entry(worker).or_insert_with(|| Arc::new(NamespaceReads::new(self.namespaces))))
    }

    fn sums(&self, number: usize) -> (u64, u64) {
        let workers = self.workers.lock();
        let reads = workers.values().filter_map(|reads| reads.each.get(number));
        reads.fold((0, 0), |(hits, misses), reads| (hits + reads.hits.value(), misses + reads.misses.value()))
    }
}

/// The statistics of one namespace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamespaceReport {
    /// Its prefix; `None` for keys without a namespace.
    pub prefix: Option<Vec<u8>>,
    /// Keys that were found.
    pub hits: u64,
    /// Keys that were not.
    pub misses: u64,
    /// Its items, bytes and evictions.
    pub held: NamespaceStats,
    /// Its memory share.
    pub share: MemoryShare,
}

impl Shared {
    pub(crate) fn namespace_number(&self, key: &[u8]) -> usize {
        self.store.namespace_of(key)
    }

    /// Replaces the shares of the namespaces that the node was started with. Those that `configs` lacks lose their
    /// share. Other prefixes are ignored, because the store has not counted their items.
    pub fn reload_shares(&self, configs: &[Namespace]) {
        let own = &self.settings().namespaces;
        let share_config = |namespace: &Namespace| {
            let reloaded = configs.iter().rfind(|reloaded| reloaded.prefix == namespace.prefix);
            reloaded.map_or((None, None), |reloaded| (reloaded.memory_min, reloaded.memory_max))
        };
        *self.shares.lock() = own.iter().map(share_config).collect();
        self.apply_shares();
    }

    /// Converts the shares to bytes under the current memory limit, and passes them to the store.
    pub(crate) fn apply_shares(&self) {
        self.store.set_shares(&self.shares());
    }

    /// Returns the hits and misses of the namespace with this number, which `stats reset` does not clear.
    pub(crate) fn reads_since_start(&self, number: usize) -> (u64, u64) {
        let Telemetry { counters, namespace_reads, .. } = &self.telemetry;
        if self.settings().namespaces.is_empty() { counters.reads() } else { namespace_reads.sums(number) }
    }

    pub(crate) fn shares(&self) -> Vec<MemoryShare> {
        let limit = self.store.limit_bytes();
        let share = |(min, max): &ShareConfig| MemoryShare {
            min: min.map_or(MemoryShare::NONE.min, |min| min.of(limit)),
            max: max.map_or(MemoryShare::NONE.max, |max| max.of(limit)),
        };
        self.shares.lock().iter().map(share).collect()
    }

    /// Returns the statistics of all namespaces, starting with the keys that have none. `total` holds the node's hits
    /// and misses, which are used if there are no namespaces.
    pub(crate) fn namespace_reports(&self, total: (u64, u64)) -> Vec<NamespaceReport> {
        let namespaces = &self.settings().namespaces;
        let (held, shares) = (self.store.namespace_stats(), self.shares());
        let of = |number: usize| {
            let (hits, misses) =
                if namespaces.is_empty() { total } else { self.telemetry.namespace_reads.sums(number) };
            let prefix = number.checked_sub(1).map(|index| namespaces[index].prefix.clone());
            let share = number.checked_sub(1).map_or(MemoryShare::NONE, |index| shares[index]);
            NamespaceReport { prefix, hits, misses, held: held[number], share }
        };
        // If two have the same prefix, one of them gets all keys.
        let is_used = |number: &usize| *number == 0 || self.namespace_number(&namespaces[number - 1].prefix) == *number;
        (0..=namespaces.len()).filter(is_used).map(of).collect()
    }
}
