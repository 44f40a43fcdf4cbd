//! The states of a node's copy of a partition, and the proof that ends the recovery in each.

use super::Position;
use crate::saved_copies::SavedCopyQuorum;
use crate::voucher::vouchers_needed;

/// The state of a node's copy of a partition.
///
/// ```text
///            ┌─► New ────────┐
/// Absent ────┼─► Rebuilding ─┼─► Synced ◄─► CatchingUp, Merging
///            └─► Saved ──────┘
/// ```
///
/// A copy that is emptied goes back to `Rebuilding`. All states but `Absent` and `Synced` fetch from the other replicas.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub enum CopyState {
    /// The node is not a replica.
    #[default]
    Absent,
    /// The ring has just been founded, or forced to continue. The copy has acknowledged nothing, and takes whatever the
    /// other replicas hold.
    New,
    /// The copy lacks writes that others have counted on: its node has restarted or become a replica, or it was emptied.
    Rebuilding,
    /// The copy was saved at a graceful shutdown, and counts once this quorum has sent what it has missed.
    Saved(SavedCopyQuorum),
    /// The copy is complete.
    Synced,
    /// The copy is complete, and fetches what only level one or the hit ratio needs: its node was long away, or becomes a
    /// keeper.
    CatchingUp,
    /// The copy is complete, and fetches the writes that would lose their majority when the move takes a replica away.
    Merging,
}

/// What a recovery requires of each entry once it has stopped fetching.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proof {
    /// How many sources must vouch for an entry.
    pub vouchers: usize,
    /// Whether it has given up on a source that it needs. That source counts as having evicted everything.
    pub gives_up: bool,
}

/// What has become of a recovery's sources.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceCounts {
    /// How many have sent their copies.
    pub finished: usize,
    /// How many have said that they have none.
    pub empty: usize,
    /// How many have not answered.
    pub missing: usize,
}

impl CopyState {
    /// Whether the copy counts in quorums and is a source for others.
    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Synced | Self::CatchingUp | Self::Merging)
    }

    /// Whether the copy was saved, and does not count yet.
    pub fn is_saved(&self) -> bool {
        matches!(self, Self::Saved(_))
    }

    /// The state in which an [intact](super::is_intact) or absent copy continues at a new position that has a copy.
    pub fn in_next_config(&self, position: Position) -> Self {
        match self {
            _ if self.is_complete() && position.loses_replica => Self::Merging,
            Self::Merging => Self::Synced,
            Self::Absent => Self::Rebuilding,
            _ => self.clone(),
        }
    }

    /// The state after a recovery. A source may have sent its copy before the move began, so only a merge counts as one.
    pub fn after_recovery(&self, position: Position) -> Self {
        if position.loses_replica && *self != Self::Merging { Self::Merging } else { Self::Synced }
    }

    /// How many sources a recovery waits for, in a partition with this many current replicas. Together with an intact
    /// copy, they overlap every majority.
    pub fn sources_needed(&self, replicas: usize) -> usize {
        match self {
            Self::Absent | Self::Synced => 0,
            Self::New | Self::Rebuilding => vouchers_needed(replicas),
            Self::Saved(_) | Self::Merging => vouchers_needed(replicas) - 1,
            Self::CatchingUp => 1,
        }
    }

    /// What a recovery that has stopped with these sources requires of each entry.
    pub fn proof(&self, replicas: usize, sources: SourceCounts) -> Proof {
        let SourceCounts { finished, empty, missing } = sources;
        let needed = self.sources_needed(replicas);

        match self {
            // Any complete copy has all that earlier rings have left, but a missing source may have the only one.
            Self::New if finished > 0 || missing == 0 => Proof { vouchers: needed.min(finished), gives_up: false },
            // The copy may be a voucher that another replica needs later. So an entry goes only if no other replica has it.
            Self::CatchingUp => Proof { vouchers: usize::from(finished > 0 && empty + missing == 0), gives_up: false },
            _ => Proof { vouchers: needed, gives_up: finished < needed },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CopyState::{CatchingUp, Merging, New, Rebuilding};
    use super::*;

    #[test]
    fn a_recovery_never_settles_for_fewer_vouchers_than_overlap_every_majority() {
        for (state, [finished, empty, missing], vouchers, gives_up) in [
            (Rebuilding, [2, 0, 0], 2, false),
            (Rebuilding, [1, 1, 0], 2, true),
            (Rebuilding, [1, 0, 1], 2, true),
            (Merging, [1, 0, 1], 1, false),
            (Merging, [0, 0, 2], 1, true),
            (New, [0, 2, 0], 0, false),
            (New, [1, 0, 1], 1, false),
            (New, [0, 1, 1], 2, true),
            (CatchingUp, [2, 0, 0], 1, false),
            (CatchingUp, [1, 0, 1], 0, false),
        ] {
            let sources = SourceCounts { finished, empty, missing };
            assert_eq!(state.proof(3, sources), Proof { vouchers, gives_up }, "{state:?} with {sources:?}");
        }
    }
}
