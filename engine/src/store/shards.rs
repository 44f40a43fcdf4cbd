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

/// Memory for which there is one shard: enough that a tenth of it is a useful small queue.
const SHARD_BYTES: usize = 16 << 20;

/// Of the largest items so many fit into a shard, or the store has but one.
const LARGEST_ITEMS: usize = 2;

/// Shards for each thread: few, so that keys that are looked for together meet in them ([`Store::warm`]).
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

/// See the top of the file. Shared between threads by `Arc`; every call locks at most one shard at a time, and none
/// returns with a lock held.
pub struct Store {
    pub(super) shards: Box<[PaddedShard]>,
    pub(super) flush: FlushRegister,
    pub(super) shared_pool: Arc<SharedPool>,
    /// What each namespace is entitled to, if there are any.
    pub(super) shares: Option<Arc<NamespaceShares>>,
    /// Held while shards give way to another.
    pub(super) repaying: Mutex<()>,
    /// The shard that the next sweep starts from.
    pub(super) sweep_from: AtomicUsize,
    /// The shard that the next tidying starts from.
    pub(super) maintain_from: AtomicUsize,
    /// How often sweeps have come past the last shard.
    pub(super) laps: AtomicU64,
    /// For values that memory has no room for.
    pub(super) disks: OnceLock<Arc<Disks>>,
    /// Whether evicted items are noted.
    pub(super) watches_evictions: AtomicBool,
    /// Whether a shard has noted one since they were last taken.
    pub(super) has_evictions: AtomicBool,
}

impl Store {
    /// An empty store.
    pub fn new(config: StoreConfig) -> Self {
        Self::with_namespaces(config, &[])
    }

    /// An empty store that tells keys with these prefixes apart.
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
