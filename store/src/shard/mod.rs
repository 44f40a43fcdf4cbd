//! One shard: the entries of some partitions, and all that happens to them under one lock.
//!
//! A [`Shard`] owns its parts, which keep their own invariants. Its methods are the rules that span them. Outside this
//! folder the parts can only be read. A shard must not know the `Store`, other shards, or when its lock is taken.
//!
//! | files, the lowest first | job |
//! |---|---|
//! | `memory`, `pools`, `reserve` | account for memory: in total, by namespace, and for changes under `-M` |
//! | `keyless` | find what stands for a key that has no record |
//! | `witness_removal`, `removal` | reclaim dead entries, and limit witness records and tombstones |
//! | `demotion`, `spares` | move a value to disk; know which copies are spare |
//! | `sweep`, `compaction` | find dead records, and free the memory of removed ones |
//! | `no_eviction` | with `-M`, refuse new items while touches and deletes still fit |
//! | `eviction/` | place, move and evict records, as the policy decides |
//! | `read`, `write`, `current` | read, store and modify one key |
//! | `stubs`, `witnesses` | the same for items whose values are on disk, or on other replicas |
//! | `partial` | store an entry that arrives without its value |
//! | `partitions`, `page` | promise, compare and copy a partition |
//! | `bulk`, `export`, `inspect` | restarts and reports |

mod bulk;
mod compaction;
mod current;
mod demotion;
pub(super) mod eviction;
mod export;
mod inspect;
mod keyless;
mod memory;
mod no_eviction;
mod page;
mod partial;
mod partitions;
mod pools;
mod read;
mod removal;
mod reserve;
mod spares;
mod stubs;
mod sweep;
mod witness_removal;
mod witnesses;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::version::{Stamp, Version};

pub use self::current::CurrentEntry;
pub(super) use self::demotion::STUBS_DIVISOR;
use self::eviction::GhostQueue;
pub(super) use self::export::ExportPass;
pub use self::export::RemainingValue;
pub use self::export::{AccessState, ExportedItem};
pub(super) use self::page::PageRequest;
pub use self::page::{EntryPage, KnownEntries, MissingValue};
pub use self::partitions::bucket_of;
pub use self::removal::TOMBSTONE_TTL_MS;
pub use self::stubs::StubValue;
pub use self::witnesses::{RestoreOutcome, ValueOrigin};
use super::config::StoreConfig;
use super::memory::{Budget, MemoryAccount};
use super::records::{Addr, Evictions, Index, InvalidationLog, Log, Queue, Record, RecordTable, Segments};
use super::replication::{PopularityReports, Spares, WatermarkTable};
use super::scan::ScanMeter;
use super::stats::{HotKeys, Removals, ShardCounters};
use super::sync::Mutex;
use crate::policy::Policy;

/// Values up to a shard's memory divided by this are stored in the log. Space for moving a few of them is kept free.
const LOG_VALUE_DIVISOR: usize = 256;

/// The bounds of that size, in bytes. A small value outside the log has too much overhead, and a large one in it is
/// copied under the lock.
const LOG_VALUE_BYTES: std::ops::Range<usize> = 16 << 10..256 << 10;

/// How far compaction has come in a shard.
#[derive(Default)]
struct CompactionState {
    /// The segment at which the search for waste resumes.
    search_from: u32,
    /// The segment in which the last step has left its gap.
    gap_in: Option<u32>,
    /// An estimate of the bytes that have expired or are flushed.
    dead_bytes: usize,
    /// The second and the flush that the estimate covers.
    estimated_s: u32,
    estimated_floor: Stamp,
}

/// Where the next sweep resumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct SweepCursor {
    segment: u32,
    /// The generation of the segment for which `offset` is valid.
    generation: u32,
    offset: u32,
}

/// Where the searches for needless witness records resume.
struct WitnessSweep {
    cursor: Token,
    finds_many_dead: bool,
    /// The cursor of the search for records of lost values, if one is due.
    lost_from: Option<Token>,
}

/// An independently locked part of the store, which holds the entries of some partitions.
pub(super) struct Shard {
    table: RecordTable,
    budget: Budget,
    counters: ShardCounters,
    watermarks: WatermarkTable,
    reports: PopularityReports,
    /// `None` if every item keeps all its copies.
    spares: Option<Box<Spares>>,
    /// One for each pool.
    policies: Vec<Policy>,
    ghost: GhostQueue,
    removals: Removals,
    hot: HotKeys,
    evictions: Evictions,
    compaction: CompactionState,
    sweep_from: SweepCursor,
    witness_sweep: WitnessSweep,
    /// The partitions whose entries are being removed, each with the token at which that continues.
    clearing: BTreeMap<Partition, Token>,
    /// The segment at which the next maintenance resumes.
    maintain_from: u32,
    /// The second and the flush floor at which maintenance last began with the first segment.
    maintained_at: Option<(u32, Stamp)>,
    /// The options that the store was created with. The memory limit may have changed since.
    config: StoreConfig,
    /// The bytes in use that do not depend on the contents.
    fixed_bytes: usize,
    /// The largest value that is stored in the log.
    log_value_max: usize,
    /// The bytes of the largest record that was ever in the log.
    largest: usize,
    /// With eviction off, the bytes by which touches can still enlarge the items.
    touch_reserve: usize,
}

impl Shard {
    /// Creates one of `shards` equal shards of a store, with a small initial budget from the account.
    pub(super) fn new(
        config: &StoreConfig,
        account: &Arc<MemoryAccount>,
        invalidations: &Arc<InvalidationLog>,
        meter: &ScanMeter,
        shards: usize,
    ) -> Self {
        let share = account.limit_bytes() / shards;

        let index = Index::new(shards, share, config.hash_seed, Arc::clone(invalidations), meter.clone());
        let hot = HotKeys::new();
        let removals = Removals::new(share);
        let own_bytes = size_of::<Mutex<Self>>() + size_of::<Policy>();
        let fixed_bytes = own_bytes + index.fixed_bytes() + hot.bytes() + removals.bytes();

        let mut shard = Self {
            table: RecordTable::new(Segments::new(share), index),
            budget: Budget::new(account, share),
            counters: ShardCounters::new(),
            watermarks: WatermarkTable::new(shards),
            reports: PopularityReports::default(),
            spares: None,
            policies: vec![Policy::new(config.eviction)],
            ghost: GhostQueue::new(),
            removals,
            hot,
            evictions: Evictions::default(),
            compaction: CompactionState::default(),
            sweep_from: SweepCursor::default(),
            witness_sweep: WitnessSweep { cursor: Token(0), finds_many_dead: false, lost_from: None },
            clearing: BTreeMap::new(),
            maintain_from: 0,
            maintained_at: None,
            config: *config,
            fixed_bytes,
            log_value_max: (share / LOG_VALUE_DIVISOR).clamp(LOG_VALUE_BYTES.start, LOG_VALUE_BYTES.end),
            largest: 0,
            touch_reserve: 0,
        };
        shard.take_initial_budget();
        shard
    }

    #[inline(always)]
    pub(super) fn table(&self) -> &RecordTable {
        &self.table
    }

    #[inline(always)]
    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    #[inline(always)]
    pub(super) fn counters(&self) -> &ShardCounters {
        &self.counters
    }

    #[inline(always)]
    pub(super) fn watermarks(&self) -> &WatermarkTable {
        &self.watermarks
    }

    #[inline(always)]
    pub(super) fn hot(&self) -> &HotKeys {
        &self.hot
    }

    #[inline(always)]
    pub(super) fn evictions(&self) -> &Evictions {
        &self.evictions
    }

    #[inline(always)]
    fn record(&self, addr: Addr) -> Record<'_> {
        self.table.record(addr)
    }

    #[inline(always)]
    fn version(&self, addr: Addr) -> Version {
        self.table.version(addr)
    }

    /// Returns the bytes of a record with its value, wherever that is.
    #[inline(always)]
    fn size_of_item(&self, addr: Addr) -> usize {
        let record = self.record(addr);
        record.head_len() + self.table.value_len(record)
    }

    fn meter(&self) -> &ScanMeter {
        self.table.index().meter()
    }

    /// Whether the entries of a partition are void, and only wait for their removal.
    #[inline]
    pub(super) fn is_clearing(&self, partition: Partition) -> bool {
        self.clearing.contains_key(&partition)
    }

    pub(super) fn policies(&self) -> &[Policy] {
        &self.policies
    }

    pub(super) fn log(&self, queue: Queue) -> &Log {
        &self.table.logs()[queue]
    }

    /// Returns the address of a key's record, which may be dead. Unlike [`RecordTable::find`], it need not be inlined.
    pub(super) fn find(&self, key: &KeyRef<'_>) -> Option<Addr> {
        self.table.find(key)
    }
}
