//! The store's operations for replication. Each concerns one partition, the unit in which keys are placed on replicas.
//!
//! - An entry's *version* is a *ballot*, which numbers the term of the leader that wrote it, and a *stamp*, a logical
//!   time. A replica that has *promised* a ballot refuses writes of lower ones, which shuts out replaced leaders.
//! - Replicas compare *digests* (hashes of their entries), and copy entries in *pages*. Pages are ordered by *token*,
//!   the first 64 bits of a key's SHA-1. *Dead* entries, which are expired or flushed, are removed first.
//! - The *eviction mark* covers every version that this replica has evicted. An absent key never had a higher one.
//! - Every replica has all writes up to the *settled* stamp, so tombstones up to it may be forgotten.
//! - Replicas send each other the *popularity* of items, so that an item that is read on one stays on the others.

use bytes::Bytes;
use memring_protocol::entry::{Entry, UnixMillis};
use memring_protocol::key::{Key, KeyRef, PARTITIONS, Partition, Token};
use memring_protocol::limits::BUCKETS;
use memring_protocol::popularity::{PopularItems, Popularity};
use memring_protocol::version::{Ballot, EvictionMark, Slot, Stamp, Version};
use memring_protocol::witness::WitnessedValue;

use crate::store::Store;
use crate::store::disk::DiskRead;
use crate::store::hash::entry_digest;
use crate::store::records::AccessContext;
use crate::store::replication::{Heat, heat_of, popularity_of, raise_popularity};
use crate::store::shard::Shard;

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

/// One page of the versions in some buckets of a partition, without keys and values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionPage {
    /// Token and version of each entry, sorted.
    pub entries: Vec<(Token, Version)>,
    /// The first token of the next page, or `None` at the end.
    pub next: Option<Token>,
    /// The highest evicted stamp. An entry that is not listed may have been evicted only if its stamp is not above
    /// this.
    pub evicted: Stamp,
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

/// One page of a partition's entries, with keys that are not hashed yet.
struct RawPage {
    entries: Vec<(Bytes, Entry)>,
    next: Option<u64>,
    disk_reads: Vec<MissingValue>,
    popular: PopularItems,
    witnesses: Vec<WitnessedValue>,
}

impl Store {
    /// Promises a ballot, so that lower ones are refused from now on. Returns a digest of the partition's current
    /// entries and eviction mark, also if this ballot was promised before (a duplicate message). Fails with the higher
    /// ballot if one was promised.
    pub fn promise(&self, partition: Partition, ballot: Ballot) -> Result<u64, Ballot> {
        let mut shard = self.lock(partition);
        shard.table.promise(partition, ballot)?;
        // The mark is mixed in, because a missing key may mean "evicted" in one copy and "never written" in another.
        Ok(shard.table.index().digest(partition) ^ shard.watermarks.eviction_mark(partition).stamp.0)
    }

    /// The highest ballot that a partition has promised; [`Ballot::NONE`] if none.
    pub fn promised(&self, partition: Partition) -> Ballot {
        self.lock(partition).table.index().promised(partition)
    }

    /// Raises a partition's promised ballot to one learned from the replica that it is copied from.
    pub fn raise_promised(&self, partition: Partition, ballot: Ballot) {
        // This fails only if a higher ballot is promised already, which is as good.
        let _ = self.lock(partition).table.promise(partition, ballot);
    }

    /// Returns the XOR of a hash of key and version over all of a partition's entries, including tombstones and dead
    /// ones. It is equal on nodes with equal contents, and 0 if there are none. [`Store::page`] reclaims the dead
    /// entries.
    pub fn digest(&self, partition: Partition) -> u64 {
        self.lock(partition).table.index().digest(partition)
    }

    /// Returns a partition's items and tombstones in token order from `cursor` on (0 is the start), and the next cursor
    /// or `None` at the end. The page ends once keys and values, plus 32 bytes per entry, exceed `limit_bytes`. It has
    /// at least one entry if any is left.
    pub fn page(
        &self,
        now: UnixMillis,
        partition: Partition,
        cursor: u64,
        limit_bytes: usize,
    ) -> (Vec<(Key, Entry)>, Option<u64>) {
        let EntryPage { mut entries, next, disk_reads, witnesses, .. } =
            self.page_with_disk_reads(now, partition, cursor, limit_bytes, KnownEntries::default());
        for missing in disk_reads.into_iter().rev() {
            entries.remove(missing.entry);
        }
        entries.retain(|(key, entry)| WitnessedValue::find(&witnesses, key, entry).is_none());
        (entries, next)
    }

    /// Like [`Store::page`], but includes witness records and the items whose values are only on disk, with empty values.
    pub fn page_with_disk_reads(
        &self,
        now: UnixMillis,
        partition: Partition,
        cursor: u64,
        limit_bytes: usize,
        known: KnownEntries<'_>,
    ) -> EntryPage {
        let ctx = self.context(now);
        let page = read_page(&mut self.lock(partition), ctx, partition, None, cursor, limit_bytes, known);
        with_keys(page)
    }

    /// Returns the leader whose ballot the partition has promised, or `None` if nothing was evicted from the partition.
    pub fn leader_after_eviction(&self, partition: Partition) -> Option<Slot> {
        let shard = self.lock(partition);
        let leader = shard.table.index().promised(partition).holder();
        leader.filter(|_| shard.watermarks.eviction_mark(partition) != EvictionMark::NONE)
    }

    /// Adopts the eviction mark of the replicas that a partition was copied from. Evicts the entries that `is_current`
    /// rejects, because those replicas may have evicted a newer version of them.
    pub fn inherit_eviction_mark(
        &self,
        partition: Partition,
        mark: EvictionMark,
        is_current: &dyn Fn(Token, Version) -> bool,
    ) {
        let mut shard = self.lock(partition);
        for addr in shard.table.members_where(partition, |_| true) {
            if !is_current(shard.record(addr).token(), shard.version(addr)) {
                shard.discard(addr);
            }
        }
        shard.watermarks.raise_eviction_mark(partition, mark);
    }

    /// Removes a partition's entries, promised ballot and eviction mark.
    pub fn clear_partition(&self, partition: Partition) {
        let mut shard = self.lock(partition);
        for addr in shard.table.members_where(partition, |_| true) {
            shard.remove(addr);
        }
        shard.table.reset_partition(partition);
        shard.watermarks.clear_eviction_mark(partition);
    }

    /// Returns the digest of each of a partition's [`BUCKETS`]. The six bits of a token that follow the partition's
    /// bits select the bucket. Reclaims the dead entries first, so the XOR of the result equals [`Store::digest`].
    pub fn bucket_digests(&self, now: UnixMillis, partition: Partition) -> [u64; BUCKETS] {
        let ctx = self.context(now);
        let mut shard = self.lock(partition);
        shard.reclaim_dead_of(ctx, partition);
        let mut digests = [0; BUCKETS];
        for addr in shard.table.members(partition) {
            let token = shard.record(addr).token();
            digests[bucket_of(token)] ^= entry_digest(token.0, shard.version(addr));
        }
        digests
    }

    /// Lists token and version of the items and tombstones in some buckets of a partition (one bit for each), in token
    /// order from `first` on. Lists at most `entries_max`, unless more keys than that share one token. Scans the
    /// partition and reclaims its dead entries.
    pub fn versions(
        &self,
        now: UnixMillis,
        partition: Partition,
        buckets: u64,
        first: Token,
        entries_max: usize,
    ) -> VersionPage {
        let ctx = self.context(now);
        let mut shard = self.lock(partition);
        shard.reclaim_dead_of(ctx, partition);
        let addrs = shard.table.members(partition);
        let listed = addrs.map(|addr| (shard.record(addr).token(), shard.version(addr)));
        let mut listed: Vec<_> =
            listed.filter(|(token, _)| *token >= first && buckets >> bucket_of(*token) & 1 != 0).collect();
        let marks = &shard.watermarks;
        let evicted = if marks.is_replicated() { marks.eviction_mark(partition).stamp } else { marks.evicted_upto() };
        drop(shard);
        listed.sort_unstable();
        let first_unlisted = listed.get(entries_max).map(|(token, _)| *token);
        let end = first_unlisted.map_or(listed.len(), |first_unlisted| {
            // The next page starts at a token, so never split the keys of one token. List at least one token.
            let before = listed.partition_point(|(token, _)| *token < first_unlisted);
            if before > 0 { before } else { listed.partition_point(|(token, _)| *token <= first_unlisted) }
        });
        let next = listed.get(end).map(|(token, _)| *token);
        listed.truncate(end);
        VersionPage { entries: listed, next, evicted }
    }

    /// Returns key and version of the entries with these tokens, which must be sorted. Scans the partition.
    pub fn keys_of(&self, partition: Partition, tokens: &[Token]) -> Vec<(Key, Version)> {
        let shard = self.lock(partition);
        let addrs = shard.table.members(partition);
        let matching = addrs.filter(|&addr| tokens.binary_search(&shard.record(addr).token()).is_ok());
        let found: Vec<_> =
            matching.map(|addr| (Bytes::copy_from_slice(shard.record(addr).key()), shard.version(addr))).collect();
        drop(shard);
        let with_key = |(bytes, version)| (Key::new(bytes).expect("the store holds keys only"), version);
        found.into_iter().map(with_key).collect()
    }

    /// Like [`Store::page`], for entries of one heat, so that a copy can begin with the most read. The pages of all
    /// heats make up the partition, unless a read changes an entry's heat meanwhile.
    pub fn page_of_heat(
        &self,
        now: UnixMillis,
        partition: Partition,
        heat: Heat,
        cursor: u64,
        limit_bytes: usize,
    ) -> (Vec<(Key, Entry)>, Option<u64>) {
        let ctx = self.context(now);
        let known = KnownEntries::default();
        let page = read_page(&mut self.lock(partition), ctx, partition, Some(heat), cursor, limit_bytes, known);
        let EntryPage { entries, next, .. } = with_keys(page);
        (entries, next)
    }

    /// Returns a partition's eviction mark. It is empty if the store has never had another replica.
    pub fn eviction_mark(&self, partition: Partition) -> EvictionMark {
        self.lock(partition).watermarks.eviction_mark(partition)
    }

    /// Raises a partition's eviction mark, so that absent keys below `mark` count as evicted.
    pub(crate) fn raise_eviction_mark(&self, partition: Partition, mark: EvictionMark) {
        self.lock(partition).watermarks.raise_eviction_mark(partition, mark);
    }

    /// Evicts the entry with this token if `should_evict` accepts its version. Another replica's `version` then counts
    /// as evicted too.
    pub(crate) fn evict_if(&self, token: Token, version: Version, should_evict: &dyn Fn(Version) -> bool) {
        let mut shard = self.lock(token.partition());
        if let Some(addr) = shard.table.find_token(token)
            && should_evict(shard.version(addr))
        {
            shard.discard(addr);
            shard.watermarks.raise_eviction_mark(token.partition(), EvictionMark::of(version));
        }
    }

    /// Records that every replica of the partition has all writes up to this stamp, or newer ones. Entries up to it may
    /// be forgotten once they are old enough or have expired. Without other replicas the stamp is [`Stamp::MAX`], as it
    /// is initially.
    pub fn set_settled(&self, partition: Partition, settled: Stamp) {
        let mut shard = self.lock(partition);
        if settled != Stamp::MAX && !shard.watermarks.is_replicated() {
            shard.begin_replication(self.shards.len());
        }
        shard.watermarks.set_settled(partition, settled);
    }

    /// Discards the settled stamp of a partition that was copied anew, and from then on ignores any below `now`.
    pub fn reset_settled(&self, partition: Partition, now: Stamp) {
        self.lock(partition).watermarks.reset_settled(partition, now);
    }

    /// Returns the highest stamp of a tombstone that was dropped for lack of memory before all replicas were known to
    /// have it, or [`Stamp::ZERO`]. A replica that was down then may still hold the deleted item.
    pub fn dropped(&self, partition: Partition) -> Stamp {
        self.lock(partition).watermarks.dropped(partition)
    }

    /// Returns the items read since the last call: at most [`memring_protocol::limits::POPULAR_ITEMS_MAX`].
    pub fn take_popular(&self) -> PopularItems {
        let mut popular = Vec::new();
        for shard in &self.shards {
            shard.lock().reports.drain_into(&mut popular);
        }
        popular
    }

    /// Makes an item at least as popular as it is on another replica. Clients see no trace of it.
    pub fn raise_popularity(&self, token: Token, popularity: Popularity) {
        let mut shard = self.lock(token.partition());
        if let Some(addr) = shard.table.find_token(token) {
            raise_popularity(&mut shard.table, addr, popularity);
            shard.on_read_elsewhere(addr, popularity);
        }
    }

    /// Returns an item's popularity on this node.
    pub fn popularity<'k>(&self, key: impl Into<KeyRef<'k>>) -> Popularity {
        let key = key.into();
        let shard = self.lock(key.partition());
        shard.find(&key).map(|addr| popularity_of(&shard.table, addr)).unwrap_or_default()
    }
}

pub(crate) fn bucket_of(token: Token) -> usize {
    (token.0 >> (u64::BITS - PARTITIONS.trailing_zeros() - BUCKETS.trailing_zeros())) as usize % BUCKETS
}

/// Implements `Store::page`. Keys are returned as bytes, to be hashed outside the lock.
fn read_page(
    shard: &mut Shard,
    ctx: AccessContext,
    partition: Partition,
    heat: Option<Heat>,
    cursor: u64,
    limit_bytes: usize,
    known: KnownEntries<'_>,
) -> RawPage {
    let until = known.until.filter(|until| *until > cursor && Token(*until).partition() == partition);
    shard.reclaim_dead_of(ctx, partition);
    let table = &shard.table;
    let token = |addr| table.record(addr).token().0;
    let mut members = table.members_where(partition, |record| record.token().0 >= cursor);
    members.retain(|&addr| heat.is_none_or(|heat| heat_of(table, addr) == heat && !table.record(addr).is_witness()));
    members.sort_unstable_by_key(|&addr| (token(addr), table.record(addr).key()));
    let (mut entries, mut disk_reads, mut popular, mut witnesses) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let (mut bytes, mut last) = (0, cursor);
    for &addr in &members {
        // A page ends between tokens only: the next one starts at a token.
        if (bytes > limit_bytes && token(addr) != last) || until.is_some_and(|until| token(addr) >= until) {
            return RawPage { entries, next: Some(token(addr)), disk_reads, popular, witnesses };
        }
        if known.omits.is_some_and(|omits| omits(Token(token(addr)), table.version(addr))) {
            continue;
        }
        let key = table.record(addr).key();
        let is_known = known.versions.binary_search(&(token(addr), table.version(addr))).is_ok();
        bytes += key.len() + PAGE_ENTRY_BYTES + if is_known { 0 } else { table.value_len(table.record(addr)) };
        last = token(addr);
        // `None`: the record has its value in memory, or is a tombstone. `Err`: the value must be read from a disk.
        let is_witness = table.record(addr).is_witness();
        if is_witness && !is_known {
            let value_len = table.record(addr).witness_value_len() as u32;
            witnesses.push(WitnessedValue { token: token(addr), value_len });
        }
        let located = if is_known || is_witness { Some(Ok(Bytes::new())) } else { shard.locate_value(addr) };
        let entry = match located {
            Some(Ok(value)) => table.entry_with(addr, value),
            Some(Err(read)) => {
                disk_reads.push(MissingValue { entry: entries.len(), read });
                table.entry_with(addr, Bytes::new())
            }
            None => table.entry(addr),
        };
        entries.push((Bytes::copy_from_slice(key), entry));
        if popularity_of(table, addr) != Popularity::default() {
            popular.push((Token(token(addr)), popularity_of(table, addr)));
        }
    }
    RawPage { entries, next: None, disk_reads, popular, witnesses }
}

/// Converts a page's key bytes to keys. That hashes them, so it is done outside the lock.
fn with_keys(RawPage { entries, next, disk_reads, popular, witnesses }: RawPage) -> EntryPage {
    let with_key = |(bytes, entry)| (Key::new(bytes).expect("the store holds keys only"), entry);
    EntryPage { entries: entries.into_iter().map(with_key).collect(), next, disk_reads, popular, witnesses }
}
