//! What the store is given: keys and sizes that follow from numbers, and the two calls that are measured.
//!
//! Must not read a clock.

use bytes::Bytes;
use memring_engine::store::{EntryChange, Store, StoreConfig, UpdateOutcome};
use memring_protocol::entry::{Body, Entry, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::key::Key;
use memring_protocol::version::{Ballot, STAMP_EPOCH_UNIX_MS, Slot, Stamp, Version};
use memring_splitmix::SplitMix64;

/// 2026-01-01: when every run begins.
pub(crate) const BEGIN: UnixMillis = UnixMillis(STAMP_EPOCH_UNIX_MS + 365 * 24 * 60 * 60 * 1000);

/// The longest value written, in bytes.
pub(crate) const VALUE_BYTES_MAX: usize = 10 << 10;

/// Draws a size in `least..=most`, with every order of magnitude equally likely.
pub(crate) fn random_size(rng: &mut SplitMix64, least: usize, most: usize) -> usize {
    ((least as f64 * (most as f64 / least as f64).powf(rng.unit())).round() as usize).clamp(least, most)
}

/// Makes writes, each newer than all before.
pub(crate) struct Writer {
    block: Bytes,
    last: Stamp,
}

impl Writer {
    pub(crate) fn new() -> Self {
        Self { block: Bytes::from(vec![b'v'; VALUE_BYTES_MAX]), last: Stamp::at(BEGIN.0, slot()) }
    }

    /// The next write: an item of so many bytes.
    pub(crate) fn entry(&mut self, bytes: usize, expiry: Expiry) -> Entry {
        self.last = self.last.next(slot());
        let version = Version { ballot: Ballot::new(1, slot()), stamp: self.last };
        let value = self.block.slice(..bytes);
        Entry { version, body: Body::Item(Item { value, flags: 0, cas: self.last.0, expiry, marks: ItemMarks::NONE }) }
    }
}

pub(crate) fn store_of(memory_limit_bytes: usize) -> Store {
    Store::new(StoreConfig { threads: 2, ..StoreConfig::new(memory_limit_bytes, 1 << 20) })
}

/// Key `number`, 30 bytes long.
pub(crate) fn key(number: u64) -> Key {
    Key::copy_from(format!("bench:object:{number:017}").as_bytes()).expect("30 bytes are a key")
}

/// A client's read, its value into the buffer of a reply.
pub(crate) fn get(store: &Store, now: UnixMillis, key: &Key, reply: &mut Vec<u8>) {
    reply.clear();
    store.with_item(now, key, true, |item| item.copy_value(reply));
}

/// A client's write, as its leader makes it.
pub(crate) fn set(store: &Store, now: UnixMillis, key: &Key, entry: Entry) {
    let (updated, ()) = store.update(now, key, |_| (EntryChange::Put(entry), ()));
    assert_eq!(updated, UpdateOutcome::Put, "a store that evicts has space");
}

fn slot() -> Slot {
    Slot::new(1).expect("1 is a slot")
}
