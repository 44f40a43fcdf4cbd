//! Random numbers that spread the actions of many clients over time. They must not be used where guessing them would
//! help an attacker.

use std::hash::{BuildHasher, RandomState};

/// Returns a random number from 0 to below 1. Each process gets a different sequence.
pub(crate) fn random_fraction() -> f64 {
    (RandomState::new().hash_one(0) >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::random_fraction;

    #[test]
    fn chances_are_between_0_and_1_and_differ() {
        let chances: Vec<f64> = (0..100).map(|_| random_fraction()).collect();
        assert!(chances.iter().all(|random_fraction| (0.0..1.0).contains(random_fraction)));
        let low = chances.iter().filter(|&&random_fraction| random_fraction < 0.5).count();
        assert!((10..90).contains(&low), "{low} of a hundred are in the lower half");
    }
}
