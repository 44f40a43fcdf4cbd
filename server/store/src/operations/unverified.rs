//! The store's operations on values that an earlier run has left on disk.
//!
//! They may be outdated. So they stay unverified, and invisible to reads, until another replica sends exactly their
//! version.

use memring_protocol::entry::{Entry, UnixMillis};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::version::Version;

use super::DiskValues;
use crate::disk::{DiskTier, Stub, UnverifiedValue};
use crate::records::FIXED_BYTES;
use crate::shard::STUBS_DIVISOR;

impl DiskValues<'_> {
    /// Returns the most values of a disk that there would be memory for as stubs.
    pub fn unverified_max(self, tier: &DiskTier) -> usize {
        // Assume that a stub with its key takes twice the fixed fields.
        let all = (self.store.account.limit_bytes() / STUBS_DIVISOR / (2 * FIXED_BYTES)) as u128;

        // Disks share the total by size.
        let Some(disks) = self.store.disks.get() else { return 0 };
        (all * u128::from(tier.config().file_bytes()) / u128::from(disks.file_bytes())) as usize
    }

    /// Adds values of an earlier run as unverified. Call [`DiskValues::sort_unverified`] after the last.
    pub fn add_unverified(self, stubs: &[Stub], needs_keys: bool) {
        let Some(disks) = self.store.disks.get() else { return };
        let key_bytes_max = if needs_keys { self.store.account.limit_bytes() / STUBS_DIVISOR } else { 0 };

        for stub in stubs {
            disks.tier_at(stub.at).retain(stub.at);
            disks.lock_unverified().add(stub, key_bytes_max);
        }
    }

    /// Makes the added values searchable.
    pub fn sort_unverified(self) {
        if let Some(disks) = self.store.disks.get() {
            disks.lock_unverified().sort();
        }
    }

    /// Returns token and version of up to `count` unverified values of a partition, in order from the token `first` on.
    pub fn unverified(self, partition: Partition, first: Token, count: usize) -> Vec<(Token, Version)> {
        let Some(disks) = self.store.disks.get() else { return Vec::new() };
        let unverified = disks.lock_unverified();
        let values = unverified.starting_at(partition, first).iter();
        let kept = values.filter(|value| disks.tier_at(value.at).contains(value.at));
        kept.take(count).map(|value| (value.token, value.version)).collect()
    }

    /// Restores the unverified value of an entry that another replica holds. `entry` has no value. Returns false if the
    /// value is no longer on disk.
    pub fn restore_unverified(self, now: UnixMillis, key: &Key, entry: &Entry) -> bool {
        self.verify(now, key.digest().token(), Some(key.into()), entry)
    }

    /// Like [`DiskValues::restore_unverified`], for the entry of another replica's witness record.
    pub fn restore_witnessed(self, now: UnixMillis, token: Token, entry: &Entry) {
        // A flush of a prefix does not find witness records, so one may have outlived the flush of its item.
        let may_be_flushed = entry.version.stamp <= self.store.prefixes().table().ended();
        if !may_be_flushed {
            self.verify(now, token, None, entry);
        }
    }

    fn verify(self, now: UnixMillis, token: Token, key: Option<KeyRef<'_>>, entry: &Entry) -> bool {
        let Some(disks) = self.store.disks.get() else { return false };
        let is_on_disk = |value: &UnverifiedValue| disks.tier_at(value.at).contains(value.at);

        let unverified = disks.lock_unverified();
        let mut of_key =
            unverified.starting_at(token.partition(), token).iter().take_while(|value| value.token == token);
        let Some(value) = of_key.find(|value| value.version == entry.version && is_on_disk(value)) else {
            return false;
        };

        let Some(key) = key.or_else(|| unverified.key_of(value)) else { return false };
        self.restore_stub(now, &key, entry, value.at);
        true
    }

    /// Discards about `count` unverified values, except in the partitions whose recovery `is_awaited`.
    pub fn drop_unverified(self, count: usize, is_awaited: impl Fn(Partition) -> bool) {
        let Some(disks) = self.store.disks.get() else { return };
        let mut unverified = disks.lock_unverified();

        let mut from = Token(0).partition();
        let mut dropped = 0;
        while dropped < count
            && let Some(list) = unverified.take(from, &is_awaited)
        {
            for value in &list {
                disks.tier_at(value.at).release(value.at);
            }
            from = list[0].token.partition();
            dropped += list.len();
        }
    }
}
