//! Seeds the random numbers from which every load and trace is drawn.

use memring_splitmix::SplitMix64;

/// Returns a well-mixed function of a number.
pub(crate) fn hash(number: u64) -> u64 {
    SplitMix64(number).next_u64()
}

/// Returns the generator for a seed. Hashing separates the sequences of neighbouring seeds.
pub(crate) fn seeded(seed: u64) -> SplitMix64 {
    SplitMix64(hash(seed))
}
