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

use super::leader::{Leader, WritePhase};
use crate::now::Mono;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// A home that has not answered after this time is asked again: the question may be lost.
const QUERY_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Orders that wait for contact, in order of arrival, and whom this thread has asked and when.
#[derive(Debug, Default)]
pub(super) struct FlushSyncQueue {
    waiting: Vec<OpId>,
    queried: Vec<(Slot, Mono)>,
}

impl Leader {
    /// Lets an order wait for contact with its partition's homes, or refuses it if too few can answer.
    pub(super) fn await_flush_state(&mut self, ctx: &mut Context<'_>, partition: Partition, id: OpId) {
        self.query_flush_state(ctx, partition);
        if !self.can_sync_flushes(ctx, partition) {
            return self.refuse(ctx, id, Refusal::Recovering);
        }
        let Some(write) = self.writes.get_mut(id) else { return };
        let wake_at = ctx.mono().after(QUERY_RETRY_AFTER).min(write.deadline);
        if !matches!(write.phase, WritePhase::AwaitFlushState) {
            write.phase = WritePhase::AwaitFlushState;
            self.flush_sync.waiting.push(id);
        }
        self.writes.set_timer(wake_at, id, ctx);
    }

    /// Asks the homes of a partition that this node is not in touch with.
    fn query_flush_state(&mut self, ctx: &mut Context<'_>, partition: Partition) {
        let now = ctx.mono();
        self.flush_sync.queried.retain(|(_, at)| now.since(*at) < QUERY_RETRY_AFTER);
        for replica in ctx.topology.layout().map_or(&[][..], |layout| layout.replicas(partition)) {
            let is_known = Some(*replica) == ctx.topology.me() || ctx.shared.flush_sync.is_fresh(now, *replica);
            if is_known || self.flush_sync.has_queried(*replica) || !ctx.shared.can_answer(ctx.topology, *replica) {
                continue;
            }
            let empty_fetch = Request::Fetch(FetchRequest { epoch: ctx.topology.epoch(), ranges: Vec::new() });
            if ctx.call(*replica, Purpose::FlushSync(now), empty_fetch) {
                self.flush_sync.queried.push((*replica, now));
            }
        }
    }

    /// Whether this node is in touch with a majority of the homes, or can be once those that were asked answer.
    fn can_sync_flushes(&self, ctx: &Context<'_>, partition: Partition) -> bool {
        let replicas = ctx.topology.layout().map_or(&[][..], |layout| layout.replicas(partition));
        let counts = |replica: &&Slot| {
            let is_synced =
                Some(**replica) == ctx.topology.me() || ctx.shared.flush_sync.is_fresh(ctx.mono(), **replica);
            is_synced || self.flush_sync.has_queried(**replica)
        };
        replicas.iter().filter(counts).count() >= majority(replicas.len())
    }

    /// The flushes that a home knows, asked at `sent`; `None` if its answer is lost.
    pub(crate) fn on_flush_state(&mut self, ctx: &mut Context<'_>, from: Slot, sent: Mono, reply: Option<Reply>) {
        self.flush_sync.queried.retain(|(slot, _)| *slot != from);
        if let Some(Reply::Fetch(page)) = reply {
            ctx.shared.merge_flushes_of(&page);
            ctx.shared.flush_sync.note(from, sent);
        }
        self.resume_flush_synced(ctx);
    }

    /// Continues the orders whose partition is in touch, before any that comes later. Refuses those for which too few
    /// homes can still answer.
    pub(super) fn resume_flush_synced(&mut self, ctx: &mut Context<'_>) {
        for id in std::mem::take(&mut self.flush_sync.waiting) {
            let Some(write) = self.writes.get_mut(id) else { continue };
            let partition = write.request.key.partition();
            if ctx.shared.is_flush_synced(ctx.mono(), ctx.topology, partition) {
                write.phase = WritePhase::AwaitTerm;
                self.advance(ctx, id);
            } else if self.can_sync_flushes(ctx, partition) {
                self.flush_sync.waiting.push(id);
            } else {
                self.refuse(ctx, id, Refusal::Recovering);
            }
        }
    }

    /// An order has waited for a while: a ping may have renewed the contact, or an answer is lost.
    pub(super) fn on_flush_sync_timer(&mut self, ctx: &mut Context<'_>, partition: Partition, id: OpId) {
        if ctx.shared.is_flush_synced(ctx.mono(), ctx.topology, partition) {
            self.resume_flush_synced(ctx);
        } else {
            self.await_flush_state(ctx, partition, id);
        }
    }
}

impl FlushSyncQueue {
    /// Whether no order waits.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn has_queried(&self, slot: Slot) -> bool {
        self.queried.iter().any(|(queried, _)| *queried == slot)
    }
}
