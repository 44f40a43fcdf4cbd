//! The state's persistence.

mod disks;
pub mod saved;
mod saved_copies;
pub mod snapshot;

pub use self::saved_copies::SavedCopies;
