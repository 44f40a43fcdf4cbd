//! The state that all threads of a process share: store, clock, topology, terms, hints and counters.
//!
//! A thread holds at most one of these locks at a time, and calls nothing else while it holds it. The *topology* is
//! this node's view of the ring and of who is up. A *stamp* is the logical time of a write. A copy of a partition is
//! *synced* when it is complete. A *hint* notes a write that a replica has missed.

pub(crate) mod copies;
mod crawler;
pub(crate) mod flush;
pub(crate) mod members;
pub(crate) mod persistence;
pub(crate) mod settings;
pub(crate) mod telemetry;
mod wall_clock;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU16, AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption, Cache, Guard};
use dashmap::DashMap;
use memring_protocol::flush::FlushState;
use memring_protocol::key::{Partition, Token};
use memring_protocol::ring::Epoch;
use memring_protocol::text::WatchKinds;
use memring_protocol::version::{Slot, Stamp};
use parking_lot::Mutex;

pub(crate) use self::copies::REPAIR_QUEUE_BYTES_MAX;
use self::copies::{PartitionDemand, PartitionRoles, RepairState};
use self::crawler::CrawlerState;
use self::flush::{FlushSync, PrefixSupport};
use self::members::{ALWAYS, AdvertisedList, PeerHealth, TopologyCache};
pub use self::members::{Admission, DrainState, DrainView, Layout, LinkPermit, PeerAddresses, Topology};
use self::persistence::SavedCopies;
pub use self::persistence::{saved, snapshot};
pub(crate) use self::settings::NamespaceReads;
use self::settings::{KeeperCounts, LiveLevels, NamespaceSets, ShareConfig};
pub use self::settings::{
    Levels, LevelsView, MemcachedCompatSettings, MemoryPortion, Namespace, NamespaceReport, NamespaceView, Settings,
    TlsSettings, UnmetPolicy,
};
pub use self::telemetry::{Counter, Counters, OWN_STATS, OwnStat, ProcessStats, StatInputs, StatSource};
use self::telemetry::{CounterSets, DetailStats, DroppedKeys, FailedWrites, Sampler};
use crate::clock::HybridClock;
use crate::cluster::availability::Availability;
use crate::cluster::membership::OtherRing;
use crate::cluster::ring::WaitReason;
use crate::store::{Store, StoreConfig};

/// A map between threads with the same order in every run.
pub(crate) type SharedMap<K, V> = DashMap<K, V, std::hash::BuildHasherDefault<std::hash::DefaultHasher>>;

/// What a node has reported about itself in its last ping.
#[derive(Clone, Debug, Default)]
pub(crate) struct PingReport {
    /// Its start, in unix milliseconds.
    pub(crate) generation: u64,
    /// The ring config that `synced_permille` refers to.
    pub(crate) epoch: Epoch,
    pub(crate) synced_permille: u16,
    pub(crate) client_port: u16,
    pub(crate) admin_port: u16,
}

/// The state that the workers and the control thread of one process share.
pub struct Shared {
    settings: Settings,
    /// A random number that peers may learn, unlike the seed from which it is derived.
    pub(crate) process_nonce: u64,
    pub(crate) levels: LiveLevels,
    pub(crate) keepers: KeeperCounts,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) roles: PartitionRoles,
    pub(crate) flush_sync: FlushSync,
    pub(crate) demand: PartitionDemand,
    pub(crate) sampler: Sampler,
    topology: Arc<ArcSwap<Topology>>,
    /// The version of the current topology, which [`Shared::is_current`] compares with a thread's cached one.
    topology_version: AtomicU64,
    /// Each namespace's configured memory share, as last loaded.
    shares: Mutex<Vec<ShareConfig>>,
    addresses: Arc<PeerAddresses>,
    /// Until when this process is known not to have been paused, on the monotonic clock.
    pub(crate) running_until: AtomicU64,
    pub(crate) peers: PeerHealth,
    pub(crate) repair: RepairState,
    pub(crate) cluster: ClusterState,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) crawler: CrawlerState,
    pub(crate) telemetry: Telemetry,
}

/// What this node knows about the cluster besides the topology. The control thread writes nearly all of it.
#[derive(Default)]
pub(crate) struct ClusterState {
    pub(crate) ping_reports: SharedMap<String, PingReport>,
    pub(crate) synced_permille: AtomicU16,
    pub(crate) advertised_list: Mutex<AdvertisedList>,
    pub(crate) prefix_support: PrefixSupport,
    availability: ArcSwap<Availability>,
    pub(crate) waiting: ArcSwapOption<WaitReason>,
    pub(crate) other_rings: Mutex<Vec<OtherRing>>,
    /// How far the clients' wall clock is ahead of cluster time: see `wall_clock`.
    pub(crate) wall_ahead_ms: AtomicI64,
    /// How far the clients' wall clock is ahead of this node's own.
    pub(crate) clock_offset_ms: AtomicI64,
}

#[derive(Default)]
pub(crate) struct Lifecycle {
    /// Whether the store has items of the process's last run.
    pub(crate) restored: AtomicBool,
    /// What the last run knew of the copies that it saved, until the control thread starts.
    pub(crate) saved: Mutex<Option<SavedCopies>>,
    /// A client has requested a drain, and the control thread has not started it yet.
    pub(crate) drain_requested: AtomicBool,
    departure: Mutex<members::DepartureProgress>,
    pub(crate) stopping: AtomicBool,
}

/// What is recorded for `stats`, metrics, `explain` and `watch`.
#[derive(Default)]
pub(crate) struct Telemetry {
    pub(crate) counters: CounterSets,
    pub(crate) namespace_reads: NamespaceSets,
    pub(crate) process: ArcSwap<ProcessStats>,
    /// The process's statistics at the last `stats reset`, which later values are relative to.
    pub(crate) process_at_reset: ArcSwap<ProcessStats>,
    pub(crate) details: DetailStats,
    pub(crate) failed_writes: FailedWrites,
    pub(crate) dropped_keys: DroppedKeys,
    /// Bits of the kinds of events that somebody watches.
    watched: AtomicU8,
    /// Whether the warning about values that are too large has been logged.
    logged_too_large: AtomicBool,
}

impl Shared {
    /// Makes everything that a process needs before its threads start.
    pub fn new(settings: Settings) -> Arc<Self> {
        let config = StoreConfig { threads: settings.workers, hash_seed: settings.seed, ..settings.store };
        let prefixes: Vec<_> = settings.namespaces.iter().map(|namespace| namespace.prefix.clone()).collect();
        let shared = Self {
            process_nonce: Token::of(&settings.seed.to_le_bytes()).0,
            store: Store::with_namespaces(config, &prefixes),
            shares: Mutex::default(),
            keepers: KeeperCounts::new(&settings),
            levels: LiveLevels::new(settings.levels()),
            clock: HybridClock::default(),
            roles: PartitionRoles::new(),
            flush_sync: FlushSync::new(),
            demand: PartitionDemand::new(),
            sampler: Sampler::default(),
            repair: RepairState::new(&settings),
            cluster: ClusterState::default(),
            lifecycle: Lifecycle::default(),
            crawler: CrawlerState::default(),
            telemetry: Telemetry {
                namespace_reads: NamespaceSets::new(settings.namespaces.len()),
                ..Telemetry::default()
            },
            topology: Arc::default(),
            topology_version: AtomicU64::new(0),
            addresses: Arc::default(),
            running_until: AtomicU64::new(ALWAYS),
            peers: PeerHealth::default(),
            settings,
        };
        shared.reload_shares(&shared.settings.namespaces);
        Arc::new(shared)
    }

    /// The node's settings at its start. Levels, shares and the memory limit may have changed since.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the record of which process owns each node name.
    pub fn addresses(&self) -> &Arc<PeerAddresses> {
        &self.addresses
    }

    /// Returns the current topology.
    pub fn topology(&self) -> Guard<Arc<Topology>> {
        self.topology.load()
    }

    pub(crate) fn follow_topology(&self) -> TopologyCache {
        Cache::new(Arc::clone(&self.topology))
    }

    pub(crate) fn set_topology(&self, topology: Topology) {
        // Store the version first. Once the topology is visible, a new replica may copy from this node. A write that
        // misses that copy must then find in `is_current` that its topology is outdated.
        self.topology_version.store(topology.version(), Ordering::Release);
        self.topology.store(Arc::new(topology));
    }

    /// Marks the topology as that of a process that was paused. Any thread may call this while the control thread
    /// builds a new topology, which keeps the mark.
    pub(crate) fn mark_paused(&self) {
        self.topology.rcu(|topology| topology.with_paused(true));
    }

    /// Whether this topology still has the right replicas, and the same processes behind them. Check this after storing
    /// an entry: if a new replica has copied the partition before that, the entry must be sent to it with the new
    /// topology. The shard's lock orders the two.
    #[inline]
    pub(crate) fn is_current(&self, topology: &Topology) -> bool {
        self.topology_version.load(Ordering::Acquire) == topology.version()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Topology::epoch_of(self.topology_version.load(Ordering::Acquire))
    }

    /// Publishes the server's statistics of the process, for `stats`.
    pub fn set_process_stats(&self, stats: ProcessStats) {
        self.telemetry.process.store(Arc::new(stats));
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

    /// Whether `lru_crawler` has not been switched off.
    pub fn is_crawler_enabled(&self) -> bool {
        self.crawler.is_enabled()
    }

    /// Makes nodes give events of these kinds, and of no others.
    pub fn set_watched(&self, kinds: WatchKinds) {
        self.telemetry.watched.store(kinds.bits(), Ordering::Relaxed);
        self.store.watch_evictions(kinds.has(WatchKinds::EVICTIONS));
    }

    /// Which kinds of events are wanted.
    #[inline]
    pub fn watched(&self) -> WatchKinds {
        WatchKinds::from_bits(self.telemetry.watched.load(Ordering::Relaxed))
    }

    /// Whether clients may use this node: it has a topology and is not leaving.
    pub fn is_ready(&self) -> bool {
        self.topology().me().is_some() && !self.lifecycle.stopping.load(Ordering::Relaxed)
    }

    /// Whether some hints are only in memory although the disk has space: see
    /// [`Control::save_hints`](crate::control::Control::save_hints).
    pub fn has_unsaved_hints(&self) -> bool {
        self.repair.hints.lock().is_unsaved()
    }

    /// Records that another replica has all of this node's entries of a partition up to a stamp. Tombstones below the
    /// lowest such stamp of all replicas, the *settled* stamp, may be dropped.
    pub(crate) fn agree(&self, partition: Partition, other: Slot, upto: Stamp) {
        // Held until the store has the result: two threads must not report in the wrong order.
        let mut agreements = self.repair.agreements.lock();
        if let Some(settled) = agreements.set_agreed(partition, other, upto) {
            self.store.set_settled(partition, settled);
        }
    }

    /// The digest of this node's copy of a partition, by keys and versions; `None` if this node is not a replica.
    /// Complete copies with the same entries have the same digest.
    pub fn digest(&self, partition: Partition) -> Option<u64> {
        let topology = self.topology();
        let (layout, me) = (topology.layout()?, topology.me()?);
        layout.replicas(partition).contains(&me).then(|| self.store.digest(partition))
    }

    /// What this node waits for while it has no ring and wants one.
    pub fn waiting(&self) -> Option<Arc<WaitReason>> {
        self.cluster.waiting.load_full()
    }

    pub(crate) fn set_waiting(&self, waiting: Option<WaitReason>) {
        if self.cluster.waiting.load().as_deref() != waiting.as_ref() {
            self.cluster.waiting.store(waiting.map(Arc::new));
        }
    }

    /// The text of the error for too few copies: how many of how many, if known. Without a ring nothing was tried, so
    /// nothing is in doubt.
    pub(crate) fn unmet_text(&self, topology: &Topology, copies: Option<(usize, usize)>) -> String {
        match copies {
            _ if !topology.has_member_up() && topology.me().is_none() => self.no_ring_text(),
            Some((acknowledged, needed)) => format!("quorum not reached ({acknowledged} of {needed})"),
            None => "quorum not reached".to_owned(),
        }
    }

    /// The text of the error when only a member can answer.
    pub(crate) fn no_ring_text(&self) -> String {
        self.waiting().map_or_else(|| "no ring yet".to_owned(), |waiting| format!("no ring yet: {}", waiting.reason))
    }

    /// The flushes that this node knows.
    pub fn flush(&self) -> FlushState {
        self.store.flush()
    }

    /// Merges another node's flush state. Later stamps of this node are above its flushes.
    pub(crate) fn merge_flush(&self, flush: FlushState) {
        self.clock.observe(flush.latest());
        self.store.merge_flush(flush);
    }
}
