//! The state's flush.

mod flush_sync;
mod prefix_support;
mod prefixes;

pub(crate) use self::flush_sync::{FLUSH_SYNC_TTL, FlushSync};
pub(crate) use self::prefix_support::PrefixSupport;
