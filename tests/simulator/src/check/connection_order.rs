//! The order of two writes that one connection has sent for different keys.
//!
//! memcached runs them in turn. So once any client has seen the second, no read that starts later misses the first.
//! Each key alone may be linearizable although this is violated, so the other checkers cannot notice it.

use super::Operation;
use super::registers::Violation;

/// The index of the key that was written first.
pub const FIRST: usize = 0;

/// The index of the key that was written second.
pub const SECOND: usize = 1;

/// Whether a read shows a key before or after its only change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    /// The write has not taken effect.
    Old,
    /// The write has taken effect.
    New,
}

/// A successful read of one of the two keys.
pub type PairRead = Operation<(), Seen>;

/// Returns a violation if the reads prove that the second write has overtaken the first.
pub fn check_pair(reads: &[PairRead]) -> Option<Violation> {
    let showing = |key, seen| reads.iter().filter(move |read| read.key == key && read.outcome == seen);
    let early = showing(SECOND, Seen::New).min_by_key(|read| read.end_us)?;
    let late = showing(FIRST, Seen::Old).find(|read| read.start_us > early.end_us)?;

    Some(Violation(format!(
        "node {} showed the second write at {} us, and node {} lacked the first at {} us",
        early.node, early.end_us, late.node, late.start_us
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_read_that_lacks_the_first_write_is_a_violation() {
        let read =
            |key, start_us, outcome| PairRead { key, action: (), node: 0, start_us, end_us: start_us + 10, outcome };

        for (second, first, first_start_us, is_violation) in [
            (Seen::New, Seen::Old, 11, true),
            (Seen::New, Seen::Old, 9, false),
            (Seen::New, Seen::New, 11, false),
            (Seen::Old, Seen::Old, 11, false),
        ] {
            let reads = [read(SECOND, 0, second), read(FIRST, first_start_us, first)];
            assert_eq!(check_pair(&reads).is_some(), is_violation, "{reads:?}");
        }
    }
}
