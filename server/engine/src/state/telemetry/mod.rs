//! Owns what a node records about its own work, for `stats`, metrics, `explain`, `watch` and the estimate of the hit
//! ratio.
//!
//! It must not know how these are formatted, which is the job of `report/`. The result of a read or write never depends
//! on what is recorded here.
//!
//! | file | contains |
//! |---|---|
//! | `counter`, `counters` | one count; each thread's set of them, and the table of memring's own statistics |
//! | `namespace_reads`, `namespace_reports` | hits and misses by namespace; all statistics of a namespace |
//! | `details` | commands by key prefix, for `stats detail` |
//! | `invalid_input` | the count and the warning of input that was refused as invalid |
//! | `process` | what the server reports about the process |
//! | `key_reports` | failed writes and dropped keys; this node's report on one key |
//! | `sampling`, `sampler` | turns accesses into samples; buffers them for the control thread |

mod counter;
mod counters;
mod details;
mod invalid_input;
mod key_reports;
mod namespace_reads;
mod namespace_reports;
mod process;
mod sampler;
mod sampling;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use memring_protocol::text::WatchKinds;

pub use self::counter::Counter;
use self::counters::CounterSets;
pub use self::counters::{Counters, OWN_STATS, OwnStat, StatInputs, StatSource};
use self::details::DetailStats;
pub(crate) use self::details::PrefixCounts;
use self::key_reports::{DroppedKeys, FailedWrites};
pub(crate) use self::namespace_reads::NamespaceReads;
use self::namespace_reads::NamespaceSets;
pub use self::namespace_reports::NamespaceReport;
pub use self::process::ProcessStats;
pub use self::sampler::Sampler;
use super::Shared;

/// What is recorded for `stats`, metrics, `explain` and `watch`.
#[derive(Default)]
pub struct Telemetry {
    pub(crate) counters: CounterSets,
    pub(crate) namespace_reads: NamespaceSets,
    process: ArcSwap<ProcessStats>,
    /// The process's statistics at the last `stats reset`, which later values are relative to.
    process_at_reset: ArcSwap<ProcessStats>,
    pub(crate) details: DetailStats,
    pub(crate) failed_writes: FailedWrites,
    pub(crate) dropped_keys: DroppedKeys,
    /// Bits of the kinds of events that somebody watches.
    watched: AtomicU8,
    /// Whether the warning about values that are too large has been logged.
    logged_too_large: AtomicBool,
    /// Not a [`Counter`], because threads without a set of counters read files and store pages too.
    invalid_inputs: AtomicU64,
}

impl Telemetry {
    pub(super) fn new(namespaces: usize) -> Self {
        Self { namespace_reads: NamespaceSets::new(namespaces), ..Self::default() }
    }

    pub(crate) fn process(&self) -> Guard<Arc<ProcessStats>> {
        self.process.load()
    }

    pub(crate) fn process_at_reset(&self) -> Guard<Arc<ProcessStats>> {
        self.process_at_reset.load()
    }

    /// Makes the process's current statistics the base of later ones, for `stats reset`.
    pub(crate) fn reset_process_stats(&self) {
        self.process_at_reset.store(self.process.load_full());
    }

    /// Publishes the server's statistics of the process, for `stats`.
    pub fn set_process_stats(&self, stats: ProcessStats) {
        self.process.store(Arc::new(stats));
    }

    /// Which kinds of events are wanted.
    #[inline]
    pub fn watched(&self) -> WatchKinds {
        WatchKinds::from_bits(self.watched.load(Ordering::Relaxed))
    }
}

impl Shared {
    /// Returns how many items may have their only copy here, or `None` unless some keys have one keeper.
    pub fn only_copies(&self) -> Option<u64> {
        let has_single_keepers = self.keepers.by_namespace().contains(&1);
        has_single_keepers
            .then(|| self.store.stats().curr_items.saturating_sub(self.store.spare_copies().spare_count()))
    }

    /// Logs the first value that is too large, because memcached's limit is higher.
    pub(crate) fn log_too_large(&self) {
        if !self.telemetry.logged_too_large.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "a value was refused as too large: a key and its value may have {} bytes together (-I, --max-item-size); \
                 stats counts further refusals as store_too_large",
                self.settings.store.item_bytes_max
            );
        }
    }

    /// Makes nodes give events of these kinds, and of no others.
    pub fn set_watched(&self, kinds: WatchKinds) {
        self.telemetry.watched.store(kinds.bits(), Ordering::Relaxed);
        self.store.watch_evictions(kinds.has(WatchKinds::EVICTIONS));
    }
}
