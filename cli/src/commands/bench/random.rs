//! Seeds the random numbers of a load. A seed gives the same load on every machine and in every release.

use memring_splitmix::{SplitMix64, mix};

/// Returns the generator for one stream of a seed. Each connection has its own stream.
pub(super) fn seeded(seed: u64, stream: u64) -> SplitMix64 {
    SplitMix64(mix(seed) ^ mix(!stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_and_a_stream_decide_all() {
        let numbers = |seed, stream| {
            let mut random = seeded(seed, stream);
            [random.next_u64(), random.next_u64(), random.next_u64()]
        };
        assert_eq!(numbers(1, 2), numbers(1, 2));
        assert_ne!(numbers(1, 2), numbers(1, 3));
        assert_ne!(numbers(1, 2), numbers(2, 2));
        assert_ne!(numbers(1, 2), numbers(2, 1));
    }
}
