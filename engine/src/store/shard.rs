//! One shard: the records of its partitions in their queues, and the index that finds them.

use std::sync::Arc;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::KeyRef;
use memring_protocol::version::Stamp;

use super::classes::Classes;
use super::config::StoreConfig;
use super::disk::Disks;
use super::flush::{Floors, FlushRegister};
use super::ghost::GhostQueue;
use super::hot::{HOT_SAMPLE, HotKeys};
use super::index::Index;
use super::large::LargeValues;
use super::log::Log;
use super::metadata::Evictions;
use super::namespaces::ShardNamespaces;
use super::popularity::PopularityReports;
use super::queue::{Logs, Queue};
use super::record::{Record, second_of};
use super::removals::Removals;
use super::segments::{EXPIRIES_BYTES, Segments};
use super::shared_pool::SharedPool;
use super::stats::StoreStats;
use super::sync::Mutex;
use super::terms::TermTable;
use super::watermarks::WatermarkTable;

/// Values of up to 1/N of a shard's memory are stored in the log. Space for moving a few of them is kept free.
const LOG_VALUE_DIVISOR: usize = 256;

/// The bounds of that size, in bytes. A small value outside the log has too much overhead, and a large one in it is
/// copied under the lock.
const LOG_VALUE_BYTES: std::ops::Range<usize> = 16 << 10..256 << 10;

/// The time and flush state of one access to the store, which decide whether a record is dead.
#[derive(Clone, Copy)]
pub(super) struct AccessContext<'a> {
    /// Cluster time.
    pub(super) now: UnixMillis,
    /// What is flushed.
    pub(super) floors: Floors<'a>,
    /// Whether evicted items are recorded for a watcher.
    pub(super) watches_evictions: bool,
}

impl AccessContext<'_> {
    #[inline]
    pub(super) fn is_flushed(self, record: Record<'_>) -> bool {
        record.stamp() <= self.floors.highest && covers_record(self.floors.register, record)
    }

    /// Whether an entry with this key and stamp is flushed.
    #[inline]
    pub(super) fn flushes(self, key: &KeyRef<'_>, stamp: Stamp) -> bool {
        stamp <= self.floors.highest && covers_key(self.floors.register, key, stamp)
    }

    /// Returns whether a record is flushed or expired. No reader sees it then, and it stays only until it is reclaimed.
    #[inline(always)]
    pub(super) fn is_dead(self, record: Record<'_>) -> bool {
        self.is_flushed(record) || record.is_expired(self.now)
    }
}

#[cold]
#[inline(never)]
fn covers_record(register: &FlushRegister, record: Record<'_>) -> bool {
    register.covers(record.partition(), record.key(), record.stamp())
}

#[cold]
#[inline(never)]
fn covers_key(register: &FlushRegister, key: &KeyRef<'_>, stamp: Stamp) -> bool {
    register.covers(key.partition(), key.as_bytes(), stamp)
}

/// Why an entry was not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteError {
    /// Key and value exceed the item limit.
    TooLarge,
    /// Not enough memory can be freed for it.
    OutOfMemory,
}

/// The position at which a sweep resumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct SweepCursor {
    pub(super) segment: u32,
    /// The generation of the segment for which `offset` is valid.
    pub(super) generation: u32,
    pub(super) offset: u32,
}

/// An independently locked part of the store, which holds the entries of some partitions.
pub(super) struct Shard {
    pub(super) segments: Segments,
    pub(super) logs: Logs,
    pub(super) larges: LargeValues,
    pub(super) terms: TermTable,
    pub(super) watermarks: WatermarkTable,
    pub(super) reports: PopularityReports,
    pub(super) index: Index,
    pub(super) ghost: GhostQueue,
    pub(super) removals: Removals,
    pub(super) hot: HotKeys,
    /// The number of reads until the next one is sampled.
    pub(super) reads_until_sample: u64,
    /// When the counts of hot keys are to be halved, in unix seconds.
    pub(super) hot_age_at_s: u32,
    pub(super) stats: StoreStats,
    pub(super) classes: Classes,
    /// The highest stamp of an evicted item. An absent entry with a higher stamp was never stored here.
    pub(super) evicted_upto: Stamp,
    /// Evictions that have not been reported yet.
    pub(super) evictions: Evictions,
    /// Where the next sweep resumes.
    pub(super) sweep_from: SweepCursor,
    /// The segment at which the next maintenance resumes.
    pub(super) maintain_from: u32,
    /// The pool that the budget is taken from.
    pub(super) shared_pool: Arc<SharedPool>,
    /// The bytes that this shard may use now.
    pub(super) budget: usize,
    /// Its equal share of the limit, to which its budget may always grow.
    pub(super) share: usize,
    /// Whether it has overdrawn the shared pool since it was last unlocked.
    pub(super) has_debt: bool,
    /// Whether live items are evicted when memory is full.
    pub(super) evicts: bool,
    pub(super) item_bytes_max: usize,
    /// The disks that evicted values go to, if any.
    pub(super) disks: Option<Arc<Disks>>,
    /// Its statistics by namespace, if there are namespaces.
    pub(super) namespaces: Option<Box<ShardNamespaces>>,
    /// See [`Shard::fixed`].
    pub(super) fixed_bytes: usize,
    /// The largest value that is stored in the log.
    pub(super) log_value_max: usize,
    /// The bytes of the largest record that was ever in the log.
    pub(super) largest: usize,
}

impl Shard {
    /// Creates one of `shards` equal shards of a store, without a budget.
    pub(super) fn new(config: &StoreConfig, shared_pool: &Arc<SharedPool>, shards: usize) -> Self {
        let memory_bytes = shared_pool.limit_bytes();
        let share = memory_bytes / shards;
        let (index, hot) = (Index::new(shards, memory_bytes, config.hash_seed), HotKeys::new());
        let removals = Removals::new(share);
        let fixed_bytes = size_of::<Mutex<Self>>() + index.fixed_bytes() + hot.bytes() + removals.bytes();
        Self {
            segments: Segments::new(share),
            logs: Logs::new(),
            larges: LargeValues::new(),
            terms: TermTable::new(),
            watermarks: WatermarkTable::default(),
            reports: PopularityReports::default(),
            index,
            ghost: GhostQueue::new(),
            removals,
            hot,
            reads_until_sample: HOT_SAMPLE,
            hot_age_at_s: 0,
            stats: StoreStats::default(),
            classes: Classes::new(),
            evicted_upto: Stamp::ZERO,
            evictions: Evictions::default(),
            sweep_from: SweepCursor::default(),
            maintain_from: 0,
            shared_pool: Arc::clone(shared_pool),
            budget: 0,
            share,
            has_debt: false,
            evicts: config.evict,
            item_bytes_max: config.item_bytes_max,
            disks: None,
            namespaces: None,
            fixed_bytes,
            log_value_max: (share / LOG_VALUE_DIVISOR).clamp(LOG_VALUE_BYTES.start, LOG_VALUE_BYTES.end),
            largest: 0,
        }
    }

    /// Everything that the limit covers, in bytes.
    pub(super) fn used(&self) -> usize {
        self.overhead() + self.segments.bytes() + self.larges.bytes()
    }

    /// Returns the bytes in use apart from records and large values.
    pub(super) fn overhead(&self) -> usize {
        self.fixed() + self.index.tables_bytes() + self.ghost.bytes() + self.terms.bytes() + self.watermarks.bytes()
    }

    /// Returns the bytes in use that do not depend on the contents.
    pub(super) fn fixed(&self) -> usize {
        self.fixed_bytes
    }

    pub(super) fn log(&self, queue: Queue) -> &Log {
        &self.logs[queue]
    }

    /// Returns the number of items with a value in memory.
    pub(super) fn items(&self) -> usize {
        self.logs.sum_of_items(Log::len)
    }

    /// Returns the number of items, including those whose values are only on disk.
    pub(super) fn keys(&self) -> usize {
        self.items() + self.log(Queue::STUBS).len()
    }

    pub(super) fn disks(&self) -> &Disks {
        self.disks.as_ref().expect("only a store with disks has anything on them")
    }

    pub(super) fn queue(&self, addr: u32) -> Queue {
        self.segments.queue(addr)
    }

    /// The queues of items.
    pub(super) fn item_queues(&self) -> impl Iterator<Item = Queue> + use<> {
        (0..self.logs.pools()).flat_map(|pool| [Queue::small(pool), Queue::main(pool)])
    }

    /// The record of a key, dead or alive.
    pub(super) fn find(&self, key: &KeyRef<'_>) -> Option<u32> {
        self.index.find(&self.segments, key)
    }

    /// Returns whether a segment has an expiry histogram, or there is memory for one.
    pub(super) fn can_track_expiry(&self, number: u32) -> bool {
        let has_histogram = self.segments.get(number).expiries.is_some();
        has_histogram || self.segments.free() > 0 || self.used() + EXPIRIES_BYTES <= self.budget
    }

    /// Adds a record to its segment's expiry histogram, if it has an expiry.
    pub(super) fn track_expiry(&mut self, addr: u32, now_s: u32) {
        let record = self.record(addr);
        let Some(at_s) = expiry_second(record) else { return };
        let len = record.len() as u32;
        let (number, _) = self.segments.split(addr);
        self.segments.track_expiry(number, now_s, at_s, len);
    }
}

/// Returns the second in which a record expires, or `None` if it never does.
pub(super) fn expiry_second(record: Record<'_>) -> Option<u32> {
    record.expiry().unix_millis().map(|at| second_of(UnixMillis(at)))
}
