//! Pure functions on ring configs: the config after one move, and whether one config may follow another.
//!
//! A change takes two configs: one begins it, so that data is copied, and the next completes or aborts it.

use memring_protocol::ring::{Epoch, MemberStatus, NodeName, RingConfig, RingMember, Share};
use memring_protocol::version::{SLOTS_MAX, Slot};

use super::check_config;

/// One change of the ring config. At most one move is in progress at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RingMove {
    /// A newcomer begins to copy its share.
    Join(NodeName, Share),
    /// A member begins to change its share: it copies what is added, and others copy what is taken away.
    Change(NodeName, Share),
    /// Others begin to copy a member's share.
    Leave(NodeName),
    /// The ring begins to change to this number of replicas, one more or one less. The member leads the move.
    Replicas(NodeName, u8),
    /// The move is complete: the newcomer is in, the leaving member is out, or the new share counts.
    Complete,
    /// The move is rolled back: the newcomer is out, the leaving member stays, or the old share stays.
    Abort,
}

/// The member that the move in progress concerns: it is joining, changing or leaving.
pub(super) fn mover(config: &RingConfig) -> Option<&RingMember> {
    config.members.iter().find(|member| member.standing != MemberStatus::Active)
}

/// The config after a move; `None` if the move is not possible now. A newcomer gets the lowest free slot that is not in
/// `freed`: stamps of that slot's last member may still be on their way.
pub(super) fn apply(config: &RingConfig, change: &RingMove, freed: &[Slot]) -> Option<RingConfig> {
    let mut next = RingConfig { epoch: Epoch(config.epoch.0 + 1), ..config.clone() };
    let moving = mover(config);

    match (change, moving.map(|member| &member.standing)) {
        (RingMove::Join(name, share), None) => {
            let index = config.members.binary_search_by(|member| member.name.cmp(name)).err()?;
            let slot = free_slot(config, freed)?;
            let newcomer =
                RingMember { name: name.clone(), slot, share: share.clone(), standing: MemberStatus::Joining };
            next.members.insert(index, newcomer);
        }
        (RingMove::Change(name, share), None) => {
            let member = next.members.iter_mut().find(|member| member.name == *name && member.share != *share)?;
            member.standing = MemberStatus::Changing(share.clone());
        }
        (RingMove::Replicas(name, replicas), None) => {
            member_mut(&mut next, name)?.standing = MemberStatus::ChangingReplicas(*replicas);
        }
        (RingMove::Leave(name), None) if config.members.len() > 1 => {
            member_mut(&mut next, name)?.standing = MemberStatus::Leaving;
        }
        (RingMove::Complete, Some(MemberStatus::Leaving)) | (RingMove::Abort, Some(MemberStatus::Joining)) => {
            next.members.retain(|member| Some(&member.name) != moving.map(|moving| &moving.name));
        }
        (RingMove::Complete | RingMove::Abort, Some(_)) => {
            let member = next.members.iter_mut().find(|member| member.standing != MemberStatus::Active)?;
            let was = std::mem::replace(&mut member.standing, MemberStatus::Active);
            match (was, change) {
                (MemberStatus::Changing(share), RingMove::Complete) => member.share = share,
                (MemberStatus::ChangingReplicas(replicas), RingMove::Complete) => next.replicas = replicas,
                _ => {}
            }
        }
        _ => return None,
    }

    check_config(&next).is_ok().then_some(next)
}

/// Whether `next` is `config` after exactly one move. A voter accepts nothing else.
pub(super) fn is_step(config: &RingConfig, next: &RingConfig) -> bool {
    let mut moves = vec![RingMove::Complete, RingMove::Abort];
    moves.extend(move_in_progress(next));

    // The newcomer's slot depends on the proposer's `freed`, so any slot is accepted.
    let newcomer = next.members.iter().find(|member| config.member_named(&member.name).is_none());
    let same_but_for_slot = |mut candidate: RingConfig| {
        if let Some(newcomer) = newcomer
            && let Some(member) = member_mut(&mut candidate, &newcomer.name)
        {
            member.slot = newcomer.slot;
        }
        candidate == *next
    };

    let mut candidates = moves.iter().filter_map(|change| apply(config, change, &[]));
    next.check().is_ok() && candidates.any(same_but_for_slot)
}

/// The move that this config has begun.
fn move_in_progress(config: &RingConfig) -> Option<RingMove> {
    let RingMember { name, share, standing, .. } = mover(config)?;
    match standing {
        MemberStatus::Joining => Some(RingMove::Join(name.clone(), share.clone())),
        MemberStatus::Changing(share) => Some(RingMove::Change(name.clone(), share.clone())),
        MemberStatus::Leaving => Some(RingMove::Leave(name.clone())),
        MemberStatus::ChangingReplicas(replicas) => Some(RingMove::Replicas(name.clone(), *replicas)),
        MemberStatus::Active => None,
    }
}

fn member_mut<'a>(config: &'a mut RingConfig, name: &NodeName) -> Option<&'a mut RingMember> {
    config.members.iter_mut().find(|member| member.name == *name)
}

fn free_slot(config: &RingConfig, freed: &[Slot]) -> Option<Slot> {
    (0..SLOTS_MAX).filter_map(Slot::new).find(|slot| config.member(*slot).is_none() && !freed.contains(slot))
}
