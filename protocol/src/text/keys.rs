//! The words of a line, and those that are keys. Nothing is copied.

use std::fmt;

/// The keys of one read, in request order: at least one, each of 1 to 250 bytes, checked when the line was read.
///
/// Borrows the line, so a get of 18,000 keys allocates nothing.
#[derive(Clone)]
pub struct Keys<'a> {
    /// The first key, already split off, because most reads have only one.
    first: &'a [u8],
    /// The rest of the line.
    line: &'a [u8],
    count: usize,
}

impl<'a> Keys<'a> {
    /// A key that the caller has checked.
    pub(crate) fn one(first: &'a [u8]) -> Self {
        Self { first, line: &[], count: 1 }
    }

    /// Creates the list from `first` and the tokens of `line`. The caller has checked and counted all of them.
    pub(super) fn of_checked_line(first: &'a [u8], line: &'a [u8], count: usize) -> Self {
        Self { first, line, count }
    }

    /// Each key, duplicates repeated.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        std::iter::once(self.first).chain(tokens(self.line))
    }

    /// How many keys there are, duplicates counted; never 0.
    pub fn count(&self) -> usize {
        self.count
    }
}

impl PartialEq for Keys<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.iter().eq(other.iter())
    }
}

impl Eq for Keys<'_> {}

impl fmt::Debug for Keys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|key| key.escape_ascii().to_string())).finish()
    }
}

/// Splits a line into words at spaces only. Repeated, leading and trailing spaces are ignored.
pub(super) fn tokens(line: &[u8]) -> Tokens<'_> {
    Tokens { rest: line }
}

/// An iterator over the space-separated words of a line.
#[derive(Clone)]
pub(super) struct Tokens<'a> {
    rest: &'a [u8],
}

impl<'a> Tokens<'a> {
    /// What has not been read yet, as sent.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let start = self.rest.iter().position(|&byte| byte != b' ')?;
        let rest = &self.rest[start..];
        let end = memchr::memchr(b' ', rest).unwrap_or(rest.len());
        self.rest = &rest[end..];
        Some(&rest[..end])
    }
}
