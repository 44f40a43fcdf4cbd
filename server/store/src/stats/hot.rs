//! Finds the most frequently read keys of a shard, from a sample of its reads.

use std::cmp::Reverse;

use bytes::Bytes;
use memring_protocol::key::KEY_BYTES_MAX;

use crate::hash::table_hash;
use crate::memory::allocation;
use crate::space_saving::{Counter, SpaceSaving};

/// About one in this many reads is sampled.
pub(crate) const HOT_SAMPLE: u64 = 64;

/// The counts of hot keys are halved after this many seconds.
const HOT_DECAY_S: u32 = 60;

/// The number of counters. A key with more than 1/32 of the sampled reads is certain to have one.
const HOT_KEYS_MAX: usize = 32;

/// A frequently read key. About one read in 64 is sampled, and counts decay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotKey {
    /// The key, 1 to 250 bytes.
    pub key: Bytes,
    /// The estimated number of reads.
    pub reads: u64,
    /// The most by which reads of other keys may have inflated the estimate.
    pub error: u64,
}

/// A key without an allocation of its own.
#[derive(Clone, Debug)]
struct InlineKey {
    /// Avoids most comparisons of the bytes.
    hash: u64,
    len: u8,
    bytes: [u8; KEY_BYTES_MAX],
}

/// A sketch of a shard's most read keys. It allocates all its memory up front, because a read must not grow the store.
#[derive(Debug)]
pub(crate) struct HotKeys {
    keys: SpaceSaving<InlineKey, HOT_KEYS_MAX>,
    /// The number of reads until the next one is sampled.
    reads_until_sample: u64,
    /// When the counts are halved next, in unix seconds.
    age_at_s: u32,
}

impl HotKeys {
    pub(crate) fn new() -> Self {
        Self { keys: SpaceSaving::default(), reads_until_sample: HOT_SAMPLE, age_at_s: 0 }
    }

    /// Returns the bytes of its memory, which never change.
    pub(crate) fn bytes(&self) -> usize {
        allocation(HOT_KEYS_MAX * size_of::<Counter<InlineKey>>())
    }

    /// Counts down to the next sample, and returns whether this read must be passed to [`HotKeys::sample`].
    #[inline]
    pub(crate) fn is_sample_due(&mut self) -> bool {
        self.reads_until_sample -= 1;
        self.reads_until_sample == 0
    }

    /// Counts a sampled read and schedules the next. The interval varies with `noise`, so that it cannot resonate with
    /// a client's access pattern.
    #[cold]
    pub(crate) fn sample(&mut self, key: &[u8], noise: u64) {
        self.record(key);
        self.reads_until_sample = HOT_SAMPLE / 2 + table_hash(noise, 0) % HOT_SAMPLE;
    }

    /// Halves all counts if [`HOT_DECAY_S`] have passed since the last time.
    pub(crate) fn age_if_due(&mut self, now_s: u32) {
        if now_s >= self.age_at_s {
            self.age_at_s = now_s + HOT_DECAY_S;
            self.keys.halve();
        }
    }

    fn record(&mut self, key: &[u8]) {
        let hash = hash(key);
        let is_key = |known: &InlineKey| known.hash == hash && known.as_bytes() == key;
        self.keys.add(1, is_key, || InlineKey::new(hash, key));
    }

    /// Returns up to `keys_max` keys, hottest first. Their numbers count only the sampled reads. An estimate is
    /// never too low, apart from [`HotKeys::age_if_due`].
    pub(crate) fn top(&self, keys_max: usize) -> Vec<HotKey> {
        let mut counters: Vec<&Counter<InlineKey>> = self.keys.counters().iter().collect();
        counters.sort_by_key(|counter| (Reverse(counter.estimate), counter.item.as_bytes()));

        let listed = |Counter { item, estimate, error }: &Counter<InlineKey>| HotKey {
            key: Bytes::copy_from_slice(item.as_bytes()),
            reads: *estimate,
            error: *error,
        };
        counters.into_iter().take(keys_max).map(listed).collect()
    }
}

impl InlineKey {
    fn new(hash: u64, key: &[u8]) -> Self {
        let mut bytes = [0; KEY_BYTES_MAX];
        bytes[..key.len()].copy_from_slice(key);
        Self { hash, len: key.len() as u8, bytes }
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// Hashes a key, eight bytes at a time.
fn hash(key: &[u8]) -> u64 {
    let (words, rest) = key.as_chunks::<8>();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    let words = words.iter().chain(std::iter::once(&last));
    words.fold(key.len() as u64, |hash, word| table_hash(u64::from_le_bytes(*word), hash))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn key(number: u64) -> String {
        format!("key:{number}")
    }

    /// Keys of which number `n` comes about 1 / (n + 1) as often as number 0, in an order that looks random.
    fn skewed(reads: u64) -> impl Iterator<Item = u64> {
        (0..reads).map(|read| {
            let random = (table_hash(read, 7) >> 11) as f64 / (1u64 << 53) as f64;
            (5_000f64.powf(random) - 1.0) as u64
        })
    }

    #[test]
    fn the_hottest_keys_are_found_and_bounded_however_many_others_there_are() {
        let (mut hot, mut truth) = (HotKeys::new(), BTreeMap::<String, u64>::new());
        let bytes = hot.bytes();
        for number in skewed(100_000) {
            hot.record(key(number).as_bytes());
            *truth.entry(key(number)).or_default() += 1;
        }
        assert!(truth.len() > 1_000, "{} keys", truth.len());
        let top = hot.top(usize::MAX);
        assert_eq!((top.len(), hot.bytes()), (HOT_KEYS_MAX, bytes));
        assert!(top.is_sorted_by(|a, b| a.reads >= b.reads));
        for HotKey { key, reads: estimate, error } in &top {
            let reads = truth[std::str::from_utf8(key).expect("text")];
            assert!(estimate - error <= reads && reads <= *estimate, "{key:?}: {reads}, {estimate} - {error}");
        }
        let lowest = top[HOT_KEYS_MAX - 1].reads;
        assert!(lowest <= 100_000 / HOT_KEYS_MAX as u64);
        for (name, _) in truth.iter().filter(|&(_, &reads)| reads > lowest) {
            assert!(top.iter().any(|HotKey { key, .. }| key == name.as_bytes()), "{name} is missing");
        }
        let first: Vec<_> = hot.top(3).into_iter().map(|HotKey { key, .. }| key).collect();
        assert_eq!(first, ["key:0", "key:1", "key:2"]);
    }

    #[test]
    fn ageing_halves_what_was_and_bounds_still_hold() {
        let mut hot = HotKeys::new();
        let mut truth = BTreeMap::<String, f64>::new();
        for (read, number) in skewed(50_000).enumerate() {
            hot.record(key(number).as_bytes());
            *truth.entry(key(number)).or_default() += 1.0;
            if read % 10_000 == 9_999 {
                hot.keys.halve();
                truth.values_mut().for_each(|reads| *reads /= 2.0);
            }
        }
        for HotKey { key, reads: estimate, error } in hot.top(usize::MAX) {
            let reads = truth[std::str::from_utf8(&key).expect("text")];
            assert!(
                (estimate - error) as f64 <= reads && reads < estimate as f64 + 1.0,
                "{key:?}: {reads}, {estimate}"
            );
        }
    }

    #[test]
    fn what_is_no_longer_read_goes() {
        let mut hot = HotKeys::new();
        for number in 0..HOT_KEYS_MAX as u64 {
            (0..=number).for_each(|_| hot.record(key(number).as_bytes()));
        }
        // 32 is halved five times before it is 1, and dropped then.
        for left in [31, 30, 28, 24, 16, 0] {
            hot.keys.halve();
            let top = hot.top(usize::MAX);
            assert_eq!(top.len(), left);
            let first = HOT_KEYS_MAX - left;
            let mut numbers: Vec<String> =
                top.iter().map(|HotKey { key, .. }| String::from_utf8(key.to_vec()).expect("text")).collect();
            numbers.sort();
            let mut expected: Vec<String> = (first as u64..HOT_KEYS_MAX as u64).map(key).collect();
            expected.sort();
            assert_eq!(numbers, expected);
        }
    }

    #[test]
    fn keys_of_every_length_are_distinguished() {
        let mut hot = HotKeys::new();
        let long = [b'k'; KEY_BYTES_MAX];
        let keys = [&b"k"[..], b"kk", b"kkkkkkk", b"kkkkkkkk", b"kkkkkkkk\0", &long[..249], &long];
        for (reads, key) in keys.iter().enumerate() {
            (0..=reads).for_each(|_| hot.record(key));
        }
        let listed: Vec<HotKey> = hot.top(keys.len() + 1);
        let expected = keys.iter().enumerate().rev();
        assert_eq!(
            listed,
            expected
                .map(|(reads, key)| HotKey { key: Bytes::copy_from_slice(key), reads: reads as u64 + 1, error: 0 })
                .collect::<Vec<_>>()
        );
    }
}
