//! The lease of a node, and the fence of a move. Together they keep two ring configs from serving the same keys.
//!
//! A node that is cut off does not learn that the ring has changed, and may still reach most replicas of some partitions.
//! So its copies count above level one only while it holds a *lease*: enough voters have recently answered its pings, and
//! none of them had a later config. (Gray and Cheriton, "Leases", SOSP 1989.)
//!
//! A move is *fenced* for a partition once no earlier config can serve that partition any more. Until then, the new
//! replicas must not continue without the present ones.

use std::collections::BTreeSet;
use std::time::Duration;

use memring_protocol::level::majority;
use memring_protocol::ring::Epoch;
use memring_protocol::version::Slot;

use crate::voucher::vouchers_needed;

/// How long an answer counts, from the time at which its ping was sent.
pub const LEASE_TIME: Duration = Duration::from_secs(30);

/// After this time, every lease has ended that a majority had granted before. It allows for clocks whose rates differ by 5 %.
pub const FENCE_WAIT: Duration = Duration::from_secs(32);

/// Whether a member's answer to a ping extends the lease. A member without a config has epoch 0, and may have had any before
/// it restarted.
pub fn extends_lease(own: Epoch, member: Epoch) -> bool {
    member != Epoch(0) && member <= own
}

/// How many voters must have answered, this node included.
///
/// Half of them overlap every majority, so both sides of an even split go on serving. That is not enough during a move,
/// which may have ended and added a voter.
pub fn lease_quorum(voters: usize, is_moving: bool) -> usize {
    if is_moving { majority(voters) } else { voters.div_ceil(2) }
}

/// Whether a node holds its lease. `ages` has the age of each voter's last answer that [extends it](extends_lease), and zero
/// for the node itself if it votes.
pub fn lease_holds(voters: usize, is_moving: bool, ages: impl IntoIterator<Item = Duration>) -> bool {
    ages.into_iter().filter(|age| *age < LEASE_TIME).count() >= lease_quorum(voters, is_moving)
}

/// Whether a move is fenced for a partition with this many current `replicas`.
///
/// `adopted` of them have adopted the move's config, and refuse requests of earlier ones. That fences the move if they
/// overlap every majority. Otherwise [the leases must have ended](have_leases_ended).
pub fn is_fenced(replicas: usize, adopted: usize, leases_have_ended: bool) -> bool {
    adopted >= vouchers_needed(replicas) || leases_have_ended
}

/// Whether no node has a lease in a config before the current one. `ages` has the time since each voter is known to have
/// adopted the current one, after which its answers extend no such lease.
pub fn have_leases_ended(voters: usize, ages: impl IntoIterator<Item = Duration>) -> bool {
    ages.into_iter().filter(|age| *age >= FENCE_WAIT).count() >= majority(voters)
}

/// What a node knows about the fence of the current move.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fence {
    /// The members that have adopted the move's config.
    pub adopted: BTreeSet<Slot>,
    /// See [`have_leases_ended`].
    pub leases_have_ended: bool,
}

impl Fence {
    /// Whether the move is fenced for a partition with these current replicas.
    pub fn covers(&self, replicas: &[Slot]) -> bool {
        let adopted = replicas.iter().filter(|slot| self.adopted.contains(slot)).count();
        is_fenced(replicas.len(), adopted, self.leases_have_ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds<const N: usize>(ages: [u64; N]) -> [Duration; N] {
        ages.map(Duration::from_secs)
    }

    #[test]
    fn a_lease_needs_recent_answers_of_half_of_the_voters_and_of_a_majority_during_a_move() {
        assert!(lease_holds(5, false, seconds([0, 29, 29])));
        assert!(!lease_holds(5, false, seconds([0, 29, 30, 31])));
        assert!(lease_holds(4, false, seconds([0, 1])));
        assert!(!lease_holds(4, true, seconds([0, 1])));
        assert!(lease_holds(2, false, seconds([0])));
    }

    #[test]
    fn only_a_member_with_a_config_that_is_not_later_extends_a_lease() {
        assert_eq!([0, 3, 4, 5].map(|member| extends_lease(Epoch(4), Epoch(member))), [false, true, true, false]);
    }

    #[test]
    fn a_move_is_fenced_by_replicas_that_overlap_every_majority_or_by_time() {
        assert_eq!([1, 2].map(|adopted| is_fenced(3, adopted, false)), [false, true]);
        assert!(is_fenced(1, 0, true));
        assert!(have_leases_ended(5, seconds([32, 40, 33])));
        assert!(!have_leases_ended(5, seconds([31, 40, 33, 0])));
    }
}
