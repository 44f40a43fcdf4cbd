//! Disks as the store sees them: where values lie, what waits to be written, and what an earlier run has left.
//!
//! ```text
//! file     [ segment | segment | … ]                       equal slots, used in any order
//! segment  [ head | value value … →      ← … footer ]      only the first slot uses its head
//! ```
//!
//! Must not know shards, which keep the places, nor files: `crate::disk` writes them.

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
