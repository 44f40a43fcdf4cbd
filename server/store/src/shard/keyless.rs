//! What a key finds when its [`Token`] has an entry without that key: a witness record, or the record of another key.
//!
//! A shard holds one entry for each token, so keys whose tokens collide replace each other like versions of one key.
//! Only a record with the very key has a value for it. Any other entry has just a version, and makes the key a miss.

use memring_protocol::key::{KeyRef, Token};
use memring_protocol::version::Version;

use super::entries::Entries;
use crate::records::{AccessContext, Addr};

/// What a shard holds for a key's token.
#[derive(Clone, Copy)]
pub(super) enum TokenEntry {
    None,
    /// The key's record, which may be dead.
    Record(Addr),
    /// A record of another key, or perhaps a witness record.
    MaybeKeyless,
}

#[derive(Clone, Copy)]
pub(super) struct KeylessEntry {
    pub(super) version: Version,
    pub(super) role: KeylessRole,
}

/// What an entry without the key counts as.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeylessRole {
    Witness,
    Tombstone,
    /// Like a flushed record, it only bounds the next version.
    Absent,
}

impl TokenEntry {
    #[inline(always)]
    pub(super) fn addr(self) -> Option<Addr> {
        if let Self::Record(addr) = self { Some(addr) } else { None }
    }
}

impl Entries {
    /// Looks a key up in the index, so that only rare keys need a second lookup in a shard without witness records.
    #[inline(always)]
    pub(super) fn locate(&self, key: &KeyRef<'_>) -> TokenEntry {
        match self.table.find_token(key.digest().token()) {
            Some(addr) if self.record(addr).has_key(key.as_bytes()) => TokenEntry::Record(addr),
            None if self.table.witnesses().is_empty() => TokenEntry::None,
            Some(_) | None => TokenEntry::MaybeKeyless,
        }
    }

    /// Returns the version of a token's entry, of whatever kind and key.
    #[inline(never)]
    pub(super) fn version_of_token(&self, token: Token) -> Option<Version> {
        match self.table.find_token(token) {
            Some(addr) => Some(self.version(addr)),
            None => self.table.witnesses().get(token).map(|witness| witness.version),
        }
    }

    /// Returns the entry that stands for a key without a record.
    #[inline(never)]
    pub(super) fn keyless_entry(&self, ctx: AccessContext, key: &KeyRef<'_>) -> Option<KeylessEntry> {
        let token = key.digest().token();
        let (version, role) = match self.table.witnesses().get(token) {
            Some(witness) if witness.expiry.is_past(ctx.now) => (witness.version, KeylessRole::Tombstone),
            Some(witness) => (witness.version, KeylessRole::Witness),
            // The other key's write may not be on a majority, so a leader must not take this key for deleted.
            None if self.watermarks.is_replicated() => {
                (self.version(self.table.find_token(token)?), KeylessRole::Witness)
            }
            None => (self.version(self.table.find_token(token)?), KeylessRole::Absent),
        };

        let role = if ctx.flushes(key, version.stamp) { KeylessRole::Absent } else { role };
        Some(KeylessEntry { version, role })
    }
}
