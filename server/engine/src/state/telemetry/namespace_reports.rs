//! Combines a namespace's reads, the store's statistics of it and its memory share.

use memring_store::{MemoryShare, NamespaceStats};

use super::Telemetry;
use crate::state::Shared;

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
    /// Returns the hits and misses of the namespace with this number, which `stats reset` does not clear.
    pub(crate) fn reads_since_start(&self, number: usize) -> (u64, u64) {
        let Telemetry { counters, namespace_reads, .. } = &self.telemetry;
        if self.settings().namespaces.is_empty() { counters.reads() } else { namespace_reads.sums(number) }
    }

    /// Returns the statistics of all namespaces, starting with the keys that have none. `total` holds the node's hits
    /// and misses, which are used if there are no namespaces.
    pub fn namespace_reports(&self, total: (u64, u64)) -> Vec<NamespaceReport> {
        let namespaces = &self.settings().namespaces;
        let held = self.store.namespace_stats();
        let shares = self.shares();

        let report = |number: usize| {
            let (hits, misses) =
                if namespaces.is_empty() { total } else { self.telemetry.namespace_reads.sums(number) };
            let prefix = number.checked_sub(1).map(|index| namespaces[index].prefix.clone());
            let share = number.checked_sub(1).map_or(MemoryShare::NONE, |index| shares[index]);
            NamespaceReport { prefix, hits, misses, held: held[number], share }
        };

        // If two have the same prefix, one of them gets all keys.
        let is_used =
            |number: &usize| *number == 0 || self.store.namespace_of(&namespaces[number - 1].prefix) == *number;
        (0..=namespaces.len()).filter(is_used).map(report).collect()
    }
}
