//! The prefix flushes that a store applies, and the progress of removing their entries.
//!
//! A prefix flush hides the entries with one key prefix that were written up to its [`Stamp`]. Nodes share a table of
//! these flushes, and remove the hidden entries in *passes* over the hash tables of the index.
//!
//! When a flush leaves the shared table, its remaining entries would become visible again. So it still applies here, as
//! an *ending* flush, until a full pass that began afterwards is complete.

use std::sync::Arc;

use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::version::Stamp;

/// The prefix flushes of a store at one time. Readers share it, so a change replaces it.
#[derive(Debug)]
pub struct Prefixes {
    table: Arc<PrefixTable>,
    digest: u64,
    /// Flushes that have left the table, and whose last pass is not complete.
    ending: PrefixTable,
    newest: Stamp,
}

impl Prefixes {
    /// The table that the node shares with others.
    pub fn table(&self) -> &Arc<PrefixTable> {
        &self.table
    }

    /// The digest of that table.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn new(table: PrefixTable, ending: PrefixTable) -> Self {
        let newest = table.newest().max(ending.newest()).unwrap_or(Stamp::ZERO);
        Self { digest: table.digest(), table: Arc::new(table), ending, newest }
    }

    pub(super) fn ending(&self) -> &PrefixTable {
        &self.ending
    }

    /// Returns the highest stamp that any of the flushes covers.
    pub(super) fn newest(&self) -> Stamp {
        self.newest
    }

    /// Returns the highest stamp that a prefix flush covers for this key.
    pub(super) fn floor_of(&self, key: &[u8]) -> Stamp {
        self.table.floor_of(key).max(self.ending.floor_of(key)).unwrap_or(Stamp::ZERO)
    }
}

/// The progress of passes over the index's hash tables. A pass begins at the current table and wraps around.
#[derive(Debug, Default)]
pub(super) struct ReclaimPasses {
    /// The number of tables in a pass.
    tables: u64,
    /// The number of tables that were handed out.
    steps: u64,
    /// The step at which the newest pass began.
    begun: Option<u64>,
    /// The step at which the last pass of the ending flushes began.
    last_begun: Option<u64>,
}

impl ReclaimPasses {
    pub(super) fn begin(&mut self) {
        self.begun = Some(self.steps);
    }

    /// Begins a pass for which ending flushes wait.
    pub(super) fn begin_last(&mut self) {
        self.begin();
        self.last_begun = self.begun;
    }

    /// Sets the number of tables, which grows only by splitting each of them. The passes keep their positions.
    pub(super) fn set_tables(&mut self, tables: u64) {
        let factor = tables / self.tables.max(1);
        self.tables = tables;

        self.steps *= factor;
        for begun in [&mut self.begun, &mut self.last_begun].into_iter().flatten() {
            *begun *= factor;
        }
    }

    /// Returns true, once, when the ending flushes have had their last pass.
    pub(super) fn take_last_complete(&mut self) -> bool {
        self.last_begun.take_if(|begun| self.steps - *begun >= self.tables).is_some()
    }

    /// Returns the next table to search. The previous one must have been searched.
    pub(super) fn next_table(&mut self) -> Option<u64> {
        let begun = self.begun?;
        if self.steps - begun >= self.tables {
            self.begun = None;
            return None;
        }

        let table = self.steps % self.tables;
        self.steps += 1;
        Some(table)
    }

    pub(super) fn is_running(&self) -> bool {
        self.begun.is_some()
    }
}
