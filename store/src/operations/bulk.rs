//! Stores many entries at once: those of a snapshot, and those of a page that recovery has fetched.
//!
//! A single insertion spends most of its time on cache misses. Here neighbouring entries of one shard form a group,
//! which takes the lock once and waits for all its misses together.

use memring_protocol::entry::{Entry, EntryRef, UnixMillis};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::popularity::Popularity;

use crate::Store;
use crate::change::ApplyOutcome;
use crate::records::{AccessContext, PREFETCH_KEYS_MAX, WitnessState};
use crate::shard::{AccessState, Shard};

/// A group ends after this many bytes of values, so that clients wait for its lock only for some microseconds.
const GROUP_BYTES: usize = 16 << 10;

/// An item that an earlier run has exported.
pub struct InheritedItem<'a> {
    /// Its key.
    pub key: KeyRef<'a>,
    /// Its version, value and metadata.
    pub entry: EntryRef<'a>,
    /// Its access history.
    pub access: AccessState,
}

/// An entry that recovery has fetched.
pub struct RecoveredEntry<'a> {
    /// Its key.
    pub key: &'a Key,
    /// The item or tombstone.
    pub entry: &'a Entry,
    /// How much it was read at its source, if at all.
    pub popularity: Option<Popularity>,
    /// Set if the source has only a witness record: the length of the value that it lacks.
    pub witnessed_len: Option<usize>,
}

trait BulkEntry {
    fn token(&self) -> Token;
    fn value_len(&self) -> usize;
}

impl Store {
    /// Sizes the empty index for `entries` entries, which are spread evenly over these sorted partitions. A table that
    /// grows later must read each of its records again.
    pub fn reserve_index(&self, partitions: &[Partition], entries: usize) {
        let mut by_shard = partitions.to_vec();
        by_shard.sort_by_key(|partition| self.shard_of(*partition));

        for own in by_shard.chunk_by(|one, other| self.shard_of(*one) == self.shard_of(*other)) {
            self.lock(own[0]).reserve_index(own, entries / partitions.len());
        }
    }

    /// Like [`Store::inherit`] for each item in turn. Returns those that were not stored, with the reason.
    pub fn inherit_all<'i, 'a>(
        &self,
        now: UnixMillis,
        items: &'i [InheritedItem<'a>],
    ) -> Vec<(&'i InheritedItem<'a>, ApplyOutcome)> {
        let mut refused = Vec::new();
        self.in_groups(now, items, |shard, ctx, item| {
            let applied = shard.inherit(ctx, &item.key, &item.entry, item.access);
            if applied != ApplyOutcome::Stored {
                refused.push((item, applied));
            }
        });
        refused
    }

    /// Like [`Store::apply_cold`] for each entry in turn. A spare copy may lose its value.
    ///
    /// `is_wanted` runs under the shard's lock. So if a thread makes it false and then clears the partition, no entry
    /// stays behind.
    pub fn apply_recovered(&self, now: UnixMillis, entries: &[RecoveredEntry<'_>], is_wanted: impl Fn() -> bool) {
        self.in_groups(now, entries, |shard, ctx, recovered| {
            if !is_wanted() {
                return;
            }

            let key = KeyRef::from(recovered.key);
            let popularity = recovered.popularity.unwrap_or_default();
            if let Some(value_len) = recovered.witnessed_len {
                shard.apply_witness(ctx, &key, &recovered.entry.into(), WitnessState { value_len, popularity });
                return;
            }

            shard.apply_recovered(ctx, &key, recovered.entry, popularity);
            // Raise the popularity now, because storing the rest of the page may evict the item.
            if recovered.popularity.is_some() {
                shard.restore_popularity(&key, popularity);
            }
        });
    }

    /// Whether many more values would be lost now, because a disk has yet to write the last ones.
    pub fn is_disk_behind(&self) -> bool {
        self.disks.get().is_some_and(|disks| disks.tiers().iter().any(|tier| tier.is_behind()))
    }

    fn in_groups<'e, E: BulkEntry>(
        &self,
        now: UnixMillis,
        mut entries: &'e [E],
        mut insert: impl FnMut(&mut Shard, AccessContext, &'e E),
    ) {
        while let Some(first) = entries.first() {
            let partition = first.token().partition();
            let (group, rest) = entries.split_at(self.group_len(self.shard_of(partition), entries));
            entries = rest;

            self.with_shard(now, partition, |shard, ctx| {
                shard.prefetch_insertions(group.iter().map(E::token));
                group.iter().for_each(|entry| insert(shard, ctx, entry));
            });
        }
    }

    /// Returns how many of the first entries form a group in this shard.
    fn group_len(&self, shard: usize, entries: &[impl BulkEntry]) -> usize {
        let mut bytes = 0;
        for (index, entry) in entries.iter().enumerate() {
            if index == PREFETCH_KEYS_MAX || bytes >= GROUP_BYTES || self.shard_of(entry.token().partition()) != shard {
                return index;
            }
            bytes += entry.value_len();
        }
        entries.len()
    }
}

impl BulkEntry for InheritedItem<'_> {
    fn token(&self) -> Token {
        self.key.digest().token()
    }

    fn value_len(&self) -> usize {
        self.entry.value_len()
    }
}

impl BulkEntry for RecoveredEntry<'_> {
    fn token(&self) -> Token {
        self.key.digest().token()
    }

    fn value_len(&self) -> usize {
        self.entry.value_len()
    }
}
