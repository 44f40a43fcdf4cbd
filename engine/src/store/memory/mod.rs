//! The store's memory.

mod accounting;
mod budget;
mod shares;

pub(crate) use self::accounting::allocation;
pub(crate) use self::budget::{Budget, SharedPool};
pub use self::shares::MemoryShare;
pub(crate) use self::shares::{DEFAULT_NAMESPACE, NamespaceShares};
