//! A model of memcached's segmented LRU (`doc/new_lru.txt`), with one slab class for all sizes.
//!
//! New items enter the hot segment. An item becomes *active* at its second read. At the tail of any segment an active item
//! moves to the warm segment, and any other one to the cold segment, whose tail is evicted. An active item leaves the
//! cold segment at once.

use std::collections::VecDeque;

use hashbrown::HashMap;
use memring_protocol::entry::{Expiry, UnixMillis};

use super::lru::{Cache, memcached_bytes};

/// memcached's `hot_lru_pct` and `warm_lru_pct`.
const HOT_PERCENT_MAX: usize = 20;
const WARM_PERCENT_MAX: usize = 40;

/// memcached's `warm_max_factor`: the warm tail may be this many times as old as the cold one.
const WARM_AGE_FACTOR: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Segment {
    Hot,
    Warm,
    Cold,
}

struct Item {
    segment: Segment,
    /// The number of its last move.
    moved: u64,
    last_use: UnixMillis,
    was_read: bool,
    is_active: bool,
    bytes: usize,
    expiry: Expiry,
}

#[derive(Default)]
pub(super) struct SegmentedLru {
    capacity: usize,
    items: HashMap<u64, Item>,
    /// By segment: keys with the numbers of their moves, the oldest first. Only a key's last move counts.
    queues: [VecDeque<(u64, u64)>; 3],
    /// By segment.
    bytes: [usize; 3],
    last_move: u64,
}

impl SegmentedLru {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    fn push(&mut self, key: u64, item: Item, segment: Segment) {
        self.last_move += 1;
        self.bytes[segment as usize] += item.bytes;
        self.queues[segment as usize].push_back((key, self.last_move));
        self.items.insert(key, Item { segment, moved: self.last_move, is_active: false, ..item });
    }

    fn remove(&mut self, key: u64) -> Option<Item> {
        let item = self.items.remove(&key)?;
        self.bytes[item.segment as usize] -= item.bytes;
        Some(item)
    }

    fn tail(&mut self, segment: Segment) -> Option<u64> {
        let queue = &mut self.queues[segment as usize];
        while let Some(&(key, moved)) = queue.front() {
            if self.items.get(&key).is_some_and(|item| item.moved == moved) {
                return Some(key);
            }
            queue.pop_front();
        }
        None
    }

    fn age_of_tail(&mut self, now: UnixMillis, segment: Segment) -> Option<u64> {
        let key = self.tail(segment)?;
        Some(now.0 - self.items[&key].last_use.0)
    }

    fn move_tail(&mut self, segment: Segment) {
        let key = self.tail(segment).expect("the segment has items");
        let item = self.remove(key).expect("it is the tail");
        let destination = if item.is_active { Segment::Warm } else { Segment::Cold };
        self.push(key, item, destination);
    }

    fn is_above(&self, segment: Segment, percent: usize) -> bool {
        self.bytes[segment as usize] > self.capacity * percent / 100
    }

    fn is_warm_tail_too_old(&mut self, now: UnixMillis) -> bool {
        let ages = self.age_of_tail(now, Segment::Warm).zip(self.age_of_tail(now, Segment::Cold));
        ages.is_some_and(|(warm, cold)| warm > WARM_AGE_FACTOR * cold)
    }

    /// Returns a live item. An expired one is removed.
    fn find(&mut self, now: UnixMillis, key: u64) -> Option<&mut Item> {
        if self.items.get(&key)?.expiry.is_past(now) {
            self.remove(key);
        }
        self.items.get_mut(&key)
    }
}

impl Cache for SegmentedLru {
    fn get(&mut self, now: UnixMillis, key: u64) -> bool {
        let Some(item) = self.find(now, key) else { return false };
        item.is_active |= item.was_read;
        item.was_read = true;
        item.last_use = now;

        if item.is_active && item.segment == Segment::Cold {
            let item = self.remove(key).expect("it was just found");
            self.push(key, item, Segment::Warm);
        }
        true
    }

    fn increment(&mut self, now: UnixMillis, key: u64) -> bool {
        self.get(now, key)
    }

    fn set(&mut self, now: UnixMillis, key: u64, value_len: usize, expiry: Expiry) {
        self.remove(key);
        let bytes = memcached_bytes(value_len);
        let segment = Segment::Hot;
        let item = Item { segment, moved: 0, last_use: now, was_read: false, is_active: false, bytes, expiry };
        self.push(key, item, segment);

        while self.is_above(Segment::Hot, HOT_PERCENT_MAX) {
            self.move_tail(Segment::Hot);
        }
        while self.is_above(Segment::Warm, WARM_PERCENT_MAX) {
            self.move_tail(Segment::Warm);
        }
        if self.is_warm_tail_too_old(now) {
            self.move_tail(Segment::Warm);
        }

        while self.bytes.iter().sum::<usize>() > self.capacity {
            let oldest = self.tail(Segment::Cold).expect("the other segments are within their shares");
            self.remove(oldest);
        }
    }

    fn delete(&mut self, _: UnixMillis, key: u64) {
        self.remove(key);
    }
}
