//! The ghost queue of the eviction policy: fingerprints of evicted keys, each with its [`Ghost`].
//!
//! A key's hash chooses a *bucket* of eight fingerprints, which drops its oldest for each new one. That takes 2 bytes
//! per fingerprint, without links or a separate table. The false positive rate is at most 8 in 16,384.
//!
//! The number of buckets follows the number of items. Each [`GhostQueue::fit`] migrates only a few buckets, so no write
//! waits for a copy of millions. A hash maps to its bucket proportionally, so growing moves it only to a higher index,
//! and shrinking to a lower one. A resize can therefore work in place: growing fills the buckets from the last one
//! down, and shrinking from the first one up. The *frontier* separates the migrated buckets from the others.

use crate::memory::allocation;
use crate::policy::Ghost;

/// Eight slots of 16 bits, with the newest in the lowest bits. A slot is 0 if it is empty. Otherwise its upper 14 bits
/// are the fingerprint, and the others [`WAS_IN_MAIN`] and [`WAS_MISSED`].
type Bucket = u128;

const BUCKET_LEN: usize = 8;

const FINGERPRINT_BITS: u32 = 16;

const WAS_IN_MAIN: u16 = 1;
const WAS_MISSED: u16 = 1 << 1;
const FLAGS: u16 = WAS_IN_MAIN | WAS_MISSED;

/// Only this many of a bucket's newest slots are marked as missed. An older one could drop out before its refill, and
/// would then count as lost.
const MARKED_SLOTS: u32 = 6;

/// Buckets that even an empty store has: 64 fingerprints.
const BUCKETS_MIN: usize = 8;

/// Buckets per *chunk*, the unit of allocation. A chunk has 16 KiB, which bounds what one call clears or copies. A call
/// may also copy the list of chunks: 16 bytes for each, or 20 KB when ten million keys are remembered.
const CHUNK_BUCKETS: usize = 1024;

/// There are a quarter more slots than items, because the slots of keys that have returned stay empty.
const HEADROOM_DIVISOR: usize = 4;

/// There is no resize while the number of slots is within an eighth of what the items need.
const SLACK_DIVISOR: usize = 8;

/// Buckets that one [`GhostQueue::fit`] migrates. Each write calls it once and adds at most one item, and a bucket has
/// eight slots. So a resize completes before the items have grown by another thirtieth.
const BUCKETS_PER_FIT: usize = 4;

/// 1.0 in fixed point with 32 fractional bits.
const ONE: u64 = 1 << 32;

#[derive(Debug)]
pub(crate) struct GhostQueue {
    /// Each has [`CHUNK_BUCKETS`], except the last. A chunk is empty until growth reaches it.
    chunks: Vec<Box<[Bucket]>>,
    /// Bytes of the chunks and of their list.
    bytes: usize,
    /// The size in buckets; during a resize, the old size.
    buckets: usize,
    /// The new size during a resize, and otherwise equal to `buckets`.
    target: usize,
    /// In the new size: the first migrated bucket when growing, or the first unmigrated one when shrinking.
    frontier: usize,
}

impl GhostQueue {
    pub(crate) fn new() -> Self {
        let chunks = vec![chunk(BUCKETS_MIN)];
        let mut ghost = Self { chunks, bytes: 0, buckets: BUCKETS_MIN, target: BUCKETS_MIN, frontier: 0 };
        ghost.bytes = ghost.list_bytes() + chunk_bytes(BUCKETS_MIN);
        ghost
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the most bytes that [`GhostQueue::fit`] for up to `items` items would allocate. It grows by one chunk at
    /// a time.
    pub(super) fn growth_bytes(&self, items: usize) -> usize {
        if self.target > self.buckets {
            let next = (self.frontier - 1) / CHUNK_BUCKETS;
            return if self.chunks[next].is_empty() { chunk_bytes(chunk_len(next, self.target)) } else { 0 };
        }
        let Some(target) = self.resize_target(items).filter(|&target| target > self.buckets) else { return 0 };
        let (last, list) = (self.chunks.len() - 1, target.div_ceil(CHUNK_BUCKETS));
        let longer = chunk_bytes(chunk_len(last, target)) - chunk_bytes(self.chunks[last].len());
        longer + list_bytes(list.max(self.chunks.capacity())) - self.list_bytes()
    }

    /// Whether a resize is in progress. It drops fingerprints of any age.
    pub(super) fn is_resizing(&self) -> bool {
        self.target != self.buckets
    }

    /// Does one step of resizing for `items` items, if the size is off by more than an eighth. A resize in progress is
    /// finished first.
    pub(super) fn fit(&mut self, items: usize) {
        if self.target != self.buckets {
            return self.migrate();
        }
        if let Some(target) = self.resize_target(items) {
            self.begin_resize(target);
        }
    }

    /// Returns whether the key that drops out for this one was missed.
    #[inline(always)]
    pub(super) fn remember(&mut self, hash: u64, was_in_main: bool) -> bool {
        let bucket = self.bucket(hash);
        let oldest = (*bucket >> (Bucket::BITS - FINGERPRINT_BITS)) as u16;

        *bucket = *bucket << FINGERPRINT_BITS | Bucket::from(fingerprint(hash) | u16::from(was_in_main));
        oldest & WAS_MISSED != 0
    }

    /// Forgets a key and returns what was known of it. Its slot stays empty, so that the others age at the same rate.
    #[inline(always)]
    pub(super) fn take(&mut self, hash: u64) -> Option<Ghost> {
        self.clear_bits(hash, u16::MAX)
    }

    /// Like [`GhostQueue::take`], but forgets only that the key was missed.
    pub(super) fn clear_missed(&mut self, hash: u64) -> Option<Ghost> {
        self.clear_bits(hash, WAS_MISSED)
    }

    /// Remembers that a key was missed. Returns false if it is unknown, or about to be forgotten.
    pub(super) fn mark_missed(&mut self, hash: u64) -> bool {
        let bucket = self.bucket(hash);
        let Some(first_bit) = find(*bucket, hash).filter(|bit| *bit < MARKED_SLOTS * FINGERPRINT_BITS) else {
            return false;
        };

        *bucket |= Bucket::from(WAS_MISSED) << first_bit;
        true
    }

    pub(super) fn contains(&self, hash: u64) -> bool {
        self.peek(hash).is_some()
    }

    #[inline]
    pub(super) fn peek(&self, hash: u64) -> Option<Ghost> {
        let bucket = self.prefetch(hash);
        find(bucket, hash).map(|first_bit| ghost_at(bucket, first_bit))
    }

    /// Loads the bucket of a hash.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: u64) -> Bucket {
        let at = if self.target == self.buckets { scale(hash, self.target) } else { self.bucket_during_resize(hash) };
        self.chunks[at / CHUNK_BUCKETS][at % CHUNK_BUCKETS]
    }

    /// Clears bits of a key's slot, and returns what it said before.
    #[inline(always)]
    fn clear_bits(&mut self, hash: u64, bits: u16) -> Option<Ghost> {
        let bucket = self.bucket(hash);
        let first_bit = find(*bucket, hash)?;
        let ghost = ghost_at(*bucket, first_bit);

        *bucket &= !(Bucket::from(bits) << first_bit);
        Some(ghost)
    }

    fn bucket(&mut self, hash: u64) -> &mut Bucket {
        let at = if self.target == self.buckets { scale(hash, self.target) } else { self.bucket_during_resize(hash) };
        &mut self.chunks[at / CHUNK_BUCKETS][at % CHUNK_BUCKETS]
    }

    /// Returns the bucket of a hash while a resize is in progress.
    #[inline(never)]
    fn bucket_during_resize(&self, hash: u64) -> usize {
        let at = scale(hash, self.target);
        let is_migrated = if self.target > self.buckets { at >= self.frontier } else { at < self.frontier };
        if is_migrated { at } else { scale(hash, self.buckets) }
    }

    /// Returns the size in buckets for `items` items if a resize is needed. It at most doubles or halves.
    fn resize_target(&self, items: usize) -> Option<usize> {
        let (current, keys) = (self.buckets * BUCKET_LEN, items + items / HEADROOM_DIVISOR);
        if keys.abs_diff(current) <= current / SLACK_DIVISOR {
            return None;
        }
        let target = keys.div_ceil(BUCKET_LEN).clamp(self.buckets / 2, self.buckets * 2).max(BUCKETS_MIN);
        (target != self.buckets).then_some(target)
    }

    #[inline(never)]
    fn begin_resize(&mut self, target: usize) {
        self.target = target;
        self.frontier = if target > self.buckets { target } else { 0 };
        if target > self.buckets {
            let last = self.chunks.len() - 1;
            self.set_chunk_len(last, chunk_len(last, target));
            let list = target.div_ceil(CHUNK_BUCKETS);
            self.bytes -= self.list_bytes();
            self.chunks.reserve_exact(list - self.chunks.len());
            self.chunks.resize_with(list, Box::default);
            self.bytes += self.list_bytes();
        }
    }

    /// Fills the next few buckets of the new size, within one chunk, and finishes the resize after the last.
    #[inline(never)]
    fn migrate(&mut self) {
        let grows = self.target > self.buckets;
        if grows {
            let at = (self.frontier - 1) / CHUNK_BUCKETS;
            if self.chunks[at].is_empty() {
                self.set_chunk_len(at, chunk_len(at, self.target));
            }
        }
        // The number of old buckets per new bucket, in fixed point.
        let width = self.buckets as u64 * ONE / self.target as u64;
        for _ in 0..BUCKETS_PER_FIT {
            let at = if grows { self.frontier - 1 } else { self.frontier };
            self.chunks[at / CHUNK_BUCKETS][at % CHUNK_BUCKETS] = self.merge_old_buckets(at as u64 * width, width);
            self.frontier = if grows { at } else { at + 1 };
            if self.frontier == if grows { 0 } else { self.target } {
                return self.finish_resize();
            }
            if grows && at.is_multiple_of(CHUNK_BUCKETS) {
                return;
            }
        }
    }

    fn finish_resize(&mut self) {
        let list = self.target.div_ceil(CHUNK_BUCKETS);
        for at in list..self.chunks.len() {
            self.set_chunk_len(at, 0);
        }
        self.bytes -= self.list_bytes();
        self.chunks.truncate(list);
        self.chunks.shrink_to_fit();
        self.bytes += self.list_bytes();
        self.set_chunk_len(list - 1, chunk_len(list - 1, self.target));
        self.buckets = self.target;
        self.frontier = 0;
    }

    /// Builds a new bucket from the old buckets in `from..from + width` (in fixed point), taking the newest
    /// fingerprints of each in proportion to its overlap. A fingerprint does not reveal where in its bucket the hash
    /// fell, so both halves of a split bucket get the newest.
    fn merge_old_buckets(&self, from: u64, width: u64) -> Bucket {
        let to = from + width;
        let (first, last) = (from / ONE, ((to - 1) / ONE).min(self.buckets as u64 - 1));
        let bucket = |at: u64| self.chunks[at as usize / CHUNK_BUCKETS][at as usize % CHUNK_BUCKETS];
        let mut merged = bucket(first);
        for at in first + 1..=last {
            // `merged` covers `from..at`. Mix in bucket `at`, weighted by the length of its overlap with the range.
            merged = interleaved(merged, at * ONE - from, bucket(at), to.min((at + 1) * ONE) - at * ONE);
        }
        merged
    }

    fn set_chunk_len(&mut self, at: usize, len: usize) {
        let current = self.chunks[at].len();
        if len != current {
            let mut other = chunk(len);
            let kept = len.min(current);
            other[..kept].copy_from_slice(&self.chunks[at][..kept]);
            self.chunks[at] = other;
            self.bytes = self.bytes + chunk_bytes(len) - chunk_bytes(current);
        }
    }

    fn list_bytes(&self) -> usize {
        list_bytes(self.chunks.capacity())
    }
}

/// Returns the first bit of the newest slot with a hash's fingerprint.
#[inline(always)]
fn find(bucket: Bucket, hash: u64) -> Option<u32> {
    const LOWEST_BITS: u64 = u64::MAX / 0xffff;
    const HIGHEST_BITS: u64 = LOWEST_BITS << (FINGERPRINT_BITS - 1);
    const FLAG_BITS: u64 = LOWEST_BITS * FLAGS as u64;

    // Search four slots at once in each 64-bit half (a SWAR zero-lane search). XOR with `pattern` makes a matching slot
    // zero, and `(x - 1) & !x` sets the highest bit of a zero slot. The borrow may also mark slots above that one, so
    // only the lowest hit is used.
    let pattern = LOWEST_BITS * u64::from(fingerprint(hash));
    let zeros = |differences: u64| differences.wrapping_sub(LOWEST_BITS) & !differences & HIGHEST_BITS;
    let [low, high] = [bucket as u64, (bucket >> 64) as u64].map(|half| zeros(half & !FLAG_BITS ^ pattern));
    if low | high == 0 {
        return None;
    }

    let last_bit = if low != 0 { low.trailing_zeros() } else { 64 + high.trailing_zeros() };
    Some(last_bit + 1 - FINGERPRINT_BITS)
}

#[inline(always)]
fn ghost_at(bucket: Bucket, first_bit: u32) -> Ghost {
    let slot = (bucket >> first_bit) as u16;
    Ghost { was_in_main: slot & WAS_IN_MAIN != 0, was_missed: slot & WAS_MISSED != 0 }
}

/// Interleaves the newest fingerprints of two buckets in proportion to their shares. When one runs out, the other fills
/// the rest.
fn interleaved(mut one: Bucket, share: u64, mut other: Bucket, other_share: u64) -> Bucket {
    if one | other == 0 {
        return 0;
    }
    // `one` earns `share` in each step, and supplies a fingerprint whenever its credit reaches `all`. Start with half
    // of that, so that a small share is rounded and not always last.
    let (mut merged, all) = (0, share + other_share);
    let mut credit = all / 2;
    for _ in 0..BUCKET_LEN {
        credit += share;
        let is_due = credit >= all;
        credit -= if is_due { all } else { 0 };
        let from = if (is_due || other == 0) && one != 0 { &mut one } else { &mut other };
        // Shift in from the top. After eight steps the first fingerprint taken, the newest, is in the lowest slot.
        merged = merged >> FINGERPRINT_BITS | *from << (Bucket::BITS - FINGERPRINT_BITS);
        *from >>= FINGERPRINT_BITS;
    }
    merged
}

/// Returns the low 14 bits of a hash as a slot's upper bits, and never 0. The hash's high bits choose the bucket.
fn fingerprint(hash: u64) -> u16 {
    ((hash as u16) << FLAGS.count_ones()).max(FLAGS + 1)
}

/// Maps a hash proportionally to `0..buckets`, which need not be a power of two.
fn scale(hash: u64, buckets: usize) -> usize {
    ((u128::from(hash) * buckets as u128) >> 64) as usize
}

/// Returns the length of chunk `at` in a queue of `buckets` buckets.
fn chunk_len(at: usize, buckets: usize) -> usize {
    (buckets - at * CHUNK_BUCKETS).min(CHUNK_BUCKETS)
}

fn chunk(len: usize) -> Box<[Bucket]> {
    vec![0; len].into()
}

fn chunk_bytes(len: usize) -> usize {
    allocation(len * size_of::<Bucket>())
}

fn list_bytes(capacity: usize) -> usize {
    allocation(capacity * size_of::<Box<[Bucket]>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::table_hash;

    fn hash(key: u64) -> u64 {
        table_hash(key, 1)
    }

    /// Fits until nothing changes any more, and checks every step; the number of steps.
    fn settle(ghost: &mut GhostQueue, items: usize) -> usize {
        for step in 0.. {
            let (bytes, growth) = (ghost.bytes(), ghost.growth_bytes(items));
            assert!(growth <= chunk_bytes(CHUNK_BUCKETS) + list_bytes(ghost.target * 2 / CHUNK_BUCKETS));
            let before = (ghost.buckets, ghost.target, ghost.frontier);
            ghost.fit(items);
            assert!(ghost.bytes() <= bytes + growth, "{items} items, step {step}");
            assert_eq!(ghost.bytes(), counted(ghost));
            if before == (ghost.buckets, ghost.target, ghost.frontier) {
                return step;
            }
        }
        unreachable!("it settles")
    }

    fn counted(ghost: &GhostQueue) -> usize {
        ghost.chunks.iter().map(|chunk| chunk_bytes(chunk.len())).sum::<usize>() + ghost.list_bytes()
    }

    fn taken(ghost: &mut GhostQueue, keys: std::ops::Range<u64>) -> usize {
        keys.filter(|&key| ghost.take(hash(key)).is_some()).count()
    }

    #[test]
    fn it_remembers_once_and_forgets_the_oldest_first() {
        let mut ghost = GhostQueue::new();
        ghost.remember(hash(0), false);
        assert!(ghost.take(hash(0)).is_some());
        assert!(ghost.take(hash(0)).is_none());
        for key in 0..10_000 {
            ghost.remember(hash(key), false);
        }
        assert!((9_990..10_000).any(|key| ghost.take(hash(key)).is_some()));
        // One or two are taken for others that are there.
        assert!(taken(&mut ghost, 0..9_000) < 10);
    }

    #[test]
    fn a_fingerprint_taken_leaves_the_others_in_their_order() {
        // The same bucket: the high bits are equal.
        for freed in 1..=8 {
            let mut ghost = GhostQueue::new();
            for hash in 1..=8 {
                ghost.remember(hash, hash % 3 == 0);
            }
            let taken = [ghost.take(freed), ghost.take(freed)].map(|taken| taken.map(|taken| taken.was_in_main));
            assert_eq!(taken, [Some(freed % 3 == 0), None], "{freed}");
            // Its slot stays empty: the next two push the oldest two out, there or not.
            ghost.remember(9, false);
            ghost.remember(10, false);
            let left: Vec<u64> = (1..=10).filter(|&hash| ghost.take(hash).is_some()).collect();
            let expected: Vec<u64> = (3..=10).filter(|&hash| hash != freed).collect();
            assert_eq!(left, expected);
        }
    }

    #[test]
    fn a_miss_is_remembered_until_the_key_is_stored() {
        let mut ghost = GhostQueue::new();
        for hash in 1..=8 {
            ghost.remember(hash, true);
        }
        assert_eq!([2, 3, 9].map(|hash| ghost.mark_missed(hash)), [false, true, false]);

        assert_eq!(ghost.clear_missed(3), Some(Ghost { was_in_main: true, was_missed: true }));
        assert_eq!(ghost.take(3), Some(Ghost { was_in_main: true, was_missed: false }));
    }

    #[test]
    fn strangers_are_taken_for_known_in_eight_of_16384_cases() {
        let mut ghost = GhostQueue::new();
        settle(&mut ghost, 100);
        for key in 0..100_000 {
            ghost.remember(hash(key), false);
        }
        let strangers = 2_000_000;
        let mistaken = taken(&mut ghost, 1_000_000..1_000_000 + strangers);
        // Each false positive empties a slot, so there are fewer; the bound is for a full bucket.
        assert!((1..=strangers as usize * 8 / 16_384).contains(&mistaken), "{mistaken}");
    }

    #[test]
    fn its_size_follows_the_items_within_an_eighth() {
        let mut ghost = GhostQueue::new();
        for items in [64, 72, 73, 1000, 1120, 1130, 100_000, 90_000, 50_000, 8192, 9300, 8193, 10, 0] {
            settle(&mut ghost, items);
            let (capacity, items) = (ghost.buckets * BUCKET_LEN, items + items / HEADROOM_DIVISOR);
            let most = (items + items / 7 + BUCKET_LEN).max(BUCKETS_MIN * BUCKET_LEN);
            assert!(capacity + capacity / 8 >= items && capacity <= most, "{items} items, {capacity}");
            assert!(ghost.bytes() <= capacity * 2 + capacity / 100 + 64, "{items} items, {} bytes", ghost.bytes());
        }
        assert_eq!(ghost.bytes(), GhostQueue::new().bytes());
    }

    #[test]
    fn it_keeps_up_with_items_that_come_one_a_write() {
        let mut ghost = GhostQueue::new();
        for items in 0..300_000 {
            ghost.fit(items);
            let (capacity, items) = (ghost.buckets * BUCKET_LEN, items + items / HEADROOM_DIVISOR);
            assert!(items < 64 || items <= capacity + capacity / 5 + BUCKET_LEN, "{items} items, {capacity}");
        }
    }

    #[test]
    fn a_resize_keeps_most_of_what_it_remembers() {
        for (before, after) in
            [(20_000, 23_000), (20_000, 17_000), (20_000, 30_000), (20_000, 40_000), (20_000, 10_100)]
        {
            let mut ghost = GhostQueue::new();
            settle(&mut ghost, before);
            let newest = before.min(after) as u64 / 2;
            for key in 0..newest {
                ghost.remember(hash(key), false);
            }
            let mut same = GhostQueue::new();
            settle(&mut same, before);
            for key in 0..newest {
                same.remember(hash(key), false);
            }
            let steps = settle(&mut ghost, after);
            assert!(steps > after / BUCKET_LEN / BUCKETS_PER_FIT, "{steps} steps: it went at once");
            let (kept, all) = (taken(&mut ghost, 0..newest), taken(&mut same, 0..newest));
            assert!(kept * 4 > all * 3, "{before} to {after}: {kept} of {all}");
        }
    }

    #[test]
    fn what_is_remembered_during_a_resize_is_found_during_and_after_it() {
        for after in [23_000, 17_000, 40_000] {
            let mut ghost = GhostQueue::new();
            settle(&mut ghost, 20_000);
            let mut found = 0;
            for key in 0..500 {
                ghost.remember(hash(key), false);
                ghost.fit(after);
                ghost.remember(hash(1_000_000 + key), false);
                assert!(ghost.take(hash(1_000_000 + key)).is_some(), "to {after}, {key}");
                assert!(ghost.take(hash(key)).is_some() || ghost.buckets == ghost.target, "to {after}, {key}");
                ghost.remember(hash(key), false);
            }
            settle(&mut ghost, after);
            found += taken(&mut ghost, 0..500);
            assert!(found > 450, "to {after}: {found}");
        }
    }
}
