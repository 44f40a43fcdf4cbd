//! The arguments and results of the store's operations on one key.

use memring_protocol::entry::{AccessInfo, Entry, EntryRef};
use memring_protocol::version::{Ballot, Version};

/// The version that a store has of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeldVersion {
    /// The version of the item or tombstone.
    pub version: Version,
    /// Whether it is a *witness record*: an item without its key and value, which only other replicas hold.
    pub is_witness: bool,
}

/// The result of applying an entry that was ordered elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ApplyOutcome {
    /// The entry was stored.
    Stored,
    /// The same or a newer version is stored, or the entry is flushed. Nothing changed.
    Superseded,
    /// The partition refuses the sender, because it has promised to follow this higher ballot. Nothing changed.
    Fenced(Ballot),
    /// Key and value exceed the item limit. Any older version was removed, because it would be stale.
    TooLarge,
    /// There is no memory for the entry. Any older version was removed, because it would be stale.
    OutOfMemory,
}

/// Whether a lookup counts as a read of the item, for eviction and for the statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// It does not, as for an export, a repair or the flag `u` of a meta command.
    Peek,
    /// It does, as for a client's get.
    Bump,
}

impl Access {
    /// Returns [`Access::Bump`] if `is_read`.
    #[inline]
    pub fn bump_if(is_read: bool) -> Self {
        if is_read { Self::Bump } else { Self::Peek }
    }

    /// Whether this is [`Access::Bump`].
    #[inline]
    pub fn bumps(self) -> bool {
        self == Self::Bump
    }
}

/// The change that a read-modify-write makes to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EntryChange<'a> {
    /// Changes nothing.
    Keep,
    /// Only records that the item was read.
    Bump,
    /// Stores a modified version of the same item, which keeps its access history.
    Amend {
        /// As for [`EntryChange::Put`].
        entry: Entry,
        /// Whether to record a read as well.
        bump: bool,
    },
    /// Stores this entry. Its version must be above [`CurrentEntry::version`](super::CurrentEntry::version) (asserted).
    /// If a flush covers its stamp, it is absent at once.
    Put(Entry),
    /// Like [`EntryChange::Put`], for a borrowed entry whose value is copied.
    Write(EntryRef<'a>),
}

/// How a client has found a key to be missing. If it was evicted, that shows what the eviction has cost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MissKind {
    /// The client needed the item, and may store it again.
    Read,
    /// An `add` has succeeded. Unless it follows a miss, a lock has been given twice.
    Add,
    /// A counter was to change. Storing it again does not bring its count back.
    Counter,
}

/// The result of an [`EntryChange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpdateOutcome {
    /// The change stored nothing.
    Kept,
    /// The entry was stored.
    Put,
    /// Key and value exceed the item limit. The previous entry remains.
    TooLarge,
    /// There is no memory for the entry. The previous one remains, unless it was evicted in the attempt.
    OutOfMemory,
}

/// The result of [`Store::lookup`](super::Store::lookup).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ItemLookup<R> {
    /// There is no live item.
    Absent,
    /// There is a live item, but the caller declined it or its value is not in this node's memory.
    Declined,
    /// There is a live item, and this is what the caller made of it.
    Found(R),
}

/// The result of [`Store::read_in_memory`](super::Store::read_in_memory).
#[derive(Clone, PartialEq, Debug)]
pub enum StoredEntry {
    /// There is no entry, or it has expired or is flushed.
    Absent,
    /// There is an item whose value is only on disk.
    OnDisk,
    /// There is a witness record of this version.
    Witness(Version),
    /// The item or tombstone, and its access state before this read.
    Found(Entry, AccessInfo),
}
