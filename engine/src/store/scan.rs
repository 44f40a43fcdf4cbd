//! Scans of a shard: paging through a partition, clearing one, and listing the newest items of a class.

use bytes::Bytes;
use memring_protocol::entry::Entry;
use memring_protocol::key::{Partition, Token};
use memring_protocol::popularity::{PopularItems, Popularity};
use memring_protocol::version::{Ballot, EvictionMark, Version};

use super::disk::DiskRead;
use super::metadata::ItemMetadata;
use super::partitions::Heat;
use super::record::Record;
use super::segments::NONE;
use super::shard::{AccessContext, Shard};

/// The bytes that an entry counts in a page beyond key and value: its version, flags, expiry and lengths on the wire.
const PAGE_ENTRY_BYTES: usize = 32;

/// The most items of a queue that one listing examines.
const LIST_EXAMINED_MAX: usize = 65_536;

/// One page of a partition's entries, with keys that are not hashed yet.
pub(super) struct RawPage {
    pub(super) entries: Vec<(Bytes, Entry)>,
    /// The cursor of the next page.
    pub(super) next: Option<u64>,
    pub(super) disk_reads: Vec<MissingValue>,
    pub(super) popular: PopularItems,
}

/// An entry of a page whose value is to be read from a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MissingValue {
    /// Its index in the page's entries.
    pub entry: usize,
    /// Where the value is.
    pub read: DiskRead,
}

/// The entries that the requester of a page already has.
#[derive(Clone, Copy, Default)]
pub struct KnownEntries<'a> {
    /// Sorted tokens and versions. These entries are returned without their values.
    pub versions: &'a [(u64, Version)],
    /// `versions` covers only the tokens below this one, so a page ends there.
    pub until: Option<u64>,
    /// Returns whether to leave an entry out. Called once for each entry, under the shard's lock.
    pub omits: Option<&'a dyn Fn(Token, Version) -> bool>,
}

impl Shard {
    /// Implements `Store::page`. Keys are returned as bytes, to be hashed outside the lock.
    pub(super) fn page(
        &mut self,
        ctx: AccessContext,
        partition: Partition,
        heat: Option<Heat>,
        cursor: u64,
        limit_bytes: usize,
        known: KnownEntries<'_>,
    ) -> RawPage {
        let until = known.until.filter(|until| *until > cursor && Token(*until).partition() == partition);
        self.reclaim_dead_of(ctx, partition);
        let token = |addr| self.record(addr).token().0;
        let mut members = self.members_where(partition, |record| record.token().0 >= cursor);
        members.retain(|&addr| heat.is_none_or(|heat| self.heat(addr) == heat));
        members.sort_unstable_by_key(|&addr| (token(addr), self.record(addr).key()));
        let (mut entries, mut disk_reads, mut popular) = (Vec::new(), Vec::new(), Vec::new());
        let (mut bytes, mut last) = (0, cursor);
        for &addr in &members {
            // A page ends between tokens only: the next one starts at a token.
            if (bytes > limit_bytes && token(addr) != last) || until.is_some_and(|until| token(addr) >= until) {
                return RawPage { entries, next: Some(token(addr)), disk_reads, popular };
            }
            if known.omits.is_some_and(|omits| omits(Token(token(addr)), self.version(addr))) {
                continue;
            }
            let key = self.record(addr).key();
            let is_known = known.versions.binary_search(&(token(addr), self.version(addr))).is_ok();
            bytes += key.len() + PAGE_ENTRY_BYTES + if is_known { 0 } else { self.value_len(self.record(addr)) };
            last = token(addr);
            let entry = match if is_known { Some(Ok(Bytes::new())) } else { self.locate_value(addr) } {
                Some(Ok(value)) => self.entry_with(addr, value),
                Some(Err(read)) => {
                    disk_reads.push(MissingValue { entry: entries.len(), read });
                    self.entry_with(addr, Bytes::new())
                }
                None => self.entry(addr),
            };
            entries.push((Bytes::copy_from_slice(key), entry));
            if self.popularity(addr) != Popularity::default() {
                popular.push((Token(token(addr)), self.popularity(addr)));
            }
        }
        RawPage { entries, next: None, disk_reads, popular }
    }

    /// Reclaims the dead entries of a partition.
    pub(super) fn reclaim_dead_of(&mut self, ctx: AccessContext, partition: Partition) {
        for addr in self.members_where(partition, |record| ctx.is_dead(record)) {
            self.reclaim(ctx, addr);
        }
    }

    /// Reclaims the flushed entries of one table of the index, and returns how many entries it examined. Unlike a scan
    /// of segments, this cannot miss a record that moves between two calls.
    pub(super) fn reclaim_flushed_in(&mut self, ctx: AccessContext, table: usize) -> usize {
        let addrs = &self.index.tables()[table];
        let searched = addrs.len();
        let flushed: Vec<u32> = addrs.iter().copied().filter(|&addr| ctx.is_flushed(self.record(addr))).collect();
        for addr in flushed {
            self.count_examined(addr, true);
            self.reclaim(ctx, addr);
        }
        searched
    }

    pub(super) fn heat(&self, addr: u32) -> Heat {
        let queue = self.queue(addr);
        match self.record(addr).frequency() {
            _ if queue.is_main() => Heat::Hot,
            2.. if queue.is_small() => Heat::Hot,
            1 if queue.is_small() => Heat::Warm,
            _ => Heat::Cold,
        }
    }

    pub(super) fn clear_partition(&mut self, partition: Partition) {
        for addr in self.members_where(partition, |_| true) {
            self.remove(addr);
        }
        self.index.set_promised(partition, Ballot::NONE);
        if let Some(proof) = self.watermarks.partitions.get_mut(self.index.local(partition)) {
            proof.eviction_mark = EvictionMark::NONE;
        }
        assert_eq!(self.index.digest(partition), 0, "the digest of nothing is 0");
    }

    /// Lists up to `items_max` live items of a class, from the newest segments of each queue first. Examines at most
    /// [`LIST_EXAMINED_MAX`] items per queue, because the lock is held.
    pub(super) fn newest_of_class(&self, ctx: AccessContext, class: u32, items_max: usize) -> Vec<ItemMetadata> {
        let mut listed = Vec::new();
        for queue in self.item_queues() {
            let mut examined = 0;
            let mut number = self.log(queue).newest_segment();
            while number != NONE && examined < LIST_EXAMINED_MAX {
                let mut of_segment = self.addrs_in(number);
                examined += of_segment.len();
                of_segment.retain(|&addr| {
                    let record = self.record(addr);
                    let is_live = !record.is_removed() && !ctx.is_dead(record);
                    is_live && super::class_of(self.item_size(self.record(addr))) == class
                });
                let newest_first = of_segment.iter().rev().take(items_max - listed.len());
                listed.extend(newest_first.filter_map(|&addr| self.metadata(addr)));
                number = self.segments.get(number).older;
            }
        }
        listed
    }

    pub(super) fn addrs_in(&self, number: u32) -> Vec<u32> {
        let segment = self.segments.get(number);
        let offsets = std::iter::successors(segment.record_from(0), |&at| segment.record_from(segment.next_offset(at)));
        offsets.map(|offset| self.segments.addr(number, offset)).collect()
    }

    pub(super) fn members_where(&self, partition: Partition, filter: impl Fn(Record<'_>) -> bool) -> Vec<u32> {
        self.index.members(&self.segments, partition).filter(|&addr| filter(self.record(addr))).collect()
    }
}
