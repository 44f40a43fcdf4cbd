//! Cancels a member's leave, in a ring that may have members of earlier releases.
//!
//! Those releases know no such move. They would drop it from a promise, and could then decide a second config for the
//! same epoch. So every vote about it is a [`RingMessage::CancelVote`], which they refuse; Paxos tolerates lost
//! messages. If the leave cannot be cancelled, the others complete it, and the member joins again.

use memring_protocol::ring::{MemberStatus, NodeName, RingConfig};
use memring_protocol::ring_message::{RingMessage, VoteStep};

/// Whether this member is leaving.
pub(super) fn is_leaving(config: &RingConfig, name: &NodeName) -> bool {
    config.member_named(name).is_some_and(|member| member.standing == MemberStatus::Leaving)
}

/// Whether the leave in `config` may be taken back by a proposal that `promises` voters have promised.
///
/// A reader may count a node that takes over a partition in place of the leaving member, which is wrong if that node has not heard
/// of the cancellation. This release does so only with one copy, earlier ones with any number. So all voters must prove by their
/// promise that they are of this release, unless nobody takes anything over.
pub(super) fn is_allowed(config: &RingConfig, promises: usize) -> bool {
    let voters = config.voters().count();
    voters <= usize::from(config.replicas) || (config.replicas > 1 && promises == voters)
}

/// The message for a step of the vote on the config after `config`. `cancels` means that the sender proposes to cancel
/// its leave.
pub(super) fn message(config: &RingConfig, cancels: bool, step: VoteStep) -> RingMessage {
    let keeps_leaver = |next: &RingConfig| next.members.iter().any(|member| is_leaving(config, &member.name));
    let is_cancellation = match &step {
        VoteStep::Prepare(_) => cancels,
        VoteStep::Accept { config: next, .. }
        | VoteStep::Promise { accepted: Some((_, next)), .. }
        | VoteStep::RecoverReply { accepted: Some((_, next)), .. } => keeps_leaver(next),
        _ => false,
    };
    let (ring, epoch) = (config.ring_id, config.epoch);
    if is_cancellation {
        RingMessage::CancelVote { ring, epoch, step }
    } else {
        RingMessage::Vote { ring, epoch, step }
    }
}
