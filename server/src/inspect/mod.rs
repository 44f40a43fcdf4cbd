//! What people look at to understand a node: how it went lately, which requests were slow, what it has logged.
//!
//! All of it is bounded, and kept whether anybody looks or not, so that whoever comes late still sees it. Must not know who
//! shows it.

mod history;
pub(crate) mod lines;
mod slow;
mod timeline;

pub(crate) use self::history::{HISTORY_INTERVAL, History, HistoryInterval, HistoryTotals, MemoryUse};
pub(crate) use self::lines::HOT_KEYS_MAX;
pub(crate) use self::slow::{SlowRequest, SlowRequestTracker, SlowRequests};
pub(crate) use self::timeline::{MemberChange, MemberSample, SAMPLE_INTERVAL};
