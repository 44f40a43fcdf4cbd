//! What people look at to understand a node: how it went lately, which requests were slow, what it has logged.
//!
//! All of it is bounded, and kept whether anybody looks or not, so that whoever comes late still sees it. Must not know who
//! shows it.

mod history;
pub(crate) mod lines;
mod slow;
mod timeline;

pub(crate) use self::history::{History, Memory, STEP, Step, Totals};
pub(crate) use self::lines::HOT_KEYS_MAX;
pub(crate) use self::slow::{SlowRequest, SlowRequests, Suspects};
pub(crate) use self::timeline::{Change, MemberSample, SAMPLE_INTERVAL};
