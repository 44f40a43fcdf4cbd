//! The store: a node's items. It is bounded, sharded, evicts by S3-FIFO, and is the same for one node and for many.
//!
//! Must not know the wire, the cluster, clocks or threads: `now` is an argument, and all work is done when a call
//! returns. The memory layout of records is private to this module.
//!
//! ```text
//! Store ── flush register
//!   ├─ shared pool   the part of the memory limit that is in no shard's budget
//!   ├─ shares        each namespace's use of memory, and its minimum and maximum
//!   ├─ disks         values that were evicted from memory
//!   └─ Shard (partition mod S, one lock each)
//!        ├─ index     key -> address of its record; digests and promised ballots of partitions
//!        ├─ logs      a small and a main queue for each pool of items, one of tombstones and one of stubs
//!        ├─ segments  equal blocks of memory, each in one log or free
//!        ├─ larges    values too large for a log
//!        └─ ghost     fingerprints of evicted keys
//! ```
//!
//! A *record* is an entry as it is laid out in memory, and an *address* (`addr`) locates it within its shard. An entry
//! is *dead* when it has expired or is flushed: no reader sees it, but it stays until an access, eviction or scan
//! *reclaims* it. The bytes of a removed record are *garbage* until the tail of its log passes them. To *bump* an item
//! is to record a read of it for eviction.

mod accounting;
mod budget;
mod change;
mod classes;
mod cold_items;
mod config;
mod counters;
mod current;
pub(crate) mod disk;
mod evict;
mod expiries;
mod explain;
mod flush;
mod ghost;
mod handover;
mod hash;
mod hot;
mod index;
mod inspect;
mod large;
mod layout;
mod limit;
mod log;
mod maintenance;
mod marks;
mod metadata;
mod namespaces;
mod partitions;
mod pools;
mod popularity;
mod prefetch;
mod prefixes;
mod queue;
mod rebalance;
mod record;
mod records;
mod removals;
mod reserve;
mod scan;
mod segments;
mod shard;
mod shards;
mod shared_pool;
mod shares;
mod stats;
mod stubs;
mod sweep;
mod sync;
mod terms;
#[cfg(test)]
mod tests;
mod tiering;
mod tombstones;
mod view;
mod watermarks;
mod write;

use std::cell::Cell;
use std::sync::Arc;

use memring_protocol::entry::{AccessInfo, Entry, EntryRef, Item, UnixMillis};
use memring_protocol::flush::FlushState;
use memring_protocol::key::{Key, KeyRef};
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::version::{Ballot, Stamp, Version};

pub use self::change::{ApplyOutcome, EntryChange, ItemLookup, UpdateOutcome};
pub use self::classes::{CLASSES, ClassStats, class_bytes, class_of, item_size};
pub use self::config::{MEMORY_LIMIT_MIN_BYTES, StoreConfig};
pub use self::current::CurrentEntry;
pub use self::disk::{DiskConfig, DiskRead, DiskStats, DiskTier, LoadOutcome};
pub use self::handover::{AccessState, Handover, HandoverItem};
pub(crate) use self::hash::entry_digest;
pub use self::maintenance::HotKey;
pub use self::metadata::{Evictions, ItemMetadata, MissReason};
pub use self::namespaces::NamespaceStats;
pub(crate) use self::partitions::bucket_of;
pub use self::partitions::{EntryPage, Heat, VersionPage};
pub use self::prefetch::PREFETCH_KEYS_MAX;
pub use self::prefixes::Prefixes;
pub use self::scan::{KnownEntries, MissingValue};
use self::shard::WriteError;
pub use self::shards::Store;
pub use self::shares::MemoryShare;
pub use self::stats::StoreStats;
pub use self::tombstones::TOMBSTONE_TTL_MS;
pub use self::view::ItemView;

impl Store {
    /// Returns a live item for a client's read. Bumps it, and counts a hit or a miss.
    pub fn get(&self, now: UnixMillis, key: &Key) -> Option<Item> {
        self.fetch(now, key, true).map(|(item, _)| item)
    }

    /// Like [`Store::get`], and also returns the item's previous access state. Bumps it only if `bump` is set.
    pub fn fetch(&self, now: UnixMillis, key: &Key, bump: bool) -> Option<(Item, AccessInfo)> {
        self.with_item(now, key, bump, |item| (item.to_item(), item.seen()))
    }

    /// Like [`Store::fetch`], but passes the item to `view_item` under its shard's lock. The closure must be short and
    /// must not call the store.
    pub fn with_item<'k, R>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'k>>,
        bump: bool,
        view_item: impl FnOnce(&ItemView<'_>) -> R,
    ) -> Option<R> {
        match self.lookup(now, key, bump, |item| Some(view_item(item))) {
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
        bump: bool,
        view_item: impl FnOnce(&ItemView<'_>) -> Option<R>,
    ) -> ItemLookup<R> {
        let (ctx, key) = (self.context(now), key.into());
        let mut shard = self.lock(key.partition());
        let Some(addr) = shard.fetch(ctx, &key) else {
            return if shard.disks.is_some() && shard.is_on_disk_only(ctx, &key) {
                ItemLookup::Declined
            } else {
                ItemLookup::Absent
            };
        };
        let view = ItemView::new(&shard, addr, now);
        let (found, size) = (view_item(&view), view.size());
        let Some(found) = found else { return ItemLookup::Declined };
        shard.count_hit();
        if bump {
            shard.bump_item(ctx, addr, size);
        }
        ItemLookup::Found(found)
    }

    /// Returns an item or tombstone and its previous access state, for a peer's read. Expired and flushed entries are
    /// `None`. Counts no hit or miss, and bumps the item only if `bump` is set.
    pub fn read(&self, now: UnixMillis, key: &Key, bump: bool) -> Option<(Entry, AccessInfo)> {
        if let ItemLookup::Found(found) = self.read_in_memory(now, key, bump) { Some(found) } else { None }
    }

    /// Like [`Store::read`], but declines an item whose value is only on disk.
    pub fn read_in_memory(&self, now: UnixMillis, key: &Key, bump: bool) -> ItemLookup<(Entry, AccessInfo)> {
        let ctx = self.context(now);
        let mut shard = self.lock(key.partition());
        let Some(addr) = shard.find_live(ctx, &key.into(), bump) else { return ItemLookup::Absent };
        if shard.record(addr).is_on_disk_only() {
            return ItemLookup::Declined;
        }
        let found = (shard.entry(addr), shard.record(addr).seen(now));
        if bump {
            shard.bump(ctx, addr);
        }
        ItemLookup::Found(found)
    }

    /// Like [`Store::read`], without a bump.
    pub fn peek(&self, now: UnixMillis, key: &Key) -> Option<Entry> {
        self.read(now, key, false).map(|(entry, _)| entry)
    }

    /// The version of what [`Store::read`] would return, without a copy of the value.
    pub fn version<'k>(&self, now: UnixMillis, key: impl Into<KeyRef<'k>>, bump: bool) -> Option<Version> {
        let (ctx, key) = (self.context(now), key.into());
        let mut shard = self.lock(key.partition());
        let addr = shard.find_live(ctx, &key, bump)?;
        if bump {
            shard.bump(ctx, addr);
        }
        Some(shard.version(addr))
    }

    /// Like [`Store::version`], and passes an item to `view_item` under the same lock, as [`Store::lookup`] does.
    /// Counts no hit or miss.
    pub fn lookup_with_version<'k, R>(
        &self,
        now: UnixMillis,
        key: impl Into<KeyRef<'k>>,
        bump: bool,
        view_item: impl FnOnce(&ItemView<'_>) -> Option<R>,
    ) -> (Option<Version>, ItemLookup<R>) {
        let (ctx, key) = (self.context(now), key.into());
        let mut shard = self.lock(key.partition());
        let Some(addr) = shard.find_live(ctx, &key, bump) else { return (None, ItemLookup::Absent) };
        let version = Some(shard.version(addr));
        if !shard.record(addr).has_value() {
            let is_on_disk_only = shard.record(addr).is_on_disk_only();
            return (version, if is_on_disk_only { ItemLookup::Declined } else { ItemLookup::Absent });
        }
        let view = ItemView::new(&shard, addr, now);
        let (found, size) = (view_item(&view), view.size());
        let Some(found) = found else { return (version, ItemLookup::Declined) };
        if bump {
            shard.bump_item(ctx, addr, size);
        }
        (version, ItemLookup::Found(found))
    }

    /// Stores an entry that another node ordered, if it is newer than the stored one and its term is still current.
    ///
    /// With a fence, the entry is refused if the partition has promised a higher ballot. Otherwise the promise is
    /// raised to the fence, even if the entry is superseded. Without a fence the version alone decides. An entry at or
    /// below the [eviction mark](Store::eviction_mark) counts as superseded if its key is absent.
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

    /// Like [`Store::apply`], for an entry that was the newest of its key until the stamp `as_of`. Only an eviction
    /// from that stamp on supersedes it.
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
        let (ctx, key) = (self.context(now), key.into());
        let mut shard = self.lock(key.partition());
        let addr = shard.index.find(&shard.segments, &key);
        let (version, partition) = (addr.map(|addr| shard.version(addr)), key.partition());
        let current = CurrentEntry { addr, version, shard: &shard, partition, ctx, found_dead: Cell::new(false) };
        let (change, result) = decide(&current);
        if current.found_dead.get()
            && let Some(addr) = addr
        {
            shard.count_dead(ctx, addr);
        }
        let borrowed;
        let (entry, amends, bump) = match &change {
            EntryChange::Keep => return (UpdateOutcome::Kept, result),
            EntryChange::Bump => {
                if let Some(addr) = addr {
                    shard.bump(ctx, addr);
                }
                return (UpdateOutcome::Kept, result);
            }
            EntryChange::Write(entry) => (entry, false, false),
            EntryChange::Put(entry) => {
                borrowed = EntryRef::from(entry);
                (&borrowed, false, false)
            }
            EntryChange::Amend { entry, bump } => {
                borrowed = EntryRef::from(entry);
                (&borrowed, true, *bump)
            }
        };
        assert!(version.is_none_or(|version| entry.version > version), "a new version is above the one it replaces");
        let stored = shard.put(ctx, &key, addr.zip(version), entry, amends);
        if bump && let Ok(addr) = stored {
            shard.bump(ctx, addr);
        }
        self.unlock(ctx, partition, shard);
        let updated = match stored {
            Ok(_) => UpdateOutcome::Put,
            Err(WriteError::TooLarge) => UpdateOutcome::TooLarge,
            Err(WriteError::OutOfMemory) => UpdateOutcome::OutOfMemory,
        };
        (updated, result)
    }

    /// Returns the flush state. A pending or paced flush advances when an access or a sweep finds it due.
    pub fn flush(&self) -> FlushState {
        self.flush.state()
    }

    /// Merges a flush state: the higher floor, and the pending flush with the later identity. When the `now` of any
    /// call reaches the time of that flush, the floor rises to the end of that millisecond. An immediate flush that
    /// must also cancel a pending one passes its floor, and a pending flush with that floor as its identity and a time
    /// in the past. Of two paced flushes the later one continues, and the floor rises to the other one's stamp.
    pub fn merge_flush(&self, other: FlushState) {
        self.flush.merge(other);
    }

    /// The flushed prefixes.
    pub fn prefixes(&self) -> Arc<Prefixes> {
        self.flush.prefixes()
    }

    /// Merges a table of prefix flushes.
    pub fn merge_prefixes(&self, other: &PrefixTable) {
        self.flush.merge_prefixes(other);
    }

    /// Merges a new prefix flush. False if the table is full.
    pub fn add_prefix(&self, flush: &PrefixTable) -> bool {
        self.flush.add_prefix(flush)
    }

    /// Whether an entry with this key and stamp is flushed, by a flush of all keys or of a prefix.
    pub fn is_flushed(&self, now: UnixMillis, key: &Key, stamp: Stamp) -> bool {
        self.context(now).flushes(&key.into(), stamp)
    }
}
