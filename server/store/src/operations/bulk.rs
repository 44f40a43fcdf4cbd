//! Stores many entries at once: those of a snapshot, and those of a page that recovery has fetched.
//!
//! A single insertion spends most of its time on cache misses. Here neighbouring entries of one shard form a group,
//! which takes the lock once and waits for all its misses together.

use memring_protocol::entry::{Entry, EntryRef, UnixMillis};
use memring_protocol::key::{Key, KeyRef, Token};
use memring_protocol::popularity::Popularity;

use crate::Store;
use crate::records::{AccessContext, PREFETCH_KEYS_MAX};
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
    /// How many quarters of the other items were written after it, from 0 to 3.
    pub newer_quarters: u8,
    /// Set if the source has only a witness record: the length of the value that it lacks.
    pub witnessed_len: Option<usize>,
}

pub(super) trait BulkEntry {
    fn token(&self) -> Token;
    fn value_len(&self) -> usize;
}

impl Store {
    pub(super) fn in_groups<'e, E: BulkEntry>(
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
