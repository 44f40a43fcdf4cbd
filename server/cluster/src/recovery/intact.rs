//! Decides whether a copy is still *intact* when its node learns a later ring config, however the node was away.
//!
//! An intact copy holds every write that it has acknowledged, or an eviction mark in its place. It has merely missed the
//! others, which is normal for one replica. The others have kept their tombstones for it too, because it was a replica all
//! the time. So it can vouch for its entries. Any other copy must be emptied.

use memring_protocol::ring::Epoch;
use memring_protocol::version::Slot;

use super::CopyState;

/// A move takes two configs. After more, a node may have lost the partition and got it back.
const EPOCHS_BEHIND_MAX: u64 = 2;

/// A node's part in a partition under one ring config.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    /// It is a current replica.
    Replica,
    /// It becomes a replica when the move ends.
    Incoming,
    /// It has no copy.
    Outside,
}

/// Where a node stands in a partition under one ring config.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Position {
    /// The config.
    pub epoch: Epoch,
    /// The node's role.
    pub role: Role,
    /// The number of current replicas.
    pub replicas: usize,
    /// Whether the move under way leaves fewer.
    pub loses_replica: bool,
}

impl Position {
    /// The position of the member `me`, given the current replicas and those after the move, if there is one.
    pub fn new(epoch: Epoch, me: Option<Slot>, replicas: &[Slot], next: Option<&[Slot]>) -> Self {
        let role = match me {
            Some(me) if replicas.contains(&me) => Role::Replica,
            Some(me) if next.is_some_and(|next| next.contains(&me)) => Role::Incoming,
            _ => Role::Outside,
        };
        let loses_replica = next.is_some_and(|next| next.len() < replicas.len());
        Self { epoch, role, replicas: replicas.len(), loses_replica }
    }
}

/// Whether a copy that had this state at the position `then` is intact at the position `now`.
///
/// If the replicas have become fewer, a write may have lost one of the copies that made it a majority. So the copy must have
/// been [merged](CopyState::Merging) with the others during that move.
pub fn is_intact(then: Position, now: Position, state: &CopyState) -> bool {
    // A node that has restarted may first meet a member that has yet to adopt the last config.
    let is_recent = now.epoch.0 <= then.epoch.0 + EPOCHS_BEHIND_MAX && then.epoch.0 <= now.epoch.0 + 1;
    let has_stayed = then.role != Role::Outside && now.role == Role::Replica;
    let has_merged = then.loses_replica && state.is_complete() && *state != CopyState::Merging;
    let has_kept_majorities = now.replicas >= then.replicas || has_merged;

    is_recent && has_stayed && has_kept_majorities
}

#[cfg(test)]
mod tests {
    use super::CopyState::{Merging, Rebuilding, Synced};
    use super::Role::{Incoming, Outside, Replica};
    use super::*;

    fn at(epoch: u64, role: Role, replicas: usize) -> Position {
        Position { epoch: Epoch(epoch), role, replicas, loses_replica: false }
    }

    #[test]
    fn a_copy_survives_one_move_in_which_its_node_stays_a_replica() {
        let then = at(5, Replica, 3);
        assert_eq!(
            [3, 4, 5, 6, 7, 8].map(|epoch| is_intact(then, at(epoch, Replica, 3), &Synced)),
            [false, true, true, true, true, false]
        );
        assert!(is_intact(at(5, Incoming, 3), at(6, Replica, 3), &Synced));
        assert!(!is_intact(at(5, Outside, 3), at(7, Replica, 3), &Synced));
        assert!(!is_intact(then, at(7, Incoming, 3), &Synced), "it has lost the partition in between");
        assert!(!is_intact(at(5, Incoming, 3), at(7, Incoming, 3), &Synced), "the first move was aborted");
    }

    #[test]
    fn a_copy_survives_the_loss_of_a_replica_only_if_it_was_merged() {
        let (during, after) = (Position { loses_replica: true, ..at(5, Replica, 3) }, at(6, Replica, 2));
        assert_eq!([Synced, Merging, Rebuilding].map(|state| is_intact(during, after, &state)), [true, false, false]);
        assert!(!is_intact(at(4, Replica, 3), after, &Synced));
    }
}
