//! The sections that a ring member saves at a planned stop, and loads in its next run.
//!
//! ```text
//! section     tag u8, body. A reader that does not know a tag must not use any of the sections.
//! 1 stop      the first section: codec of SavedCopies
//! 2 entries   one after another: kind u8 (0 item, 1 tombstone, 2 item whose value is in the file of values, 3 witness
//!             record with its key, 4 without), ballot u64, and an item as in `snapshot`, with its times in cluster time.
//!             A witness record has the length of the value that it lacks in place of the last access. Kind 4 has the
//!             prefix of its namespace in place of the key, and is followed by its token u64. Kind 3 is only read.
//! 3 marks     for each saved partition: number u16, promised ballot u64, eviction mark (ballot u64, stamp u64)
//! ```
//!
//! All numbers are little-endian. After the restart, recovery assumes that this node has never had a version above the
//! [`EvictionMark`] that it lacks now. A silently lost entry would break that. So nothing is used if a section is
//! missing, and an entry that cannot be loaded raises the mark.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use memring_protocol::codec;
use memring_protocol::entry::{Body, BodyRef, Entry, EntryRef, Expiry, ItemMarks, WallOffset};
use memring_protocol::key::{KeyRef, PARTITIONS, Partition, Token};
use memring_protocol::popularity::Popularity;
use memring_protocol::ring::NodeName;
use memring_protocol::version::{Ballot, EvictionMark, Stamp, Version};
use parking_lot::Mutex;

pub use super::saved_copies::SavedCopies;
use super::snapshot::{self, DecodedItem, ItemHead, PAGE_BYTES, RestoreStats, SnapshotPage};
use crate::state::Shared;
use crate::store::{AccessState, ApplyOutcome, Handover, HandoverItem, WitnessState};

// The tags of sections.
const STOP: u8 = 1;
const ENTRIES: u8 = 2;
const MARKS: u8 = 3;

// The kinds of entries.
const ITEM: u8 = 0;
const TOMBSTONE: u8 = 1;
const ON_DISK: u8 = 2;
const KEYED_WITNESS: u8 = 3;
const WITNESS: u8 = 4;

/// Bytes of a section with one large value before the head of its item: tag, kind and ballot.
pub const BEFORE_ITEM_BYTES: usize = 10;

/// Bytes of one partition in the section of marks.
const MARK_BYTES: usize = 26;

/// A lost value counts as evicted, and recovery does not fetch evicted versions again. So if more than one in this many
/// values on disk is lost, it is better to drop the copies and fetch everything.
const LOST_VALUES_ONE_IN: u64 = 100;

/// Why saved sections cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LoadError {
    /// A section that this release would not write.
    #[error("it has a section that this release cannot read")]
    Section,
    /// The sections were saved by the node with this name.
    #[error("it belongs to the node {0}")]
    Owner(NodeName),
    /// Sections are missing.
    #[error("it is incomplete")]
    Incomplete,
    /// How many values are lost, of how many.
    #[error("{0} of its {1} values on disk are lost")]
    Values(u64, u64),
}

/// Makes the sections of a node that was [sealed](crate::control::Control::seal), so that it takes no more writes.
pub struct SectionWriter<'a> {
    shared: &'a Shared,
    saved: SavedCopies,
    phase: WriterPhase,
    sections: Sections,
}

/// What a [`SectionWriter`] writes next, in this order.
enum WriterPhase {
    /// The items in memory.
    Items(Handover),
    /// The tombstones, witness records and items on disk of the saved partition with this index.
    Valueless {
        index: usize,
    },
    /// The marks come last, because a disk's writer may have evicted values in the meantime.
    Marks,
    Done,
}

/// The sections that wait to be taken, and the one that is being filled.
#[derive(Default)]
struct Sections {
    full: VecDeque<SnapshotPage>,
    open: SnapshotPage,
}

impl<'a> SectionWriter<'a> {
    /// Begins with the section that describes the stop.
    pub fn new(shared: &'a Shared, saved: SavedCopies) -> Self {
        let mut first = SnapshotPage::default();
        first.bytes.put_u8(STOP);
        codec::encode(&saved, &mut first.bytes).expect("a ring config and the partitions fit into a control message");

        let sections = Sections { full: [first].into(), ..Sections::default() };
        Self { shared, saved, phase: WriterPhase::Items(Handover::default()), sections }
    }

    /// Does one step of the current phase. Returns false when all phases are done.
    fn write_more(&mut self) -> bool {
        let Self { shared, saved, phase, sections } = self;
        match phase {
            WriterPhase::Items(handover) => {
                let put = |exported: &HandoverItem<'_>| {
                    if saved.partitions.binary_search(&exported.partition).is_ok() {
                        sections.put_item(exported);
                    }
                };
                let has_more = shared.store.hand_over(saved.at, handover, put);
                if !has_more {
                    *phase = WriterPhase::Valueless { index: 0 };
                }
            }

            WriterPhase::Valueless { index } => match saved.partitions.get(*index) {
                Some(partition) => {
                    let put = |key: KeyRef<'_>, entry: &Entry, witness| sections.put_valueless(key, entry, witness);
                    shared.store.hand_over_valueless(saved.at, *partition, put);
                    *index += 1;
                }
                None => *phase = WriterPhase::Marks,
            },

            WriterPhase::Marks => {
                sections.close();
                sections.full.push_back(marks_section(shared, &saved.partitions));
                *phase = WriterPhase::Done;
            }

            WriterPhase::Done => return false,
        }
        true
    }
}

impl Iterator for SectionWriter<'_> {
    type Item = SnapshotPage;

    fn next(&mut self) -> Option<SnapshotPage> {
        while self.sections.full.is_empty() && self.write_more() {}
        self.sections.full.pop_front()
    }
}

impl Sections {
    fn put_item(&mut self, exported: &HandoverItem<'_>) {
        let head = ItemHead::of(exported, WallOffset(0));
        if let Some(value) = exported.item.large_value() {
            let mut own = SnapshotPage { items: 0, bytes: BytesMut::new(), value };
            put_head(&mut own, ITEM, exported.version.ballot, &head);
            return self.full.push_back(own);
        }

        put_head(&mut self.open, ITEM, exported.version.ballot, &head);
        exported.item.copy_value(&mut self.open.bytes);
        self.close_if_full();
    }

    fn put_valueless(&mut self, key: KeyRef<'_>, entry: &Entry, witness: Option<WitnessState>) {
        let kind = match entry.body {
            Body::Item(_) if witness.is_some() => WITNESS,
            Body::Item(_) => ON_DISK,
            Body::Tombstone => TOMBSTONE,
        };

        let bare = ItemHead {
            key: key.as_bytes(),
            stamp: entry.version.stamp,
            reads: witness.map(witness_as_reads).unwrap_or_default(),
            marks: ItemMarks::NONE,
            value_len: 0,
            flags: 0,
            cas: 0,
            expiry: Expiry::NEVER,
        };
        let head = match &entry.body {
            Body::Item(item) => {
                ItemHead { marks: item.marks, flags: item.flags, cas: item.cas, expiry: item.expiry, ..bare }
            }
            Body::Tombstone => bare,
        };

        put_head(&mut self.open, kind, entry.version.ballot, &head);
        if kind == WITNESS {
            self.open.bytes.put_u64_le(key.digest().token().0);
        }
        self.close_if_full();
    }

    fn close_if_full(&mut self) {
        if self.open.bytes.len() >= PAGE_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        let section = std::mem::take(&mut self.open);
        if !section.bytes.is_empty() {
            self.full.push_back(section);
        }
    }
}

fn put_head(section: &mut SnapshotPage, kind: u8, ballot: Ballot, head: &ItemHead<'_>) {
    if section.bytes.is_empty() {
        section.bytes.put_u8(ENTRIES);
    }

    section.bytes.put_u8(kind);
    section.bytes.put_u64_le(ballot.0);
    head.put(&mut section.bytes);
    section.items += u64::from(matches!(kind, ITEM | ON_DISK));
}

/// Fits a witness record into the head of an item: the length of its value takes the place of the last access.
fn witness_as_reads(witness: WitnessState) -> AccessState {
    let WitnessState { value_len, popularity: Popularity { is_promoted, frequency } } = witness;
    AccessState { promoted: is_promoted, fetched: false, frequency, accessed_s: value_len as u32 }
}

fn witness_from_reads(reads: AccessState) -> WitnessState {
    let popularity = Popularity { is_promoted: reads.promoted, frequency: reads.frequency };
    WitnessState { value_len: reads.accessed_s as usize, popularity }
}

fn marks_section(shared: &Shared, partitions: &[Partition]) -> SnapshotPage {
    let mut section = SnapshotPage::default();
    section.bytes.put_u8(MARKS);

    for &partition in partitions {
        let mark = shared.store.eviction_mark(partition);
        section.bytes.put_u16_le(partition.number());
        section.bytes.put_u64_le(shared.store.promised(partition).0);
        section.bytes.put_u64_le(mark.ballot.0);
        section.bytes.put_u64_le(mark.stamp.0);
    }

    debug_assert_eq!(section.bytes.len(), 1 + partitions.len() * MARK_BYTES, "the loader accepts only this length");
    section
}

/// Loads sections, on any number of threads, before the node has a ring and after its disks were read.
///
/// The time of the stop stands for the present: this node's clock may be wrong until it has heard the others.
pub struct SectionLoader<'a> {
    shared: &'a Shared,
    saved: SavedCopies,
    /// The body of the section of marks, which is applied when all entries are loaded.
    marks: Mutex<Option<Vec<u8>>>,
    /// How many entries had their values on disk, and how many of those were not found there.
    on_disk: AtomicU64,
    lost_on_disk: AtomicU64,
}

impl<'a> SectionLoader<'a> {
    /// Takes the first section.
    pub fn new(shared: &'a Shared, first: &[u8]) -> Result<Self, LoadError> {
        let body = first.strip_prefix(&[STOP]).ok_or(LoadError::Section)?;
        let saved: SavedCopies = codec::decode_all(body).map_err(|_| LoadError::Section)?;
        if saved.config.check().is_err() || !saved.partitions.is_sorted() {
            return Err(LoadError::Section);
        }
        if saved.name != shared.settings().name {
            return Err(LoadError::Owner(saved.name));
        }

        // No write is known to be on all replicas yet, so the store keeps tombstones and marks evictions.
        for &partition in &saved.partitions {
            shared.store.set_settled(partition, Stamp::ZERO);
        }

        Ok(Self { shared, saved, marks: Mutex::new(None), on_disk: AtomicU64::new(0), lost_on_disk: AtomicU64::new(0) })
    }

    /// Takes any other section. `value` is that of its only item, if it is not in `section`. Items that are loaded
    /// later are evicted later.
    pub fn load(&self, section: &[u8], value: &Bytes) -> Result<RestoreStats, LoadError> {
        let mut restored = RestoreStats::default();
        match section.split_first() {
            Some((&ENTRIES, mut entries)) => {
                while !entries.is_empty() {
                    self.load_entry(&mut entries, value, &mut restored).ok_or(LoadError::Section)?;
                }
            }
            Some((&MARKS, marks)) if marks.len() == self.saved.partitions.len() * MARK_BYTES => {
                *self.marks.lock() = Some(marks.to_vec());
            }
            _ => return Err(LoadError::Section),
        }
        Ok(restored)
    }

    /// Takes the first entry off `entries`, and stores it. `None` if it is malformed, or its partition was not saved.
    fn load_entry<'b>(&self, entries: &mut &'b [u8], value: &'b Bytes, restored: &mut RestoreStats) -> Option<()> {
        let kind = entries.try_get_u8().ok()?;
        let ballot = Ballot(entries.try_get_u64_le().ok()?);
        let DecodedItem { mut key, entry, reads } = snapshot::take_item(entries, value)?;
        if kind == WITNESS {
            key = KeyRef::of_token(key.as_bytes(), Token(entries.try_get_u64_le().ok()?)).ok()?;
        }
        self.saved.partitions.binary_search(&key.partition()).ok()?;
        let entry = EntryRef { version: Version { ballot, ..entry.version }, ..entry };

        let store = &self.shared.store;
        let now = self.saved.at;
        let applied = match kind {
            ITEM => store.inherit(now, &key, &entry, reads),
            TOMBSTONE => store.apply(now, key, None, EntryRef { body: BodyRef::Tombstone, ..entry }),
            ON_DISK => self.load_stub(&key, &entry),
            WITNESS | KEYED_WITNESS if entry.value_len() == 0 => {
                store.apply_witness(now, &key, &entry, witness_from_reads(reads))
            }
            _ => return None,
        };
        if applied != ApplyOutcome::Stored {
            store.raise_eviction_mark(key.partition(), EvictionMark::of(entry.version));
        }

        restored.items += u64::from(matches!(kind, ITEM | ON_DISK));
        restored.too_large += u64::from(applied == ApplyOutcome::TooLarge);
        Some(())
    }

    fn load_stub(&self, key: &KeyRef<'_>, entry: &EntryRef<'_>) -> ApplyOutcome {
        let store = &self.shared.store;
        let now = self.saved.at;

        let is_found = store.restore_unverified(now, &key.to_key(), &entry.to_entry());
        self.on_disk.fetch_add(1, Ordering::Relaxed);
        self.lost_on_disk.fetch_add(u64::from(!is_found), Ordering::Relaxed);

        // The caller treats every outcome but `Stored` as an eviction, so `OutOfMemory` also stands for a lost value.
        if store.version(now, *key, false) == Some(entry.version) {
            ApplyOutcome::Stored
        } else {
            ApplyOutcome::OutOfMemory
        }
    }

    /// Hands the copies to the node's [`Control`](crate::control::Control), which must be created afterwards, or clears
    /// them if they are unusable. `is_complete` means that every section was loaded.
    pub fn finish(mut self, is_complete: bool) -> Result<(), LoadError> {
        if let Err(error) = self.check_and_restore_marks(is_complete) {
            for partition in Partition::all() {
                self.shared.store.clear_partition(partition);
            }
            return Err(error);
        }

        self.shared.clock.observe(self.saved.latest);
        self.shared.lifecycle.set_saved_copies(self.saved);
        Ok(())
    }

    /// Restores the marks, unless a section or too many values are missing.
    fn check_and_restore_marks(&mut self, is_complete: bool) -> Result<(), LoadError> {
        if !is_complete {
            return Err(LoadError::Incomplete);
        }
        let marks = self.marks.get_mut().as_deref().ok_or(LoadError::Incomplete)?;

        let on_disk = *self.on_disk.get_mut();
        let lost = *self.lost_on_disk.get_mut();
        if lost * LOST_VALUES_ONE_IN > on_disk {
            return Err(LoadError::Values(lost, on_disk));
        }

        restore_marks(self.shared, marks)
    }
}

fn restore_marks(shared: &Shared, marks: &[u8]) -> Result<(), LoadError> {
    for mut fields in marks.chunks_exact(MARK_BYTES) {
        let partition = Partition::new(fields.get_u16_le()).ok_or(LoadError::Section)?;
        shared.store.raise_promised(partition, Ballot(fields.get_u64_le()));
        let mark = EvictionMark { ballot: Ballot(fields.get_u64_le()), stamp: Stamp(fields.get_u64_le()) };
        shared.store.raise_eviction_mark(partition, mark);
    }
    Ok(())
}

const _: () = assert!(PARTITIONS as usize * MARK_BYTES < snapshot::PAGE_BYTES_MAX);
