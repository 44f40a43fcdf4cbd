//! Remembers why recently removed keys were removed.
//!
//! A read that finds an expired or flushed item reclaims it, so the record is gone by the time an operator investigates
//! the miss. The table is direct-mapped: a removal overwrites an earlier one in the same bucket. Evictions are in the
//! ghost queue instead.

use memring_protocol::key::Token;
use memring_protocol::key_report::{KeyEvent, KeyEventKind};

use crate::memory::allocation;

/// The table takes at most a 1,024th of a shard's memory.
const SHARD_BYTES_PER_BUCKET: usize = 1024 * size_of::<u64>();

/// 16 KiB. The table does not shrink, so it must stay small beside the lowest limit that `cache_memlimit` can set.
const BUCKETS_MAX: usize = 2048;

/// A bucket has the time in unix milliseconds in its lowest bits, then the kind, then the key's fingerprint.
const TIME_BITS: u32 = 43;
const KIND_BITS: u32 = 2;
const FINGERPRINT_SHIFT: u32 = TIME_BITS + KIND_BITS;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
const KIND_MASK: usize = (1 << KIND_BITS) - 1;

/// The kinds by their number in a bucket, which starts at 1: 0 is an empty bucket.
const KINDS: [KeyEventKind; 3] = [KeyEventKind::Expired, KeyEventKind::Flushed, KeyEventKind::Deleted];

#[derive(Debug)]
pub(crate) struct Removals {
    buckets: Box<[u64]>,
    /// The time of the latest flush that caused a removal which was later overwritten in the table.
    overflowed_flush_ms: Option<u64>,
}

impl Removals {
    pub(crate) fn new(shard_bytes: usize) -> Self {
        let buckets = (shard_bytes / SHARD_BYTES_PER_BUCKET).clamp(1, BUCKETS_MAX);
        Self { buckets: vec![0; buckets].into(), overflowed_flush_ms: None }
    }

    pub(crate) fn bytes(&self) -> usize {
        allocation(size_of_val(&*self.buckets))
    }

    /// Records a removal, unless a later one of the same key is known.
    pub(crate) fn insert(&mut self, token: Token, removal: KeyEvent) {
        let Some(kind) = KINDS.iter().position(|kind| *kind == removal.kind) else { return };
        let index = self.index(token);

        let is_same_key = self.buckets[index] >> FINGERPRINT_SHIFT == fingerprint(token);
        match decode(self.buckets[index]) {
            Some(known) if is_same_key && known.at_ms > removal.at_ms => return,
            Some(KeyEvent { kind: KeyEventKind::Flushed, at_ms }) if !is_same_key => {
                self.overflowed_flush_ms = self.overflowed_flush_ms.max(Some(at_ms));
            }
            _ => {}
        }

        self.buckets[index] = encode(token, kind, removal.at_ms);
    }

    /// Returns the latest removal of a key. Another key in its bucket is mistaken for it with odds of 1 in 500,000.
    pub(crate) fn find(&self, token: Token) -> Option<KeyEvent> {
        let bucket = self.buckets[self.index(token)];
        decode(bucket).filter(|_| bucket >> FINGERPRINT_SHIFT == fingerprint(token))
    }

    pub(crate) fn overflowed_flush_ms(&self) -> Option<u64> {
        self.overflowed_flush_ms
    }

    fn index(&self, token: Token) -> usize {
        (usize::from(token.0 as u16) * self.buckets.len()) >> u16::BITS
    }
}

/// Returns 19 bits of the token that choose neither the shard (the highest) nor the bucket (the lowest).
fn fingerprint(token: Token) -> u64 {
    (token.0 >> u16::BITS) & (u64::MAX >> FINGERPRINT_SHIFT)
}

/// `kind` is an index into [`KINDS`].
#[inline]
fn encode(token: Token, kind: usize, at_ms: u64) -> u64 {
    let number = kind as u64 + 1;
    (fingerprint(token) << FINGERPRINT_SHIFT) | (number << TIME_BITS) | at_ms.min(TIME_MASK)
}

fn decode(bucket: u64) -> Option<KeyEvent> {
    let number = (bucket >> TIME_BITS) as usize & KIND_MASK;
    let kind = number.checked_sub(1)?;
    Some(KeyEvent { kind: KINDS[kind], at_ms: bucket & TIME_MASK })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn token(number: u32) -> Token {
        Token::of(&number.to_le_bytes())
    }

    #[test]
    fn the_latest_removal_of_a_key_is_kept() {
        let mut removals = Removals::new(16 << 20);
        assert_eq!(removals.find(token(1)), None);
        for (kind, at_ms) in KINDS.into_iter().zip(NOW_MS..) {
            removals.insert(token(1), KeyEvent { kind, at_ms });
            removals.insert(token(1), KeyEvent { kind: KeyEventKind::Deleted, at_ms: at_ms - 1 });
            assert_eq!(removals.find(token(1)), Some(KeyEvent { kind, at_ms }));
        }
        assert_eq!((removals.find(token(2)), removals.overflowed_flush_ms()), (None, None));
    }

    #[test]
    fn a_large_flush_overflows_the_table_and_no_other_key_is_taken_for_flushed() {
        let mut removals = Removals::new(1 << 30);
        let flushed = KeyEvent { kind: KeyEventKind::Flushed, at_ms: NOW_MS };
        (0..10_000).for_each(|number| removals.insert(token(number), flushed));
        assert_eq!((removals.find(token(9_999)), removals.overflowed_flush_ms()), (Some(flushed), Some(NOW_MS)));
        assert!((10_000..12_000).all(|number| removals.find(token(number)).is_none()));
        assert_eq!(removals.bytes(), allocation(16 << 10));
    }
}
