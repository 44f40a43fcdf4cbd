//! The compare request, a shortcut for reads: one replica has the values, and another confirms their versions.

use std::fmt;

use bytes::Bytes;

use crate::key::{KeyRef, Token};
use crate::limits::COMPARED_KEYS_MAX;
use crate::ring::Epoch;
use crate::version::Version;

/// The body of [`Request::Compare`](super::Request::Compare), which checks whether the receiver holds exactly these
/// versions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompareRequest {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// Whether this is a client's read, which counts as an access to the items.
    pub is_access: bool,
    /// The keys, and the versions that the sender holds.
    pub versions: KeyVersions,
}

/// A key and the version of its item or tombstone, if it has one.
pub type KeyVersion<'a> = (KeyRef<'a>, Option<Version>);

/// The versions that a replica holds of 1 to [`COMPARED_KEYS_MAX`] keys. The keys share one allocation.
#[derive(Clone)]
pub struct KeyVersions {
    keys: Bytes,
    rows: Vec<Row>,
}

#[derive(Clone)]
struct Row {
    start: u32,
    len: u8,
    token: Token,
    version: Option<Version>,
}

impl KeyVersions {
    /// Creates an empty list with capacity for `count` keys, whose bytes are all in `keys`.
    pub fn with_key_buffer(keys: Bytes, count: usize) -> Self {
        Self { keys, rows: Vec::with_capacity(count.min(COMPARED_KEYS_MAX)) }
    }

    /// Adds the key at offset `start` of the key buffer. Returns false, and adds nothing, if the list already has
    /// [`COMPARED_KEYS_MAX`] keys.
    ///
    /// # Panics
    ///
    /// If the key is not at that offset.
    pub fn push(&mut self, start: usize, (key, version): KeyVersion<'_>) -> bool {
        if self.rows.len() == COMPARED_KEYS_MAX {
            return false;
        }
        debug_assert_eq!(&self.keys[start..start + key.len()], key.as_bytes());
        let start = u32::try_from(start).expect("keys of one request come to less than 4 GiB");
        self.rows.push(Row { start, len: key.len() as u8, token: key.digest().token(), version });
        true
    }

    /// Removes each key for which `keep`, which has one value per key, yields false.
    pub fn retain(&mut self, mut keep: impl Iterator<Item = bool>) {
        self.rows.retain(|_| keep.next().unwrap_or(true));
    }

    /// Like [`KeyVersions::iter`], with only the token of each key.
    pub fn tokens(&self) -> impl Iterator<Item = (Token, Option<Version>)> {
        self.rows.iter().map(|row| (row.token, row.version))
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Iterates over the keys and their versions in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = KeyVersion<'_>> {
        self.rows.iter().map(|row| {
            let start = row.start as usize;
            let bytes = &self.keys[start..start + usize::from(row.len)];
            (KeyRef::of_token(bytes, row.token).expect("it was a key when it was added"), row.version)
        })
    }
}

impl PartialEq for KeyVersions {
    /// Compares keys and versions, and ignores the layout of the buffer.
    fn eq(&self, other: &Self) -> bool {
        self.rows.len() == other.rows.len() && self.iter().eq(other.iter())
    }
}

impl Eq for KeyVersions {}

impl fmt::Debug for KeyVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
