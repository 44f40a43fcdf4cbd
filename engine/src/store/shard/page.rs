//! Copies a partition's entries in *pages*, which are ordered by [`Token`].

use bytes::Bytes;
use memring_protocol::entry::Entry;
use memring_protocol::key::{Key, Partition, Token};
use memring_protocol::popularity::{PopularItems, Popularity};
use memring_protocol::version::Version;
use memring_protocol::witness::WitnessedValue;

use super::Shard;
use super::stubs::StubValue;
use crate::store::disk::DiskRead;
use crate::store::records::AccessContext;
use crate::store::replication::{Heat, heat_of, popularity_of};

/// The bytes that an entry counts in a page beyond key and value: its version, flags, expiry and lengths on the wire.
const PAGE_ENTRY_BYTES: usize = 32;

/// One page of a partition's entries, in token order.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct EntryPage {
    /// The entries with their keys.
    pub entries: Vec<(Key, Entry)>,
    /// The cursor of the next page, or `None` at the end.
    pub next: Option<u64>,
    /// The entries whose values must still be read from a disk.
    pub disk_reads: Vec<MissingValue>,
    /// The popularity of the entries that have been read.
    pub popular: PopularItems,
    /// The entries that are witness records, which have empty values.
    pub witnesses: Vec<WitnessedValue>,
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

pub(crate) struct PageRequest<'a> {
    pub(crate) partition: Partition,
    /// Selects the entries of this heat, without witness records. `None` selects all.
    pub(crate) heat: Option<Heat>,
    /// The first token of the page.
    pub(crate) cursor: u64,
    /// The page ends once it exceeds this.
    pub(crate) limit_bytes: usize,
    pub(crate) known: KnownEntries<'a>,
}

/// One page of a partition's entries, with keys that are not hashed yet.
#[derive(Default)]
pub(crate) struct RawPage {
    entries: Vec<(Bytes, Entry)>,
    next: Option<u64>,
    disk_reads: Vec<MissingValue>,
    popular: PopularItems,
    witnesses: Vec<WitnessedValue>,
}

impl RawPage {
    /// Hashes the keys, which is too slow to do under the shard's lock.
    pub(crate) fn with_keys(self) -> EntryPage {
        let Self { entries, next, disk_reads, popular, witnesses } = self;
        let with_key = |(bytes, entry)| (Key::new(bytes).expect("the store holds keys only"), entry);
        EntryPage { entries: entries.into_iter().map(with_key).collect(), next, disk_reads, popular, witnesses }
    }
}

impl Shard {
    /// Reclaims a partition's dead entries, and returns one page of the others.
    pub(crate) fn read_page(&mut self, ctx: AccessContext, request: &PageRequest<'_>) -> RawPage {
        let PageRequest { partition, cursor, limit_bytes, known, .. } = *request;
        let until = known.until.filter(|until| *until > cursor && Token(*until).partition() == partition);
        self.reclaim_dead_of(ctx, partition);

        let mut page = RawPage::default();
        let mut bytes = 0;
        let mut last_token = cursor;
        for addr in self.page_candidates(request) {
            let record = self.record(addr);
            let token = record.token().0;
            // A page ends between tokens only: the next one starts at a token.
            let is_full = bytes > limit_bytes && token != last_token;
            if is_full || until.is_some_and(|until| token >= until) {
                page.next = Some(token);
                break;
            }

            let version = self.version(addr);
            if known.omits.is_some_and(|omits| omits(Token(token), version)) {
                continue;
            }

            let is_known = known.versions.binary_search(&(token, version)).is_ok();
            let entry =
                if is_known { self.table.entry_with(addr, Bytes::new()) } else { self.entry_for_page(addr, &mut page) };
            page.entries.push((Bytes::copy_from_slice(record.key()), entry));

            let popularity = popularity_of(&self.table, addr);
            if popularity != Popularity::default() {
                page.popular.push((Token(token), popularity));
            }

            let value_len = if is_known { 0 } else { self.table.value_len(record) };
            bytes += PAGE_ENTRY_BYTES + record.key().len() + value_len;
            last_token = token;
        }
        page
    }

    /// Returns the addresses of the selected records from the cursor on, in the order of pages.
    #[inline]
    fn page_candidates(&self, request: &PageRequest<'_>) -> Vec<u32> {
        let mut addrs = self.table.members_where(request.partition, |record| record.token().0 >= request.cursor);
        if let Some(heat) = request.heat {
            addrs.retain(|&addr| heat_of(&self.table, addr) == heat && !self.record(addr).is_witness());
        }
        addrs.sort_unstable_by_key(|&addr| (self.record(addr).token().0, self.record(addr).key()));
        addrs
    }

    /// Returns the page's next entry. If its value is not in memory, leaves that empty and notes in `page` where it is.
    #[inline]
    fn entry_for_page(&self, addr: u32, page: &mut RawPage) -> Entry {
        let record = self.record(addr);
        if record.is_witness() {
            let value_len = record.witness_value_len() as u32;
            page.witnesses.push(WitnessedValue { token: record.token().0, value_len });
            return self.table.entry_with(addr, Bytes::new());
        }

        match self.locate_value(addr) {
            None => self.table.entry(addr),
            Some(StubValue::Pending(value)) => self.table.entry_with(addr, value),
            Some(StubValue::OnDisk(read)) => {
                page.disk_reads.push(MissingValue { entry: page.entries.len(), read });
                self.table.entry_with(addr, Bytes::new())
            }
        }
    }
}
