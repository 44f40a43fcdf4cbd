//! Handles writes at the leader whose old value is only on disk.
//!
//! Most wait for the value. A touch changes only the stub, and is replicated as the old and the new version. A replica
//! that cannot apply it that way gets the complete entry.

use std::time::Duration;

use memring_messages::{Lineage, Parent, Replicate, Reply, Request};
use memring_protocol::message::{Acknowledgement, Mutation, MutationOutcome, Refusal};
use memring_protocol::version::{Slot, Version};
use memring_store::ApplyOutcome;

use super::apply::next_stamp;
use super::leader::{Leader, LeaderWrite, WritePhase};
use super::replication::TouchVersions;
use crate::state::copies::Term;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::loads::Waiter;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// The delay before a write is retried whose disk read was not started: the value was in memory after all, or too many
/// operations wait.
const RETRY_AFTER: Duration = Duration::from_millis(1);

impl Leader {
    /// Applies a touch at once, and makes any other write wait for the value.
    #[cold]
    pub(super) fn on_value_on_disk(&mut self, ctx: &mut Context<'_>, id: OpId, term: Term) {
        let Some(write) = self.writes.get_mut(id) else { return };
        if let Some(versions) = touch(ctx, write, term) {
            return self.replicate_touch(ctx, id, versions);
        }

        let wake_at = if ctx.load(&write.request.key, Waiter::LeaderWrite(id)) {
            write.phase = WritePhase::AwaitDisk;
            write.deadline
        } else {
            write.phase = WritePhase::AwaitTerm;
            ctx.mono().after(RETRY_AFTER)
        };
        self.writes.set_timer(wake_at, id, ctx);
    }

    /// Resumes a write whose disk read has ended.
    pub(crate) fn on_loaded(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get_mut(id) else { return };
        if matches!(write.phase, WritePhase::AwaitDisk) {
            write.phase = WritePhase::AwaitTerm;
            self.advance(ctx, id);
        }
    }

    /// Handles a replica's reply to a touch that was sent without the value. `reply` is `None` if it was lost.
    #[cold]
    pub(crate) fn on_touch_reply(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot, reply: Option<Reply>) {
        let Some(write) = self.writes.get(id) else { return };

        match reply {
            None => self.on_replicate_lost(ctx, id, from),
            Some(Reply::Replicate(ack)) if ack != Acknowledgement::Refused(Refusal::Busy) => {
                self.on_acknowledgement(ctx, id, from, ack);
            }
            // The replica lacks the value, or refuses the request. It needs the complete entry, so load the value.
            Some(_) => {
                let is_loading = ctx.load(&write.request.key, Waiter::Touch(id, from));
                if !is_loading {
                    self.send_touched(ctx, id, from);
                }
            }
        }
    }

    /// Sends a replica the complete entry that a touch has produced, or a later one of the same term.
    pub(crate) fn send_touched(&mut self, ctx: &mut Context<'_>, id: OpId, to: Slot) {
        let Some(LeaderWrite { request, phase, .. }) = self.writes.get(id) else { return };
        let WritePhase::Replicate(replication) = phase else { return };
        let Some(touched) = replication.version() else { return };

        let held = ctx.shared.store.peek(ctx.cluster_time(), &request.key);
        let entry = held.filter(|entry| entry.version >= touched && entry.version.ballot == touched.ballot);
        if entry.is_none() {
            return self.on_replicate_lost(ctx, id, to);
        }

        let replicate = Replicate::new(ctx.topology.epoch(), Some(touched.ballot), request.key.clone(), entry);
        if !ctx.call(to, Purpose::Replicate(id), Request::Replicate(replicate)) {
            self.on_replicate_lost(ctx, id, to);
        }
    }
}

/// Applies a touch to the stub. Returns `None` for any other write, for a retry, or if a newer entry has turned up.
fn touch(ctx: &Context<'_>, write: &LeaderWrite, term: Term) -> Option<TouchVersions> {
    let request = &write.request;
    let mutation @ &Mutation::Touch(expiry) = request.mutations.one()? else { return None };
    if request.retry.is_some() {
        return None;
    }

    let shared = ctx.shared;
    let now = ctx.cluster_time();

    let (from, value_len) = shared.store.disk_values().version_on_disk(now, &request.key)?;
    let found_elsewhere = write.lookup.as_deref().and_then(|lookup| lookup.replies.newest());
    if found_elsewhere.is_some_and(|found| found.version > from) {
        return None;
    }

    let lineage = Lineage { write: request.id, parent: Parent::Exactly(from.stamp) };
    let to = Version { ballot: term.ballot, stamp: next_stamp(ctx, request, from.stamp, Some(lineage)) };
    shared.roles.begin_change(&request.key);
    if shared.store.disk_values().touch(now, &request.key, from, to, expiry) != Some(ApplyOutcome::Stored) {
        shared.roles.end_change(&request.key);
        return None;
    }

    ctx.tally.count_ordered(request.key.len(), mutation, Some(value_len), &MutationOutcome::Touched);
    Some(TouchVersions { from, to, lineage })
}
