//! What membership does with incoming gossip: what foca gets, and what it must not get.
//!
//! Must not know what foca does with it.

use foca::{Member, State};
use memring_protocol::gossip::{GossipSummary, NodeId, Packet};

use super::claim::later_rival;
use super::oversize::truncate;
use super::rumours::Wishes;
use super::timers::Slot;
use super::{MEMBERS_MAX, Membership, MembershipEffect};
use crate::now::Mono;

impl Membership {
    pub(super) fn on_gossip(&mut self, now: Mono, body: &[u8], out: &mut Vec<MembershipEffect>) -> bool {
        let (Ok(summary), Ok(body)) = (GossipSummary::read(body), truncate(body)) else {
            return false;
        };
        if !self.claim.is_held() {
            self.meet(summary.sender.peer, out);
            return true;
        }
        if self.refuse_replaced(now, &summary.sender, out) {
            return true;
        }
        if let Some(rival) = later_rival(&self.me, &summary.mentioned) {
            // foca would tell everyone that the other one has failed.
            self.contest(now, rival, out);
            return true;
        }
        if !self.has_room_for(&summary) {
            return false;
        }
        if summary.turns_undead {
            if self.has_just_renewed(now) {
                return true;
            }
            // An earlier release does not tell a replaced process by whom it was replaced: ask.
            self.say_hello(summary.sender.peer, out);
        }
        let mut wishes = Wishes::default();
        let taken = self.foca.handle_data(&body, &mut wishes).is_ok();
        self.settle(now, wishes, out);

        let GossipSummary { sender, incarnation, .. } = summary;
        let is_suspect = {
            let mut roster = self.roster.lock();
            roster.note_heard(now, &sender);
            roster.is_suspect(&sender, incarnation)
        };
        if is_suspect {
            // A node that speaks has not failed. Cancel the verdict and let it refute.
            self.timers.disarm(&Slot::Verdict(sender.name.clone()));
            self.send(sender.peer, &Packet::Doubt { of: sender, incarnation }, out);
        }
        taken
    }

    /// Whether foca's list stays within [`MEMBERS_MAX`] with this packet.
    fn has_room_for(&self, summary: &GossipSummary) -> bool {
        let known = self.foca.iter_membership_state().len();
        if known + 1 + summary.mentioned.len() <= MEMBERS_MAX {
            return true;
        }
        let roster = self.roster.lock();
        let named = summary.mentioned.iter().chain([&summary.sender]).map(|id| &id.name);
        known + named.filter(|name| roster.id_of(name).is_none()).count() <= MEMBERS_MAX
    }

    pub(super) fn on_doubt(
        &mut self,
        now: Mono,
        of: NodeId,
        incarnation: u16,
        out: &mut Vec<MembershipEffect>,
    ) -> bool {
        if of != *self.me() {
            // This may be an earlier life.
            return true;
        }
        let mut wishes = Wishes::default();
        let suspected = Member::new(of, incarnation, State::Suspect);
        let taken = self.foca.apply_many([suspected].into_iter(), true, &mut wishes).is_ok();
        self.settle(now, wishes, out);
        taken
    }
}
