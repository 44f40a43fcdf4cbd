//! Copies a partition's entries in *pages*, which are ordered by [`Token`].

use bytes::Bytes;
use memring_protocol::entry::{Entry, ValueRef};
use memring_protocol::key::{Key, Partition, Token};
use memring_protocol::popularity::{PopularItems, Popularity};
use memring_protocol::version::Version;
use memring_protocol::witness::WitnessedValue;

use super::Shard;
use super::entries::Entries;
use super::stub_reader::StubValue;
use crate::disk::DiskRead;
use crate::records::{AccessContext, Addr, RecordTable, Witness, prefetch_records};
use crate::replication::{Heat, heat_of, popularity_of};
use crate::scan::{STEP_ENTRIES, TokenRange};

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
    /// The entries that are witness records, which have placeholders as keys, and empty values.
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

/// Where an entry of a page is stored.
enum Candidate {
    Record(Addr),
    /// The box keeps candidates small, because they are sorted.
    Witness(Box<Witness>),
}

/// A page that is being filled.
struct PageBuilder<'a> {
    page: EntryPage,
    known: KnownEntries<'a>,
}

impl Shard {
    /// Returns one page of a partition's live entries, and reclaims the dead ones between them.
    pub(crate) fn read_page(&mut self, ctx: AccessContext, request: &PageRequest<'_>) -> EntryPage {
        let PageRequest { partition, cursor, limit_bytes, known, .. } = *request;
        let until = known.until.filter(|until| *until > cursor && Token(*until).partition() == partition);
        let mut builder = PageBuilder { page: EntryPage::default(), known };

        // A replica fetches the value of a witness record as the page of one token, which needs no scan.
        if until.is_some_and(|until| until - cursor == 1) && Token(cursor).partition() == partition {
            if let Some((token, candidate)) = self.candidate_of(ctx, Token(cursor)) {
                builder.add_candidate(&self.entries, token, candidate);
            }
            return EntryPage { next: until, ..builder.page };
        }

        let budget = self.entries.table.meter().budget(STEP_ENTRIES);
        let mut bytes = 0;
        let mut next = TokenRange::start_in(partition, Token(cursor));
        while let Some(first) = next {
            let range = self.entries.table.index().range_from(first);
            let candidates = self.page_candidates(ctx, range, request.heat);
            prefetch_candidates(&self.entries.table, &candidates, limit_bytes.saturating_sub(bytes));

            for (token, candidate) in candidates {
                if bytes > limit_bytes || until.is_some_and(|until| token.0 >= until) {
                    return EntryPage { next: Some(token.0), ..builder.page };
                }
                bytes += builder.add_candidate(&self.entries, token, candidate);
            }

            next = range.next();
            if budget.is_spent() {
                break;
            }
        }
        EntryPage { next: next.map(|token| token.0), ..builder.page }
    }

    /// Returns the live entries of a range that have this heat, in the order of their tokens.
    fn page_candidates(
        &mut self,
        ctx: AccessContext,
        range: TokenRange,
        heat: Option<Heat>,
    ) -> Vec<(Token, Candidate)> {
        let mut addrs = self.entries.live_members(ctx, range);
        addrs.retain(|addr| heat.is_none_or(|heat| heat_of(&self.entries.table, *addr) == heat));
        let witnesses = if heat.is_none() { self.entries.witness_remover().live_in(ctx, range) } else { Vec::new() };

        let records = addrs.into_iter().map(|addr| (self.entries.record(addr).token(), Candidate::Record(addr)));
        let witnesses = witnesses.into_iter().map(|witness| (witness.token, Candidate::Witness(Box::new(witness))));
        let mut candidates: Vec<_> = records.chain(witnesses).collect();
        candidates.sort_unstable_by_key(|(token, _)| *token);
        candidates
    }

    fn candidate_of(&mut self, ctx: AccessContext, token: Token) -> Option<(Token, Candidate)> {
        let addr = match self.entries.table.find_token(token) {
            Some(addr) if ctx.is_dead(self.entries.record(addr)) => self.entries.reclaim(ctx, addr),
            addr => addr,
        };
        let witness = || self.entries.table.witnesses().get(token).map(Box::new).map(Candidate::Witness);
        Some((token, addr.map(Candidate::Record).or_else(witness)?))
    }
}

impl PageBuilder<'_> {
    /// Adds an entry unless the request omits it. Returns the bytes that it counts in the page.
    fn add_candidate(&mut self, entries: &Entries, token: Token, candidate: Candidate) -> usize {
        let (version, popularity) = match &candidate {
            Candidate::Record(addr) => (entries.version(*addr), popularity_of(&entries.table, *addr)),
            Candidate::Witness(witness) => (witness.version, witness.state.popularity),
        };
        if self.known.omits.is_some_and(|omits| omits(token, version)) {
            return 0;
        }

        if popularity != Popularity::default() {
            self.page.popular.push((token, popularity));
        }
        match candidate {
            Candidate::Record(addr) => self.add_record(entries, addr),
            Candidate::Witness(witness) => self.add_witness(entries, &witness),
        }
    }

    /// Returns the bytes that the record counts in the page.
    fn add_record(&mut self, entries: &Entries, addr: Addr) -> usize {
        let record = entries.record(addr);
        let is_known = self.known.versions.binary_search(&(record.token().0, entries.version(addr))).is_ok();
        let entry =
            if is_known { entries.table.entry_with(addr, Bytes::new()) } else { self.entry_for_page(entries, addr) };
        self.page.entries.push((record.key_ref().to_key(), entry));

        let value_len = if is_known { 0 } else { entries.table.value_len(record) };
        PAGE_ENTRY_BYTES + record.key_len() + value_len
    }

    /// Returns the bytes that the witness record counts in the page. Its token and its mark take as much as an entry.
    fn add_witness(&mut self, entries: &Entries, witness: &Witness) -> usize {
        let key = entries.placeholder_key(witness);
        self.page.witnesses.push(WitnessedValue { token: witness.token.0, value_len: witness.state.value_len as u32 });
        self.page.entries.push((key.to_key(), witness.entry_with(ValueRef::Borrowed(&[])).to_entry()));
        2 * PAGE_ENTRY_BYTES + key.len()
    }

    /// Returns the page's next entry. If its value is not in memory, leaves that empty and notes in the page where it
    /// is.
    #[inline]
    fn entry_for_page(&mut self, entries: &Entries, addr: Addr) -> Entry {
        match entries.stubs().locate_value(addr) {
            None => entries.table.entry(addr),
            Some(StubValue::Pending(value)) => entries.table.entry_with(addr, value),
            Some(StubValue::OnDisk(read)) => {
                self.page.disk_reads.push(MissingValue { entry: self.page.entries.len(), read });
                entries.table.entry_with(addr, Bytes::new())
            }
        }
    }
}

/// Loads the first `bytes` bytes of the records that are about to be copied.
fn prefetch_candidates(table: &RecordTable, candidates: &[(Token, Candidate)], bytes: usize) {
    let records = candidates.iter().filter_map(|(_, candidate)| match candidate {
        Candidate::Record(addr) => Some(table.record(*addr)),
        Candidate::Witness(_) => None,
    });
    prefetch_records(records, bytes);
}
