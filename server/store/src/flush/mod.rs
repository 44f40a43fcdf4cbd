//! The flushes that the store applies, which decide up to which stamp a key's entries count as absent.
//!
//! This folder must not know records or shards, which remove the flushed entries, nor how a flush reaches other nodes.
//!
//! - `register`: the flushes of all kinds, and the floors that every access reads
//! - `prefixes`: the flushes of key prefixes, and the progress of removing their entries

mod prefixes;
mod register;

pub use self::prefixes::Prefixes;
pub(super) use self::register::{Floors, FlushRegister};
