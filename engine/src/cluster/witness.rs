//! Which replicas prove that a version is the newest acknowledged one, although replicas evict.
//!
//! `look` applies this rule to one key. Recovery applies it to a partition: a new copy counts as a witness from then on, so it must
//! not keep an entry that only a replica with an outdated copy has given.

use memring_protocol::key::Token;
use memring_protocol::level::majority;
use memring_protocol::version::Stamp;

/// How many of so many replicas overlap every majority.
pub fn witnesses_needed(replicas: usize) -> usize {
    replicas - majority(replicas) + 1
}

/// How many witnesses an empty replica must find for each entry that it copies. The source of an entry is one, so one needs no check.
pub fn witnesses_to_copy(replicas: usize) -> usize {
    Some(witnesses_needed(replicas)).filter(|needed| *needed > 1).unwrap_or(0)
}

/// Whether a replica with this eviction mark that lacks a key has never stored a version at or above `stamp`.
///
/// An equal mark does not count. A version that a majority has evicted is then never proven again, even if a late message brings it to
/// another replica after a client was told that the key is absent.
pub fn rules_out_newer(eviction_mark: Stamp, stamp: Stamp) -> bool {
    eviction_mark < stamp || eviction_mark == Stamp::ZERO
}

/// What one replica has given of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourceCopy {
    /// Its eviction mark.
    pub eviction_mark: Stamp,
    /// The tokens of its entries. They are not collected while the mark is zero.
    pub tokens: Vec<Token>,
}

/// The complete copies that a partition was recovered from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Witnesses {
    needed: usize,
    copies: Vec<SourceCopy>,
}

impl Witnesses {
    /// So many of these copies must be witnesses of an entry; all of them, if they are fewer.
    pub fn new(needed: usize, mut copies: Vec<SourceCopy>) -> Self {
        copies.iter_mut().for_each(|copy| copy.tokens.sort_unstable());
        Self { needed: needed.min(copies.len()), copies }
    }

    /// The highest eviction mark of the copies.
    pub fn eviction_mark(&self) -> Stamp {
        self.copies.iter().map(|copy| copy.eviction_mark).max().unwrap_or_default()
    }

    /// Whether the newest entry that was given for a token, with this stamp, is proven.
    pub fn prove(&self, token: Token, stamp: Stamp) -> bool {
        let is_witness = |copy: &&SourceCopy| {
            rules_out_newer(copy.eviction_mark, stamp) || copy.tokens.binary_search(&token).is_ok()
        };
        self.copies.iter().filter(is_witness).count() >= self.needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovered_entry_needs_sources_that_hold_its_key_or_have_evicted_nothing_as_new() {
        let copy = |mark, tokens: &[u64]| SourceCopy {
            eviction_mark: Stamp(mark),
            tokens: tokens.iter().copied().map(Token).collect(),
        };
        let witnesses = Witnesses::new(2, vec![copy(9, &[3, 2, 1]), copy(7, &[1]), copy(8, &[2])]);
        assert_eq!([1, 2, 3].map(|token| witnesses.prove(Token(token), Stamp(5))), [true, true, false]);
        assert_eq!([7, 8].map(|stamp| witnesses.prove(Token(3), Stamp(stamp))), [false, true]);
        assert_eq!(witnesses.eviction_mark(), Stamp(9));
        assert!(Witnesses::new(2, vec![copy(9, &[3])]).prove(Token(3), Stamp(5)), "the last copy is the truth");
    }
}
