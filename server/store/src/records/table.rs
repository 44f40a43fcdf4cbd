//! The records of one shard: where they are in memory, and how they are found.
//!
//! Each [`Record`] has an address (`addr`) in the [`Log`] of one [`Queue`]. What to store or to evict is the shard's
//! decision. The table keeps four invariants for every record that is not removed:
//!
//! 1. It is in exactly one log, of a queue that suits its kind.
//! 2. The [`Index`] has its address, and no other for its token. Nor has that token a [`Witness`] record.
//! 3. Its partition's digest includes its version, and the promised ballot is not below that version's, unless the
//!    partition is being cleared.
//! 4. It holds one reference to its term, to its large value and to its [`Extent`] on disk, as far as it has them.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Item, ItemRef, ValueRef};
use memring_protocol::key::{KEY_BYTES_MAX, KeyRef, Partition, Token};
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{Ballot, Version};

use super::context::AccessContext;
use super::index::Index;
use super::large::{self, LargeValues};
use super::layout::{HeadFields, RecordLayout, ValueSize, ValueStorage};
use super::log::{Compacted, Log, Run, Tail};
use super::metadata::ItemMetadata;
use super::queue::{Logs, Queue};
use super::record::{
    AccessHistory, FIXED_BYTES, RARE_BYTES, Record, TTL_BYTES, TermRef, expiry_second, second_of, set_large,
};
use super::segments::{Addr, Segment, Segments};
use super::size_class::item_size;
use super::terms::TermTable;
use super::witnesses::{Witness, WitnessTable};
use crate::buffer_pool;
use crate::disk::{Disks, Extent};
use crate::scan::{ScanMeter, TokenRange};

/// The usual number of keys that are prefetched together, which fit into the CPU's L1 cache.
pub const PREFETCH_KEYS_MAX: usize = 32;

/// The offsets in a record that are loaded. They cover its head, a key and the start of the value.
const PREFETCH_OFFSETS: [usize; 2] = [0, 64];

/// Passing over this many bytes in a compaction takes about as long as scanning an entry.
const COPY_BYTES_PER_ENTRY: usize = 512;

/// The longest head of a stub: fixed fields, ballot, flags, cas token, expiry, marks, extent and key.
pub(crate) const STUB_HEAD_BYTES_MAX: usize =
    FIXED_BYTES + size_of::<Ballot>() + 4 + 8 + TTL_BYTES + RARE_BYTES + 12 + KEY_BYTES_MAX;

/// An entry about to be written.
pub(crate) struct Draft<'a> {
    pub(crate) key: &'a KeyRef<'a>,
    pub(crate) entry: &'a EntryRef<'a>,
    pub(crate) term: TermRef,
    pub(crate) layout: RecordLayout,
    pub(crate) size: ValueSize,
    /// The value's extent, if it is on disk.
    pub(crate) disk: Option<&'a Extent>,
    pub(crate) history: AccessHistory,
}

impl Draft<'_> {
    fn write_head(&self, into: &mut [u8], storage: ValueStorage) {
        let fields = HeadFields { term: self.term, storage, disk: self.disk, history: self.history };
        self.layout.write_head(into, self.key, self.entry, &fields);
    }

    /// Returns the bytes that follow the head in the log.
    fn value(&self) -> &[u8] {
        match &self.entry.body {
            BodyRef::Item(item) if !self.size.is_large() => &item.value,
            BodyRef::Item(_) | BodyRef::Tombstone => &[],
        }
    }
}

/// What stays of an item that loses its value.
#[derive(Clone, Copy)]
pub(crate) enum Valueless<'a> {
    Tombstone,
    Stub(&'a Extent),
}

impl Valueless<'_> {
    #[inline]
    fn queue(self) -> Queue {
        match self {
            Self::Tombstone => Queue::TOMBSTONES,
            Self::Stub(_) => Queue::STUBS,
        }
    }
}

/// Owns the records of a shard, and everything that refers to them.
pub(crate) struct RecordTable {
    segments: Segments,
    logs: Logs,
    larges: LargeValues,
    terms: TermTable,
    index: Index,
    witnesses: WitnessTable,
    disks: Option<Arc<Disks>>,
}

impl RecordTable {
    pub(crate) fn new(segments: Segments, index: Index) -> Self {
        Self {
            segments,
            logs: Logs::new(),
            larges: LargeValues::default(),
            terms: TermTable::new(),
            index,
            witnesses: WitnessTable::default(),
            disks: None,
        }
    }

    pub(crate) fn segments(&self) -> &Segments {
        &self.segments
    }

    pub(crate) fn logs(&self) -> &Logs {
        &self.logs
    }

    #[inline(always)]
    pub(crate) fn log(&self, queue: Queue) -> &Log {
        &self.logs[queue]
    }

    /// Returns the small, the main and the light queue of a pool.
    #[inline(always)]
    pub(crate) fn pool(&self, pool: usize) -> [&Log; 3] {
        [self.log(Queue::small(pool)), self.log(Queue::main(pool)), self.log(Queue::light(pool))]
    }

    pub(crate) fn pool_weight(&self, pool: usize) -> usize {
        self.pool(pool).iter().map(|log| log.weight()).sum()
    }

    /// Returns the bytes of removed records in the queues of items.
    #[inline(always)]
    pub(crate) fn garbage(&self) -> usize {
        self.logs.sum_of_items(Log::garbage)
    }

    /// Whether a segment is in a small or a main queue.
    pub(crate) fn holds_items(&self, number: u32) -> bool {
        let queue = self.segments.get(number).queue();
        self.segments.is_in_use(number) && (queue.is_small() || queue.is_main())
    }

    /// Returns the bytes of a record with its value, wherever that is.
    #[inline(always)]
    pub(crate) fn size_with_value(&self, addr: Addr) -> usize {
        let record = self.record(addr);
        record.head_len() + self.value_len(record)
    }

    pub(crate) fn meter(&self) -> &ScanMeter {
        self.index.meter()
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    #[inline(always)]
    pub(crate) fn witnesses(&self) -> &WitnessTable {
        &self.witnesses
    }

    pub(crate) fn larges(&self) -> &LargeValues {
        &self.larges
    }

    pub(crate) fn has_disks(&self) -> bool {
        self.disks.is_some()
    }

    pub(crate) fn disks(&self) -> &Disks {
        self.disks.as_ref().expect("only a store with disks has anything on them")
    }

    /// Returns the bytes of the hash tables, the terms and the witness records, which grow with the contents.
    #[inline]
    pub(crate) fn overhead(&self) -> usize {
        self.index.tables_bytes() + self.terms.bytes() + self.witnesses.bytes()
    }

    /// Returns the number of items, including those whose values are only on disk.
    #[inline]
    pub(crate) fn keys(&self) -> usize {
        self.logs.sum_of_items(Log::len) + self.logs[Queue::STUBS].len()
    }

    #[inline]
    pub(crate) fn has_one_pool(&self) -> bool {
        self.logs.has_one_pool()
    }

    pub(crate) fn item_queues(&self) -> impl Iterator<Item = Queue> + use<> {
        self.logs.item_queues()
    }

    #[inline]
    pub(crate) fn queue(&self, addr: Addr) -> Queue {
        self.segments.queue(addr)
    }

    /// Returns the address of a key's record, which may be dead.
    #[inline(always)]
    pub(crate) fn find(&self, key: &KeyRef<'_>) -> Option<Addr> {
        let addr = self.find_token(key.digest().token())?;
        self.record(addr).has_key(key.as_bytes()).then_some(addr)
    }

    #[inline(always)]
    pub(crate) fn find_token(&self, token: Token) -> Option<Addr> {
        self.index.find_token(&self.segments, token)
    }

    /// Returns the addresses of a range's records, in no order.
    pub(crate) fn members(&self, range: TokenRange) -> Vec<Addr> {
        self.index.members(&self.segments, range)
    }

    pub(crate) fn members_where(&self, range: TokenRange, filter: impl Fn(Record<'_>) -> bool) -> Vec<Addr> {
        let mut addrs = self.members(range);
        addrs.retain(|&addr| filter(self.record(addr)));
        addrs
    }

    /// Returns the addresses of the records that start in a segment, including removed ones.
    pub(crate) fn addrs_in(&self, number: u32) -> Vec<Addr> {
        let segment = self.segments.get(number);
        let offsets = std::iter::successors(segment.record_from(0), |&at| segment.record_from(segment.next_offset(at)));
        let addrs: Vec<Addr> = offsets.map(|offset| self.segments.addr(number, offset)).collect();

        self.index.meter().add(addrs.len());
        addrs
    }

    #[inline(always)]
    pub(crate) fn record(&self, addr: Addr) -> Record<'_> {
        self.segments.record(addr)
    }

    #[inline(always)]
    pub(crate) fn version(&self, addr: Addr) -> Version {
        let record = self.record(addr);
        let ballot = match record.term() {
            TermRef::Number(number) => self.terms.ballot(number),
            TermRef::Inline(ballot) => ballot,
        };
        Version { ballot, stamp: record.stamp() }
    }

    /// Returns the bytes of a record's value, wherever it is.
    #[inline(always)]
    pub(crate) fn value_len(&self, record: Record<'_>) -> usize {
        if record.is_in_log() { record.value_len() } else { self.external_len(record) }
    }

    #[inline(never)]
    fn external_len(&self, record: Record<'_>) -> usize {
        match record.large() {
            Some(number) => self.larges.get(number).len(),
            None => record.disk().map_or(0, |disk| disk.value_len as usize),
        }
    }

    /// Returns what a record adds to [`Log::weight`].
    #[inline(always)]
    pub(crate) fn weight(&self, addr: Addr) -> usize {
        let record = self.record(addr);
        record.len() + record.large().map_or(0, |number| self.larges.weight(number))
    }

    /// Returns how much less memory a value takes in the log than in an allocation of its own.
    pub(crate) fn saving_in_log(&self, value_len: usize, expires: bool) -> usize {
        large::cost_of(value_len).saturating_sub(self.segments.cost_of(value_len, expires))
    }

    /// Returns the addresses of all items that have their values in memory.
    pub(crate) fn item_addrs(&self) -> impl Iterator<Item = Addr> {
        let addrs = self.item_queues().flat_map(|queue| self.logs[queue].oldest_first(&self.segments));
        addrs.filter(|addr| !self.record(*addr).is_removed())
    }

    /// Returns the size that determines an item's class. It excludes the optional fields.
    #[inline]
    pub(crate) fn item_size(&self, record: Record<'_>) -> usize {
        item_size(record.key_len(), self.value_len(record))
    }

    /// Returns the item, or `None` for a tombstone. Its value is copied unless it is a large one.
    #[inline]
    pub(crate) fn item(&self, addr: Addr) -> Option<Item> {
        let record = self.record(addr);
        let cas = record.cas()?;
        let value = self.value(addr);
        Some(Item { value, flags: record.flags(), cas, expiry: record.expiry(), marks: record.marks() })
    }

    #[inline]
    pub(crate) fn entry(&self, addr: Addr) -> Entry {
        Entry { version: self.version(addr), body: self.item(addr).map_or(Body::Tombstone, Body::Item) }
    }

    /// Returns a record's entry with a value that the caller supplies.
    pub(crate) fn entry_with(&self, addr: Addr, value: Bytes) -> Entry {
        let record = self.record(addr);
        let item = |cas| Item { value, flags: record.flags(), cas, expiry: record.expiry(), marks: record.marks() };
        let body = record.cas().map(item).map_or(Body::Tombstone, Body::Item);
        Entry { version: self.version(addr), body }
    }

    /// Returns an item's metadata, or `None` for a tombstone.
    pub(crate) fn metadata(&self, addr: Addr) -> Option<ItemMetadata> {
        let record = self.record(addr);
        Some(ItemMetadata {
            cas: record.cas()?,
            key: Bytes::copy_from_slice(record.key()),
            expiry: record.expiry(),
            accessed_s: record.accessed_s(),
            fetched: record.was_fetched(),
            flags: record.flags(),
            marks: record.marks(),
            value_bytes: self.value_len(record),
        })
    }

    #[inline]
    pub(crate) fn value(&self, addr: Addr) -> Bytes {
        let record = self.record(addr);
        if let Some(number) = record.large() {
            return self.larges.get(number).clone();
        }
        if record.value_len() >= buffer_pool::POOLED_BYTES.start {
            return self.pooled_value(addr, record);
        }

        let mut value = BytesMut::with_capacity(record.value_len());
        self.copy_value(addr, record, &mut value);
        value.freeze()
    }

    /// Copies a long value into a buffer of the pool.
    #[cold]
    fn pooled_value(&self, addr: Addr, record: Record<'_>) -> Bytes {
        let mut value = buffer_pool::buffer(record.value_len()).expect("there is memory for a copy");
        self.copy_value(addr, record, &mut value);
        buffer_pool::share(value)
    }

    #[cold]
    fn copy_parts(&self, addr: Addr, into: &mut impl BufMut) {
        for part in Log::value(&self.segments, addr) {
            into.put_slice(part);
        }
    }

    /// Copies a value that is stored in the log.
    #[inline(always)]
    pub(super) fn copy_value(&self, addr: Addr, record: Record<'_>, into: &mut impl BufMut) {
        let start = record.head_len();
        let len = record.value_len();

        // Most values are within one segment.
        match record.bytes().get(start..start + len) {
            Some(value) => into.put_slice(value),
            None => self.copy_parts(addr, into),
        }
    }

    /// Loads the memory that lookups of these tokens will read, and returns a sum that keeps the loads from being
    /// optimised away.
    ///
    /// A lookup reads a table's header, its buckets, a segment's descriptor and a record. Each is probably a cache
    /// miss, and a single lookup waits for one after the other. Here the CPU fetches all headers, then all
    /// buckets, and so on, and waits for many at once. (Group prefetching: Chen et al., "Improving Hash Join
    /// Performance through Prefetching", 2004; with loads, because there is no safe prefetch.)
    pub(crate) fn prefetch(&self, tokens: impl Iterator<Item = Token> + Clone) -> usize {
        // The headers of the hash tables.
        let mut touched: usize = tokens.clone().map(|token| self.index.table_len(token)).sum();

        // Their buckets.
        let mut addrs = [0; PREFETCH_KEYS_MAX];
        let mut count = 0;
        for addr in tokens.clone().filter_map(|token| self.index.probe(token)) {
            addrs[count] = addr;
            count += 1;
        }
        let addrs = &addrs[..count];

        if !self.witnesses.is_empty() {
            touched +=
                self.witnesses.prefetch::<PREFETCH_KEYS_MAX>(tokens.filter(|token| self.index.probe(*token).is_none()));
        }

        // The descriptors of the segments.
        touched += addrs.iter().map(|&addr| usize::from(self.segments.queue(addr).is_main())).sum::<usize>();

        // The records.
        for at in PREFETCH_OFFSETS {
            let byte = |&addr: &Addr| self.record(addr).bytes().get(at).map_or(0, |byte| usize::from(*byte));
            touched += addrs.iter().map(byte).sum::<usize>();
        }
        touched
    }

    /// Returns whether a record of `len` bytes can be moved to the head of a queue.
    #[inline]
    pub(crate) fn can_move_to(&self, queue: Queue, len: usize) -> bool {
        let head_len_max = len.min(self.segments.size());
        self.logs[queue].segments_for(&self.segments, head_len_max, len) <= self.segments.free()
    }

    pub(crate) fn attach_disks(&mut self, disks: Arc<Disks>) {
        self.disks = Some(disks);
    }

    pub(crate) fn reserve_index(&mut self, partitions: &[Partition], entries_each: usize) {
        self.index.reserve(partitions, entries_each);
    }

    pub(crate) fn grow_pools(&mut self, pools: usize) {
        self.logs.grow_pools(pools);
    }

    /// Allocates a free segment: see [`Segments::map`].
    #[inline]
    pub(crate) fn map(&mut self) -> bool {
        self.segments.map()
    }

    /// Deallocates a free segment: see [`Segments::unmap`].
    #[inline]
    pub(crate) fn unmap(&mut self) -> bool {
        self.segments.unmap()
    }

    /// Advances a queue to its oldest live record: see [`Log::tail`].
    #[inline(always)]
    pub(crate) fn tail(&mut self, queue: Queue) -> Tail {
        self.logs[queue].tail(&mut self.segments)
    }

    #[inline]
    pub(crate) fn take_freed(&mut self) -> Option<Vec<Bytes>> {
        self.larges.take_freed()
    }

    /// Returns a segment, to record a scan or a read.
    #[inline]
    pub(crate) fn segment_mut(&mut self, number: u32) -> &mut Segment {
        self.segments.get_mut(number)
    }

    /// Returns the bytes from a record on, to update its access history or its disk address.
    #[inline]
    pub(crate) fn bytes_mut(&mut self, addr: Addr) -> &mut [u8] {
        self.segments.bytes_mut(addr)
    }

    /// Raises a partition's promised ballot, or fails with the higher one that it has promised.
    #[inline]
    pub(crate) fn promise(&mut self, partition: Partition, ballot: Ballot) -> Result<(), Ballot> {
        let promised = self.index.promised(partition);
        if promised > ballot {
            return Err(promised);
        }
        self.index.set_promised(partition, ballot);
        Ok(())
    }

    /// Like [`RecordTable::promise`], for the ballot of a term that has begun.
    pub(crate) fn follow_term(&mut self, partition: Partition, ballot: Ballot) -> Result<(), Ballot> {
        self.index.set_established(partition, self.index.established(partition).max(ballot));
        self.promise(partition, ballot)
    }

    pub(crate) fn forget_promise(&mut self, partition: Partition) {
        self.index.set_established(partition, Ballot::NONE);
        self.index.set_promised(partition, Ballot::NONE);
    }

    pub(crate) fn begin_histories(&mut self) {
        self.index.begin_histories();
    }

    pub(crate) fn remove_from_history(&mut self, token: Token, version: Version) {
        self.index.remove_from_history(token, version);
    }

    /// See [`Index::split_next`].
    pub(crate) fn split_index(&mut self, share: usize) -> bool {
        self.index.split_next(&self.segments, share)
    }

    /// See [`Segments::prepare_for`].
    pub(crate) fn prepare_for(&mut self, share: usize) {
        self.segments.prepare_for(share);
    }

    /// Takes the reference to a ballot that a new record needs.
    #[inline]
    pub(crate) fn acquire_term(&mut self, ballot: Ballot) -> TermRef {
        self.terms.acquire(ballot).map_or(TermRef::Inline(ballot), TermRef::Number)
    }

    #[inline]
    pub(crate) fn release_term(&mut self, term: TermRef) {
        if let TermRef::Number(number) = term {
            self.terms.release(number);
        }
    }

    /// Writes a record at the head of a queue, and returns its address. It replaces `current`, the record of its key, or
    /// else any witness record. Enough segments must be free.
    #[inline(always)]
    pub(crate) fn append(
        &mut self,
        ctx: AccessContext,
        queue: Queue,
        current: Option<Addr>,
        draft: &Draft<'_>,
    ) -> Addr {
        debug_assert_eq!(self.find_token(draft.key.digest().token()), current, "a token has one record");

        let storage = match &draft.entry.body {
            BodyRef::Item(item) if draft.size.is_large() => ValueStorage::Large(self.larges.insert(item.value)),
            BodyRef::Item(_) | BodyRef::Tombstone => ValueStorage::Log,
        };
        let write_head = |into: &mut [u8]| draft.write_head(into, storage);
        let head_len = draft.layout.head_len;
        let log = &mut self.logs[queue];
        let addr = log.append(&mut self.segments, ctx.floors.everywhere, head_len, write_head, draft.value());
        if let ValueStorage::Large(number) = storage {
            self.logs[queue].add_large(self.larges.weight(number));
        }

        let token = draft.key.digest().token();
        self.index.on_entry_stored(token, draft.entry.version);
        let replaced = if let Some(current) = current {
            let replaced = self.version(current);
            self.index.on_entry_removed(token, replaced);
            self.index.replace(&self.segments, current, addr);
            self.free_record(current);
            Some(replaced)
        } else {
            self.index.insert(&self.segments, addr);
            if self.witnesses.is_empty() { None } else { self.remove_witness(token).map(|witness| witness.version) }
        };

        // A stub or witness record that gets its value back is no new write.
        if replaced == Some(draft.entry.version) {
            self.index.remove_from_history(token, draft.entry.version);
        }
        addr
    }

    /// Overwrites the item at `addr`, which has version `from`, with one of the same term that is not longer.
    #[inline(always)]
    pub(crate) fn overwrite(&mut self, addr: Addr, queue: Queue, from: Version, draft: &Draft<'_>, value: &[u8]) {
        debug_assert!(self.record(addr).is_log_only(), "no reference to a value is overwritten");
        debug_assert_eq!(from.ballot, draft.entry.version.ballot, "the record keeps its reference to its term");
        debug_assert!(from < draft.entry.version, "the version of a key only rises");

        let write_head = |into: &mut [u8]| draft.write_head(into, ValueStorage::Log);
        self.logs[queue].overwrite(&mut self.segments, addr, draft.layout.head_len, write_head, value);

        let token = draft.key.digest().token();
        self.index.on_entry_stored(token, draft.entry.version);
        self.index.on_entry_removed(token, from);
    }

    /// Moves a record to the head of a queue and returns its new address. Segments must be free as for an append.
    #[inline]
    pub(crate) fn relocate(&mut self, ctx: AccessContext, addr: Addr, to: Queue) -> Addr {
        debug_assert!(self.record(addr).has_value() == (to.is_small() || to.is_main()), "the queue suits the record");

        let from = self.queue(addr);
        let moved = self.logs[to].append_copy(&mut self.segments, ctx.floors.everywhere, addr);
        self.index.replace(&self.segments, addr, moved);
        self.track_expiry(moved, second_of(ctx.now));

        if let Some(number) = self.record(moved).large() {
            let weight = self.larges.weight(number);
            self.logs[from].remove_large(weight);
            self.logs[to].add_large(weight);
        }

        self.logs[from].remove(&mut self.segments, addr);
        moved
    }

    /// Shrinks the list of the large values to those that are left.
    pub(crate) fn renumber_larges(&mut self) {
        let with_number = |addr| Some((addr, self.record(addr).large()?));
        let larges: Vec<(Addr, u32)> = self.item_addrs().filter_map(with_number).collect();

        self.larges.renumber(larges.iter().map(|(_, number)| *number));
        for ((addr, _), number) in larges.into_iter().zip(0..) {
            set_large(self.segments.bytes_mut(addr), number);
        }
    }

    /// Drops the garbage in a run of a queue's segments: see [`Log::compact`].
    pub(crate) fn compact(&mut self, ctx: AccessContext, queue: Queue, run: &Run) -> Compacted {
        let reindex = |segments: &Segments, from, to| self.index.replace(segments, from, to);
        let compacted = self.logs[queue].compact(&mut self.segments, run, second_of(ctx.now), reindex);

        self.index
            .meter()
            .add(compacted.live_records + run.numbers().len() * self.segments.size() / COPY_BYTES_PER_ENTRY);
        compacted
    }

    /// Replaces an item by a record of the same version without a value, and returns its address. Enough segments must
    /// be free.
    pub(crate) fn strip_value(&mut self, ctx: AccessContext, addr: Addr, to: Valueless<'_>) -> Addr {
        let version = self.version(addr);
        let term = self.acquire_term(version.ballot);
        let record = self.record(addr);
        let key = record.key_ref();
        let body = if let Valueless::Tombstone = to { BodyRef::Tombstone } else { BodyRef::Item(item_of(record)) };
        let entry = EntryRef { version, body };
        let mut layout = RecordLayout::of(&key, &entry, term, ValueSize::FitsLog);

        let mut disk = None;
        let history = match to {
            Valueless::Tombstone => AccessHistory::fresh(ctx.now),
            Valueless::Stub(at) => {
                layout = layout.as_stub(&key);
                disk = Some(at);
                // A stub's frequency records whether the value was read since it was written to disk.
                let was_read = record.disk() == Some(*at);
                AccessHistory { frequency: was_read.into(), ..record.history() }
            }
        };

        // The key is borrowed from the segments, so the head is encoded outside them first.
        let mut head = [0; STUB_HEAD_BYTES_MAX];
        layout.write_head(&mut head, &key, &entry, &HeadFields { term, storage: ValueStorage::Log, disk, history });
        let len = layout.head_len;
        let write_head = |into: &mut [u8]| into.copy_from_slice(&head[..len]);
        let stripped = self.logs[to.queue()].append(&mut self.segments, ctx.floors.everywhere, len, write_head, &[]);

        // Key and version are unchanged, and so is the digest.
        self.index.replace(&self.segments, addr, stripped);
        self.free_record(addr);
        stripped
    }

    #[inline]
    pub(crate) fn remove(&mut self, addr: Addr) {
        self.index.on_entry_removed(self.record(addr).token(), self.version(addr));
        self.index.remove(&self.segments, addr);
        self.free_record(addr);
    }

    /// Replaces a record by a witness record of the same version, which leaves the digest as it is.
    pub(crate) fn replace_by_witness(&mut self, addr: Addr, witness: Witness) {
        debug_assert_eq!((witness.token, witness.version), (self.record(addr).token(), self.version(addr)));

        self.index.remove(&self.segments, addr);
        self.free_record(addr);
        self.witnesses.put(witness);
    }

    /// Stores a witness record in place of any other of its token.
    pub(crate) fn put_witness(&mut self, witness: Witness) {
        debug_assert_eq!(self.find_token(witness.token), None, "a token has one entry");

        if let Some(older) = self.witnesses.get(witness.token) {
            self.index.on_entry_removed(older.token, older.version);
        }

        self.index.on_entry_stored(witness.token, witness.version);
        self.witnesses.put(witness);
    }

    pub(crate) fn set_witness_popularity(&mut self, mut witness: Witness, popularity: Popularity) {
        debug_assert_eq!(self.witnesses.get(witness.token), Some(witness), "nothing else changes");

        if witness.state.popularity != popularity {
            witness.state.popularity = popularity;
            self.witnesses.put(witness);
        }
    }

    #[inline(never)]
    pub(crate) fn remove_witness(&mut self, token: Token) -> Option<Witness> {
        let removed = self.witnesses.remove(token)?;
        self.index.on_entry_removed(token, removed.version);
        Some(removed)
    }

    pub(crate) fn tighten_witness_bounds(&mut self, token: Token) {
        self.witnesses.tighten_bounds(token);
    }

    /// Frees a record that is no longer in the index.
    #[inline]
    fn free_record(&mut self, addr: Addr) {
        debug_assert!(!self.record(addr).is_removed(), "a record is freed once");

        let queue = self.queue(addr);
        if !self.record(addr).is_log_only() {
            self.release_value(addr, queue);
        }

        self.release_term(self.record(addr).term());
        self.logs[queue].remove(&mut self.segments, addr);
    }

    /// Releases a record's large value and its reference to a value on disk.
    #[inline(never)]
    fn release_value(&mut self, addr: Addr, queue: Queue) {
        if let Some(number) = self.record(addr).large() {
            self.logs[queue].remove_large(self.larges.weight(number));
            self.larges.remove(number);
        }
        if let Some(at) = self.record(addr).disk() {
            self.disks().tier_at(at).release(at);
        }
    }

    /// Adds a record to its segment's expiry histogram, if it has an expiry.
    #[inline]
    pub(crate) fn track_expiry(&mut self, addr: Addr, now_s: u32) {
        let record = self.record(addr);
        let Some(at_s) = expiry_second(record) else { return };

        let len = record.len() as u32;
        let number = self.segments.split(addr).number;
        self.segments.track_expiry(number, now_s, at_s, len);
    }
}

/// Returns a record's item with an empty value.
pub(crate) fn item_of(record: Record<'_>) -> ItemRef<'_> {
    let cas = record.cas().expect("it is no tombstone");
    ItemRef {
        value: ValueRef::Borrowed(&[]),
        flags: record.flags(),
        cas,
        expiry: record.expiry(),
        marks: record.marks(),
    }
}
