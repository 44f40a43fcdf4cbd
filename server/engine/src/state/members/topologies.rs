//! Publishes the current [`Topology`] to all threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Cache, Guard};
use memring_protocol::ring::Epoch;

use super::topology::{Lease, Topology};

/// A thread's cached topology, which follows the shared one. While nothing changes, an access costs one load and does
/// not touch the shared reference count.
pub(crate) type TopologyCache = Cache<Arc<ArcSwap<Topology>>, Arc<Topology>>;

/// The succession of a node's topologies.
#[derive(Default)]
pub(crate) struct Topologies {
    current: Arc<ArcSwap<Topology>>,
    /// The version of the current one, which [`Topologies::is_current`] compares with a thread's cached one.
    version: AtomicU64,
}

impl Topologies {
    pub(in crate::state) fn load(&self) -> Guard<Arc<Topology>> {
        self.current.load()
    }

    pub(in crate::state) fn publish(&self, topology: Topology) {
        // Store the version first. Once the topology is visible, a new replica may copy from this node. A write that
        // misses that copy must then find in `is_current` that its topology is outdated.
        self.version.store(topology.version(), Ordering::Release);
        self.current.store(Arc::new(topology));
    }

    /// Returns a cache through which one thread reads the topology cheaply.
    pub(crate) fn follow(&self) -> TopologyCache {
        Cache::new(Arc::clone(&self.current))
    }

    /// Marks the topology as that of a process that was paused. Any thread may call this while the control thread
    /// builds a new topology, which keeps the mark.
    #[cold]
    pub(crate) fn note_pause(&self) {
        if !self.load().was_paused() {
            self.current.rcu(|topology| topology.with_lease(Lease::Paused));
        }
    }

    /// Whether this topology still has the right replicas, and the same processes behind them. Check this after storing
    /// an entry: if a new replica has copied the partition before that, the entry must be sent to it with the new
    /// topology. The shard's lock orders the two.
    #[inline]
    pub(crate) fn is_current(&self, topology: &Topology) -> bool {
        self.version.load(Ordering::Acquire) == topology.version()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Topology::epoch_of(self.version.load(Ordering::Acquire))
    }
}
