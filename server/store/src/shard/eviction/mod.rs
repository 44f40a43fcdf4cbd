//! Carries out what the [`Policy`](crate::policy::Policy) of each pool decides: places records, and frees memory.
//!
//! It owns the ghost queue, the limits on one write's work, and what the policy does not know: spare copies, witness
//! records, stubs and the shares of pools. It must not know other shards, locks, or which version of a key wins.
//!
//! The rest of the store sees only [`PoolPolicies`], and these methods of [`Evictor`]:
//!
//! | purpose | methods |
//! |---|---|
//! | free memory | `reserve_space` for a `SpaceRequest`, `shrink_towards` a budget |
//! | take memory without eviction | `reserve_free_space` |
//! | evict a given item | `evict_key`, `drop_stub` |
//! | place an entry | `queue_for`, after `prepare_inherited` for an item of an earlier run |
//! | place the item of a witness record | `place_restored` |
//! | move spare copies | `gather_spares` |

mod evict;
mod ghost;
mod placement;
mod policies;
mod space;
mod spare_queues;
mod valueless;

pub(super) use self::placement::Placement;
pub(super) use self::policies::PoolPolicies;
pub(crate) use self::spare_queues::spare_bytes_max;
use super::compactor::Compactor;
use crate::records::Evictions;

/// Frees memory in the [`Entries`](super::entries::Entries) that it is given.
pub(super) struct Evictor {
    pub(super) policies: PoolPolicies,
    pub(super) compactor: Compactor,
    /// The evictions that watchers have yet to see.
    pub(super) evictions: Evictions,
    /// False with `-M`.
    pub(super) is_enabled: bool,
}

impl Evictor {
    pub(super) fn new(policies: PoolPolicies, is_enabled: bool) -> Self {
        Self { policies, compactor: Compactor::new(is_enabled), evictions: Evictions::default(), is_enabled }
    }
}
