//! Moves values from memory to disk, and manages the queue of the stubs that remain.
//!
//! A stub is an item's record without its value. So versions, digests and expiry never wait for a disk.

use bytes::Bytes;
use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Expiry, Item, ItemRef, UnixMillis, ValueRef};
use memring_protocol::key::{KEY_BYTES_MAX, KeyRef};
use memring_protocol::version::Ballot;

use super::disk::{DiskAddr, DiskTier, Extent, Stub, WriteReason, WriteStream};
use super::layout::{HeadFields, RecordLayout, ValueStorage};
use super::log::Tail;
use super::queue::Queue;
use super::record::{AccessHistory, FIXED_BYTES, Record, TermRef, second_of};
use super::shard::{AccessContext, Shard};

/// Stubs may take 1/N of a shard's memory.
pub(super) const STUBS_DIVISOR: usize = 2;

/// The queue of stubs is compacted while its garbage exceeds 1/N of its live bytes. Each read from disk turns a stub
/// into garbage.
const STUB_GARBAGE_DIVISOR: usize = 32;

/// The most stubs that move when one is added or removed: enough to pass two removed ones.
const STUB_MOVES_MAX: usize = 2 * STUB_GARBAGE_DIVISOR;

/// The longest head of a stub: fixed fields, optional ones, and a key.
const STUB_HEAD_BYTES_MAX: usize = FIXED_BYTES + size_of::<Ballot>() + 4 + 8 + 6 + 1 + 12 + KEY_BYTES_MAX;

impl Shard {
    /// Moves an item's value to disk and replaces its record by a stub. Returns false if the disk does not admit it, or
    /// if there is no memory for the stub.
    #[inline(never)]
    pub(super) fn demote(&mut self, ctx: AccessContext, addr: u32) -> bool {
        if !self.has_space_in(Queue::STUBS, STUB_HEAD_BYTES_MAX) {
            return false;
        }
        let Some(at) = self.write_to_disk(ctx, addr) else { return false };
        let version = self.version(addr);
        let term = self.terms.acquire(version.ballot).map_or(TermRef::Inline(version.ballot), TermRef::Number);
        let record = self.segments.record(addr);
        let key = KeyRef::of_token(record.key(), record.token()).expect("the store holds keys only");
        let entry = EntryRef { version, body: BodyRef::Item(item_of(record)) };
        let layout = RecordLayout::of(&key, &entry, term, false).on_disk(&key, true);
        // A stub's frequency records whether the value was read since it was written to disk.
        let history = AccessHistory { frequency: (record.disk() == Some(at)).into(), ..record.history() };
        let mut head = [0; STUB_HEAD_BYTES_MAX];
        layout.write_head(
            &mut head,
            &key,
            &entry,
            &HeadFields { term, storage: ValueStorage::Log, disk: Some(&at), history },
        );
        let stub = self.replace_by_head(ctx, addr, Queue::STUBS, &head[..layout.head_len]);
        self.track_expiry(stub, second_of(ctx.now));
        self.compact_stubs(ctx);
        true
    }

    /// Returns the extent of an item's value, with a new reference. Queues the value for writing unless it is on disk
    /// already.
    pub(super) fn write_to_disk(&self, ctx: AccessContext, addr: u32) -> Option<Extent> {
        let record = self.record(addr);
        if let Some(at) = record.disk() {
            let space = &mut self.disks().tier_at(at).lock().space;
            if space.contains(at) {
                space.retain(at);
                return Some(at);
            }
        }
        let (tier, now_s) = (self.disks().tier_for(record.partition()), second_of(ctx.now));
        let (value_len, stream) = (self.value_len(record), self.stream_of(addr));
        if !is_worth_writing(tier, value_len, record.expiry(), now_s)
            || !tier.admits(stream, record.key_len(), value_len)
        {
            return None;
        }
        let unassigned = Extent { addr: DiskAddr(0), value_len: value_len as u32 };
        tier.append(stream, self.stub(addr, unassigned, self.value(addr)), WriteReason::Evicted, now_s)
    }

    /// Queues the value of an entry that is not stored yet, and returns its extent with one reference. Returns `None`
    /// if no disk admits it, or if the entry is superseded.
    pub(super) fn write_cold(&self, ctx: AccessContext, key: &KeyRef<'_>, entry: &Entry) -> Option<Extent> {
        let Body::Item(item) = &entry.body else { return None };
        let (tier, now_s) =
            (self.disks.as_ref().filter(|_| self.evicts)?.tier_for(key.partition()), second_of(ctx.now));
        let (value_len, stream) =
            (item.value.len(), WriteStream { pool: self.pool_of(key.as_bytes()), promoted: false });
        let is_superseded = match self.find(key) {
            Some(addr) => self.version(addr) >= entry.version,
            None => self.may_have_evicted(key.partition(), entry.version),
        };
        if is_superseded
            || !is_worth_writing(tier, value_len, item.expiry, now_s)
            || !tier.admits(stream, key.len(), value_len)
        {
            return None;
        }
        let item = Item { value: Bytes::copy_from_slice(&item.value), ..item.clone() };
        let unassigned = Extent { addr: DiskAddr(0), value_len: value_len as u32 };
        let stub = Stub { key: Bytes::copy_from_slice(key.as_bytes()), version: entry.version, item, at: unassigned };
        tier.append(stream, stub, WriteReason::Evicted, now_s)
    }

    pub(super) fn stream_of(&self, addr: u32) -> WriteStream {
        let record = self.record(addr);
        WriteStream { pool: self.pool_of(record.key()), promoted: record.was_fetched() || self.queue(addr).is_main() }
    }

    pub(super) fn stub(&self, addr: u32, at: Extent, value: Bytes) -> Stub {
        let record = self.record(addr);
        let ItemRef { flags, cas, expiry, marks, .. } = item_of(record);
        let item = Item { value, flags, cas, expiry, marks };
        Stub { key: Bytes::copy_from_slice(record.key()), version: self.version(addr), item, at }
    }

    /// Compacts the queue of stubs, if it has too much garbage.
    pub(super) fn compact_stubs(&mut self, ctx: AccessContext) {
        for _ in 0..STUB_MOVES_MAX {
            let log = self.log(Queue::STUBS);
            if log.garbage() <= log.live() / STUB_GARBAGE_DIVISOR {
                return;
            }
            if let Tail::Live(addr) = self.logs[Queue::STUBS].tail(&mut self.segments) {
                if !self.has_space_in(Queue::STUBS, STUB_HEAD_BYTES_MAX) {
                    return;
                }
                self.relocate(ctx, addr, Queue::STUBS);
            }
        }
    }

    pub(super) fn has_too_many_stubs(&self) -> bool {
        self.log(Queue::STUBS).segments() * self.segments.size() > self.share / STUBS_DIVISOR
    }

    /// Evicts the oldest stub, or skips the garbage before it. Stubs of a namespace below its minimum are reinserted
    /// instead. Returns false if the queue is empty.
    #[cold]
    pub(super) fn evict_oldest_stub(&mut self, ctx: AccessContext) -> bool {
        let mut moves = 0;
        loop {
            let addr = match self.logs[Queue::STUBS].tail(&mut self.segments) {
                Tail::Empty => return false,
                Tail::Garbage(_) => return true,
                Tail::Live(addr) => addr,
            };
            let is_spared = moves < STUB_MOVES_MAX && self.is_below_minimum(self.record(addr).key());
            if !is_spared || !self.has_space_in(Queue::STUBS, STUB_HEAD_BYTES_MAX) {
                self.drop_stub(ctx, addr);
                return true;
            }
            self.relocate(ctx, addr, Queue::STUBS);
            moves += 1;
        }
    }

    /// Returns whether a key's namespace has a smaller fraction of this shard's items than its minimum is of the
    /// memory.
    fn is_below_minimum(&self, key: &[u8]) -> bool {
        let Some(namespaces) = &self.namespaces else { return false };
        let (namespace, all) = (namespaces.shares.namespace_of(key), self.keys());
        namespaces.stats[namespace].items
            < namespaces.shares.of(namespace).scaled(self.shared_pool.limit_bytes(), all).min as u64
    }

    /// Evicts an item whose value is on disk.
    pub(super) fn drop_stub(&mut self, ctx: AccessContext, addr: u32) {
        if ctx.is_dead(self.record(addr)) {
            self.reclaim(ctx, addr);
            return;
        }
        self.record_eviction(ctx, addr, Queue::STUBS);
        self.remove(addr);
    }
}

/// Returns whether a value is large enough, and far enough from its expiry, to be written to disk.
fn is_worth_writing(tier: &DiskTier, value_len: usize, expiry: Expiry, now_s: u32) -> bool {
    let expires_soon = |at| second_of(UnixMillis(at)).saturating_sub(now_s) < tier.config.ttl_min_s;
    value_len >= tier.config.value_bytes_min && !expiry.unix_millis().is_some_and(expires_soon)
}

/// Returns a record's item with an empty value.
pub(super) fn item_of(record: Record<'_>) -> ItemRef<'_> {
    let cas = record.cas().expect("only items go to disk");
    let (flags, expiry, marks) = (record.flags(), record.expiry(), record.marks());
    ItemRef { value: ValueRef::Borrowed(&[]), flags, cas, expiry, marks }
}
