//! Items as a whole, for the commands that list and copy them.
//!
//! ```text
//! cache ── listing ── key_file   whose items, and all their keys, each once
//! source ── duplicates           items from a cache, also if several servers hold a key
//! copy ── pace, retry            items from one place, and into one
//! evictions                      whether the target is too small
//! item_file                      a file of items
//! place, progress, tally         how far a copy has come: for the next run, for people, and in the end
//! ```
//!
//! Must not know the command line.

pub(crate) mod cache;
pub(crate) mod checkpoint;
pub(crate) mod copy;
pub(crate) mod counts;
pub(crate) mod duplicates;
pub(crate) mod evictions;
pub(crate) mod item_file;
pub(crate) mod key_file;
pub(crate) mod listing;
pub(crate) mod progress;
pub(crate) mod rate_limit;
pub(crate) mod retry;
pub(crate) mod source;
