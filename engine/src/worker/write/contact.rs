//! Orders that wait until this node is in touch with the homes of their partition: see
//! [`Contact`](crate::state::contact::Contact).
//!
//! After a pause the first write asks the homes itself, for an empty page. Every release answers that with the flushes
//! that it knows, on any link. The write goes on when enough homes have answered.

use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::message::{FetchRequest, Refusal, Reply, Request};
use memring_protocol::version::Slot;

use super::order::{Orders, Stage};
use crate::now::Mono;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;
use crate::worker::runtime::turn::Turn;

/// A home that has not answered after this time is asked again: the question may be lost.
const ASKED_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Orders that wait for contact, in order of arrival, and whom this thread has asked and when.
#[derive(Debug, Default)]
pub(super) struct Renewal {
    waiting: Vec<OpId>,
    asked: Vec<(Slot, Mono)>,
}

impl Orders {
    /// Lets an order wait for contact with its partition's homes, or refuses it if too few can answer.
    pub(super) fn await_touch(&mut self, turn: &mut Turn<'_>, partition: Partition, id: OpId) {
        self.ask_for_touch(turn, partition);
        if !self.may_be_in_touch(turn, partition) {
            return self.refuse(turn, id, Refusal::Recovering);
        }
        let Some(order) = self.orders.get_mut(id) else { return };
        let look_at = turn.mono().after(ASKED_AGAIN_AFTER).min(order.deadline);
        if !matches!(order.stage, Stage::Touch) {
            order.stage = Stage::Touch;
            self.renewal.waiting.push(id);
        }
        self.orders.set_timer(look_at, id, turn);
    }

    /// Asks the homes of a partition that this node is not in touch with.
    fn ask_for_touch(&mut self, turn: &mut Turn<'_>, partition: Partition) {
        let now = turn.mono();
        self.renewal.asked.retain(|(_, at)| now.since(*at) < ASKED_AGAIN_AFTER);
        for replica in turn.topology.layout().map_or(&[][..], |layout| layout.replicas(partition)) {
            let is_known = Some(*replica) == turn.topology.me() || turn.shared.contact.is(now, *replica);
            if is_known || self.renewal.has_asked(*replica) || !turn.shared.can_answer(turn.topology, *replica) {
                continue;
            }
            let nothing = Request::Fetch(FetchRequest { epoch: turn.topology.epoch(), wants: Vec::new() });
            if turn.call(*replica, Purpose::Contact(now), nothing) {
                self.renewal.asked.push((*replica, now));
            }
        }
    }

    /// Whether this node is in touch with a majority of the homes, or can be once those that were asked answer.
    fn may_be_in_touch(&self, turn: &Turn<'_>, partition: Partition) -> bool {
        let replicas = turn.topology.layout().map_or(&[][..], |layout| layout.replicas(partition));
        let counts = |replica: &&Slot| {
            let is_there = Some(**replica) == turn.topology.me() || turn.shared.contact.is(turn.mono(), **replica);
            is_there || self.renewal.has_asked(**replica)
        };
        replicas.iter().filter(counts).count() >= majority(replicas.len())
    }

    /// The flushes that a home knows, asked at `sent`; `None` if its answer is lost.
    pub(crate) fn on_touched(&mut self, turn: &mut Turn<'_>, from: Slot, sent: Mono, reply: Option<Reply>) {
        self.renewal.asked.retain(|(slot, _)| *slot != from);
        if let Some(Reply::Fetch(page)) = reply {
            turn.shared.merge_flushes_of(&page);
            turn.shared.contact.note(from, sent);
        }
        self.go_on_in_touch(turn);
    }

    /// Continues the orders whose partition is in touch, before any that comes later. Refuses those for which too few
    /// homes can still answer.
    pub(super) fn go_on_in_touch(&mut self, turn: &mut Turn<'_>) {
        for id in std::mem::take(&mut self.renewal.waiting) {
            let Some(order) = self.orders.get_mut(id) else { continue };
            let partition = order.request.key.partition();
            if turn.shared.is_in_touch(turn.mono(), turn.topology, partition) {
                order.stage = Stage::Lead;
                self.advance(turn, id);
            } else if self.may_be_in_touch(turn, partition) {
                self.renewal.waiting.push(id);
            } else {
                self.refuse(turn, id, Refusal::Recovering);
            }
        }
    }

    /// An order has waited for a while: a ping may have renewed the contact, or an answer is lost.
    pub(super) fn on_touch_timer(&mut self, turn: &mut Turn<'_>, partition: Partition, id: OpId) {
        if turn.shared.is_in_touch(turn.mono(), turn.topology, partition) {
            self.go_on_in_touch(turn);
        } else {
            self.await_touch(turn, partition, id);
        }
    }
}

impl Renewal {
    /// Whether no order waits.
    #[inline]
    pub(super) fn is_quiet(&self) -> bool {
        self.waiting.is_empty()
    }

    fn has_asked(&self, slot: Slot) -> bool {
        self.asked.iter().any(|(asked, _)| *asked == slot)
    }
}
