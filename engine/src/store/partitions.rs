//! The store's operations on partitions: promised ballots, digests, and pages of entries.

use bytes::Bytes;
use memring_protocol::entry::{Entry, UnixMillis};
use memring_protocol::key::{Key, PARTITIONS, Partition, Token};
use memring_protocol::limits::BUCKETS;
use memring_protocol::popularity::PopularItems;
use memring_protocol::version::{Ballot, EvictionMark, Slot, Stamp, Version};

use super::Store;
use super::hash::entry_digest;
use super::scan::{KnownEntries, MissingValue, RawPage};

impl Store {
    /// Promises a ballot, so that lower ones are refused from now on. Returns a digest of the partition's current
    /// entries and eviction mark, also if this ballot was promised before (a duplicate message). Fails with the higher
    /// ballot if one was promised.
    pub fn promise(&self, partition: Partition, ballot: Ballot) -> Result<u64, Ballot> {
        let mut shard = self.lock(partition);
        shard.promise(partition, ballot)?;
        // Two copies that lack the same key are not equal if only one of them may have evicted it.
        Ok(shard.index.digest(partition) ^ shard.eviction_mark(partition).stamp.0)
    }

    /// The highest ballot that a partition has promised; [`Ballot::NONE`] if none.
    pub fn promised(&self, partition: Partition) -> Ballot {
        self.lock(partition).index.promised(partition)
    }

    /// Raises a partition's promised ballot to one learned from the replica that it is copied from.
    pub fn raise_promised(&self, partition: Partition, ballot: Ballot) {
        // A higher promise is fine too.
        let _ = self.lock(partition).promise(partition, ballot);
    }

    /// Returns the XOR of a hash of key and version over all of a partition's entries, including tombstones and dead
    /// ones. It is equal on nodes with equal contents, and 0 if there are none. [`Store::page`] reclaims the dead
    /// entries.
    pub fn digest(&self, partition: Partition) -> u64 {
        self.lock(partition).index.digest(partition)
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
        let EntryPage { mut entries, next, disk_reads, .. } =
            self.page_with_disk_reads(now, partition, cursor, limit_bytes, KnownEntries::default());
        for missing in disk_reads.into_iter().rev() {
            entries.remove(missing.entry);
        }
        (entries, next)
    }

    /// Like [`Store::page`], but includes the items whose values are only on disk, with empty values.
    pub fn page_with_disk_reads(
        &self,
        now: UnixMillis,
        partition: Partition,
        cursor: u64,
        limit_bytes: usize,
        known: KnownEntries<'_>,
    ) -> EntryPage {
        let ctx = self.context(now);
        let page = self.lock(partition).page(ctx, partition, None, cursor, limit_bytes, known);
        with_keys(page)
    }

    /// The holder of a partition's promised ballot, if anything was evicted from the partition.
    pub fn leader_after_eviction(&self, partition: Partition) -> Option<Slot> {
        let shard = self.lock(partition);
        shard.index.promised(partition).holder().filter(|_| shard.eviction_mark(partition) != EvictionMark::NONE)
    }

    /// Takes over the mark of the replicas that a partition was copied from, and evicts the entries that `is_proven` rejects.
    pub fn inherit_eviction_mark(
        &self,
        partition: Partition,
        mark: EvictionMark,
        is_proven: &dyn Fn(Token, Version) -> bool,
    ) {
        let mut shard = self.lock(partition);
        for addr in shard.members_where(partition, |_| true) {
            if !is_proven(shard.record(addr).token(), shard.version(addr)) {
                shard.discard(addr);
            }
        }
        shard.raise_eviction_mark(partition, mark);
    }

    /// Removes a partition's entries, promised ballot and eviction mark.
    pub fn clear_partition(&self, partition: Partition) {
        self.lock(partition).clear_partition(partition);
    }

    /// Returns the digest of each of a partition's [`BUCKETS`], which the six bits of a token after the partition's
    /// select. Scans the partition and reclaims its dead entries first, so the XOR of the result equals
    /// [`Store::digest`].
    pub fn bucket_digests(&self, now: UnixMillis, partition: Partition) -> [u64; BUCKETS] {
        let ctx = self.context(now);
        let mut shard = self.lock(partition);
        shard.reclaim_dead_of(ctx, partition);
        let mut digests = [0; BUCKETS];
        for addr in shard.index.members(&shard.segments, partition) {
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
        let addrs = shard.index.members(&shard.segments, partition);
        let listed = addrs.map(|addr| (shard.record(addr).token(), shard.version(addr)));
        let mut listed: Vec<_> =
            listed.filter(|(token, _)| *token >= first && buckets >> bucket_of(*token) & 1 != 0).collect();
        let evicted = if shard.watermarks.partitions.is_empty() {
            shard.evicted_upto
        } else {
            shard.eviction_mark(partition).stamp
        };
        drop(shard);
        listed.sort_unstable();
        let beyond = listed.get(entries_max).map(|(token, _)| *token);
        let end = beyond.map_or(listed.len(), |beyond| {
            // Keys of one token are listed together, and one token at least.
            let before = listed.partition_point(|(token, _)| *token < beyond);
            if before > 0 { before } else { listed.partition_point(|(token, _)| *token <= beyond) }
        });
        let next = listed.get(end).map(|(token, _)| *token);
        listed.truncate(end);
        VersionPage { entries: listed, next, evicted }
    }

    /// Returns key and version of the entries with these tokens, which must be sorted. Scans the partition.
    pub fn keys_of(&self, partition: Partition, tokens: &[Token]) -> Vec<(Key, Version)> {
        let shard = self.lock(partition);
        let addrs = shard.index.members(&shard.segments, partition);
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
        let page = self.lock(partition).page(ctx, partition, Some(heat), cursor, limit_bytes, KnownEntries::default());
        let EntryPage { entries, next, .. } = with_keys(page);
        (entries, next)
    }
}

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

/// How often an entry has been read, as far as eviction knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Heat {
    /// Promoted, or read at least twice since it was stored or moved.
    Hot,
    /// Read once.
    Warm,
    /// Not read; tombstones too.
    Cold,
}

impl Heat {
    /// All heats, the hottest first.
    pub const ALL: [Self; 3] = [Self::Hot, Self::Warm, Self::Cold];
}

/// Which of a partition's buckets a token is in.
pub(crate) fn bucket_of(token: Token) -> usize {
    (token.0 >> (u64::BITS - PARTITIONS.trailing_zeros() - BUCKETS.trailing_zeros())) as usize % BUCKETS
}

/// Converts a page's key bytes to keys. That hashes them, so it is done outside the lock.
fn with_keys(RawPage { entries, next, disk_reads, popular }: RawPage) -> EntryPage {
    let with_key = |(bytes, entry)| (Key::new(bytes).expect("the store holds keys only"), entry);
    EntryPage { entries: entries.into_iter().map(with_key).collect(), next, disk_reads, popular }
}
