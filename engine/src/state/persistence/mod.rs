//! Owns the formats in which a node saves its items at a planned stop, and the rules for loading them in its next run.
//!
//! It must not know files, checksums or threads: the server writes and reads the pages. Nor does it decide whether a
//! loaded copy counts again, which is the job of recovery.
//!
//! | file | contains |
//! |---|---|
//! | `snapshot` | the encoding of an item, and the pages of a node that is alone in its ring |
//! | `saved` | the sections of a member of a larger ring, which add ballots, tombstones and eviction marks |
//! | `saved_copies` | the first of those sections: what the member knew when it stopped |
//! | `stop_record` | the page after those sections: when the member last saw the others |
//! | `versions` | the limit on the stamps and ballots in a file |
//! | `losses` | why a start has not kept saved items |
//! | `disks` | items whose values are on disk, and the simulator's access to single items |

mod disks;
mod losses;
pub mod saved;
mod saved_copies;
pub mod snapshot;
mod stop_record;
mod versions;

pub use self::losses::LossCause;
pub(super) use self::losses::Losses;
pub(super) use self::saved_copies::SavedCopies;
pub(crate) use self::stop_record::StopRecord;
