//! Partial entries: items that a leader replicates without the bytes that the receiver has, or would not keep.

use std::ops::Range;

use crate::version::Version;

/// The most bytes of a value that a partial entry carries, so that it never needs fragments.
pub const ADDED_BYTES_MAX: usize = 64 * 1024;

/// What the sender leaves out of a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Omission {
    /// The bytes that are left out.
    pub range: Range<usize>,
    /// The version whose entire value they are, if there is one.
    pub base: Option<Version>,
    /// Whether the receiver may acknowledge the entry with a witness record.
    pub allows_witness: bool,
}

/// What the receiver gets of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartialValue<'a> {
    /// The bytes before the omitted ones.
    pub prefix: &'a [u8],
    /// The number of omitted bytes.
    pub omitted_len: usize,
    /// The bytes after them.
    pub suffix: &'a [u8],
    /// As [`Omission::base`].
    pub base: Option<Version>,
    /// As [`Omission::allows_witness`].
    pub allows_witness: bool,
}

impl PartialValue<'_> {
    /// Returns the length of the complete value.
    pub fn full_len(&self) -> usize {
        self.prefix.len() + self.omitted_len + self.suffix.len()
    }
}
