//! Finds what a recovering replica lacks, so that each value travels once. Both sides of the exchange are here.
//!
//! A partition's *tokens* (key hashes) are divided into 64 *buckets*, so a `u64` is a set of buckets.
//!
//! 1. The recovering replica sends a few digests, each over a range of buckets. The *source* replies which buckets
//!    differ.
//! 2. For those it lists a *fingerprint* (a hash of token and version) of each entry that it holds. The source sends
//!    the other entries, and a bitmap of the fingerprints that it shares. It *withholds* an entry that the requester
//!    would refuse as already evicted, and sends only its token and version.
//!
//! So an unchanged item costs about half a byte, or nine bytes if a neighbour has changed.

use std::cell::RefCell;
use std::collections::BTreeMap;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Partition, Token};
use memring_protocol::limits::{BUCKETS, FETCH_REPLY_BYTES, FINGERPRINTS_MAX, POPULAR_ITEMS_MAX};
use memring_protocol::message::{
    Delta, DeltaQuery, DeltaRequest, DeltaResult, FetchReply, FetchedPartition, HeldEntries, PartitionState, Refusal,
};
use memring_protocol::version::{EvictionMark, Version};

use super::admit;
use crate::state::{Shared, Topology};
use crate::store::{EntryPage, KnownEntries, MissingValue, Store, bucket_of, entry_digest};

/// About how many entries share one digest.
const ENTRIES_PER_DIGEST: usize = 16;

/// Entries after which a request or a reply takes no further partition: some milliseconds of the control thread.
const SCANNED_MAX: usize = 32 * 1024;

/// Entries that one reply withholds, in some 110 KB. Further ones are sent, and count towards the size of the page.
const WITHHELD_MAX: usize = 4096;

/// Bytes that an entry takes in a page beside its key and value.
pub(super) const ENTRY_BYTES: usize = 64;

/// The progress of comparing one partition with one source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeltaPosition {
    pub(crate) partition: Partition,
    pub(crate) cursor: u64,
    /// A bit for each bucket that differs, once the source has reported them.
    pub(crate) differing: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Denial {
    Refused(Refusal),
    /// See [`DeltaResult::Rebuilt`].
    Rebuilt,
}

/// Builds the queries for as many of these partitions as fit into a message, and the tokens that each one covers.
pub(crate) fn build_queries(
    store: &Store,
    now: UnixMillis,
    positions: impl Iterator<Item = DeltaPosition>,
) -> (Vec<(Partition, DeltaQuery)>, Vec<Vec<Token>>) {
    let (mut queries, mut listed) = (Vec::new(), Vec::new());
    let (mut budget, mut scanned) = (FINGERPRINTS_MAX, 0);
    for DeltaPosition { partition, cursor, differing } in positions {
        if budget < BUCKETS || scanned >= SCANNED_MAX {
            break;
        }
        // A copy that is empty (digest 0) and has evicted nothing simply requests everything.
        if cursor == 0 && store.digest(partition) == 0 && store.eviction_mark(partition) == EvictionMark::NONE {
            queries.push((partition, DeltaQuery::All));
            listed.push(Vec::new());
            continue;
        }
        let buckets = differing.unwrap_or(u64::MAX);
        let mut held = store.versions(now, partition, buckets, Token(cursor), usize::MAX).entries;
        scanned += held.len();
        // A keeper needs the values of its witness records, so it claims neither to hold nor to have evicted them.
        let lacking = store.lacking_values(partition);
        held.retain(|(token, _)| lacking.binary_search(token).is_err());
        let query = if differing.is_none() && cursor == 0 && !held.is_empty() {
            // Step 1. A power of two divides the buckets evenly among the digests.
            let count = held.len().div_ceil(ENTRIES_PER_DIGEST).next_power_of_two().min(BUCKETS);
            budget -= count;
            DeltaQuery::Buckets(digests(&held, count))
        } else {
            // Step 2. `until` is the first token that does not fit into this request.
            let until = held.get(budget).map(|(token, _)| token.0);
            held.truncate(budget);
            budget -= held.len();
            let fingerprints = held.iter().map(|(token, version)| entry_digest(token.0, *version)).collect();
            let EvictionMark { ballot, stamp } =
                if lacking.is_empty() { store.eviction_mark(partition) } else { EvictionMark::NONE };
            let evicted = Version { ballot, stamp };
            DeltaQuery::Entries(HeldEntries { equal_buckets: !buckets, first: cursor, until, fingerprints, evicted })
        };
        queries.push((partition, query));
        listed.push(held.into_iter().map(|(token, _)| token).collect());
    }
    (queries, listed)
}

/// Which tokens the source holds but did not send: the withheld ones, and those of `listed` that do not differ.
pub(crate) fn tokens_found(result: &DeltaResult, listed: &[Token]) -> Vec<Token> {
    match result {
        DeltaResult::Refused | DeltaResult::Rebuilt => Vec::new(),
        DeltaResult::Differing(buckets) => {
            listed.iter().copied().filter(|token| buckets >> bucket_of(*token) & 1 == 0).collect()
        }
        DeltaResult::Compared { shared, withheld } => {
            let is_shared = |index: usize| shared.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1);
            let shared = listed.iter().enumerate().filter(|(index, _)| is_shared(*index)).map(|(_, token)| *token);
            shared.chain(withheld.iter().map(|(token, _)| Token(*token))).collect()
        }
    }
}

/// Builds the reply to a delta request, and returns it with the entries whose values are still on disk. `can_serve`
/// decides whether a partition may be served.
pub(crate) fn answer(
    shared: &Shared,
    topology: &Topology,
    now: UnixMillis,
    request: &DeltaRequest,
    can_serve: &dyn Fn(Partition) -> Result<(), Denial>,
) -> (FetchReply, Vec<MissingValue>) {
    let store = &shared.store;
    let (mut builder, mut partitions, mut results) = (DeltaReplyBuilder::default(), Vec::new(), Vec::new());
    for (partition, query) in &request.queries {
        let partition = *partition;
        let not_paused = if topology.was_paused() { Err(Refusal::Busy) } else { Ok(()) };
        let admitted = admit(topology, request.epoch, partition).and(not_paused).map_err(Denial::Refused);
        let (state, cursor, result) = match admitted.and_then(|()| can_serve(partition)) {
            Err(Denial::Refused(refusal)) => (Err(refusal), None, DeltaResult::Refused),
            Err(Denial::Rebuilt) => (Err(Refusal::Busy), None, DeltaResult::Rebuilt),
            Ok(()) => {
                shared.roles.note_consultation(partition);
                // Read the promised leader ballot first: later writes under it also go to the requesting replica.
                let (promised, dropped) = (store.promised(partition), store.dropped(partition));
                let (cursor, result) = match query {
                    _ if store.digest(partition) == 0 => {
                        (None, DeltaResult::Compared { shared: Vec::new(), withheld: Vec::new() })
                    }
                    DeltaQuery::All => builder.add_entries(store, now, partition, &HeldEntries::default()),
                    DeltaQuery::Buckets(theirs) => builder.compare_buckets(store, now, partition, theirs),
                    DeltaQuery::Entries(held) => builder.add_entries(store, now, partition, held),
                };
                // Read the bound on evicted versions last, so that it includes all evictions during the scan.
                let eviction_mark = store.eviction_mark(partition);
                (Ok(PartitionState { promised, digest: 0, dropped, eviction_mark }), cursor, result)
            }
        };
        partitions.push(FetchedPartition { partition, state, cursor });
        results.push(result);
        if builder.bytes >= FETCH_REPLY_BYTES || builder.scanned >= SCANNED_MAX {
            break;
        }
    }
    let EntryPage { entries, disk_reads, mut popular, witnesses, .. } = builder.page;
    popular.truncate(POPULAR_ITEMS_MAX);
    let delta = Some(Box::new(Delta { results, acknowledges_single_copies: false }));
    let (prefixes, flush) = (shared.pending_prefixes(), store.flush());
    (FetchReply { partitions, entries, flush, popular, witnesses, prefixes, delta }, disk_reads)
}

/// The token at which the next query continues (`None` if the partition is done), and the result to send.
type StepResult = (Option<u64>, DeltaResult);

#[derive(Default)]
struct DeltaReplyBuilder {
    page: EntryPage,
    bytes: usize,
    scanned: usize,
    withheld: usize,
}

impl DeltaReplyBuilder {
    /// Step 1: finds the buckets that differ. If there are any, step 2 follows from token 0.
    fn compare_buckets(&mut self, store: &Store, now: UnixMillis, partition: Partition, theirs: &[u64]) -> StepResult {
        let held = store.versions(now, partition, u64::MAX, Token(0), usize::MAX).entries;
        self.scanned += held.len();
        let ours = digests(&held, theirs.len());
        let differs = |bucket: &usize| {
            let digest_index = bucket * theirs.len() / BUCKETS;
            ours[digest_index] != theirs[digest_index]
        };
        let buckets = (0..BUCKETS).filter(differs).fold(0, |buckets, bucket| buckets | 1 << bucket);
        ((buckets != 0).then_some(0), DeltaResult::Differing(buckets))
    }

    /// Step 2: adds the entries that the requester lacks to the page.
    fn add_entries(&mut self, store: &Store, now: UnixMillis, partition: Partition, held: &HeldEntries) -> StepResult {
        let indexes: BTreeMap<u64, usize> = held.fingerprints.iter().copied().zip(0..).collect();
        // The store calls `omits` for each entry. On the way it collects the bitmap of shared fingerprints, the
        // withheld entries, and the number of entries scanned.
        let found = RefCell::new((vec![0_u8; held.fingerprints.len().div_ceil(8)], Vec::new(), 0));
        let omits = |token: Token, version: Version| {
            let (shared, withheld, scanned) = &mut *found.borrow_mut();
            *scanned += 1;
            if held.equal_buckets >> bucket_of(token) & 1 == 1 {
                return true;
            }
            if let Some(index) = indexes.get(&entry_digest(token.0, version)) {
                shared[index / 8] |= 1 << (index % 8);
                return true;
            }
            let withholds =
                EvictionMark::of(held.evicted).covers(version) && self.withheld + withheld.len() < WITHHELD_MAX;
            withheld.extend(withholds.then_some((token.0, version)));
            withholds
        };
        let known = KnownEntries { versions: &[], until: held.until, omits: Some(&omits) };
        let EntryPage { entries, next, disk_reads: on_disk, popular, witnesses } =
            store.page_with_disk_reads(now, partition, held.first, FETCH_REPLY_BYTES - self.bytes, known);
        let (shared, withheld, scanned) = found.into_inner();
        self.scanned += scanned;
        self.withheld += withheld.len();
        self.bytes += entries.iter().map(|(key, entry)| key.len() + entry.value_len() + ENTRY_BYTES).sum::<usize>();
        self.bytes += on_disk.iter().map(|hole| hole.read.value_len()).sum::<usize>();
        let before = self.page.entries.len();
        let holes = on_disk.into_iter().map(|hole| MissingValue { entry: before + hole.entry, ..hole });
        self.page.disk_reads.extend(holes);
        self.page.entries.extend(entries);
        self.page.popular.extend(popular);
        self.page.witnesses.extend(witnesses);
        (next, DeltaResult::Compared { shared, withheld })
    }
}

/// Computes `count` digests, each over an equal range of buckets.
fn digests(held: &[(Token, Version)], count: usize) -> Vec<u64> {
    let mut digests = vec![0; count];
    for (token, version) in held {
        digests[bucket_of(*token) * count / BUCKETS] ^= entry_digest(token.0, *version);
    }
    digests
}
