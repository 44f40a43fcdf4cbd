//! Holds writes at the leader until it knows the recent flushes of a majority of the partition's replicas.
//!
//! A leader that was cut off may have missed a `flush_all`, and would then build on flushed data, as in an `incr`. So
//! it orders writes only while the flush state of a majority is fresh, which means queried within the last second. A
//! flush that has missed a replica waits longer than that before it is acknowledged, so the leader has either learned
//! of it or stopped. Pings normally keep the state fresh. After an idle period, the first write sends an empty fetch,
//! which every release answers with its flush state, on any link.

use std::time::Duration;

use memring_cluster::now::Mono;
use memring_messages::{Reply, Request};
use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::message::Refusal;
use memring_protocol::version::Slot;

use super::leader::{Leader, WritePhase};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// A replica that has not answered after this time is queried again, because the query may be lost.
const QUERY_RETRY_AFTER: Duration = Duration::from_millis(50);

/// The writes that wait for flush states, and this thread's queries for them.
#[derive(Debug, Default)]
pub(super) struct FlushSyncQueue {
    /// In order of arrival.
    waiting: Vec<OpId>,
    queries: Vec<FlushQuery>,
}

#[derive(Debug)]
struct FlushQuery {
    replica: Slot,
    sent_at: Mono,
}

impl Leader {
    /// Makes a write wait for its replicas' flush state, or refuses it if too few can answer.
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

    fn query_flush_state(&mut self, ctx: &mut Context<'_>, partition: Partition) {
        let now = ctx.mono();
        self.flush_sync.queries.retain(|query| now.since(query.sent_at) < QUERY_RETRY_AFTER);

        for &replica in ctx.current_replicas(partition) {
            if self.flush_sync.is_fresh_or_queried(ctx, replica) || !ctx.shared.peers.can_answer(ctx.topology, replica)
            {
                continue;
            }

            if ctx.call(replica, Purpose::FlushSync(now), Request::FlushState(ctx.topology.epoch())) {
                self.flush_sync.queries.push(FlushQuery { replica, sent_at: now });
            }
        }
    }

    /// Whether the flush state of a majority of the replicas is fresh, or will be once the queried ones answer.
    fn can_sync_flushes(&self, ctx: &Context<'_>, partition: Partition) -> bool {
        let replicas = ctx.current_replicas(partition);
        let expected = replicas.iter().filter(|replica| self.flush_sync.is_fresh_or_queried(ctx, **replica)).count();
        expected >= majority(replicas.len())
    }

    /// Merges a replica's flush state, which was queried at `sent`. `reply` is `None` if it was lost.
    pub(crate) fn on_flush_state(&mut self, ctx: &mut Context<'_>, from: Slot, sent: Mono, reply: Option<Reply>) {
        self.flush_sync.queries.retain(|query| query.replica != from);
        if let Some(Reply::Fetch(page)) = reply {
            ctx.shared.flushes().merge_page(&page);
            ctx.shared.flush_sync.note(from, sent);
        }

        self.resume_flush_synced(ctx);
    }

    /// Resumes the waiting writes whose flush state is fresh now, before any write that arrives later. Refuses those
    /// for which too few replicas can still answer.
    pub(super) fn resume_flush_synced(&mut self, ctx: &mut Context<'_>) {
        for id in std::mem::take(&mut self.flush_sync.waiting) {
            let Some(write) = self.writes.get_mut(id) else { continue };
            let partition = write.request.key.partition();

            if ctx.shared.flush_sync.is_synced(ctx.mono(), ctx.topology, partition) {
                write.phase = WritePhase::AwaitTerm;
                self.advance(ctx, id);
            } else if self.can_sync_flushes(ctx, partition) {
                self.flush_sync.waiting.push(id);
            } else {
                self.refuse(ctx, id, Refusal::Recovering);
            }
        }
    }

    /// Checks a waiting write again: a ping may have refreshed the flush state, or a reply may be lost.
    pub(super) fn on_flush_sync_timer(&mut self, ctx: &mut Context<'_>, partition: Partition, id: OpId) {
        if ctx.shared.flush_sync.is_synced(ctx.mono(), ctx.topology, partition) {
            self.resume_flush_synced(ctx);
        } else {
            self.await_flush_state(ctx, partition, id);
        }
    }
}

impl FlushSyncQueue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn is_fresh_or_queried(&self, ctx: &Context<'_>, replica: Slot) -> bool {
        let is_fresh = Some(replica) == ctx.topology.me() || ctx.shared.flush_sync.is_fresh(ctx.mono(), replica);
        is_fresh || self.queries.iter().any(|query| query.replica == replica)
    }
}
