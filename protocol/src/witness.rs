//! Witness records in a page of entries: items of which a replica has kept all but the key and the value.
//!
//! Such an entry has a *placeholder* as its key: the prefix of its namespace, with the token of the real key.

use serde::{Deserialize, Serialize};

use crate::entry::{Body, Entry};
use crate::key::Key;

/// Marks an entry of a page as a witness record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WitnessedValue {
    /// The token of the entry's key.
    pub token: u64,
    /// The length of the value, which the entry lacks. It may be rounded up.
    pub value_len: u32,
}

impl WitnessedValue {
    /// Returns the mark of an entry in a list that is sorted by token, if the entry is a witness record.
    pub fn find(sorted: &[Self], key: &Key, entry: &Entry) -> Option<Self> {
        let index = sorted.binary_search_by_key(&key.digest().token().0, |witnessed| witnessed.token).ok()?;
        matches!(&entry.body, Body::Item(item) if item.value.is_empty()).then_some(sorted[index])
    }
}
