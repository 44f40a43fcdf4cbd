//! Refuses a version in a file that leaves no room for later ones.
//!
//! Each write of a key needs a higher stamp, and each term a higher ballot. The limit for peers, a day ahead of this
//! node's clock, does not suit a file: it must also open after the clock was set back.

use memring_protocol::version::Version;

use crate::state::Shared;

/// The highest stamp or ballot in a file. Stamps reach it in the year 2163, and ballots much later.
const NUMBER_MAX: u64 = u64::MAX - (1 << 56);

impl Shared {
    /// Returns whether a version from a file is usable. One that is not counts as invalid input.
    #[inline]
    pub(super) fn accepts_saved(&self, version: Version) -> bool {
        let is_usable = version.stamp.0 <= NUMBER_MAX && version.ballot.0 <= NUMBER_MAX;
        if !is_usable {
            self.note_invalid_input(format_args!("a file has a version that no clock gives: {version:?}"));
        }
        is_usable
    }
}
