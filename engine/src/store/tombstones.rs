//! Tombstones: created for deletions and expiries that other replicas may have missed, and dropped when none can have.

use memring_protocol::entry::{BodyRef, EntryRef, Expiry};
use memring_protocol::key::{KEY_BYTES_MAX, KeyRef, Partition};
use memring_protocol::version::{Ballot, Stamp};

use super::layout::{HeadFields, RecordLayout, ValueStorage};
use super::log::Tail;
use super::queue::Queue;
use super::record::{AccessHistory, FIXED_BYTES, Record, TermRef};
use super::shard::{AccessContext, Shard};
use super::shards::Store;

/// How long a tombstone is kept after its stamp, in milliseconds. Ten minutes is far longer than any message is in
/// flight, so a late write cannot resurrect a deleted item.
pub const TOMBSTONE_TTL_MS: u64 = 10 * 60 * 1000;

/// Tombstones may take 1/N of a shard's memory: 2 %.
const TOMBSTONES_DIVISOR: usize = 50;

/// The most tombstones that one maintenance call examines.
const OLD_TOMBSTONES_MAX: usize = 64;

/// The longest head of a tombstone: fixed fields, a ballot, and a key.
const TOMBSTONE_HEAD_BYTES_MAX: usize = FIXED_BYTES + size_of::<Ballot>() + KEY_BYTES_MAX;

impl Store {
    /// Records that every replica of the partition has all writes up to this stamp, or newer ones. Entries up to it may
    /// be forgotten once they are old enough or have expired. Without other replicas the stamp is [`Stamp::MAX`], as it
    /// is initially.
    pub fn set_settled(&self, partition: Partition, settled: Stamp) {
        let mut shard = self.lock(partition);
        let local = shard.index.local(partition);
        if shard.watermarks.partitions.is_empty() {
            if settled == Stamp::MAX {
                return;
            }
            shard.begin_replication(self.shards.len());
        }
        let marks = &mut shard.watermarks.partitions[local];
        marks.settled = if settled < marks.late { Stamp::ZERO } else { settled };
        if marks.dropped <= settled {
            marks.dropped = Stamp::ZERO;
        }
    }

    /// Discards the settled stamp after the partition was copied anew. Agreements from before `now` do not cover its
    /// contents.
    pub fn reset_settled(&self, partition: Partition, now: Stamp) {
        let mut shard = self.lock(partition);
        let local = shard.index.local(partition);
        if let Some(marks) = shard.watermarks.partitions.get_mut(local)
            && marks.settled != Stamp::MAX
        {
            (marks.settled, marks.late) = (Stamp::ZERO, now);
        }
    }

    /// Returns the highest stamp of a tombstone that was dropped for lack of memory before all replicas were known to
    /// have it, or [`Stamp::ZERO`]. A replica that was down then may still hold the deleted item.
    pub fn dropped(&self, partition: Partition) -> Stamp {
        let shard = self.lock(partition);
        shard.watermarks.get(shard.index.local(partition)).dropped
    }
}

impl Shard {
    /// Whether every replica is known to have this, or something newer.
    pub(super) fn is_settled(&self, record: Record<'_>) -> bool {
        record.stamp() <= self.watermarks.get(self.index.local(record.partition())).settled
    }

    /// Called before another node's tombstone or expiring item is stored. If it is below the settled stamp, the
    /// replicas agreed without it and must agree again.
    #[inline]
    pub(super) fn unsettle_if_late(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) {
        let is_temporary = match &entry.body {
            BodyRef::Tombstone => true,
            BodyRef::Item(item) => item.expiry != Expiry::NEVER,
        };
        if is_temporary && !self.watermarks.partitions.is_empty() {
            self.unsettle(ctx, key, entry);
        }
    }

    fn unsettle(&mut self, ctx: AccessContext, key: &KeyRef<'_>, entry: &EntryRef<'_>) {
        let local = self.index.local(key.partition());
        if let Some(marks) = self.watermarks.partitions.get_mut(local)
            && entry.version.stamp <= marks.settled
        {
            (marks.settled, marks.late) = (Stamp::ZERO, Stamp::end_of(ctx.now.0));
        }
    }

    /// Drops the oldest tombstones while they exceed their share, except for the last one. If their queue is mostly
    /// garbage, compacts it instead.
    #[inline]
    pub(super) fn cap_tombstones(&mut self, ctx: AccessContext) {
        if self.has_tombstones_above_cap() {
            self.drop_tombstones_above_cap(ctx);
        }
    }

    #[inline]
    fn has_tombstones_above_cap(&self) -> bool {
        let (log, size) = (self.log(Queue::TOMBSTONES), self.segments.size());
        log.segments() * size > (self.share / TOMBSTONES_DIVISOR).max(2 * size) && log.len() > 1
    }

    #[cold]
    fn drop_tombstones_above_cap(&mut self, ctx: AccessContext) {
        while self.has_tombstones_above_cap() {
            let log = self.log(Queue::TOMBSTONES);
            let is_mostly_garbage = log.garbage() > log.live();
            match self.logs[Queue::TOMBSTONES].tail(&mut self.segments) {
                Tail::Live(addr)
                    if is_mostly_garbage && self.can_move_to(Queue::TOMBSTONES, self.record(addr).len()) =>
                {
                    self.relocate(ctx, addr, Queue::TOMBSTONES);
                }
                Tail::Live(addr) => self.drop_tombstone(addr),
                Tail::Garbage(_) | Tail::Empty => {}
            }
        }
    }

    /// Whether a tombstone has been kept for long enough, and no replica can have missed it.
    pub(super) fn is_obsolete(&self, tombstone: Record<'_>, ctx: AccessContext) -> bool {
        let age_ms = ctx.now.0.saturating_sub(tombstone.stamp().unix_ms());
        age_ms > TOMBSTONE_TTL_MS && self.is_settled(tombstone)
    }

    /// Removes the oldest tombstones that have been kept for long enough, [`OLD_TOMBSTONES_MAX`] at most.
    pub(super) fn drop_old_tombstones(&mut self, ctx: AccessContext) {
        for _ in 0..OLD_TOMBSTONES_MAX {
            match self.logs[Queue::TOMBSTONES].tail(&mut self.segments) {
                Tail::Live(addr) if self.is_obsolete(self.record(addr), ctx) => {
                    self.record_removal(ctx, addr);
                    self.remove(addr);
                }
                Tail::Garbage(_) => {}
                Tail::Live(_) | Tail::Empty => return,
            }
        }
    }

    /// Drops a tombstone early for lack of memory, or an expired item that should have become one.
    pub(super) fn drop_tombstone(&mut self, addr: u32) {
        let record = self.record(addr);
        if !self.is_settled(record) {
            let (local, stamp) = (self.index.local(record.partition()), record.stamp());
            // A record can only be unsettled if the watermarks are allocated.
            let marks = &mut self.watermarks.partitions[local];
            marks.dropped = marks.dropped.max(stamp);
            self.mark_evicted(addr);
        }
        self.stats.tombstones_dropped += 1;
        self.remove(addr);
    }

    /// Replaces an expired item by a tombstone of the same version and returns its address. Drops the item if there is
    /// no memory for that.
    pub(super) fn replace_by_tombstone(&mut self, ctx: AccessContext, addr: u32) -> Option<u32> {
        let version = self.version(addr);
        // Assume the longest head, in which the ballot is inline.
        let len_max = TOMBSTONE_HEAD_BYTES_MAX - KEY_BYTES_MAX + self.record(addr).key_len();
        if !self.has_space_in(Queue::TOMBSTONES, len_max) {
            self.drop_tombstone(addr);
            return None;
        }
        let term = self.terms.acquire(version.ballot).map_or(TermRef::Inline(version.ballot), TermRef::Number);
        let record = self.segments.record(addr);
        let key = KeyRef::of_token(record.key(), record.token()).expect("the store holds keys only");
        let entry = EntryRef { version, body: BodyRef::Tombstone };
        let layout = RecordLayout::of(&key, &entry, term, false);
        let mut head = [0; TOMBSTONE_HEAD_BYTES_MAX];
        let history = AccessHistory::fresh(ctx.now);
        layout.write_head(
            &mut head,
            &key,
            &entry,
            &HeadFields { term, storage: ValueStorage::Log, disk: None, history },
        );
        Some(self.replace_by_head(ctx, addr, Queue::TOMBSTONES, &head[..layout.head_len]))
    }

    /// Returns whether a head of `len` bytes fits into a queue without eviction. May allocate a segment.
    pub(super) fn has_space_in(&mut self, queue: Queue, len: usize) -> bool {
        let fits = |shard: &Self| shard.log(queue).segments_for(&shard.segments, len, len) <= shard.segments.free();
        fits(self) || (self.try_reserve(self.segments.cost_of_next()) && self.segments.map() && fits(self))
    }
}
