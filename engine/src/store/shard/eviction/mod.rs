//! The store's eviction.

mod balance;
mod evict;
mod ghost;
mod light;
mod queue_balance;
mod size_mix;

pub(crate) use self::evict::SpaceRequest;
pub(crate) use self::ghost::GhostQueue;
pub(crate) use self::queue_balance::{QueueBalance, SMALL_QUEUE_DIVISOR};
pub(crate) use self::size_mix::SizeMix;
