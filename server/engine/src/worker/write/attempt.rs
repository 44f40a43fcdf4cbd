//! Builds the request for each attempt of a write.
//!
//! An attempt that seems lost may still arrive. The request has three safeguards for that:
//!
//! - The [`WriteId`] lets the leader recognise a retry, so that the write takes effect once.
//! - The [`TermRange`](memring_messages::TermRange) keeps a late attempt from being ordered after its retry.
//! - The [`AttemptStamp`] does the same for a write at level one, which has no leader.

use memring_messages::{AttemptStamp, WriteId, WriteRequest};
use memring_protocol::entry::UnixMillis;
use memring_protocol::version::{Ballot, SLOTS_MAX, Slot, Stamp, round_at};

use super::attempt_time::ROUNDS_AHEAD;
use super::operation::{WriteOp, is_unordered, may_retry};
use super::short::ShortWrite;
use super::target::{Destination, prefers_leader};
use crate::worker::runtime::context::Context;

/// Returns an id for a write that may be retried, and must take effect once. Level one and sloppy quorums guarantee less.
#[inline]
pub(super) fn new_id<P>(ctx: &Context<'_>, write: &WriteOp<P>) -> WriteId {
    let is_below_quorum = is_unordered(write) && (write.level.is_one() || write.replica_count > 1);
    if is_below_quorum || !may_retry(&write.mutations) || write.mutations.is_confirm() {
        return WriteId::NONE;
    }

    // A node outside the ring has no slot. It borrows the last one, which is in use only in a ring of the largest size.
    let slot = ctx.topology.me().or(Slot::new(SLOTS_MAX - 1)).expect("the last slot exists");
    WriteId(ctx.shared.clock.stamp(ctx.cluster_time(), slot, Stamp::ZERO))
}

/// Records a new attempt in the write, and returns its request.
#[inline]
pub(super) fn begin_attempt<P>(ctx: &Context<'_>, write: &mut WriteOp<P>, destination: Destination) -> WriteRequest {
    write.sent_to = Some(destination.slot);
    write.attempt = write.attempt.wrapping_add(1);

    allow_current_terms(ctx, write);
    write.short_write = offer_short_write(ctx, write, destination.slot);

    WriteRequest {
        id: write.id,
        retry: write.retry.filter(|_| write.id != WriteId::NONE),
        stamp: stamp_attempt(ctx, write, destination.slot),
        epoch: ctx.topology.epoch(),
        key: write.key.clone(),
        mutations: write.mutations.clone(),
        copies: write.copies_requested,
        takeover: destination.must_take_over || write.needs_takeover,
        terms: write.terms,
        source: write.source,
        offered_by: write.short_write.and(ctx.topology.me()),
        timeout_ms: write.deadline.since(ctx.mono()).as_millis() as u32,
        wants_value: write.wants_value,
        prefers_leader: prefers_leader(write),
    }
}

/// Extends the write's terms to all that can have begun by now. A leader of an even later term refuses the attempt with
/// `Fenced`, and names its ballot for the next one.
#[inline(always)]
fn allow_current_terms<P>(ctx: &Context<'_>, write: &mut WriteOp<P>) {
    debug_assert!(write.terms.after <= write.terms.last, "the range of terms only moves up");
    debug_assert!(
        write.terms.after == Ballot::NONE || (write.may_have_run_before() && may_retry(&write.mutations)),
        "only a repeatable write goes on after a lost attempt, and it is then in doubt"
    );

    allow_terms_at(write, ctx.cluster_time());
}

#[inline(always)]
pub(super) fn allow_terms_at<P>(write: &mut WriteOp<P>, time: UnixMillis) {
    let current_round = round_at(time.0).max(write.terms.after.round());
    write.terms.extend_to(Ballot::end_of(current_round + ROUNDS_AHEAD));
}

/// Offers to store the entry on this node, which saves a round trip. A retry leaves all copies to the leader.
#[inline(always)]
fn offer_short_write<P>(ctx: &Context<'_>, write: &WriteOp<P>, leader: Slot) -> Option<ShortWrite> {
    if Some(leader) == ctx.topology.me() || write.may_have_run_before() {
        return None;
    }

    ShortWrite::offer(ctx, &write.key, write.mutations.one()?, write.copies_requested)
}

/// Stamps a set or delete at level one that goes to another node. One with an id needs no stamp.
#[inline]
fn stamp_attempt<P>(ctx: &Context<'_>, write: &mut WriteOp<P>, replica: Slot) -> Option<AttemptStamp> {
    if write.id != WriteId::NONE || Some(replica) == ctx.topology.me() || !is_unordered(write) {
        return None;
    }

    // The stamp names the receiver and not this node, because repair expects the named node to have the entry.
    write.stamp = ctx.shared.clock.stamp(ctx.cluster_time(), replica, Stamp::ZERO);

    let ballot = ctx.shared.store.replication().established(write.key.partition());
    let is_renewed = write.stamp_rejected_by == Some(replica);
    Some(AttemptStamp { stamp: write.stamp, ballot, is_renewed })
}
