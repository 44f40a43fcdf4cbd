//! One shard: the entries of some partitions, and all that happens to them under one lock.
//!
//! A [`Shard`] owns its parts, which keep their own invariants. Its methods are the rules that span them. A shard must
//! not know the `Store`, other shards, or when its lock is taken.
//!
//! | files, the lowest first | job | part |
//! |---|---|---|
//! | `memory` | keep all allocations within the budget | [`ShardMemory`] |
//! | `pools` | account for memory by namespace | |
//! | `keyless`, `stub_reader` | find what stands for a key without a record, or for a value on disk | [`StubReader`] |
//! | `witness_removal`, `removal` | reclaim dead entries, and limit witness records and tombstones | [`WitnessSweep`] |
//! | `demotion`, `spares` | move a value to disk; know which copies are spare | [`Spares`] |
//! | `sweep`, `compactor`, `compaction` | find dead records, and free the memory of removed ones | [`Compactor`] |
//! | `no_eviction` | with `-M`, refuse new items while touches and deletes still fit | |
//! | `eviction/` | place, move and evict records, as the policy decides | [`PoolPolicies`] |
//! | `read`, `write`, `current` | read, store and modify one key | |
//! | `stubs`, `witnesses` | the same for items whose values are on disk, or on other replicas | |
//! | `partial` | store an entry that arrives without its value | |
//! | `partitions`, `page` | promise, compare and copy a partition | [`WatermarkTable`] |
//! | `export`, `loading` | carry the items over a restart | [`Loading`] |
//! | `inspect` | reports | |

mod compaction;
mod compactor;
mod current;
mod demotion;
pub(super) mod eviction;
mod export;
mod inspect;
mod keyless;
mod loading;
mod memory;
mod no_eviction;
mod page;
mod partial;
mod partitions;
mod pools;
mod read;
mod removal;
mod spares;
mod stub_reader;
mod stubs;
mod sweep;
mod witness_removal;
mod witnesses;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::version::{Stamp, Version};

use self::compactor::Compactor;
pub use self::current::CurrentEntry;
pub(super) use self::demotion::STUBS_DIVISOR;
use self::eviction::PoolPolicies;
pub(super) use self::export::ExportPass;
pub use self::export::RemainingValue;
pub use self::export::{AccessState, ExportedItem};
use self::memory::ShardMemory;
pub(super) use self::page::PageRequest;
pub use self::page::{EntryPage, KnownEntries, MissingValue};
pub use self::partitions::bucket_of;
pub use self::removal::TOMBSTONE_TTL_MS;
use self::stub_reader::StubReader;
pub use self::stub_reader::StubValue;
use self::witness_removal::WitnessSweep;
pub use self::witnesses::{RestoreOutcome, ValueOrigin};
use super::config::StoreConfig;
use super::memory::{Budget, MemoryAccount};
use super::records::{Addr, Evictions, Index, Record, RecordTable, Segments};
use super::replication::{KeeperRanks, PopularityReports, Spares, WatermarkTable};
use super::scan::ScanMeter;
use super::stats::{HotKeys, Removals, ShardCounters};
use super::sync::Mutex;
use crate::policy::Policy;

/// Values up to a shard's memory divided by this may be stored in the log. Space for moving a few of them is kept free.
const LOG_VALUE_DIVISOR: usize = 256;

/// The bounds of that size, in bytes. A small value outside the log has too much overhead, and a large one in it is
/// copied under the lock.
const LOG_VALUE_BYTES: std::ops::Range<usize> = 16 << 10..256 << 10;

/// Where the next sweep resumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct SweepCursor {
    segment: u32,
    /// The generation of the segment for which `offset` is valid.
    generation: u32,
    offset: u32,
}

/// Where the next maintenance resumes.
#[derive(Default)]
struct MaintenanceCursor {
    segment: u32,
    /// The second and the flush floor at which the last pass began.
    began_at: Option<(u32, Stamp)>,
}

/// An independently locked part of the store, which holds the entries of some partitions.
pub(super) struct Shard {
    table: RecordTable,
    memory: ShardMemory,
    counters: ShardCounters,
    watermarks: WatermarkTable,
    reports: PopularityReports,
    /// `None` if every item keeps all its copies.
    spares: Option<Box<Spares>>,
    policies: PoolPolicies,
    removals: Removals,
    hot: HotKeys,
    evictions: Evictions,
    compactor: Compactor,
    sweep_from: SweepCursor,
    maintain_from: MaintenanceCursor,
    witness_sweep: WitnessSweep,
    loading: Loading,
    /// The partitions whose entries are being removed, each with the token at which that continues.
    clearing: BTreeMap<Partition, Token>,
    /// The options that the store was created with. The memory limit may have changed since.
    config: StoreConfig,
    /// The largest value that is stored in the log.
    log_value_max: usize,
}

/// What a shard has done to free memory for saved items, and so does with those that follow.
#[derive(Default)]
struct Loading {
    packs_values: bool,
    /// Whether it has dropped all its spare copies.
    drops_spares: bool,
    /// The node's ranks in the ring that it has stopped in, if it has spare copies.
    ranks: Option<Arc<KeeperRanks>>,
}

impl Shard {
    /// Creates one of `shards` equal shards of a store, with a small initial budget from the account.
    pub(super) fn new(config: &StoreConfig, account: &Arc<MemoryAccount>, meter: &ScanMeter, shards: usize) -> Self {
        let share = account.limit_bytes() / shards;

        let index = Index::new(shards, share, config.hash_seed, meter.clone());
        let table = RecordTable::new(Segments::new(share), index);
        let watermarks = WatermarkTable::new(shards);
        let policies = PoolPolicies::new(config.eviction);
        let hot = HotKeys::new();
        let removals = Removals::new(share);

        let parts_bytes = table.index().fixed_bytes() + policies.fixed_bytes() + hot.bytes() + removals.bytes();
        let fixed_bytes = size_of::<Mutex<Self>>() + parts_bytes;
        let resizable_bytes = policies.ghost().bytes() + watermarks.bytes();
        let memory = ShardMemory::new(&table, Budget::new(account, share), config.evict, fixed_bytes, resizable_bytes);

        Self {
            table,
            memory,
            counters: ShardCounters::new(),
            watermarks,
            reports: PopularityReports::default(),
            spares: None,
            policies,
            removals,
            hot,
            evictions: Evictions::default(),
            compactor: Compactor::new(config.evict),
            sweep_from: SweepCursor::default(),
            maintain_from: MaintenanceCursor::default(),
            witness_sweep: WitnessSweep::new(),
            loading: Loading::default(),
            clearing: BTreeMap::new(),
            config: *config,
            log_value_max: (share / LOG_VALUE_DIVISOR).clamp(LOG_VALUE_BYTES.start, LOG_VALUE_BYTES.end),
        }
    }

    #[inline(always)]
    pub(super) fn table(&self) -> &RecordTable {
        &self.table
    }

    #[inline(always)]
    pub(super) fn memory(&self) -> &ShardMemory {
        &self.memory
    }

    /// Returns the memory together with the table, in which it maps and unmaps segments.
    #[inline(always)]
    pub(super) fn memory_mut(&mut self) -> (&mut ShardMemory, &mut RecordTable) {
        (&mut self.memory, &mut self.table)
    }

    /// Returns the bytes of everything that the limit covers.
    pub(super) fn used(&self) -> usize {
        self.memory.used(&self.table)
    }

    /// Call it after the ghost queue or the watermarks may have changed their size.
    #[inline(always)]
    fn recount_resizable(&mut self) {
        self.memory.set_resizable_bytes(self.policies.ghost().bytes() + self.watermarks.bytes());
    }

    pub(super) fn stubs(&self) -> StubReader<'_> {
        StubReader { table: &self.table }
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

    /// Whether the entries of a partition are void, and only wait for their removal.
    #[inline]
    pub(super) fn is_clearing(&self, partition: Partition) -> bool {
        self.clearing.contains_key(&partition)
    }

    pub(super) fn policies(&self) -> &[Policy] {
        self.policies.all()
    }

    /// Returns the address of a key's record, which may be dead. Unlike [`RecordTable::find`], it need not be inlined.
    pub(super) fn find(&self, key: &KeyRef<'_>) -> Option<Addr> {
        self.table.find(key)
    }

    /// See [`ShardMemory::release_unused`].
    pub(super) fn release_unused(&mut self) {
        self.memory.release_unused(&mut self.table);
    }

    /// See [`ShardMemory::split_index`].
    pub(super) fn split_index(&mut self) -> bool {
        self.memory.split_index(&mut self.table)
    }
}
