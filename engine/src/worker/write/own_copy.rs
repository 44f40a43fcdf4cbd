//! Brings a write that another home has done into this node's own copy, before the client gets its answer.
//!
//! If one copy is enough for a read, this node answers from its own. So a client reads its own write only if the write
//! is here when it is acknowledged. The entry that the other home sends may arrive a moment later. A set at level one
//! is therefore stored here with the stamp from the acknowledgement. Other changes, such as a delete, are fetched
//! unless they have arrived. Asking a home before every get, or waiting for both copies on every set, would cost more.
//! Must not order anything.

use std::time::Duration;

use memring_protocol::level::majority;
use memring_protocol::message::{
    ArithmeticResult, ItemResult, Mutation, MutationOutcome, ReadMode, ReadRequest, ReadResult, Reply, Request,
    StoreMutation,
};
use memring_protocol::version::{Slot, Stamp};

use super::apply::apply_stamped;
use super::{WriteOp, WriteResult, Writes, is_unordered};
use crate::replica::plausible::is_plausible_stamp;
use crate::store::{ItemLookup, ItemView};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// The longest time that a client waits for this node's own copy.
const FETCH_TIMEOUT: Duration = Duration::from_millis(100);

/// A write that is done, and that this node fetches.
#[derive(Debug)]
pub(crate) struct OwnCopyFetch<P> {
    write: WriteOp<P>,
    outcome: MutationOutcome,
}

impl<P> Writes<P> {
    /// Ends a write that another home has done. If clients read the key here, this copy gets it first.
    pub(crate) fn end_remote(
        &mut self,
        ctx: &mut Context<'_>,
        write: WriteOp<P>,
        from: Slot,
        outcome: MutationOutcome,
    ) {
        if !self.is_read_here(ctx, &write) || self.ensure_visible(ctx, &write, &outcome) {
            return self.end(write, WriteResult::Done(outcome));
        }
        let (epoch, keys) = (ctx.topology.epoch(), vec![write.key.clone()]);
        let id = self.fetches.insert(Box::new(OwnCopyFetch { write, outcome }));
        let request = Request::Read(ReadRequest { epoch, mode: ReadMode::Value, is_access: false, keys });
        if ctx.call(from, Purpose::Fetch(id), request) {
            self.fetches.set_timer(ctx.mono().after(FETCH_TIMEOUT), id, ctx);
        } else {
            self.end_fetch(ctx, id);
        }
    }

    /// The entry that the other home holds now; `None` if its answer is lost.
    pub(crate) fn on_fetched(&mut self, ctx: &mut Context<'_>, id: OpId, reply: Option<Reply>) {
        let Some(fetch) = self.fetches.get(id) else { return };
        if let Some(Reply::Read(results)) = reply
            && let Some(ReadResult::Found(entry, _)) = results.first()
        {
            // This is the entry that is on its way here, only sooner.
            let fence = Some(entry.version.ballot);
            ctx.shared.clock.observe(entry.version.stamp);
            ctx.shared.store.apply(ctx.cluster_time(), &fetch.write.key, fence, entry);
        }
        self.end_fetch(ctx, id);
    }

    /// Answers the client.
    pub(crate) fn end_fetch(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(fetch) = self.fetches.close(id, ctx) else { return };
        let OwnCopyFetch { write, outcome } = *fetch;
        self.end(write, WriteResult::Done(outcome));
    }

    /// Whether reads of the key through this node use its own copy, which the acknowledgement does not cover.
    fn is_read_here(&self, ctx: &Context<'_>, write: &WriteOp<P>) -> bool {
        let (Some(layout), Some(me)) = (ctx.topology.layout(), ctx.topology.me()) else { return false };
        let replicas = layout.replicas(write.key.partition());
        let holders = if is_unordered(write) { 1 } else { write.copies.max(majority(replicas.len())) };
        let is_everywhere = holders >= replicas.len();
        !is_everywhere
            && replicas.contains(&me)
            && ctx.shared.read_level(ctx.topology, write.key.as_bytes()).needed(replicas.len()) == 1
    }

    /// Whether a read through this node shows the write. If it is a set, it does after this call. If this copy has no
    /// item, reads ask the home that did the write.
    fn ensure_visible(&self, ctx: &Context<'_>, write: &WriteOp<P>, outcome: &MutationOutcome) -> bool {
        if let (MutationOutcome::Stored { token, .. }, Mutation::Store(StoreMutation { token: None, .. })) =
            (outcome, &write.mutation)
            && is_unordered(write)
            && is_plausible_stamp(ctx.cluster_time(), Stamp(*token))
        {
            return apply_stamped(ctx, &write.key, &write.mutation, Stamp(*token));
        }
        let look = |item: &ItemView<'_>| Some((item.cas(), item.expiry(), item.marks()));
        let held = match ctx.shared.store.lookup_with_version(ctx.cluster_time(), &write.key, false, look).1 {
            ItemLookup::Found(held) => held,
            ItemLookup::Absent => return true,
            // Its value is on disk, and may be the one before.
            ItemLookup::Declined => return false,
        };
        match (outcome, &write.mutation) {
            (_, Mutation::Confirm) => true,
            (MutationOutcome::Stored { token, .. } | MutationOutcome::Number(ArithmeticResult { token, .. }), _) => {
                held.0 == *token
            }
            (MutationOutcome::Item(ItemResult { item, .. }), _) => held == (item.cas, item.expiry, item.marks),
            (MutationOutcome::Touched, Mutation::Touch(expiry)) => held.1 == *expiry,
            (MutationOutcome::Deleted, _) => false,
            _ => true,
        }
    }
}
