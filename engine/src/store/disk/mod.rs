//! The store's bookkeeping for disks: where values are, which ones wait to be written, and which are from an earlier
//! run.
//!
//! ```text
//! file     [ segment | segment | … ]                       equal slots, used in any order
//! segment  [ header | value value … →    ← … footer ]      only the first slot uses its header
//! ```
//!
//! Shards keep the addresses of the values, and `crate::disk` does the I/O.

mod address;
pub(crate) mod footer;
mod space;
mod stats;
mod tier;
mod unverified;

pub(crate) use self::address::{DiskAddr, Extent, Stub};
pub use self::address::{DiskRead, LoadOutcome};
pub(crate) use self::space::{HEADER_BYTES, Victim, WriteStream};
pub use self::stats::DiskStats;
pub use self::tier::{DiskConfig, DiskTier};
pub(crate) use self::tier::{Disks, ValueLocation, WriteReason};
pub(crate) use self::unverified::UnverifiedValue;
