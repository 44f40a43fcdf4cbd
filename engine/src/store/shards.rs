//! A store's shards, and what they share.

use std::sync::{Arc, OnceLock};

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::Partition;

use super::config::{MEMORY_LIMIT_MIN_BYTES, StoreConfig};
use super::disk::Disks;
use super::flush::FlushRegister;
use super::namespaces::ShardNamespaces;
use super::shard::{AccessContext, Shard};
use super::shared_pool::SharedPool;
use super::shares::NamespaceShares;
use super::sync::{AtomicBool, AtomicU64, AtomicUsize, Mutex, MutexGuard, Ordering};

/// The least memory per shard: enough that a tenth of it is a useful small queue.
const SHARD_BYTES: usize = 16 << 20;

/// A shard fits this many of the largest items, unless the store has only one shard.
const LARGEST_ITEMS: usize = 2;

/// Shards per thread. There are few, so that the keys of a multi-get share shards ([`Store::prefetch`]).
const SHARDS_PER_THREAD: usize = 8;

/// More shards than threads could ever wait for.
const SHARDS_MAX: usize = 256;

/// A shard on cache lines of its own, so that two threads on two shards do not slow each other down.
#[repr(align(128))]
pub(super) struct PaddedShard(pub(super) Mutex<Shard>);

impl std::ops::Deref for PaddedShard {
    type Target = Mutex<Shard>;

    fn deref(&self) -> &Mutex<Shard> {
        &self.0
    }
}

/// A node's entries, in bounded memory and optionally on disks. It is shared between threads by `Arc`. Every call locks
/// at most one shard at a time, and none returns with a lock held.
pub struct Store {
    pub(super) shards: Box<[PaddedShard]>,
    pub(super) flush: FlushRegister,
    pub(super) shared_pool: Arc<SharedPool>,
    /// The memory shares of the namespaces, if there are any.
    pub(super) shares: Option<Arc<NamespaceShares>>,
    /// Held while shards are shrunk to repay a debt to the shared pool.
    pub(super) repaying: Mutex<()>,
    /// The shard that the next sweep starts from.
    pub(super) sweep_from: AtomicUsize,
    /// The shard that the next maintenance starts from.
    pub(super) maintain_from: AtomicUsize,
    /// How often sweeps have come past the last shard.
    pub(super) laps: AtomicU64,
    /// The disks that evicted values go to, if any.
    pub(super) disks: OnceLock<Arc<Disks>>,
    /// Whether evicted items are recorded for a watcher.
    pub(super) watches_evictions: AtomicBool,
    /// Whether a shard has recorded an eviction since they were last taken.
    pub(super) has_evictions: AtomicBool,
}

impl Store {
    /// An empty store.
    pub fn new(config: StoreConfig) -> Self {
        Self::with_namespaces(config, &[])
    }

    /// Creates an empty store with one namespace for each of these key prefixes.
    pub fn with_namespaces(config: StoreConfig, prefixes: &[Vec<u8>]) -> Self {
        let limit_bytes = config.memory_limit_bytes.max(MEMORY_LIMIT_MIN_BYTES);
        let share_min = SHARD_BYTES.max(config.item_bytes_max.saturating_mul(LARGEST_ITEMS));
        let useful = usize::from(config.threads.max(1)).next_power_of_two() * SHARDS_PER_THREAD;
        let count = 1 << (limit_bytes / share_min).clamp(1, useful.min(SHARDS_MAX)).ilog2();
        let shared_pool = Arc::new(SharedPool::new(limit_bytes));
        let shares = (!prefixes.is_empty()).then(|| Arc::new(NamespaceShares::new(prefixes)));
        let shard = || {
            let mut shard = Shard::with_initial_budget(&config, &shared_pool, count);
            if let Some(shares) = &shares {
                shard.set_namespaces(ShardNamespaces::new(shares));
            }
            PaddedShard(Mutex::new(shard))
        };
        Self {
            shards: std::iter::repeat_with(shard).take(count).collect(),
            shares,
            flush: FlushRegister::new(),
            shared_pool,
            repaying: Mutex::new(()),
            sweep_from: AtomicUsize::new(0),
            maintain_from: AtomicUsize::new(0),
            laps: AtomicU64::new(0),
            disks: OnceLock::new(),
            watches_evictions: AtomicBool::new(false),
            has_evictions: AtomicBool::new(false),
        }
    }

    /// Whether values may be on disk.
    #[inline]
    pub fn has_disks(&self) -> bool {
        self.disks.get().is_some()
    }

    pub(super) fn context(&self, now: UnixMillis) -> AccessContext<'_> {
        AccessContext {
            now,
            floors: self.flush.floors(now),
            watches_evictions: self.watches_evictions.load(Ordering::Relaxed),
        }
    }

    pub(super) fn lock(&self, partition: Partition) -> MutexGuard<'_, Shard> {
        self.shards[self.shard_of(partition)].lock()
    }

    pub(super) fn shard_of(&self, partition: Partition) -> usize {
        partition.index() & (self.shards.len() - 1)
    }
}
