//! The accounts of the store's memory: what an allocation costs, and how shards and namespaces divide the limit.
//!
//! This folder only counts. It must not know what the bytes hold or how to free them, and imports no other folder.
//!
//! - `accounting`: the cost of an allocation
//! - `budget`: each shard's part of the limit, and the account that it comes from
//! - `shares`: the use, minimum and maximum of each namespace
//! - `sums`: the macro for counts that add up over shards or disks

mod accounting;
mod budget;
mod shares;
mod sums;

pub(super) use self::accounting::allocation;
pub(super) use self::budget::{Budget, MemoryAccount};
pub use self::shares::MemoryShare;
pub(super) use self::shares::{DEFAULT_NAMESPACE, NamespaceShares};
pub(super) use self::sums::stats_struct;
