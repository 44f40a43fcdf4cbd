//! Keeps what an actor will do in later steps.

use std::collections::BTreeMap;

/// Entries by the step in which they are due.
pub(super) struct Agenda<T>(BTreeMap<u32, Vec<T>>);

impl<T> Agenda<T> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn insert(&mut self, step: u32, entry: T) {
        self.0.entry(step).or_default().push(entry);
    }

    /// Removes the entries of a step, and returns them in the order of their insertion.
    pub(super) fn take(&mut self, step: u32) -> Vec<T> {
        self.0.remove(&step).unwrap_or_default()
    }
}
