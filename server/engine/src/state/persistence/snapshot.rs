//! Saves the items of a ring's only member page by page. `alone` loads them at its next start.
//!
//! A member of a larger ring saves more than its items: see `saved`. Of an item's [`Version`], only the stamp is saved.
//! `reads` is its access history, which keeps the eviction order: it is *promoted* if reads have moved it to the main
//! eviction queue.
//!
//! ```text
//! page: items, one after another; all numbers little-endian, all times by the wall clock, which the next run begins with
//! item: key length u8, reads u8 (bits 0-1 how often, 2 fetched, 3 promoted), marks u8, 0 u8, value length u32,
//!       flags u32, last access u32 (unix seconds), stamp u64, cas token u64, expiry u64 (unix ms; 0: never), key, value
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use memring_cluster::stop_time::StopTime;
use memring_protocol::entry::{BodyRef, EntryRef, Expiry, ItemMarks, ItemRef, UnixMillis, ValueRef, WallOffset};
use memring_protocol::flush::{FlushState, PacedFlush};
use memring_protocol::key::{KEY_BYTES_MAX, KeyRef, Partition};
use memring_protocol::limits::COPIED_VALUE_BYTES_MAX;
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::version::{Ballot, Stamp, Version};
use memring_store::{AccessState, ExportBatch, ExportCursor, ExportedItem, InheritedItem};

use super::Persistence;

/// A page is full from this size on. With its last item, whose value is in the store's log, it stays below
/// [`PAGE_BYTES_MAX`].
const PAGE_BYTES: usize = 512 << 10;

/// The bytes of segments in one batch. Items grow when they are encoded, so this is about one page.
const BATCH_BYTES: usize = PAGE_BYTES * 3 / 4;

/// How many items are decoded before they are stored. They stay in the CPU's L1 cache meanwhile.
pub(super) const DECODED_ITEMS_MAX: usize = 64;

/// The most bytes of a page with several items. A longer page has one item.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

/// Bytes of an item before its key.
const FIXED_BYTES: usize = 40;

/// The most bytes of an item before its value.
pub const ITEM_HEAD_BYTES_MAX: usize = FIXED_BYTES + KEY_BYTES_MAX;

// The bits of an item's `reads`.
const FREQUENCY: u8 = 0b11;
const FETCHED: u8 = 1 << 2;
const PROMOTED: u8 = 1 << 3;

/// A page of encoded items.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotPage {
    /// The number of items.
    pub items: u64,
    /// The encoded items.
    pub bytes: BytesMut,
    /// The last item's value if it is large, to avoid a copy. It follows `bytes` in the file.
    pub value: Bytes,
}

/// The pages into which one thread encodes a batch.
#[derive(Debug, Default)]
pub struct PageBuffer {
    full: Vec<SnapshotPage>,
    open: SnapshotPage,
    /// The memory of written pages. New memory would cost more in page faults than filling it does.
    spare: Vec<BytesMut>,
}

impl PageBuffer {
    /// Returns the pages in the order of the file, which has the newest items first.
    pub fn finish(&mut self) -> impl Iterator<Item = &SnapshotPage> {
        if !self.open.bytes.is_empty() {
            self.full.push(std::mem::take(&mut self.open));
        }
        self.full.iter().rev()
    }

    /// Empties the buffer after [`PageBuffer::finish`].
    pub fn clear(&mut self) {
        for mut page in self.full.drain(..).filter(|page| page.value.is_empty()) {
            page.bytes.clear();
            self.spare.push(page.bytes);
        }
    }

    /// Returns a page that has space for another entry.
    pub(super) fn open(&mut self) -> &mut SnapshotPage {
        if self.open.bytes.len() >= PAGE_BYTES {
            self.full.push(std::mem::take(&mut self.open));
        }
        if self.open.bytes.capacity() == 0 {
            self.open.bytes = self.spare.pop().unwrap_or_default();
        }
        &mut self.open
    }

    /// Adds an item, whose head `put_head` writes. A large value is not copied, and gets a page of its own, unless
    /// the system calls for that page would cost more than the copy.
    pub(super) fn put_item(&mut self, exported: &ExportedItem<'_>, put_head: impl FnOnce(&mut SnapshotPage)) {
        if let Some(value) = exported.item.large_value().filter(|value| value.len() > COPIED_VALUE_BYTES_MAX) {
            let mut own = SnapshotPage { value, ..SnapshotPage::default() };
            put_head(&mut own);
            return self.full.push(own);
        }

        let page = self.open();
        put_head(page);
        exported.item.copy_value(&mut page.bytes);
    }
}

/// Counts what happened to the items of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestoreStats {
    /// The number of items read.
    pub items: u64,
    /// Items that had expired or were flushed.
    pub expired: u64,
    /// Items that exceed the current size limit.
    pub too_large: u64,
}

/// A page that this node would not write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it holds something else than items")]
pub struct BadPage;

impl Persistence<'_> {
    /// The wall-clock time with which a stop saves the items as those of a ring's only member, or `None` if they are not.
    /// Restored items that have not met a ring yet keep the time that they had.
    pub fn stop_time_if_alone(&self, now: UnixMillis) -> Option<UnixMillis> {
        if self.shared.is_only_member() {
            return Some(self.shared.wall_clock.ahead().to_wall(now));
        }
        self.unused_stop().map(StopTime::wall)
    }

    /// The number of items held in memory, with expired ones that are not removed yet.
    pub fn items_held(&self) -> u64 {
        let all = self.shared.store.stats().curr_items;
        let on_disk = self.shared.store.disk_values().disk_stats().map_or(0, |disks| disks.items);
        all.saturating_sub(on_disk)
    }

    /// The number of items held, including those whose values are on disk.
    pub fn keys_held(&self) -> u64 {
        self.shared.store.stats().curr_items
    }

    /// About how many bytes a snapshot of the present items would take.
    pub fn snapshot_bytes(&self) -> u64 {
        /// A saved witness record is not packed.
        const WITNESS_BYTES: u64 = 56;

        let stats = self.shared.store.stats();
        stats.bytes + stats.witnesses * WITNESS_BYTES
    }

    /// The flushes that the node knows, by the wall clock.
    pub fn flush_state(&self) -> FlushState {
        let ahead = self.saving_offset();
        let flush = self.shared.store.flush();

        FlushState {
            pending: flush.pending.map(|(stamp, at)| (stamp, ahead.to_wall(at))),
            paced: flush.paced.map(|paced| PacedFlush { from: ahead.to_wall(paced.from), ..paced }),
            ..flush
        }
    }

    /// The table of prefix flushes as versioned bytes, by the wall clock, if a delayed one must still happen after the
    /// restart. One that has already happened needs no record, because its items are not saved.
    pub fn delayed_prefix_flushes(&self) -> Option<SnapshotPage> {
        let table = self.delayed_prefix_table()?;
        Some(SnapshotPage { bytes: table.export()[..].into(), ..SnapshotPage::default() })
    }

    /// Like [`Persistence::delayed_prefix_flushes`], before it is encoded.
    pub(crate) fn delayed_prefix_table(&self) -> Option<PrefixTable> {
        let ahead = self.saving_offset();
        let delayed = self.shared.store.prefixes().table().only_delayed().map_times(|at| ahead.to_wall(at));
        delayed.next_due().is_some().then_some(delayed)
    }

    /// Divides the items into batches, beginning with those that would be evicted last.
    pub fn snapshot_batches(self) -> impl Iterator<Item = ExportBatch> + Send {
        let mut cursor = ExportCursor::default();
        std::iter::from_fn(move || self.shared.store.restarts().next_export_batch(&mut cursor, BATCH_BYTES))
    }

    /// Encodes the live items of a batch. Several threads may call this at once.
    pub fn encode_batch(&self, now: UnixMillis, batch: &ExportBatch, pages: &mut PageBuffer) {
        let ahead = self.saving_offset();
        self.shared.store.restarts().export_batch(now, batch, |exported| {
            pages.put_item(exported, |page| {
                ItemHead::of(exported, ahead).put(&mut page.bytes);
                page.items += 1;
            });
        });
    }

    /// Prepares the store for a snapshot of these sorted partitions, which has `items` items in `bytes` bytes.
    pub fn prepare_restore(&self, partitions: &[Partition], items: u64, bytes: u64) {
        // The memory limit may be lower than it was.
        let item_bytes = (bytes / items.max(1)).max(FIXED_BYTES as u64);
        let fitting = bytes.min(self.shared.settings().store.memory_limit_bytes as u64) / item_bytes;
        self.shared.store.restarts().reserve_index(partitions, fitting.min(items) as usize);
    }

    /// How far the saved times are ahead of those in the store. Restored items that have not met a ring yet get back
    /// the times that they had.
    pub(crate) fn saving_offset(&self) -> WallOffset {
        self.unused_stop().map_or_else(|| self.shared.wall_clock.ahead(), |stop| stop.wall_ahead)
    }

    /// The stop of the restored items, while they have met no ring.
    fn unused_stop(&self) -> Option<StopTime> {
        self.shared.lifecycle.stop_alone().filter(|_| self.shared.lifecycle.has_restored())
    }
}

impl std::ops::AddAssign for RestoreStats {
    fn add_assign(&mut self, other: Self) {
        let Self { items, expired, too_large } = other;
        self.items += items;
        self.expired += expired;
        self.too_large += too_large;
    }
}

/// The number of bytes before the value of a page's first item. `page` is the beginning of the page.
pub fn item_head_len(page: &[u8]) -> usize {
    FIXED_BYTES + page.first().copied().map_or(0, usize::from)
}

/// All of an item but its value.
pub(super) struct ItemHead<'a> {
    pub(super) key: &'a [u8],
    pub(super) stamp: Stamp,
    pub(super) reads: AccessState,
    pub(super) marks: ItemMarks,
    pub(super) value_len: usize,
    pub(super) flags: u32,
    pub(super) cas: u64,
    pub(super) expiry: Expiry,
}

impl<'a> ItemHead<'a> {
    /// Converts the times to a clock that is `ahead` of cluster time.
    pub(super) fn of(exported: &ExportedItem<'a>, ahead: WallOffset) -> Self {
        let ExportedItem { key, version, access: reads, item, .. } = exported;
        Self {
            key,
            stamp: version.stamp,
            reads: AccessState { accessed_s: ahead.to_wall_second(reads.accessed_s), ..*reads },
            marks: item.marks(),
            value_len: item.value_len(),
            flags: item.flags(),
            cas: item.cas(),
            expiry: item.expiry().on_wall(ahead),
        }
    }

    pub(super) fn put(&self, into: &mut BytesMut) {
        let Self { key, reads, .. } = self;
        let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let read_bits = reads.frequency & FREQUENCY | bit(reads.fetched, FETCHED) | bit(reads.promoted, PROMOTED);

        // The size of an array is known, so that no field needs a check of the capacity.
        let mut fixed = [0; FIXED_BYTES];
        let mut fields = &mut fixed[..];
        fields.put_slice(&[key.len() as u8, read_bits, self.marks.bits(), 0]);
        fields.put_u32_le(self.value_len as u32);
        fields.put_u32_le(self.flags);
        fields.put_u32_le(reads.accessed_s);
        fields.put_u64_le(self.stamp.0);
        fields.put_u64_le(self.cas);
        fields.put_u64_le(self.expiry.unix_millis().unwrap_or(0));

        into.put_slice(&fixed);
        into.put_slice(key);
    }

    /// Decodes what [`ItemHead::put`] has written, and returns the bytes after it.
    #[inline]
    fn parse(page: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (mut fixed, rest) = page.split_at_checked(FIXED_BYTES)?;
        let key_len = fixed.get_u8();
        let read_bits = fixed.get_u8();
        let marks = ItemMarks::from_bits(fixed.get_u8())?;
        let _padding = fixed.get_u8();
        let value_len = fixed.get_u32_le() as usize;
        let flags = fixed.get_u32_le();
        let accessed_s = fixed.get_u32_le();
        let stamp = Stamp(fixed.get_u64_le());
        let cas = fixed.get_u64_le();
        let expiry_ms = fixed.get_u64_le();
        let (key, rest) = rest.split_at_checked(usize::from(key_len))?;

        let expiry = if expiry_ms == 0 { Expiry::NEVER } else { Expiry::at_millis(expiry_ms) };
        let reads = AccessState {
            promoted: read_bits & PROMOTED != 0,
            fetched: read_bits & FETCHED != 0,
            frequency: read_bits & FREQUENCY,
            accessed_s,
        };
        Some((Self { key, stamp, reads, marks, value_len, flags, cas, expiry }, rest))
    }
}

/// Takes the first item off a page, without a ballot. `apart` is its value if that follows the page, or else empty.
#[inline]
pub(super) fn take_item<'a>(page: &mut &'a [u8], apart: &'a Bytes) -> Option<InheritedItem<'a>> {
    let (head, mut rest) = ItemHead::parse(page)?;
    let ItemHead { key, stamp, reads, marks, value_len, flags, cas, expiry } = head;

    let value = if rest.is_empty() && !apart.is_empty() {
        ValueRef::Shared(apart)
    } else {
        ValueRef::Borrowed(rest.split_off(..value_len)?)
    };
    if value.len() != value_len {
        return None;
    }
    *page = rest;

    let key = KeyRef::new(key).ok()?;
    let version = Version { ballot: Ballot::NONE, stamp };
    let body = BodyRef::Item(ItemRef { value, flags, cas, expiry, marks });
    Some(InheritedItem { key, entry: EntryRef { version, body }, access: reads })
}
