//! The first 64 bits of SHA-1: of one key, and of four at a time.
//!
//! Where the CPU has instructions for SHA-1, the `sha1` crate uses them. Where it has none, the rounds are
//! computed here: for one key with an eighth fewer instructions than by the crate's portable code, and for four keys
//! with half as many.

use std::num::Wrapping;
use std::ops::{Add, BitAnd, BitXor};

use sha1::block_api::compress;
use sha1::{Digest, Sha1};
use wide::u32x4;

/// The number of keys that are hashed at a time, one in each lane of a SIMD vector.
pub(crate) const LANES: usize = 4;

/// The longest message that fits one SHA-1 block together with its padding.
const ONE_BLOCK_BYTES_MAX: usize = 55;

/// SHA-1's initial state (FIPS 180-4, 5.3.1).
const START: [u32; 5] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476, 0xc3d2_e1f0];

/// The constants of twenty rounds each: FIPS 180-4, 4.2.1.
const CONSTANTS: [u32; 4] = [0x5a82_7999, 0x6ed9_eba1, 0x8f1b_bcdc, 0xca62_c1d6];

/// Returns the first 64 bits of a message's SHA-1.
pub(crate) fn first_bits(message: &[u8]) -> u64 {
    if message.len() > ONE_BLOCK_BYTES_MAX {
        let hash: [u8; 20] = Sha1::digest(message).into();
        return u64::from_be_bytes(hash[..8].try_into().expect("8 bytes of 20"));
    }
    let block = padded_block(message);
    if has_instructions() {
        let mut state = START;
        compress(&mut state, &[block]);
        return concat_words(state[0], state[1]);
    }
    let [a, b] = rounds(&schedule(&block));
    concat_words(a.0, b.0)
}

/// Like [`first_bits`], for four messages at once.
pub(crate) fn first_bits_of_each(messages: [&[u8]; LANES]) -> [u64; LANES] {
    if has_instructions() || messages.iter().any(|message| message.len() > ONE_BLOCK_BYTES_MAX) {
        return messages.map(first_bits);
    }
    // Without `map` on arrays: where the compiler did not inline it, a key took 200 instructions more.
    let blocks =
        [padded_block(messages[0]), padded_block(messages[1]), padded_block(messages[2]), padded_block(messages[3])];
    let mut words = [u32x4::ZERO; 80];
    for (at, word) in words[..16].iter_mut().enumerate() {
        let word_in = |lane: usize| word_of(&blocks[lane], at);
        *word = u32x4::from_array([word_in(0), word_in(1), word_in(2), word_in(3)]);
    }
    for at in 16..80 {
        words[at] = (words[at - 3] ^ words[at - 8] ^ words[at - 14] ^ words[at - 16]).rotated::<1>();
    }
    for (at, word) in words.iter_mut().enumerate() {
        *word += u32x4::splat(CONSTANTS[at / 20]);
    }
    let [a, b] = rounds(&words);
    let (a, b) = (a.to_array(), b.to_array());
    [concat_words(a[0], b[0]), concat_words(a[1], b[1]), concat_words(a[2], b[2]), concat_words(a[3], b[3])]
}

/// Whether the CPU has SHA-1 instructions. On other architectures than x86-64, the `sha1` crate is always used.
fn has_instructions() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("sha");
    #[cfg(not(target_arch = "x86_64"))]
    return true;
}

fn concat_words(first: u32, second: u32) -> u64 {
    u64::from(first) << 32 | u64::from(second)
}

/// Appends the bit 1, zeros, and the length in bits, to fill one block (FIPS 180-4, 5.1.1).
fn padded_block(message: &[u8]) -> [u8; 64] {
    let mut block = [0; 64];
    block[..message.len()].copy_from_slice(message);
    block[message.len()] = 0x80;
    block[62..].copy_from_slice(&(8 * message.len() as u16).to_be_bytes());
    block
}

fn word_of(block: &[u8; 64], at: usize) -> u32 {
    u32::from_be_bytes(block.as_chunks().0[at])
}

/// The words of all rounds, with their constants added.
fn schedule(block: &[u8; 64]) -> [Wrapping<u32>; 80] {
    let mut words = [0; 80];
    for (at, word) in words[..16].iter_mut().enumerate() {
        *word = word_of(block, at);
    }
    for at in 16..32 {
        words[at] = (words[at - 3] ^ words[at - 8] ^ words[at - 14] ^ words[at - 16]).rotate_left(1);
    }
    // Substituting the recurrence into itself makes four consecutive words independent of each other, so they are
    // computed together.
    for at in (32..80).step_by(4) {
        let four = |at: usize| u32x4::from_array([words[at], words[at + 1], words[at + 2], words[at + 3]]);
        let next = four(at - 6) ^ four(at - 16) ^ four(at - 28) ^ four(at - 32);
        words[at..at + 4].copy_from_slice(&next.rotated::<2>().to_array());
    }
    for (at, four) in words.as_chunks_mut().0.iter_mut().enumerate() {
        *four = (u32x4::from_array(*four) + u32x4::splat(CONSTANTS[at / 5])).to_array();
    }
    words.map(Wrapping)
}

/// A word of one message, or of several.
trait Word: Copy + Add<Output = Self> + BitXor<Output = Self> + BitAnd<Output = Self> {
    fn splat(value: u32) -> Self;
    fn rotated<const BITS: u32>(self) -> Self;
}

impl Word for Wrapping<u32> {
    fn splat(value: u32) -> Self {
        Self(value)
    }

    #[inline(always)]
    fn rotated<const BITS: u32>(self) -> Self {
        Self(self.0.rotate_left(BITS))
    }
}

impl Word for u32x4 {
    fn splat(value: u32) -> Self {
        Self::splat(value)
    }

    #[inline(always)]
    fn rotated<const BITS: u32>(self) -> Self {
        (self << BITS) | (self >> (32 - BITS))
    }
}

/// Runs the 80 rounds and returns the first two words of the hash (FIPS 180-4, 6.1.2). Each loop does 20 rounds with
/// one of the standard's functions Ch, Parity, Maj and Parity, written with fewer operations.
#[inline(always)]
fn rounds<W: Word>(words: &[W; 80]) -> [W; 2] {
    let mut state = START.map(W::splat);
    let (fives, _) = words.as_chunks();
    for five in &fives[..4] {
        state = five_rounds(state, |b, c, d| d ^ (b & (c ^ d)), five);
    }
    for five in &fives[4..8] {
        state = five_rounds(state, |b, c, d| b ^ c ^ d, five);
    }
    for five in &fives[8..12] {
        state = five_rounds(state, |b, c, d| (b & c) + (d & (b ^ c)), five);
    }
    for five in &fives[12..] {
        state = five_rounds(state, |b, c, d| b ^ c ^ d, five);
    }
    [state[0] + W::splat(START[0]), state[1] + W::splat(START[1])]
}

/// Five rounds rotate the variables back to their original roles, so no values need to be moved.
#[inline(always)]
fn five_rounds<W: Word>(
    [mut a, mut b, mut c, mut d, mut e]: [W; 5],
    f: impl Fn(W, W, W) -> W,
    words: &[W; 5],
) -> [W; 5] {
    e = e + words[0] + f(b, c, d) + a.rotated::<5>();
    b = b.rotated::<30>();
    d = d + words[1] + f(a, b, c) + e.rotated::<5>();
    a = a.rotated::<30>();
    c = c + words[2] + f(e, a, b) + d.rotated::<5>();
    e = e.rotated::<30>();
    b = b + words[3] + f(d, e, a) + c.rotated::<5>();
    d = d.rotated::<30>();
    a = a + words[4] + f(c, d, e) + b.rotated::<5>();
    c = c.rotated::<30>();
    [a, b, c, d, e]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_the_crate(message: &[u8]) -> u64 {
        let hash: [u8; 20] = Sha1::digest(message).into();
        u64::from_be_bytes(hash[..8].try_into().expect("8 bytes of 20"))
    }

    #[test]
    fn messages_of_all_lengths_are_hashed_as_by_the_crate() {
        let bytes: Vec<u8> = (0..250_u8).map(|byte| byte.wrapping_mul(167) ^ 0x5c).collect();
        for len in 0..bytes.len() {
            let message = &bytes[..len];
            assert_eq!(first_bits(message), by_the_crate(message), "{len}");
            let four = [message, &bytes[len / 2..len], b"", &bytes[..len.min(ONE_BLOCK_BYTES_MAX)]];
            assert_eq!(first_bits_of_each(four), four.map(by_the_crate), "{len}");
        }
    }

    /// Whatever this CPU has.
    #[test]
    fn the_rounds_computed_here_are_those_of_the_crate() {
        for message in [&b"abc"[..], b"", &[0xff; ONE_BLOCK_BYTES_MAX]] {
            let [a, b] = rounds(&schedule(&padded_block(message)));
            assert_eq!(concat_words(a.0, b.0), by_the_crate(message));
        }
    }
}
