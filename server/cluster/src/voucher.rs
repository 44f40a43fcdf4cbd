//! Decides whether an entry that a recovering replica has copied is the newest acknowledged version of its key.
//!
//! A replica that lacks a key may never have had it, or may have evicted a newer version. Its [`EvictionMark`] shows
//! which. Each acknowledged write is on a majority, so no newer write exists if the [`Vouchers`] for a version overlap
//! every majority.
//!
//! The recovered copy vouches for its entries from then on, so it must not keep one that lacks this proof.

use std::collections::BTreeMap;

use memring_protocol::key::Token;
use memring_protocol::level::majority;
use memring_protocol::version::{EvictionMark, Version};

/// The smallest number of `replicas` that overlaps every majority.
pub fn vouchers_needed(replicas: usize) -> usize {
    replicas - majority(replicas) + 1
}

/// What one source has sent of a partition during recovery.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourceCopy {
    /// Its eviction mark.
    pub eviction_mark: EvictionMark,
    /// The tokens of its entries. They are not collected while nothing was evicted.
    pub tokens: Vec<Token>,
}

impl SourceCopy {
    /// A copy that holds the key has sent its version, which is not newer. Otherwise its mark must rule one out.
    fn vouches_for(&self, token: Token, version: Version) -> bool {
        !self.eviction_mark.covers(version) || self.tokens.binary_search(&token).is_ok()
    }
}

/// The complete copies that a partition was recovered from.
///
/// A replica is a *voucher* for a version if it cannot have stored a newer one: it holds the key in no newer version,
/// or has evicted nothing from the partition that is at least as new.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Vouchers {
    copies: Vec<SourceCopy>,
    /// What the copies have sent, but this node could not store.
    refused: BTreeMap<Token, Version>,
}

impl Vouchers {
    /// Collects the copies that the sources have sent.
    pub fn new(mut copies: Vec<SourceCopy>) -> Self {
        for copy in &mut copies {
            copy.tokens.sort_unstable();
        }
        Self { copies, refused: BTreeMap::new() }
    }

    /// Adds the entries that this node could not store. Another source may have sent it an older version that fits.
    pub fn with_refused(self, refused: BTreeMap<Token, Version>) -> Self {
        Self { refused, ..self }
    }

    /// The mark that covers what any of the copies has evicted, and what this node could not store.
    pub fn eviction_mark(&self) -> EvictionMark {
        let evicted = self.copies.iter().map(|copy| copy.eviction_mark);
        let refused = self.refused.values().copied().map(EvictionMark::of);
        evicted.chain(refused).fold(EvictionMark::NONE, EvictionMark::merge)
    }

    /// Whether `needed` copies vouch for `version`, the newest that this node has stored for this token.
    pub fn proves(&self, token: Token, version: Version, needed: usize) -> bool {
        if self.refused.get(&token).is_some_and(|refused| *refused > version) {
            return false;
        }
        self.copies.iter().filter(|copy| copy.vouches_for(token, version)).count() >= needed
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::version::{Ballot, Stamp};

    use super::*;

    fn at(stamp: u64) -> Version {
        Version { ballot: Ballot(2), stamp: Stamp(stamp) }
    }

    #[test]
    fn a_recovered_entry_needs_sources_that_hold_its_key_or_have_evicted_nothing_as_new() {
        let copy = |mark, tokens: &[u64]| SourceCopy {
            eviction_mark: EvictionMark::of(at(mark)),
            tokens: tokens.iter().copied().map(Token).collect(),
        };
        let vouchers = Vouchers::new(vec![copy(9, &[3, 2, 1]), copy(7, &[1]), copy(8, &[2])]);
        assert_eq!([1, 2, 3].map(|token| vouchers.proves(Token(token), at(5), 2)), [true, true, false]);
        assert_eq!([7, 8].map(|stamp| vouchers.proves(Token(3), at(stamp), 2)), [false, true]);
        assert!(!vouchers.proves(Token(3), Version { ballot: Ballot(1), ..at(20) }, 2), "a late stamp of an old term");
        assert_eq!(vouchers.eviction_mark().stamp, Stamp(9));
        assert!(!Vouchers::new(vec![copy(9, &[3])]).proves(Token(3), at(5), 2), "the last copy proves nothing");
    }
}
