//! Decides, as the store does, which new items are *light*: so much smaller than the others that they get a queue of
//! their own.

use super::keys::TrackedKey;

/// An item is light if it is this many times smaller than the one that the average written byte belongs to.
const LIGHT_FACTOR: f64 = 16.0;

/// The most of a pool's bytes that the light queue may keep.
const SHARE_MAX: f64 = 1.0 / 3.0;

/// Light items may outrun the others by the memory divided by this. More are a scan.
const DEBT_DIVISOR: f64 = 8.0;

/// The sizes of a pool's recent new items. Each counts for as many items as it stands for in the sample.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentSizes {
    bytes: f64,
    squares: f64,
    writes: f64,
    light_writes: f64,
    debt: f64,
}

impl RecentSizes {
    /// Records a new item, and returns whether it is light.
    pub(super) fn admits(&mut self, key: &TrackedKey, capacity_bytes: u64) -> bool {
        let (capacity, cost, size) = (capacity_bytes as f64, key.cost() as f64, key.size() as f64);
        self.bytes += cost;
        self.squares += cost * size;
        self.writes += cost / size;
        if self.bytes > 2.0 * capacity {
            for sum in [&mut self.bytes, &mut self.squares, &mut self.writes, &mut self.light_writes] {
                *sum /= 2.0;
            }
        }
        if !self.is_far_below_typical(key) {
            self.debt = (self.debt - cost / 2.0).max(0.0);
            return false;
        }
        let is_admitted = self.debt + cost <= capacity / DEBT_DIVISOR;
        if is_admitted {
            self.debt += cost;
            self.light_writes += cost / size;
        }
        is_admitted
    }

    pub(super) fn is_far_below_typical(&self, key: &TrackedKey) -> bool {
        key.size() as f64 * LIGHT_FACTOR * self.bytes < self.squares
    }

    /// Whether the light queue has more than its share of a pool's bytes.
    pub(super) fn is_above_share(&self, light_bytes: u64, pool_bytes: u64) -> bool {
        light_bytes > 0 && light_bytes as f64 > pool_bytes as f64 * (self.light_writes / self.writes).min(SHARE_MAX)
    }
}
