//! Resumes reads that wait: when their timer fires, a large reply makes progress, or a disk read finishes.
//!
//! A *gather* holds the keys of one request. To *hedge* a slow key is to query one more replica than it needs.

use std::time::Duration;

use memring_protocol::entry::{AccessInfo, Entry};

use super::gather::{KeyReadState, KeyReader, NEVER, NextStep};
use super::hedging::HEDGE_AFTER_MAX;
use super::{READ_TIMEOUT, Reads};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::KeyReadId;

impl<M> Reads<M> {
    /// Hedges the keys that are slow, or fails the remaining keys at the deadline.
    pub(crate) fn on_timer(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Self { gathers, queries, hedging, .. } = self;
        let (shared, counters) = (ctx.shared, ctx.counters);
        let Some(gather) = gathers.get_mut(id) else { return };
        let now = ctx.mono();
        if now >= gather.deadline {
            gather.unmet = true;
            counters.reads_unmet.add(gather.waiting as u64);
            return self.finish_gather(ctx, id);
        }
        let (noticed, mut wake_at) = (gather.noticed, gather.deadline);
        let mut reader = KeyReader { shared, topology: ctx.topology, now: ctx.now, noticed, queries, from_disk: None };
        let has_time = now.after(2 * HEDGE_AFTER_MAX) < gather.deadline;
        let is_busy = |slot| ctx.calls.peers.is_busy(now, slot);
        let mut decided = Vec::new();
        for (index, read) in gather.reads.iter_mut().enumerate() {
            match &read.state {
                // To stop waiting for a replica that is only busy would report a stored item as a miss.
                KeyReadState::Querying(op)
                    if read.hedge_at <= now && has_time && op.has_missed() && op.awaited().any(is_busy) =>
                {
                    read.hedge_at = now.after(HEDGE_AFTER_MAX);
                    wake_at = wake_at.min(read.hedge_at);
                }
                KeyReadState::Querying(_) if read.hedge_at <= now => {
                    let read_id = KeyReadId { gather: id, index: index as u32 };
                    match reader.hedge(read_id, read, hedging, counters) {
                        NextStep::Wait => {}
                        next => decided.push((read_id, next)),
                    }
                    wake_at = wake_at.min(read.hedge_at);
                }
                KeyReadState::Querying(_) => wake_at = wake_at.min(read.hedge_at),
                KeyReadState::Idle | KeyReadState::Avoiding(_) | KeyReadState::Loading => {}
                KeyReadState::Repairing(_) | KeyReadState::Done(_) => {}
            }
        }
        self.gathers.set_timer(wake_at, id, ctx);
        for (read_id, next) in decided {
            self.act_on(ctx, read_id, next);
        }
    }

    /// Extends the deadline because part of a large reply has arrived, and postpones any hedge by `hedge_after`.
    pub(crate) fn on_progress(&mut self, ctx: &mut Context<'_>, read_id: KeyReadId, hedge_after: Duration) {
        let Some(gather) = self.gathers.get_mut(read_id.gather) else { return };
        gather.deadline = gather.deadline.max(ctx.mono().after(READ_TIMEOUT));
        if let Some(read) = gather.reads.get_mut(read_id.index as usize)
            && read.hedge_at != NEVER
        {
            read.hedge_at = ctx.mono().after(hedge_after);
        }
    }

    /// Whether a read counts as a use of its item.
    pub(crate) fn is_access(&self, read_id: KeyReadId) -> bool {
        self.gathers.get(read_id.gather).is_some_and(|gather| gather.noticed)
    }

    /// Restarts a key's read after its disk read has finished, successfully or not.
    pub(crate) fn on_loaded(
        &mut self,
        ctx: &mut Context<'_>,
        read_id: KeyReadId,
        from_disk: Option<&(Entry, AccessInfo)>,
    ) {
        let Self { gathers, queries, .. } = self;
        let Some(gather) = gathers.get_mut(read_id.gather) else { return };
        let (level, noticed) = (gather.level, gather.noticed);
        let Some(read) = gather.reads.get_mut(read_id.index as usize) else { return };
        if !matches!(read.state, KeyReadState::Loading) {
            return;
        }
        read.hedge_at = ctx.mono().after(HEDGE_AFTER_MAX);
        let mut reader =
            KeyReader { shared: ctx.shared, topology: ctx.topology, now: ctx.now, noticed, queries, from_disk };
        let next = reader.begin(read_id, read, level, ctx.counters);
        let wake_at = read.hedge_at;
        self.reschedule_and_act(ctx, read_id, next, wake_at);
    }
}
