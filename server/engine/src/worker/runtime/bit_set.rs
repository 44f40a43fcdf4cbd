//! A set of the numbers below 64 in one word.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BitSet(u64);

impl BitSet {
    pub(super) const CAPACITY: usize = u64::BITS as usize;

    pub(super) const EMPTY: Self = Self(0);

    /// Returns the set of all numbers below `end`, which is not zero.
    pub(super) const fn all_below(end: usize) -> Self {
        Self(u64::MAX >> (Self::CAPACITY - end))
    }

    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(super) fn contains(self, number: usize) -> bool {
        self.0 & (1 << number) != 0
    }

    #[inline]
    pub(super) fn insert(&mut self, number: usize) {
        self.0 |= 1 << number;
    }

    #[inline]
    pub(super) fn remove(&mut self, number: usize) {
        self.0 &= !(1 << number);
    }

    /// The set must not be empty.
    #[inline]
    pub(super) fn lowest(self) -> usize {
        self.0.trailing_zeros() as usize
    }

    /// The set must not be empty.
    #[inline]
    pub(super) fn remove_lowest(&mut self) {
        self.0 &= self.0 - 1;
    }
}
