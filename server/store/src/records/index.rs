//! A shard's index: small hash tables from a key's [`Token`] to its record's address, and a [`PartitionSummary`] for
//! each partition.
//!
//! Tables are small, so that none takes long to grow or to scan. Each covers an equal part of the shard's tokens, in
//! their order. A large store has several for each partition. In a small store, neighbouring partitions share a table,
//! because thousands of nearly empty ones would fill a megabyte.
//!
//! A table gets *crowded* if the memory limit was raised, or if the node holds few partitions. All tables are then split
//! in two, one at a time and from the last one down, so that the halves find their places free.
//!
//! One denser table for all, ordered by partition, took 6.7 bytes per item instead of 9. But a get cost twice the
//! instructions, and in a large cluster, where a node holds few partitions, most of that table would be empty.

mod bulk;

use std::ops::RangeInclusive;

use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::version::{Ballot, Version};

use super::addr_table::AddrTable;
use super::segments::{Addr, Segments};
use crate::hash::{entry_digest, table_hash};
use crate::memory::allocation;
use crate::scan::{PARTITION_BITS, ScanMeter, TokenRange};

/// The least store memory per table, until every partition has its own table (from 1 GiB on). That is some hundred
/// small items, or dozens of 1 KB. With fewer, the fixed overhead of a table would matter.
const BYTES_PER_TABLE_MIN: usize = 64 << 10;

/// The most store memory per table in a new store: a few thousand small items.
const BYTES_PER_TABLE_MAX: usize = 256 << 10;

/// Tables are not split below this much memory for each, which limits what chosen keys can cost to 0.8 % of it.
const BYTES_PER_SPLIT_TABLE_MIN: usize = 4 << 10;

/// A table that has to grow with this many entries is crowded.
const CROWDED_LEN: usize = 1792;

/// Below this capacity a table is not worth shrinking.
const SHRINK_CAPACITY_MIN: usize = 28;

/// An arbitrary number, by which a history differs from its partition's digest even after one write or none.
const HISTORY_START: u64 = 0x6869_7374_6f72_7931;

/// The state of one partition. The fields are adjacent because a write uses both.
#[derive(Clone, Copy)]
struct PartitionSummary {
    /// The XOR of the hashes of all entries, by which replicas compare their copies.
    digest: u64,
    /// The highest ballot that this replica has accepted, from a leader or in the version of an entry.
    promised: Ballot,
}

/// What a partition with other replicas remembers of entries that it may no longer hold.
#[derive(Clone, Copy)]
struct PartitionHistory {
    /// See [`CopyDigests::history`](crate::CopyDigests::history).
    sum: u64,
    /// See [`CurrentEntry::established`](crate::CurrentEntry::established).
    established: Ballot,
}

pub(crate) struct Index {
    /// Their number is a power of two.
    tables: Vec<AddrTable>,
    /// Tables below this number do not exist yet. Their entries are in the unsplit table of half their number.
    split_from: usize,
    is_crowded: bool,
    partitions: Box<[PartitionSummary]>,
    /// Empty until there is another replica.
    /// Like the rest of repair's state, these 256 KiB of a store are outside the limit, which may be a single megabyte.
    histories: Box<[PartitionHistory]>,
    /// Bytes of the tables' contents.
    tables_bytes: usize,
    /// This many low bits of a partition's number select the shard. The rest is its index in `partitions`.
    shard_bits: u32,
    /// The bits of a token above those that select the shard.
    high_bits: u64,
    /// 64 less log2 of the number of tables.
    table_shift: u32,
    seed: u64,
    meter: ScanMeter,
}

impl Index {
    /// The index of one of `shards` (a power of two) shards, each with `share` bytes.
    pub(crate) fn new(shards: usize, share: usize, seed: u64, meter: ScanMeter) -> Self {
        let partitions = usize::from(PARTITIONS) / shards;
        let tables = (share / BYTES_PER_TABLE_MIN).clamp(2, partitions).max(share / BYTES_PER_TABLE_MAX);
        let tables = tables.next_power_of_two();

        Self {
            tables: std::iter::repeat_with(AddrTable::default).take(tables).collect(),
            split_from: 0,
            is_crowded: false,
            partitions: vec![PartitionSummary { digest: 0, promised: Ballot::NONE }; partitions].into(),
            histories: Box::default(),
            tables_bytes: 0,
            shard_bits: shards.ilog2(),
            high_bits: !(u64::MAX >> partitions.ilog2()),
            table_shift: u64::BITS - tables.ilog2(),
            seed,
            meter,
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

    pub(crate) fn table_count(&self) -> usize {
        self.tables.len()
    }

    pub(crate) fn meter(&self) -> &ScanMeter {
        &self.meter
    }

    /// Returns the most bytes that inserting a token adds to [`Index::bytes`], unless its table has to widen.
    #[inline(always)]
    pub(crate) fn growth_bytes(&self, token: Token) -> usize {
        let table = &self.tables[self.table_of(token)];
        if table.len() < table.capacity() {
            return 0;
        }

        // A table at most doubles, and 64 bytes cover its first allocation.
        allocation(table.allocation_size() * 2 + 64) - allocation(table.allocation_size())
    }

    pub(crate) fn hash(&self, token: Token) -> u64 {
        table_hash(token.0, self.seed)
    }

    #[inline(always)]
    pub(super) fn find_token(&self, segments: &Segments, token: Token) -> Option<Addr> {
        self.tables[self.table_of(token)].find(self.hash(token), move |addr| segments.record(addr).token() == token)
    }

    #[inline]
    pub(super) fn table_len(&self, token: Token) -> usize {
        self.tables[self.table_of(token)].len()
    }

    /// Returns the address that most likely belongs to a token, without reading the record.
    #[inline(always)]
    pub(super) fn probe(&self, token: Token) -> Option<Addr> {
        self.tables[self.table_of(token)].find(self.hash(token), |_| true)
    }

    /// Adds a record whose token is not in the index.
    #[inline(always)]
    pub(super) fn insert(&mut self, segments: &Segments, addr: Addr) {
        let token = segments.record(addr).token();
        let at = self.table_of(token);
        let table = &mut self.tables[at];

        let before = table.allocation_size();
        table.insert(table_hash(token.0, self.seed), addr, hasher(segments, self.seed));
        if table.allocation_size() != before {
            self.count_resize(at, before);
        }
    }

    /// Removes a record, which must still be readable.
    pub(super) fn remove(&mut self, segments: &Segments, addr: Addr) {
        let token = segments.record(addr).token();
        let at = self.table_of(token);
        let table = &mut self.tables[at];
        table.remove(table_hash(token.0, self.seed), addr);

        // A table that has just doubled is half full, so shrinking below 7/16 does not undo that at once.
        let is_sparse = table.capacity() >= SHRINK_CAPACITY_MIN && table.len() < table.capacity() * 7 / 16;
        if table.len() == 0 || is_sparse {
            let before = table.allocation_size();
            table.shrink_to_fit(hasher(segments, self.seed));
            self.count_resize(at, before);
        }
    }

    /// Changes the address of a record that was already written at `to`.
    pub(super) fn replace(&mut self, segments: &Segments, from: Addr, to: Addr) {
        let token = segments.record(to).token();
        let hash = self.hash(token);
        let at = self.table_of(token);
        if !self.tables[at].try_replace(hash, from, to) {
            self.replace_widening(segments, at, from, to);
        }
    }

    /// The record at `from` may be overwritten by now, so it must leave the table before that is rehashed.
    #[cold]
    fn replace_widening(&mut self, segments: &Segments, at: usize, from: Addr, to: Addr) {
        self.tables[at].remove(hasher(segments, self.seed)(to), from);
        self.insert(segments, to);
    }

    /// Takes an entry out of its partition's digest.
    #[inline]
    pub(super) fn on_entry_removed(&mut self, token: Token, version: Version) {
        let local = self.local(token.partition());
        self.partitions[local].digest ^= entry_digest(token.0, version);
    }

    /// Adds an entry to its partition's digest and history, and promises its ballot.
    ///
    /// A write at consistency level one carries a ballot but no fence. Without this promise, the leader of an earlier
    /// term would go on, and give the key a version below the one that it has.
    #[inline]
    pub(super) fn on_entry_stored(&mut self, token: Token, version: Version) {
        let local = self.local(token.partition());
        let digest = entry_digest(token.0, version);
        let summary = &mut self.partitions[local];
        summary.digest ^= digest;
        summary.promised = summary.promised.max(version.ballot);

        if let Some(history) = self.histories.get_mut(local) {
            history.sum = history.sum.wrapping_add(digest);
            history.established = history.established.max(version.ballot);
        }
    }

    pub(super) fn begin_histories(&mut self) {
        // So far this was the only replica, so each of its promises was that of a majority.
        let history =
            |summary: &PartitionSummary| PartitionHistory { sum: HISTORY_START, established: summary.promised };
        self.histories = self.partitions.iter().map(history).collect();
    }

    /// Subtracts an entry from its partition's history.
    #[cold]
    pub(super) fn remove_from_history(&mut self, token: Token, version: Version) {
        let local = self.local(token.partition());
        if let Some(history) = self.histories.get_mut(local) {
            history.sum = history.sum.wrapping_sub(entry_digest(token.0, version));
        }
    }

    /// Returns the tokens from `first` on that share its partition and its table.
    pub(crate) fn range_from(&self, first: Token) -> TokenRange {
        let common_bits = PARTITION_BITS.max(self.tables.len().ilog2() + self.shard_bits);
        TokenRange { first, last: Token(first.0 | u64::MAX >> common_bits) }
    }

    /// Returns the records of a range, in no order. Scans its tables, which a small store shares among partitions.
    pub(super) fn members(&self, segments: &Segments, range: TokenRange) -> Vec<Addr> {
        if self.digest(range.first.partition()) == 0 {
            return Vec::new();
        }

        let mut addrs = self.addrs_of(self.table_of(range.first)..=self.table_of(range.last));
        addrs.retain(|&addr| range.contains(segments.record(addr).token()));
        addrs
    }

    /// Returns the records in one of `parts` (a power of two) equal parts of the index, and perhaps some more.
    pub(crate) fn addrs_of_part(&self, part: usize, parts: usize) -> Vec<Addr> {
        let first = part * self.tables.len() / parts;
        let last = ((part + 1) * self.tables.len() - 1) / parts;
        self.addrs_of(self.existing_table(first)..=self.existing_table(last))
    }

    pub(crate) fn digest(&self, partition: Partition) -> u64 {
        self.partitions[self.local(partition)].digest
    }

    pub(crate) fn history(&self, partition: Partition) -> u64 {
        self.histories.get(self.local(partition)).map_or(HISTORY_START, |history| history.sum)
    }

    #[inline]
    pub(crate) fn established(&self, partition: Partition) -> Ballot {
        self.histories
            .get(self.local(partition))
            .map_or_else(|| self.promised(partition), |history| history.established)
    }

    pub(super) fn set_established(&mut self, partition: Partition, ballot: Ballot) {
        let local = self.local(partition);
        if let Some(history) = self.histories.get_mut(local) {
            history.established = ballot;
        }
    }

    pub(crate) fn promised(&self, partition: Partition) -> Ballot {
        self.partitions[self.local(partition)].promised
    }

    pub(super) fn set_promised(&mut self, partition: Partition, ballot: Ballot) {
        let local = self.local(partition);
        self.partitions[local].promised = ballot;
    }

    /// Whether a table is to be split, in a shard of `share` bytes.
    pub(crate) fn must_split(&self, share: usize) -> bool {
        self.split_from > 0 || (self.is_crowded && 2 * self.tables.len() <= share / BYTES_PER_SPLIT_TABLE_MIN)
    }

    /// Splits the next table, in a shard of `share` bytes. Returns false if none is to be split.
    pub(super) fn split_next(&mut self, segments: &Segments, share: usize) -> bool {
        if !self.must_split(share) {
            return false;
        }
        if self.split_from == 0 {
            self.begin_splitting();
        }

        self.split_from -= 2;
        let lower = self.split_from;
        let addrs = self.addrs_of(lower / 2..=lower / 2);
        let whole = std::mem::take(&mut self.tables[lower / 2]);
        self.tables_bytes -= allocation(whole.allocation_size());

        let is_lower = |addr: &Addr| self.table_of(segments.record(*addr).token()) == lower;
        let halves: (Vec<Addr>, Vec<Addr>) = addrs.into_iter().partition(is_lower);
        for (at, half) in [(lower, halves.0), (lower + 1, halves.1)] {
            debug_assert_eq!(self.tables[at].len(), 0, "the table in this place was split before");
            self.tables[at] = AddrTable::of(&half, hasher(segments, self.seed));
            self.count_resize(at, 0);
        }

        // Even an empty table takes time.
        self.meter.add(1);
        true
    }

    fn begin_splitting(&mut self) {
        let count = 2 * self.tables.len();
        self.is_crowded = false;
        self.tables.resize_with(count, AddrTable::default);
        self.table_shift -= 1;
        self.split_from = count;
    }

    fn addrs_of(&self, tables: RangeInclusive<usize>) -> Vec<Addr> {
        let mut addrs = Vec::new();
        for table in &self.tables[tables] {
            table.append_to(&mut addrs);
        }

        self.meter.add(addrs.len());
        addrs
    }

    /// Accounts for a table that was rehashed, and had `before` bytes.
    #[inline(never)]
    fn count_resize(&mut self, at: usize, before: usize) {
        let table = &self.tables[at];
        self.tables_bytes = self.tables_bytes + allocation(table.allocation_size()) - allocation(before);
        self.is_crowded |= table.len() >= CROWDED_LEN && at >= self.split_from;
    }

    /// Returns a partition's index among the partitions of this shard.
    fn local(&self, partition: Partition) -> usize {
        partition.index() >> self.shard_bits
    }

    #[inline(always)]
    fn table_of(&self, token: Token) -> usize {
        // The bits that select the shard are the same in all its tokens, so the lower ones take their place.
        let without_shard = token.0 & self.high_bits | token.0 << self.shard_bits & !self.high_bits;
        self.existing_table((without_shard >> self.table_shift) as usize)
    }

    #[inline(always)]
    fn existing_table(&self, number: usize) -> usize {
        number >> u32::from(number < self.split_from)
    }
}

#[inline(always)]
fn hasher(segments: &Segments, seed: u64) -> impl Fn(Addr) -> u64 {
    move |addr| table_hash(segments.record(addr).token().0, seed)
}
