//! The entries of a shard, with everything that must change when one of them does.

use std::collections::BTreeMap;

use memring_protocol::key::{KeyRef, Partition, Token};
use memring_protocol::version::Version;

use super::memory::ShardMemory;
use super::stub_reader::StubReader;
use super::witness_removal::WitnessSweep;
use crate::records::{Addr, Record, RecordTable};
use crate::replication::{Spares, WatermarkTable};
use crate::stats::{Removals, ShardCounters};

/// Records, witness records and stubs. Its methods find and remove them, and keep the memory, the statistics and the
/// eviction marks in step. They never decide what to evict, and store nothing new.
pub(crate) struct Entries {
    pub(super) table: RecordTable,
    pub(super) memory: ShardMemory,
    pub(super) counters: ShardCounters,
    pub(super) watermarks: WatermarkTable,
    /// `None` if every item keeps all its copies.
    pub(super) spares: Option<Box<Spares>>,
    pub(super) removals: Removals,
    pub(super) witness_sweep: WitnessSweep,
    /// The partitions whose entries are being removed, each with the token at which that continues.
    pub(super) clearing: BTreeMap<Partition, Token>,
}

impl Entries {
    #[inline(always)]
    pub(super) fn record(&self, addr: Addr) -> Record<'_> {
        self.table.record(addr)
    }

    #[inline(always)]
    pub(super) fn version(&self, addr: Addr) -> Version {
        self.table.version(addr)
    }

    /// Whether the entries of a partition are void, and only wait for their removal.
    #[inline]
    pub(crate) fn is_clearing(&self, partition: Partition) -> bool {
        self.clearing.contains_key(&partition)
    }

    /// Returns the address of a key's record, which may be dead. Unlike [`RecordTable::find`], it need not be inlined.
    pub(crate) fn find(&self, key: &KeyRef<'_>) -> Option<Addr> {
        self.table.find(key)
    }

    pub(crate) fn stubs(&self) -> StubReader<'_> {
        StubReader { table: &self.table }
    }
}
