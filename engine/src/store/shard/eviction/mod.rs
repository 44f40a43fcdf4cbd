//! The eviction policy: which queue a record enters, and which record goes when memory is short.
//!
//! It owns these decisions and the state that only they need. It must not know other shards, locks, or which version of
//! a key wins. `estimate/` imitates it, so change both together.
//!
//! The rest of the store sees only these methods of [`Shard`](super::Shard), which another policy must provide:
//!
//! | purpose | methods |
//! |---|---|
//! | free memory | `reserve_space` for a [`SpaceRequest`], `shrink_towards` a budget |
//! | evict a given item | `evict_key`, `drop_stub`, `drop_spare`; `was_evicted` to ask later |
//! | place an entry | `queue_for`, after `prepare_inherited` for an item of an earlier run |
//! | place a witness record, or its item | `queue_for_witness`, `place_restored` |
//! | move a spare copy | `requeue_spare`, `follow_promotion` |
//!
//! Reads do not call the policy. They leave a count in the record, which the policy finds there.
//!
//! Its state is the shard's [`GhostQueue`], of which others see only the size, and a [`QueueBalance`] and a [`SizeMix`]
//! for each pool, which lie beside the pool's queues.

mod balance;
mod evict;
mod ghost;
mod light;
mod placement;
mod queue_balance;
mod size_mix;
mod spare_queues;
mod valueless;

pub(super) use self::evict::SpaceRequest;
pub(super) use self::ghost::GhostQueue;
pub(super) use self::placement::Placement;
pub(crate) use self::queue_balance::{QueueBalance, SMALL_QUEUE_DIVISOR};
pub(crate) use self::size_mix::SizeMix;
