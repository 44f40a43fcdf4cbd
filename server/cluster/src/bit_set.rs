//! A set of small indexes in one word, such as the replicas that have answered.

use std::ops::{BitAnd, BitOr, BitOrAssign, Sub};

/// A set of indexes below 64. As with the standard sets, `|` is the union, `&` the intersection and `-` the difference.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BitSet(u64);

impl BitSet {
    /// All indexes are below this one.
    pub const CAPACITY: usize = u64::BITS as usize;

    /// The set without an index.
    pub const EMPTY: Self = Self(0);

    /// The set of all indexes below `end`, which is not zero.
    pub const fn all_below(end: usize) -> Self {
        Self(u64::MAX >> (Self::CAPACITY - end))
    }

    /// The set with only this index.
    #[inline]
    pub(crate) fn of(index: usize) -> Self {
        Self(1 << index)
    }

    /// The set as a mask, in which index 0 is the lowest bit.
    #[inline]
    pub(crate) fn to_mask(self) -> u64 {
        self.0
    }

    /// Whether the set has no index.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub(crate) fn count(self) -> u32 {
        self.0.count_ones()
    }

    /// Whether the set has this index.
    #[inline]
    pub fn contains(self, index: usize) -> bool {
        self.intersects(Self::of(index))
    }

    #[inline]
    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn is_subset(self, other: Self) -> bool {
        (self - other).is_empty()
    }

    /// The lowest index in the set.
    #[inline]
    pub fn first(self) -> Option<usize> {
        if self.is_empty() { None } else { Some(self.0.trailing_zeros() as usize) }
    }

    /// The lowest index that is not in the set.
    #[inline]
    pub(crate) fn first_missing(self) -> usize {
        self.0.trailing_ones() as usize
    }

    /// Adds an index.
    #[inline]
    pub fn insert(&mut self, index: usize) {
        self.0 |= 1 << index;
    }

    /// Removes the lowest index, and returns it. The set must not be empty.
    #[inline]
    pub fn take_first(&mut self) -> usize {
        let first = self.0.trailing_zeros() as usize;
        self.0 &= self.0 - 1;
        first
    }

    /// Removes an index.
    #[inline]
    pub fn remove(&mut self, index: usize) {
        self.0 &= !(1 << index);
    }
}

impl BitOr for BitSet {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for BitSet {
    #[inline]
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl BitAnd for BitSet {
    type Output = Self;

    #[inline]
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for BitSet {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl FromIterator<usize> for BitSet {
    #[inline]
    fn from_iter<I: IntoIterator<Item = usize>>(indexes: I) -> Self {
        indexes.into_iter().fold(Self::EMPTY, |set, index| set | Self::of(index))
    }
}
