//! A shard's index: small hash tables from a key's [`Token`] to its record's address, and a [`PartitionSummary`] for
//! each partition.
//!
//! Tables are small, so that none takes long to grow. A large store has several for each partition. In a small store,
//! neighbouring partitions share a table, because thousands of nearly empty ones would fill a megabyte.
//!
//! One denser table for all, ordered by partition, took 6.7 bytes per item instead of 9. But a get cost twice the
//! instructions, and in a large cluster, where a node holds few partitions, most of that table would be empty.

use std::sync::Arc;

use hashbrown::HashTable;
use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::version::{Ballot, Version};

use super::invalidations::InvalidationLog;
use super::segments::Segments;
use crate::store::hash::{entry_digest, table_hash};
use crate::store::memory::allocation;

/// The least store memory per table, until every partition has its own table (from 1 GiB on). That is some hundred
/// small items, or dozens of 1 KB. With fewer, the fixed overhead of a table would matter.
const BYTES_PER_TABLE_MIN: usize = 64 << 10;

/// The most store memory per table: some thousand small items, which rehash in less than a millisecond.
const BYTES_PER_TABLE_MAX: usize = 1 << 20;

/// Below this capacity a table is not worth shrinking.
const SHRINK_CAPACITY_MIN: usize = 28;

/// The state of one partition. The fields are adjacent because a write uses both.
#[derive(Clone, Copy)]
struct PartitionSummary {
    /// The XOR of the hashes of all entries, by which replicas compare their copies.
    digest: u64,
    /// The highest ballot that this replica has accepted.
    promised: Ballot,
}

pub(crate) struct Index {
    tables: Box<[HashTable<u32>]>,
    partitions: Box<[PartitionSummary]>,
    /// Bytes of the tables' contents.
    tables_bytes: usize,
    /// This many low bits of a partition's number select the shard. The rest is its index in `partitions`.
    shard_bits: u32,
    /// log2 of the partitions per table.
    group_bits: u32,
    /// log2 of the tables per partition.
    split_bits: u32,
    seed: u64,
    invalidations: Arc<InvalidationLog>,
}

impl Index {
    /// The index of one of `shards` (a power of two) shards of a store of `memory_bytes`.
    pub(crate) fn new(shards: usize, memory_bytes: usize, seed: u64, invalidations: Arc<InvalidationLog>) -> Self {
        let partitions = usize::from(PARTITIONS) / shards;
        // `grouped` is the number of tables if no partition is split, and `split` the number of tables per partition.
        let grouped = (memory_bytes / BYTES_PER_TABLE_MIN / shards).next_power_of_two().clamp(1, partitions);
        let split = (memory_bytes / BYTES_PER_TABLE_MAX / shards / partitions).next_power_of_two();

        Self {
            tables: std::iter::repeat_with(HashTable::new).take(grouped * split).collect(),
            partitions: vec![PartitionSummary { digest: 0, promised: Ballot::NONE }; partitions].into(),
            tables_bytes: 0,
            shard_bits: shards.trailing_zeros(),
            group_bits: (partitions / grouped).trailing_zeros(),
            split_bits: split.trailing_zeros(),
            seed,
            invalidations,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.fixed_bytes() + self.tables_bytes
    }

    /// Returns the bytes that an empty index takes.
    pub(crate) fn fixed_bytes(&self) -> usize {
        allocation(size_of_val(&*self.tables)) + allocation(size_of_val(&*self.partitions))
    }

    pub(super) fn tables_bytes(&self) -> usize {
        self.tables_bytes
    }

    /// Returns the most bytes that inserting a token adds to [`Index::bytes`].
    #[inline(always)]
    pub(crate) fn growth_bytes(&self, token: Token) -> usize {
        let table = &self.tables[self.table_of(token)];
        if table.len() < table.capacity() {
            return 0;
        }
        allocation(grown_size_max(table.allocation_size())) - allocation(table.allocation_size())
    }

    pub(crate) fn hash(&self, token: Token) -> u64 {
        table_hash(token.0, self.seed)
    }

    #[inline(always)]
    pub(super) fn find_token(&self, segments: &Segments, token: Token) -> Option<u32> {
        let table = &self.tables[self.table_of(token)];
        table.find(self.hash(token), |&addr| segments.record(addr).token() == token).copied()
    }

    pub(super) fn table_len(&self, token: Token) -> usize {
        self.tables[self.table_of(token)].len()
    }

    /// Returns the address that most likely belongs to a token, without reading the record.
    pub(super) fn probe(&self, token: Token) -> Option<u32> {
        self.tables[self.table_of(token)].find(self.hash(token), |_| true).copied()
    }

    /// Adds a record whose token is not in the index.
    #[inline(always)]
    pub(super) fn insert(&mut self, segments: &Segments, addr: u32) {
        let token = segments.record(addr).token();
        let seed = self.seed;
        let at = self.table_of(token);
        let table = &mut self.tables[at];

        let before = table.allocation_size();
        table.insert_unique(table_hash(token.0, seed), addr, |&addr| table_hash(segments.record(addr).token().0, seed));
        let after = table.allocation_size();

        debug_assert!(after <= grown_size_max(before), "a table grows by no more than a write reserves");
        self.count_resize(before, after);
    }

    /// Removes a record, which must still be readable.
    pub(super) fn remove(&mut self, segments: &Segments, addr: u32) {
        let token = segments.record(addr).token();
        let seed = self.seed;
        let at = self.table_of(token);
        let table = &mut self.tables[at];

        let before = table.allocation_size();
        let entry = table.find_entry(table_hash(token.0, seed), |&entry| entry == addr);
        entry.expect("every live record is in the index").remove();

        // A table that has just doubled is half full, so shrinking below 7/16 does not undo that at once.
        let is_sparse = table.capacity() >= SHRINK_CAPACITY_MIN && table.len() < table.capacity() * 7 / 16;
        if table.is_empty() || is_sparse {
            table.shrink_to(table.len(), |&addr| table_hash(segments.record(addr).token().0, seed));
        }

        let after = table.allocation_size();
        self.count_resize(before, after);
    }

    /// Changes the address of a record that was already written at `to`.
    pub(super) fn replace(&mut self, segments: &Segments, from: u32, to: u32) {
        let token = segments.record(to).token();
        let hash = self.hash(token);
        let at = self.table_of(token);
        let entry = self.tables[at].find_mut(hash, |&entry| entry == from);
        *entry.expect("every live record is in the index") = to;
    }

    /// Takes an entry out of its partition's digest, and logs that the store no longer holds it.
    #[inline]
    pub(super) fn on_entry_removed(&mut self, token: Token, version: Version) {
        let local = self.local(token.partition());
        let digest = entry_digest(token.0, version);
        self.partitions[local].digest ^= digest;
        self.invalidations.record(digest);
    }

    /// Adds an entry to its partition's digest.
    #[inline]
    pub(super) fn on_entry_stored(&mut self, token: Token, version: Version) {
        let local = self.local(token.partition());
        self.partitions[local].digest ^= entry_digest(token.0, version);
    }

    /// The records of a partition, in no order. Walks its tables, which a small store shares among partitions.
    pub(super) fn members<'a>(
        &'a self,
        segments: &'a Segments,
        partition: Partition,
    ) -> impl Iterator<Item = u32> + 'a {
        let first = self.first_table_of(partition);
        let addrs = self.tables[first..first + (1 << self.split_bits)].iter().flatten().copied();
        addrs.filter(move |&addr| segments.record(addr).partition() == partition)
    }

    /// Returns the tables with the addresses of all records. A key stays in its table wherever its record moves.
    pub(crate) fn tables(&self) -> &[HashTable<u32>] {
        &self.tables
    }

    pub(crate) fn digest(&self, partition: Partition) -> u64 {
        self.partitions[self.local(partition)].digest
    }

    pub(crate) fn promised(&self, partition: Partition) -> Ballot {
        self.partitions[self.local(partition)].promised
    }

    pub(super) fn set_promised(&mut self, partition: Partition, ballot: Ballot) {
        let local = self.local(partition);
        self.partitions[local].promised = ballot;
    }

    fn count_resize(&mut self, before: usize, after: usize) {
        if before != after {
            self.tables_bytes = self.tables_bytes + allocation(after) - allocation(before);
        }
    }

    /// Returns a partition's index among the partitions of this shard.
    fn local(&self, partition: Partition) -> usize {
        partition.index() >> self.shard_bits
    }

    #[inline(always)]
    fn first_table_of(&self, partition: Partition) -> usize {
        let group = self.local(partition) >> self.group_bits;
        group << self.split_bits
    }

    fn table_of(&self, token: Token) -> usize {
        // The lowest bits of a token are not used for anything else.
        let within_partition = token.0 as usize & ((1 << self.split_bits) - 1);
        self.first_table_of(token.partition()) | within_partition
    }
}

/// Returns the most bytes of a table after one insertion. It at most doubles, and 64 bytes cover its first allocation.
#[inline(always)]
fn grown_size_max(size: usize) -> usize {
    size * 2 + 64
}
