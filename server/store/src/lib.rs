//! The store: a node's items in bounded memory, divided into shards.
//!
//! It knows no messages, peers, clocks or threads: `now` is an argument, and all work is done when a call returns.
//! The layout of entries in memory is private.
//!
//! # Interface
//!
//! A [`Store`] maps each key to an [`Entry`]: an item or a tombstone, with a [`Version`] that only rises. It may evict
//! any entry, and never returns an older one in its place. Its own methods are those of any cache:
//!
//! | purpose | start with |
//! |---|---|
//! | read a key | [`Store::get`], or [`Store::lookup`] without a copy |
//! | write a key | [`Store::update`] to read and modify it, [`Store::apply`] for a version that was given elsewhere |
//! | flush; limit the memory | [`Store::merge_flush`]; [`Store::set_limit`] |
//! | report | [`Store::stats`], [`Store::list`], [`Store::explain`] |
//!
//! Each further topic has a type that borrows the store:
//!
//! | type | purpose |
//! |---|---|
//! | [`Maintenance`] | reclaim expired and flushed entries in short steps |
//! | [`Restarts`] | export the items, and import them in the next run of the process |
//! | [`DiskValues`] | keep values on disk; [`disk`] has what the threads for the I/O need |
//! | [`Replication`] | compare and copy a [`Partition`], one of the fixed ranges of keys, and fence its writers |
//! | [`SpareCopies`] | drop the values that another store keeps |
//!
//! Four modules are useful without a store: [`policy`] decides what is evicted, [`buffer_pool`] reuses the buffers of
//! large values, [`spare_memory`] limits all idle buffers, and [`space_saving`] finds the most frequent keys.
//!
//! # Implementation
//!
//! ```text
//! Store ── flush register
//!   ├─ account       the part of the memory limit that is in no shard's budget
//!   ├─ shares        each namespace's use of memory, and its minimum and maximum
//!   ├─ disks         values that were evicted from memory
//!   └─ Shard (partition mod S, one lock each)
//!        ├─ table       the records
//!        │    ├─ index     key -> address of its record; digests and promised ballots of partitions
//!        │    ├─ logs      a small and a main queue for each pool of items, one of tombstones and one of stubs
//!        │    ├─ segments  equal blocks of memory, each in one log or free
//!        │    ├─ witnesses entries without key and value, in packed blocks
//!        │    └─ larges    values outside the logs
//!        ├─ memory      its budget, and what it keeps free
//!        ├─ counters    statistics
//!        ├─ watermarks  eviction marks and settled stamps of its partitions
//!        └─ policies    what each pool has learned about eviction, and fingerprints of evicted keys
//! ```
//!
//! Each folder imports only those below it:
//!
//! ```text
//! operations/    the interface beyond this file: it chooses shards and locks them
//! shard/         all that happens under one shard's lock; shard/eviction/ carries out what the policy decides
//! replication/   what a shard knows for other replicas: watermarks, popularity, keepers
//! stats/         counters, size classes and hot keys
//! records/       how entries are laid out in memory, and found
//! disk/          the space on the disks, and the values that wait to be written
//! flush/         which stamps are flushed
//! memory/        how shards and namespaces divide the limit
//! policy/        which queue an item enters, and which item leaves
//! ```
//!
//! A *record* is an [`Entry`] as it is laid out in memory, and an *address* (`addr`) locates it within its shard. An
//! entry is *dead* when it has expired or is flushed: no reader sees it, but it stays until an access, eviction or scan
//! *reclaims* it. To *bump* an item is to record a read of it for eviction.

pub mod buffer_pool;
mod change;
mod config;
pub mod disk;
mod flush;
mod hash;
mod memory;
mod operations;
pub mod policy;
mod records;
mod replication;
mod scan;
mod shard;
mod shared_buffers;
pub mod space_saving;
pub mod spare_memory;
mod stats;
mod sync;
#[cfg(test)]
mod tests;

use std::hint::black_box;
use std::sync::{Arc, OnceLock};

use memring_protocol::entry::{AccessInfo, Entry, EntryRef, Item, UnixMillis};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::partial::PartialValue;
use memring_protocol::version::{Ballot, Stamp, Version};

pub use self::change::{
    Access, ApplyOutcome, EntryChange, HeldVersion, ItemLookup, MissKind, StoredEntry, UpdateOutcome,
};
pub use self::config::{MEMORY_LIMIT_MIN_BYTES, NamespaceConfig, StoreConfig};
use self::disk::Disks;
use self::flush::FlushRegister;
pub use self::flush::Prefixes;
pub use self::hash::entry_digest;
pub use self::memory::MemoryShare;
use self::memory::{MemoryAccount, NamespaceShares};
pub use self::operations::{
    CopyDigests, DiskValues, ExportBatch, ExportCursor, InheritedItem, Maintenance, RecoveredEntry, Replication,
    Restarts, SpareCopies, VersionPage,
};
use self::operations::{LoadProgress, SweepState};
pub use self::policy::Eviction;
pub use self::records::WitnessState;
use self::records::{AccessContext, EvictionWatch};
pub use self::records::{
    CLASSES, Evictions, ItemMetadata, ItemView, MissReason, PREFETCH_KEYS_MAX, class_bytes, class_of, item_size,
};
pub use self::replication::Heat;
pub use self::replication::{KeeperRanks, Rank};
pub use self::scan::STEP_ENTRIES;
pub use self::scan::ScanBudget;
use self::scan::ScanMeter;
use self::shard::Shard;
pub use self::shard::{
    AccessState, CurrentEntry, EntryPage, ExportedItem, KnownEntries, MissingValue, TOMBSTONE_TTL_MS,
};
pub use self::shard::{RemainingValue, RestoreOutcome, StubValue, ValueOrigin, bucket_of};
use self::stats::ShardNamespaces;
pub use self::stats::{ClassStats, HotKey, NamespaceStats, StoreStats};
use self::sync::{Mutex, MutexGuard};

/// The least memory per shard: enough for a small queue of useful size.
const SHARD_BYTES: usize = 16 << 20;

/// A shard fits this many of the largest items, unless the store has only one shard.
const LARGEST_ITEMS: usize = 2;

/// Shards per thread. There are few, so that the keys of a multi-get share shards ([`Store::prefetch`]).
const SHARDS_PER_THREAD: usize = 8;

/// More shards than this would not reduce the contention for their locks.
const SHARDS_FOR_THREADS_MAX: usize = 256;

/// The most memory per shard in a new store, up to [`SHARDS_MAX`]. It bounds a search among a shard's segments.
const SHARD_BYTES_MAX: usize = 1 << 30;

/// The most shards, which the control thread visits at each tick.
const SHARDS_MAX: usize = 1024;

/// Freeing this many bytes of large values takes about as long as scanning an entry.
const FREED_BYTES_PER_ENTRY: usize = 4 << 10;

/// A shard on cache lines of its own, so that two threads on two shards do not slow each other down.
#[repr(align(128))]
struct PaddedShard(Mutex<Shard>);

impl std::ops::Deref for PaddedShard {
    type Target = Mutex<Shard>;

    fn deref(&self) -> &Mutex<Shard> {
        &self.0
    }
}

/// A node's entries, in bounded memory and optionally on disks. It is shared between threads by `Arc`. Every call locks
/// at most one shard at a time, and none returns with a lock held.
pub struct Store {
    shards: Box<[PaddedShard]>,
    flush: FlushRegister,
    account: Arc<MemoryAccount>,
    /// The memory shares of the namespaces, if there are any.
    shares: Option<Arc<NamespaceShares>>,
    /// Held while shards are shrunk to repay a debt to the memory account.
    repaying: Mutex<()>,
    /// Held while shards free memory for saved items.
    loading: Mutex<LoadProgress>,
    sweeps: SweepState,
    meter: ScanMeter,
    /// The disks that evicted values go to, if any.
    disks: OnceLock<Arc<Disks>>,
    watch: EvictionWatch,
}

impl Store {
    /// An empty store.
    pub fn new(config: StoreConfig) -> Self {
        Self::with_namespaces(config, &[])
    }

    /// Creates an empty store with these namespaces.
    pub fn with_namespaces(config: StoreConfig, namespaces: &[NamespaceConfig<'_>]) -> Self {
        let limit_bytes = config.memory_limit_bytes.max(MEMORY_LIMIT_MIN_BYTES);
        let count = shard_count(&config, limit_bytes);
        let account = Arc::new(MemoryAccount::new(limit_bytes));
        let shares = (!namespaces.is_empty()).then(|| Arc::new(NamespaceShares::new(config.eviction, namespaces)));
        let meter = ScanMeter::default();

        let new_shard = || {
            let mut shard = Shard::new(&config, &account, &meter, count);
            if let Some(shares) = &shares {
                shard.set_namespaces(ShardNamespaces::new(shares));
            }
            PaddedShard(Mutex::new(shard))
        };

        Self {
            shards: std::iter::repeat_with(new_shard).take(count).collect(),
            shares,
            flush: FlushRegister::new(),
            account,
            repaying: Mutex::new(()),
            loading: Mutex::new(LoadProgress::default()),
            sweeps: SweepState::new(),
            meter,
            disks: OnceLock::new(),
            watch: EvictionWatch::new(),
        }
    }

    /// Whether values may be on disk.
    #[inline]
    pub fn has_disks(&self) -> bool {
        self.disks.get().is_some()
    }

    fn context(&self, now: UnixMillis) -> AccessContext<'_> {
        AccessContext { now, floors: self.flush.floors(now), watches_evictions: self.watch.is_enabled() }
    }

    fn lock(&self, partition: Partition) -> MutexGuard<'_, Shard> {
        self.shards[self.shard_of(partition)].lock()
    }

    fn shard_of(&self, partition: Partition) -> usize {
        partition.index() & (self.shards.len() - 1)
    }

    /// Runs `work`, which may allocate or free memory, under the lock of a partition's shard.
    fn with_shard<R>(
        &self,
        now: UnixMillis,
        partition: Partition,
        work: impl FnOnce(&mut Shard, AccessContext) -> R,
    ) -> R {
        let ctx = self.context(now);
        let mut shard = self.lock(partition);
        let result = work(&mut shard, ctx);
        self.unlock(ctx, partition, shard);
        result
    }

    /// Unlocks a shard after a write. Then drops the removed large values, because freeing a gigabyte is slow, and
    /// repays any debt to the memory account.
    #[inline]
    fn unlock(&self, ctx: AccessContext, partition: Partition, mut shard: MutexGuard<'_, Shard>) {
        self.watch.flag(shard.evictions());
        let (memory, table) = shard.memory_mut();
        let freed = memory.take_freed(table);
        let has_debt = memory.take_debt();
        drop(shard);

        drop(freed);
        if has_debt {
            self.repay_debt(ctx, Some(self.shard_of(partition)));
        }
    }

    /// Unlocks a shard after background work, and only then drops the large values that it has removed.
    fn unlock_after_scan(&self, mut shard: MutexGuard<'_, Shard>) {
        self.watch.flag(shard.evictions());
        let (memory, table) = shard.memory_mut();
        let freed = memory.take_freed(table);
        drop(shard);

        for value in freed.into_iter().flatten() {
            self.meter.add(value.len() / FREED_BYTES_PER_ENTRY);
        }
    }

    /// Returns a live item for a client's read. Bumps it, and counts a hit or a miss.
    pub fn get(&self, now: UnixMillis, key: &Key) -> Option<Item> {
        self.fetch(now, key, Access::Bump).map(|(item, _)| item)
    }

    /// Like [`Store::get`], and also returns the item's previous access state.
    pub fn fetch(&self, now: UnixMillis, key: &Key, access: Access) -> Option<(Item, AccessInfo)> {
        self.with_item(now, key, access, |item| (item.to_item(), item.seen()))
    }

    /// Like [`Store::fetch`], but passes the item to `view_item` under its shard's lock. The closure must be short and
    /// must not call the store.
    pub fn with_item<'k, R>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'k>>,
        access: Access,
        view_item: impl FnOnce(&ItemView<'_>) -> R,
    ) -> Option<R> {
        match self.lookup(now, key, access, |item| Some(view_item(item))) {
            ItemLookup::Found(found) => Some(found),
            ItemLookup::Absent | ItemLookup::Declined => None,
        }
    }

    /// Like [`Store::with_item`], but `view_item` can decline the item by returning `None`. Nothing is counted or
    /// bumped then.
    #[inline]
    pub fn lookup<'k, R>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'k>>,
        access: Access,
        view_item: impl FnOnce(&ItemView<'_>) -> Option<R>,
    ) -> ItemLookup<R> {
        let ctx = self.context(now);
        let key = key.into();
        self.lock(key.partition()).lookup(ctx, &key, access, view_item)
    }

    /// Returns an item or tombstone and its previous access state, for a peer's read. Expired and flushed entries are
    /// `None`. Counts no hit or miss.
    pub fn read(&self, now: UnixMillis, key: &Key, access: Access) -> Option<(Entry, AccessInfo)> {
        if let StoredEntry::Found(entry, seen) = self.read_in_memory(now, key, access) {
            Some((entry, seen))
        } else {
            None
        }
    }

    /// Like [`Store::read`], but also reports an item whose value is on disk or on other replicas.
    pub fn read_in_memory<'k>(&self, now: UnixMillis, key: impl Into<KeyRef<'k>>, access: Access) -> StoredEntry {
        let ctx = self.context(now);
        let key = key.into();
        self.lock(key.partition()).read_in_memory(ctx, &key, access)
    }

    /// Like [`Store::read`], without a bump.
    pub fn peek(&self, now: UnixMillis, key: &Key) -> Option<Entry> {
        self.read(now, key, Access::Peek).map(|(entry, _)| entry)
    }

    /// Returns the length of the value in a key's record, which may be dead, or 0 without one.
    pub fn value_len(&self, key: KeyRef<'_>) -> usize {
        let shard = self.lock(key.partition());
        let table = shard.table();
        shard.entries.find(&key).map_or(0, |addr| table.value_len(table.record(addr)))
    }

    /// The version of a key's live record of any kind, without a copy of the value.
    pub fn version<'k>(&self, now: UnixMillis, key: impl Into<KeyRef<'k>>, access: Access) -> Option<Version> {
        self.held_version(now, key, access).map(|held| held.version)
    }

    /// Like [`Store::version`], and also returns whether the record is a witness record.
    #[inline]
    pub fn held_version<'k>(&self, now: UnixMillis, key: impl Into<KeyRef<'k>>, access: Access) -> Option<HeldVersion> {
        let ctx = self.context(now);
        let key = key.into();
        self.lock(key.partition()).held_version(ctx, &key, access)
    }

    /// Like [`Store::version`], and passes an item to `view_item` under the same lock, as [`Store::lookup`] does.
    /// Counts no hit or miss.
    #[inline(always)]
    pub fn lookup_with_version<'k, R>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'k>>,
        access: Access,
        view_item: impl FnOnce(&ItemView<'_>) -> Option<R>,
    ) -> (Option<Version>, ItemLookup<R>) {
        let ctx = self.context(now);
        let key = key.into();
        self.lock(key.partition()).lookup_with_version(ctx, &key, access, view_item)
    }

    /// Stores an entry that another node ordered, if it is newer than the stored one and its term is still current.
    ///
    /// `fence` is the sender's ballot. The entry is refused if the partition has *promised* a higher ballot, which
    /// means that a newer leader exists. Otherwise the promise is raised to the fence, even if the entry is superseded.
    /// Without a fence the version alone decides. An entry at or below the [eviction mark](Replication::eviction_mark)
    /// counts as superseded if its key is absent, because a newer version may have been evicted.
    pub fn apply<'a>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'a>>,
        fence: Option<Ballot>,
        entry: impl Into<EntryRef<'a>>,
    ) -> ApplyOutcome {
        let entry = entry.into();
        self.apply_as_of(now, key.into(), fence, &entry, entry.version.stamp)
    }

    /// Records that a client has used a key without reading or changing it.
    pub fn record_use(&self, key: KeyRef<'_>) {
        self.lock(key.partition()).record_use_of(&key);
    }

    /// Like [`Store::apply`], for an entry that is known to have been the newest of its key until the stamp `as_of`.
    /// The eviction mark is compared with `as_of` instead of the entry's stamp.
    #[inline]
    pub fn apply_as_of(
        &self,
        now: UnixMillis,
        key: KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &EntryRef<'_>,
        as_of: Stamp,
    ) -> ApplyOutcome {
        let ctx = self.context(now);
        let mut shard = self.lock(key.partition());
        let applied = shard.apply(ctx, &key, fence, entry, as_of);
        self.unlock(ctx, key.partition(), shard);
        applied
    }

    /// Like [`Store::apply_as_of`], for an item with an empty value in `entry`. Returns `None`, and stores nothing, if
    /// this replica needs the complete entry.
    pub fn apply_partial(
        &self,
        now: UnixMillis,
        key: KeyRef<'_>,
        fence: Option<Ballot>,
        entry: &EntryRef<'_>,
        value: &PartialValue<'_>,
        as_of: Stamp,
    ) -> Option<ApplyOutcome> {
        self.with_shard(now, key.partition(), |shard, ctx| shard.apply_partial(ctx, &key, fence, entry, value, as_of))
    }

    /// Read-modify-write of one key under its shard's lock: `decide` must be short and must not call the store.
    ///
    /// # Panics
    ///
    /// When `decide` puts a version that is not above [`CurrentEntry::version`]: the caller lost the order of writes.
    #[inline]
    pub fn update<'a, R>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'a>>,
        decide: impl FnOnce(&CurrentEntry<'_>) -> (EntryChange<'a>, R),
    ) -> (UpdateOutcome, R) {
        let ctx = self.context(now);
        let key = key.into();
        let partition = key.partition();
        let mut shard = self.lock(partition);

        let current = shard.current_entry(ctx, &key);
        let (change, result) = decide(&current);
        let observation = current.observation();

        let outcome = shard.change_entry(ctx, &key, observation, &change);
        // Only a write can have freed or claimed memory.
        if outcome != UpdateOutcome::Kept {
            self.unlock(ctx, partition, shard);
        }
        (outcome, result)
    }

    /// Prefetches what lookups of the first [`PREFETCH_KEYS_MAX`] of these keys will read. Locks each shard once.
    /// No result depends on it. Values are still copied key by key, in request order: grouping them by shard would need
    /// a second copy.
    pub fn prefetch(&self, keys: &[KeyRef<'_>]) {
        self.prefetch_up_to::<PREFETCH_KEYS_MAX>(keys);
    }

    /// Like [`Store::prefetch`], for the first `N` keys.
    pub fn prefetch_up_to<const N: usize>(&self, keys: &[KeyRef<'_>]) {
        self.prefetch_tokens::<N>(keys.iter().map(|key| key.digest().token()));
    }

    /// Like [`Store::prefetch`], for the first `N` tokens.
    #[inline(always)]
    pub fn prefetch_tokens<const N: usize>(&self, tokens: impl ExactSizeIterator<Item = Token>) {
        let lookups = &mut [PlannedLookup { shard: 0, token: Token(0) }; N][..tokens.len().min(N)];
        for (lookup, token) in lookups.iter_mut().zip(tokens) {
            *lookup = PlannedLookup { shard: self.shard_of(token.partition()), token };
        }

        lookups.sort_unstable_by_key(|lookup| lookup.shard);
        for group in lookups.chunk_by(|one, other| one.shard == other.shard) {
            let shard = self.shards[group[0].shard].lock();
            for part in group.chunks(PREFETCH_KEYS_MAX) {
                black_box(shard.table().prefetch(part.iter().map(|lookup| lookup.token)));
            }
        }
    }
}

/// A key whose memory is prefetched.
#[derive(Clone, Copy)]
struct PlannedLookup {
    shard: usize,
    token: Token,
}

/// Returns the number of shards: a power of two, so that the low bits of a partition's number select its shard.
fn shard_count(config: &StoreConfig, limit_bytes: usize) -> usize {
    let share_min = SHARD_BYTES.max(config.item_bytes_max.saturating_mul(LARGEST_ITEMS));
    let affordable = limit_bytes / share_min;

    let for_threads = usize::from(config.threads.max(1)).next_power_of_two() * SHARDS_PER_THREAD;
    let for_memory = limit_bytes.div_ceil(SHARD_BYTES_MAX).next_power_of_two();
    let useful = for_threads.min(SHARDS_FOR_THREADS_MAX).max(for_memory);
    1 << affordable.clamp(1, useful.min(SHARDS_MAX)).ilog2()
}
