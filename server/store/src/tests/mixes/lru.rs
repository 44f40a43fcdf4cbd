//! The interface of the caches that are compared, the store behind it, and a plain LRU that holds as much as memcached.

use std::collections::VecDeque;

use hashbrown::HashMap;
use memring_protocol::entry::{Body, Expiry, UnixMillis};
use memring_protocol::key::Key;

use crate::tests::{item_of, tombstone, version_at};
use crate::{Access, CurrentEntry, EntryChange, MissKind, Store};

/// The bytes of every key.
const KEY_BYTES: usize = 20;

/// What memcached adds to a key and its value: a header with a cas token, and the terminators of both.
const MEMCACHED_HEADER_BYTES: usize = 59;

pub(super) trait Cache {
    fn get(&mut self, now: UnixMillis, key: u64) -> bool;
    /// Returns whether the counter exists.
    fn increment(&mut self, now: UnixMillis, key: u64) -> bool;
    fn set(&mut self, now: UnixMillis, key: u64, value_len: usize, expiry: Expiry);
    fn delete(&mut self, now: UnixMillis, key: u64);
}

struct LruItem {
    /// The number of its last use.
    used: u64,
    bytes: usize,
    expiry: Expiry,
}

#[derive(Default)]
pub(super) struct Lru {
    capacity: usize,
    bytes: usize,
    items: HashMap<u64, LruItem>,
    /// Keys with the numbers of their uses, the oldest first. Only a key's last use counts.
    uses: VecDeque<(u64, u64)>,
    last_use: u64,
}

impl Lru {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    fn record_use(&mut self, key: u64) -> u64 {
        self.last_use += 1;
        self.uses.push_back((key, self.last_use));
        self.last_use
    }
}

impl Cache for Lru {
    fn get(&mut self, now: UnixMillis, key: u64) -> bool {
        if self.items.get(&key).is_none_or(|item| item.expiry.is_past(now)) {
            self.delete(now, key);
            return false;
        }

        let used = self.record_use(key);
        self.items.get_mut(&key).expect("it was just found").used = used;
        true
    }

    fn increment(&mut self, now: UnixMillis, key: u64) -> bool {
        self.get(now, key)
    }

    fn set(&mut self, now: UnixMillis, key: u64, value_len: usize, expiry: Expiry) {
        self.delete(now, key);
        let item = LruItem { used: self.record_use(key), bytes: memcached_bytes(value_len), expiry };
        self.bytes += item.bytes;
        self.items.insert(key, item);

        while self.bytes > self.capacity {
            let (oldest, used) = self.uses.pop_front().expect("each item has a use");
            if self.items.get(&oldest).is_some_and(|item| item.used == used) {
                self.delete(now, oldest);
            }
        }
    }

    fn delete(&mut self, _: UnixMillis, key: u64) {
        self.bytes -= self.items.remove(&key).map_or(0, |item| item.bytes);
    }
}

/// Returns the size of an item's slab class, with memcached's default growth factor of 1.25.
pub(super) fn memcached_bytes(value_len: usize) -> usize {
    let mut classes = std::iter::successors(Some(96usize), |bytes| Some((bytes * 5 / 4).next_multiple_of(8)));
    classes.find(|bytes| *bytes >= MEMCACHED_HEADER_BYTES + KEY_BYTES + value_len).expect("the classes have no end")
}

impl Cache for Store {
    fn get(&mut self, now: UnixMillis, key: u64) -> bool {
        self.with_item(now, &key_of(key), Access::Bump, |_| ()).is_some()
    }

    fn increment(&mut self, now: UnixMillis, key: u64) -> bool {
        let increment = |held: &CurrentEntry<'_>| {
            let Some(mut entry) = held.entry() else {
                held.note_miss(MissKind::Counter);
                return (EntryChange::Keep, false);
            };
            entry.version = version_at(now);
            if let Body::Item(item) = &mut entry.body {
                item.cas = entry.version.stamp.0;
            }
            (EntryChange::Amend { entry, bump: false }, true)
        };
        self.update(now, &key_of(key), increment).1
    }

    fn set(&mut self, now: UnixMillis, key: u64, value_len: usize, expiry: Expiry) {
        self.apply(now, &key_of(key), None, &item_of(version_at(now), &vec![0; value_len], expiry));
    }

    fn delete(&mut self, now: UnixMillis, key: u64) {
        self.apply(now, &key_of(key), None, &tombstone(now));
    }
}

fn key_of(number: u64) -> Key {
    let mut key = [b'k'; KEY_BYTES];
    for (at, digit) in key.iter_mut().take(16).enumerate() {
        *digit = b'a' + (number >> (4 * at) & 0xf) as u8;
    }
    Key::copy_from(&key).expect("a key")
}
