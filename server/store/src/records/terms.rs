//! Interns the [`Ballot`] of each term, so that a record stores 16 bits in place of 64.
//!
//! Numbers are reference-counted, and reused when no record refers to them.

use hashbrown::HashTable;
use memring_protocol::version::Ballot;

use crate::hash::table_hash;
use crate::memory::allocation;

/// The most ballots that a shard can intern. A partition has one term at a time, and items of earlier terms are
/// overwritten or evicted. This is enough for every partition of a store of four shards (64 MiB), and for sixteen terms
/// of each at 1 GiB. Beyond it, [`TermTable::acquire`] fails and records store their ballots inline.
const TERMS_MAX: usize = 4096;

/// The capacity of the first allocation.
const TERMS_MIN: usize = 4;

/// Ends the list of free numbers.
const NO_TERM: u16 = u16::MAX;

/// Nodes choose ballots, and clients do not, so the hash needs no secret.
const SEED: u64 = 0;

#[derive(Clone, Copy, Debug)]
struct TermEntry {
    ballot: Ballot,
    /// The number of records with this term, or 0 if the number is free. Records have tens of bytes, so 32 bits
    /// suffice.
    references: u32,
    /// The next free number, if it is free.
    next_free: u16,
}

#[derive(Debug)]
pub(super) struct TermTable {
    /// By number.
    terms: Vec<TermEntry>,
    /// Numbers in use, by their ballot.
    numbers: HashTable<u16>,
    /// The number acquired last. The next record is often of the same term.
    last: u16,
    first_free: u16,
    bytes: usize,
}

impl TermTable {
    pub(super) fn new() -> Self {
        Self { terms: Vec::new(), numbers: HashTable::new(), last: NO_TERM, first_free: NO_TERM, bytes: 0 }
    }

    /// Adds a reference to a ballot and returns its number. Returns `None` if the table already has [`TERMS_MAX`] other
    /// ballots.
    pub(super) fn acquire(&mut self, ballot: Ballot) -> Option<u16> {
        if let Some(term) = self.terms.get_mut(usize::from(self.last))
            && term.ballot == ballot
            && term.references > 0
        {
            term.references += 1;
            return Some(self.last);
        }
        self.acquire_other(ballot)
    }

    /// Drops a reference.
    ///
    /// # Panics
    ///
    /// If the number has no references.
    pub(super) fn release(&mut self, number: u16) {
        let term = &mut self.terms[usize::from(number)];
        assert!(term.references > 0, "a released term was acquired");
        term.references -= 1;
        if term.references == 0 {
            self.free(number);
        }
    }

    pub(super) fn ballot(&self, number: u16) -> Ballot {
        let term = &self.terms[usize::from(number)];
        debug_assert!(term.references > 0, "a record holds a reference to its term");
        term.ballot
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline(never)]
    fn acquire_other(&mut self, ballot: Ballot) -> Option<u16> {
        let hash = table_hash(ballot.0, SEED);
        let found = self.numbers.find(hash, |&number| self.terms[usize::from(number)].ballot == ballot).copied();
        let number = match found {
            Some(number) => number,
            None => self.intern(ballot, hash)?,
        };

        self.terms[usize::from(number)].references += 1;
        self.last = number;
        Some(number)
    }

    /// Gives a new ballot a number, which has no references yet.
    #[inline]
    fn intern(&mut self, ballot: Ballot, hash: u64) -> Option<u16> {
        let number = self.allocate_number()?;
        let term = &mut self.terms[usize::from(number)];
        debug_assert_eq!(term.references, 0, "no record refers to a number that is reused");
        term.ballot = ballot;

        let terms = &self.terms;
        self.numbers.insert_unique(hash, number, |&other| table_hash(terms[usize::from(other)].ballot.0, SEED));
        self.bytes = terms_bytes(self.terms.capacity()) + allocation(self.numbers.allocation_size());
        Some(number)
    }

    fn allocate_number(&mut self) -> Option<u16> {
        if self.first_free != NO_TERM {
            let number = self.first_free;
            self.first_free = self.terms[usize::from(number)].next_free;
            return Some(number);
        }

        let number = self.terms.len();
        if number == TERMS_MAX {
            return None;
        }

        if number == self.terms.capacity() {
            self.terms.reserve_exact(next_capacity(number) - number);
        }
        self.terms.push(TermEntry { ballot: Ballot::NONE, references: 0, next_free: NO_TERM });
        Some(number as u16)
    }

    #[inline(never)]
    fn free(&mut self, number: u16) {
        let term = &mut self.terms[usize::from(number)];
        term.next_free = self.first_free;
        self.first_free = number;

        let found = self.numbers.find_entry(table_hash(term.ballot.0, SEED), |&found| found == number);
        found.expect("every number in use is in the table").remove();
    }
}

fn next_capacity(capacity: usize) -> usize {
    (capacity * 2).clamp(TERMS_MIN, TERMS_MAX)
}

fn terms_bytes(capacity: usize) -> usize {
    allocation(capacity * size_of::<TermEntry>())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn a_ballot_has_one_number_while_it_is_used_and_the_number_is_used_again() {
        let mut terms = TermTable::new();
        let (one, two) =
            (terms.acquire(Ballot(1)).expect("below the limit"), terms.acquire(Ballot(2)).expect("below the limit"));
        assert_ne!(one, two);
        assert_eq!((terms.acquire(Ballot(1)), terms.acquire(Ballot(2))), (Some(one), Some(two)));
        terms.release(one);
        assert_eq!(terms.ballot(one), Ballot(1));
        terms.release(one);
        assert_eq!(terms.acquire(Ballot(3)), Some(one));
        assert_eq!((terms.ballot(one), terms.ballot(two)), (Ballot(3), Ballot(2)));
    }

    #[test]
    fn the_ballot_entered_last_is_not_taken_for_used_when_all_have_left() {
        let mut terms = TermTable::new();
        let number = terms.acquire(Ballot(1)).expect("below the limit");
        terms.release(number);
        let again = terms.acquire(Ballot(1)).expect("below the limit");
        terms.release(again);
        let (two, one) =
            (terms.acquire(Ballot(2)).expect("below the limit"), terms.acquire(Ballot(1)).expect("below the limit"));
        assert_ne!(one, two);
        assert_eq!((terms.ballot(one), terms.ballot(two)), (Ballot(1), Ballot(2)));
    }

    #[test]
    fn a_term_too_many_is_refused_until_one_is_left() {
        let mut terms = TermTable::new();
        for round in 0..TERMS_MAX as u64 {
            assert!(terms.acquire(Ballot(round)).is_some());
        }
        let bytes = terms.bytes();
        assert_eq!((terms.acquire(Ballot(u64::MAX)), terms.bytes()), (None, bytes));
        let known = terms.acquire(Ballot(7)).expect("it is known");
        terms.release(known);
        terms.release(known);
        assert_eq!(terms.acquire(Ballot(u64::MAX)), Some(known));
    }

    #[test]
    fn any_order_of_entering_and_leaving_keeps_ballots_counts_and_bytes() {
        let mut random = StdRng::seed_from_u64(3);
        let mut terms = TermTable::new();
        let mut references: Vec<(u64, u16)> = Vec::new();
        for step in 0..200_000u64 {
            // Waves, so that it grows, empties and grows again, with ever new ballots.
            let enters = random.random_ratio(if step / 20_000 % 2 == 0 { 2 } else { 1 }, 3);
            if enters {
                let ballot = step / 50_000 * 3_000 + random.random_range(0..3_000);
                let number = terms.acquire(Ballot(ballot));
                references.extend(number.map(|number| (ballot, number)));
            } else if !references.is_empty() {
                let (_, number) = references.swap_remove(random.random_range(0..references.len()));
                terms.release(number);
            }
            if step % 1_000 == 0 {
                let mut by_ballot = BTreeMap::new();
                for &(ballot, number) in &references {
                    assert_eq!(
                        (terms.ballot(number), *by_ballot.entry(ballot).or_insert(number)),
                        (Ballot(ballot), number)
                    );
                }
                assert_eq!(terms.numbers.len(), by_ballot.len());
            }
        }
    }
}
