//! The state that all threads of a process share. [`Shared`] holds the store, the clock and the parts below.
//!
//! | place | owns |
//! |---|---|
//! | `settings/` | what the operator has configured: options, levels, namespaces and memory shares |
//! | `members/` | the [`Topology`], the health and addresses of peers, and this node's own standing in the ring |
//! | `copies/` | this node's role in each partition, and what other replicas lack |
//! | `flush/` | the exchange of flushes, and whether this node may have missed one |
//! | `feed/` | the changes that mirrors read, and their notes |
//! | `persistence/` | what a node saves at a planned stop and loads in its next run |
//! | `telemetry/` | counters, samples and notes for reports |
//! | `crawler.rs` | the switches of `lru_crawler` |
//! | `wall_clock.rs` | the conversion between cluster time and the times of clients |
//!
//! A query that needs several parts is a method of [`Shared`], in the folder of its subject. Nothing here sends a
//! message or knows of a request in progress: that is the job of the workers and the control thread.
//!
//! Each part has its own locks or atomics. A thread holds at most one of these locks at a time.

pub(crate) mod copies;
mod crawler;
pub(crate) mod feed;
pub(crate) mod flush;
pub(crate) mod members;
pub(crate) mod persistence;
pub(crate) mod settings;
pub(crate) mod telemetry;
mod wall_clock;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Cache, Guard};
use memring_protocol::key::Token;
use memring_protocol::ring::Epoch;
use memring_store::{NamespaceConfig, Store, StoreConfig};
use parking_lot::Mutex;

pub(crate) use self::copies::REPAIR_QUEUE_BYTES_MAX;
use self::copies::{LineageLog, PartitionDemand, PartitionRoles, RepairState};
use self::crawler::CrawlerState;
use self::feed::Feed;
use self::flush::FlushSync;
pub(crate) use self::members::PingReport;
pub use self::members::{Admission, CopyProgress, DrainState, DrainView, Layout, LinkPermit, PeerAddresses, Topology};
use self::members::{ClusterState, Heartbeat, Lifecycle, PeerFeatures, PeerHealth, TopologyCache};
pub use self::persistence::{LossCause, saved, snapshot};
pub(crate) use self::settings::Transport;
pub use self::settings::{
    ClientPorts, Levels, LevelsView, MemcachedCompatSettings, MemoryPortion, Namespace, NamespaceView, Settings,
    TlsSettings, UnmetPolicy,
};
use self::settings::{KeeperCounts, LiveLevels, ShareConfig};
pub(crate) use self::telemetry::NamespaceReads;
pub use self::telemetry::{
    Counter, Counters, NamespaceReport, OWN_STATS, OwnStat, ProcessStats, StatInputs, StatSource,
};
use self::telemetry::{Sampler, Telemetry};
use crate::clock::HybridClock;
use crate::now::Mono;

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
    pub(crate) lineage: LineageLog,
    pub(crate) flush_sync: FlushSync,
    pub(crate) feed: Feed,
    pub(crate) demand: PartitionDemand,
    pub(crate) sampler: Sampler,
    topology: Arc<ArcSwap<Topology>>,
    /// The version of the current topology, which [`Shared::is_current`] compares with a thread's cached one.
    topology_version: AtomicU64,
    /// Each namespace's configured memory share, as last loaded.
    shares: Mutex<Vec<ShareConfig>>,
    addresses: Arc<PeerAddresses>,
    heartbeat: Heartbeat,
    pub(crate) peers: PeerHealth,
    pub(crate) features: PeerFeatures,
    pub(crate) repair: RepairState,
    pub(crate) cluster: ClusterState,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) crawler: CrawlerState,
    pub(crate) telemetry: Telemetry,
}

impl Shared {
    /// Makes everything that a process needs before its threads start.
    pub fn new(settings: Settings) -> Arc<Self> {
        let eviction = settings.eviction_of(0);
        let config = StoreConfig { threads: settings.workers, hash_seed: settings.seed, eviction, ..settings.store };
        let namespaces: Vec<_> = (1..)
            .zip(&settings.namespaces)
            .map(|(number, namespace)| NamespaceConfig {
                prefix: &namespace.prefix,
                eviction: settings.eviction_of(number),
            })
            .collect();

        let shared = Self {
            process_nonce: Token::of(&settings.seed.to_le_bytes()).0,
            store: Store::with_namespaces(config, &namespaces),
            shares: Mutex::default(),
            keepers: KeeperCounts::new(&settings),
            levels: LiveLevels::new(settings.levels()),
            clock: HybridClock::default(),
            roles: PartitionRoles::new(),
            lineage: LineageLog::new(settings.store.memory_limit_bytes),
            flush_sync: FlushSync::new(),
            feed: Feed::new(settings.store.memory_limit_bytes),
            demand: PartitionDemand::new(),
            sampler: Sampler::default(),
            repair: RepairState::new(&settings),
            cluster: ClusterState::default(),
            lifecycle: Lifecycle::default(),
            crawler: CrawlerState::default(),
            telemetry: Telemetry::new(settings.namespaces.len()),
            topology: Arc::default(),
            topology_version: AtomicU64::new(0),
            addresses: Arc::default(),
            heartbeat: Heartbeat::new(),
            peers: PeerHealth::default(),
            features: PeerFeatures::default(),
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

    /// Returns a cache through which one thread reads the topology cheaply.
    pub(crate) fn follow_topology(&self) -> TopologyCache {
        Cache::new(Arc::clone(&self.topology))
    }

    pub(crate) fn set_topology(&self, topology: Topology) {
        if let Some(layout) = topology.layout() {
            self.feed.enter_ring(layout.config.ring_id);
        }

        // Store the version first. Once the topology is visible, a new replica may copy from this node. A write that
        // misses that copy must then find in `is_current` that its topology is outdated.
        self.topology_version.store(topology.version(), Ordering::Release);
        self.topology.store(Arc::new(topology));
    }

    /// Whether this process has run recently. Check this before using a topology.
    #[inline]
    pub(crate) fn has_run_recently(&self, now: Mono) -> bool {
        self.heartbeat.is_recent(now)
    }

    /// Records that the control thread runs. `has_others` is whether this node has peers.
    pub(crate) fn note_running(&self, now: Mono, has_others: bool) {
        if has_others { self.heartbeat.renew(now) } else { self.heartbeat.disable() }
    }

    /// Marks the topology as that of a process that was paused. Any thread may call this while the control thread
    /// builds a new topology, which keeps the mark.
    #[cold]
    pub(crate) fn note_pause(&self) {
        if !self.topology().was_paused() {
            self.topology.rcu(|topology| topology.with_paused(true));
        }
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

    /// See [`Maintenance::scanned_entries`].
    pub fn scanned_entries(&self) -> u64 {
        self.store.maintenance().scanned_entries()
    }

    /// Whether `lru_crawler` has not been switched off.
    pub fn is_crawler_enabled(&self) -> bool {
        self.crawler.is_enabled()
    }
}
