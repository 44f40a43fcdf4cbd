//! The table of prefix flushes, which nodes exchange and merge.
//!
//! Every write has a stamp, a reading of a logical clock. A row of the table flushes, or *covers*, every entry whose
//! key starts with the row's prefix and whose stamp is at most the row's. For example, the row (`user:`, 70) covers
//! `user:1` written at 60, but not at 80. A delayed flush becomes a row when it is due. A row is *pending* until every
//! member has had it for long enough to remove its entries. Then it has *ended*, and leaves the table.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError};
use crate::entry::UnixMillis;
use crate::key::{KEY_BYTES_MAX, Token};
use crate::version::Stamp;

/// A flush that would make the table longer than this is refused. Nodes send each other the table, and reads search it.
pub const PREFIXES_MAX: usize = 1024;

/// The most rows after a merge. Several nodes may each accept the last rows at the same time. With the longest prefixes,
/// and as many delayed flushes as there can be, the table still fits a control message.
const MERGED_PREFIXES_MAX: usize = 2 * PREFIXES_MAX;

/// The first byte of [`PrefixTable::export`].
const EXPORT_VERSION: u8 = 1;

/// A prefix, and the stamp up to which its entries are flushed.
type Row = (Bytes, Stamp);

/// A prefix, the stamp of the request to flush it, and when that is to happen.
type Delayed = (Bytes, Stamp, UnixMillis);

/// The pending prefix flushes. Merging is commutative and idempotent.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "Encoded", into = "Encoded")]
pub struct PrefixTable {
    /// Flushes up to this stamp have ended: every member has had them for long enough. A merge does not bring them back.
    ended: Stamp,
    /// Sorted by prefix. No row covers another, so of the prefixes of a key the longest has the highest stamp.
    rows: Vec<Row>,
    /// Sorted by prefix. A later request for the same prefix, or a later row that covers it, replaces a delayed flush.
    delayed: Vec<Delayed>,
}

/// Why bytes are not a table.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PrefixTableError {
    /// The bytes are empty, or a later release has written them.
    #[error("the table of prefix flushes has an unknown version")]
    Version,
    /// The table exceeds a limit.
    #[error("the table of prefix flushes has too many prefixes, or one that is longer than a key")]
    TooLarge,
    /// The bytes are damaged.
    #[error("the table of prefix flushes is damaged: {0}")]
    Codec(#[from] CodecError),
}

impl PrefixTable {
    /// A table with one flush.
    pub fn single(prefix: &[u8], stamp: Stamp) -> Self {
        Self { rows: vec![(Bytes::copy_from_slice(prefix), stamp)], ..Self::default() }
    }

    /// A table with one flush that was requested with this stamp, and happens at a later time.
    pub fn single_delayed(prefix: &[u8], stamp: Stamp, at: UnixMillis) -> Self {
        Self { delayed: vec![(Bytes::copy_from_slice(prefix), stamp, at)], ..Self::default() }
    }

    /// A table that ends the flushes up to this stamp when it is merged.
    pub fn ended_at(ended: Stamp) -> Self {
        Self { ended, ..Self::default() }
    }

    /// The stamp up to which flushes have ended.
    pub fn ended(&self) -> Stamp {
        self.ended
    }

    /// The number of pending flushes, delayed ones included.
    pub fn len(&self) -> usize {
        self.rows.len() + self.delayed.len()
    }

    /// Whether no prefix is pending.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The highest stamp of a row. Delayed flushes do not count.
    pub fn newest(&self) -> Option<Stamp> {
        self.rows.iter().map(|(_, stamp)| *stamp).max()
    }

    /// The highest stamp in the table. A node that merges it makes only higher stamps from then on.
    pub fn latest(&self) -> Stamp {
        self.delayed.iter().map(|(_, stamp, _)| *stamp).fold(self.newest().unwrap_or(self.ended), Stamp::max)
    }

    /// The flushes that have happened: each prefix, and the stamp up to which it is flushed.
    pub fn rows(&self) -> &[(Bytes, Stamp)] {
        &self.rows
    }

    /// The delayed flushes: each prefix, the stamp of its request, and when it is due.
    pub fn delayed(&self) -> &[(Bytes, Stamp, UnixMillis)] {
        &self.delayed
    }

    /// The time of the next delayed flush.
    pub fn next_due(&self) -> Option<UnixMillis> {
        self.delayed.iter().map(|(.., at)| *at).min()
    }

    /// The table after the delayed flushes up to `now` have happened. Each covers the stamps up to the end of its millisecond.
    #[must_use]
    pub fn advanced_to(&self, now: UnixMillis) -> Self {
        let (due, later): (Vec<_>, Vec<_>) = self.delayed.iter().cloned().partition(|(.., at)| *at <= now);
        let happened = due.into_iter().map(|(prefix, stamp, at)| (prefix, stamp.max(Stamp::end_of(at.0))));
        Self::new(self.ended, self.rows.iter().cloned().chain(happened).collect(), later)
    }

    /// The table of only the delayed flushes.
    #[must_use]
    pub fn only_delayed(&self) -> Self {
        Self { delayed: self.delayed.clone(), ..Self::default() }
    }

    /// The table with the times of its delayed flushes on another clock.
    #[must_use]
    pub fn map_times(&self, convert: impl Fn(UnixMillis) -> UnixMillis) -> Self {
        let delayed = self.delayed.iter().map(|(prefix, stamp, at)| (prefix.clone(), *stamp, convert(*at))).collect();
        Self { delayed, ..self.clone() }
    }

    /// Whether an entry with this key and stamp is flushed.
    pub fn covers(&self, key: &[u8], stamp: Stamp) -> bool {
        self.floor_of(key).is_some_and(|floor| stamp <= floor)
    }

    /// Returns the highest stamp that is flushed for this key, if one of its prefixes is flushed.
    pub fn floor_of(&self, key: &[u8]) -> Option<Stamp> {
        let (mut rows, mut key) = (&self.rows[..], key);
        loop {
            let before = &rows[..rows.partition_point(|(prefix, _)| **prefix <= *key)];
            let ((prefix, flushed), rest) = before.split_last()?;
            if key.starts_with(prefix) {
                return Some(*flushed);
            }
            // The last row at or before the key is not a prefix of it. An earlier row that is a prefix of the key must
            // also be a prefix of this row, so search on for the part that the key and this row have in common.
            (rows, key) = (rest, &key[..common_len(prefix, key)]);
        }
    }

    /// A quick test of whether this table has all that the other has, so that a merge is not needed.
    pub fn includes(&self, other: &Self) -> bool {
        other.ended <= self.ended
            && other.delayed.iter().all(|delayed| self.delayed.binary_search(delayed).is_ok())
            && other.rows.iter().all(|(prefix, stamp)| *stamp <= self.ended || self.covers(prefix, *stamp))
    }

    /// The flushes of both tables, except those that have ended in either.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        Self::new(
            self.ended.max(other.ended),
            [&self.rows[..], &other.rows[..]].concat(),
            [&self.delayed[..], &other.delayed[..]].concat(),
        )
    }

    /// The table without the flushes that a flush of all keys up to `floor` covers.
    #[must_use]
    pub fn above(&self, floor: Stamp) -> Self {
        let mut table = self.clone();
        table.rows.retain(|(_, stamp)| *stamp > floor);
        table.delayed.retain(|(_, stamp, _)| *stamp > floor);
        table
    }

    /// A table of the rows that have ended in `other`. A node applies them until it has removed their entries.
    #[must_use]
    pub fn ended_in(&self, other: &Self) -> Self {
        let rows = self.rows.iter().filter(|(_, stamp)| *stamp <= other.ended).cloned().collect();
        Self { rows, ..Self::default() }
    }

    /// A hash that is the same on every node with an equal table.
    pub fn digest(&self) -> u64 {
        Token::of(&self.export()).0
    }

    /// The table as bytes for a file: a version byte, then the table in the form of [`codec`].
    pub fn export(&self) -> Vec<u8> {
        let mut bytes = vec![EXPORT_VERSION];
        codec::encode(self, &mut bytes).expect("the largest table fits a control message");
        bytes
    }

    /// Reads what [`PrefixTable::export`] has written.
    pub fn import(bytes: &[u8]) -> Result<Self, PrefixTableError> {
        Ok(codec::decode_all(bytes.strip_prefix(&[EXPORT_VERSION]).ok_or(PrefixTableError::Version)?)?)
    }

    /// Builds a table in its canonical form: sorted, within the limits, and without ended or covered flushes.
    fn new(ended: Stamp, mut rows: Vec<Row>, mut delayed: Vec<Delayed>) -> Self {
        rows.retain(|(_, stamp)| *stamp > ended);
        let mut rows = without_covered(rows);
        while rows.len() > MERGED_PREFIXES_MAX {
            rows = without_covered(widened(rows));
        }
        let table = Self { ended, rows, delayed: Vec::new() };
        // Keep only the latest request for each prefix.
        delayed.sort_by(|one, other| one.0.cmp(&other.0).then(other.cmp(one)));
        delayed.dedup_by(|replaced, kept| replaced.0 == kept.0);
        delayed.retain(|(prefix, stamp, _)| !table.covers(prefix, *stamp));
        // Only the prefixes of ports and users can be delayed, so a cluster does not come near this.
        delayed.truncate(PREFIXES_MAX);
        Self { delayed, ..table }
    }
}

/// A table on the wire, which is not validated yet.
#[derive(Serialize, Deserialize)]
struct Encoded {
    ended: Stamp,
    rows: Vec<(Vec<u8>, Stamp)>,
    delayed: Vec<(Vec<u8>, Stamp, UnixMillis)>,
}

impl From<PrefixTable> for Encoded {
    fn from(table: PrefixTable) -> Self {
        Self {
            ended: table.ended,
            rows: table.rows.iter().map(|(prefix, stamp)| (prefix.to_vec(), *stamp)).collect(),
            delayed: table.delayed.iter().map(|(prefix, stamp, at)| (prefix.to_vec(), *stamp, *at)).collect(),
        }
    }
}

impl TryFrom<Encoded> for PrefixTable {
    type Error = PrefixTableError;

    fn try_from(Encoded { ended, rows, delayed }: Encoded) -> Result<Self, PrefixTableError> {
        let longest = rows.iter().map(|row| row.0.len()).chain(delayed.iter().map(|row| row.0.len())).max();
        if rows.len() > MERGED_PREFIXES_MAX || delayed.len() > PREFIXES_MAX || longest > Some(KEY_BYTES_MAX) {
            return Err(PrefixTableError::TooLarge);
        }
        let rows = rows.into_iter().map(|(prefix, stamp)| (prefix.into(), stamp)).collect();
        Ok(Self::new(ended, rows, delayed.into_iter().map(|(prefix, stamp, at)| (prefix.into(), stamp, at)).collect()))
    }
}

/// Sorts the rows, and removes each one that a row with the same or a shorter prefix covers.
fn without_covered(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_by(|one, other| one.0.cmp(&other.0).then(other.1.cmp(&one.1)));
    // A prefix sorts before its extensions. This stack holds the kept rows that are prefixes of the current one.
    let mut ancestors: Vec<Row> = Vec::new();
    rows.retain(|row| {
        while ancestors.pop_if(|(prefix, _)| !row.0.starts_with(prefix)).is_some() {}
        let is_needed = ancestors.last().is_none_or(|(_, stamp)| *stamp < row.1);
        if is_needed {
            ancestors.push(row.clone());
        }
        is_needed
    });
    rows
}

/// Adds a row that covers the two neighbours with the longest common prefix. This is the last resort for a table that has
/// overflowed: a cache may lose items, but flushed ones must not return.
fn widened(mut rows: Vec<Row>) -> Vec<Row> {
    let closest_pair = rows.windows(2).max_by_key(|pair| common_len(&pair[0].0, &pair[1].0));
    if let Some([(prefix, stamp), (next_prefix, next_stamp)]) = closest_pair {
        let covering_row = (prefix.slice(..common_len(prefix, next_prefix)), Stamp::max(*stamp, *next_stamp));
        rows.push(covering_row);
    }
    rows
}

fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[(&str, u64)]) -> PrefixTable {
        let single = |(prefix, stamp): &(&str, u64)| PrefixTable::single(prefix.as_bytes(), Stamp(*stamp));
        rows.iter().map(single).fold(PrefixTable::default(), |table, row| table.merged(&row))
    }

    #[test]
    fn a_table_covers_exactly_what_one_of_its_flushes_covers_in_any_order_of_merges() {
        let words = ["a", "aa", "aab", "ab", "aba", "abb", "b", "ba", "c"];
        // Each digit in base 3 gives one word no flush, an early one or a late one.
        for choice in 0..3_u64.pow(7) {
            let stamp = |index: usize| choice / 3_u64.pow(index as u32) % 3;
            let mut flushes: Vec<_> = words.iter().enumerate().map(|(index, word)| (*word, stamp(index))).collect();
            let merged = table(&flushes);
            for (key, written) in words.iter().flat_map(|key| [(key, 1), (key, 2), (key, 3)]) {
                let is_flushed = flushes.iter().any(|(prefix, stamp)| key.starts_with(prefix) && written <= *stamp);
                assert_eq!(merged.covers(key.as_bytes(), Stamp(written)), is_flushed, "{key} {written} {flushes:?}");
            }
            flushes.reverse();
            assert_eq!(table(&flushes), merged);
        }
    }

    #[test]
    fn a_flush_that_has_ended_does_not_return_by_a_merge() {
        let both = table(&[("a", 5), ("b", 9)]);
        let later = both.merged(&PrefixTable::ended_at(Stamp(5)));
        assert_eq!((later.len(), later.covers(b"a1", Stamp(1)), later.covers(b"b1", Stamp(1))), (1, false, true));
        assert!(later.includes(&both) && !both.includes(&later));
        assert_eq!(later.merged(&both), later);
        assert_eq!(both.ended_in(&later), table(&[("a", 5)]));
        assert_eq!(both.above(Stamp(5)), table(&[("b", 9)]));
        assert_ne!(later.digest(), table(&[("b", 9)]).digest());
    }

    #[test]
    fn a_delayed_flush_happens_at_its_time_unless_a_later_one_replaces_it() {
        let time = |ms| UnixMillis(crate::version::STAMP_EPOCH_UNIX_MS + ms);
        let delayed = |stamp, ms| PrefixTable::single_delayed(b"a:", Stamp(stamp), time(ms));
        let (first, written) = (delayed(5, 100), Stamp::end_of(time(50).0));
        assert_eq!(first.advanced_to(time(99)), first);
        let happened = first.advanced_to(time(100));
        assert!(!first.covers(b"a:1", Stamp(1)) && happened.covers(b"a:1", written));
        assert_eq!((happened.next_due(), happened.merged(&first)), (None, happened.clone()));
        for (later, due) in [
            (delayed(6, 900), Some(time(900))),
            (table(&[("a:", 6)]), None),
            (table(&[("a", 6)]), None),
            (table(&[("a:", 4), ("a:b", 6)]), Some(time(100))),
            (PrefixTable::ended_at(Stamp(6)), Some(time(100))),
        ] {
            assert_eq!((first.merged(&later).next_due(), later.merged(&first).next_due()), (due, due), "{later:?}");
        }
    }

    #[test]
    fn a_merge_that_overflows_stays_bounded_and_brings_nothing_back() {
        let prefix = |node: usize, number: usize| Bytes::from(format!("node{node}:{number:04}:{:x<239}", ""));
        let of_node = |node| {
            let rows = (0..MERGED_PREFIXES_MAX / 2 + 5).map(|number| (prefix(node, number), Stamp(10 + number as u64)));
            PrefixTable::new(Stamp::ZERO, rows.collect(), Vec::new())
        };
        let merged = of_node(1).merged(&of_node(2));
        assert!(merged.len() <= MERGED_PREFIXES_MAX);
        assert!(merged.includes(&of_node(1)) && merged.includes(&of_node(2)));
        assert!(!merged.covers(b"other", Stamp(1)));
        assert_eq!(PrefixTable::import(&merged.export()), Ok(merged));
    }

    #[test]
    fn exported_bytes_are_stable_and_bad_ones_are_refused() {
        let table = table(&[("b:", 9), ("a", 5)]).merged(&PrefixTable::ended_at(Stamp(2)));
        let table = table.merged(&PrefixTable::single_delayed(b"c", Stamp(7), UnixMillis(8)));
        let bytes = [1, 2, 2, 1, b'a', 5, 2, b'b', b':', 9, 1, 1, b'c', 7, 8];
        assert_eq!(table.export(), bytes);
        assert_eq!(PrefixTable::import(&bytes), Ok(table));
        assert_eq!(PrefixTable::import(&[2, 0, 0]), Err(PrefixTableError::Version));
        assert!((0..bytes.len()).all(|len| PrefixTable::import(&bytes[..len]).is_err()));
        let mut too_long = vec![EXPORT_VERSION];
        codec::encode(&(Stamp(0), vec![(vec![b'a'; KEY_BYTES_MAX + 1], Stamp(1))], 0_u8), &mut too_long)
            .expect("it fits");
        assert!(PrefixTable::import(&too_long).is_err());
    }
}
