//! Builds the request for each attempt of a write, with what keeps a lost attempt from undoing a later write.

use memring_messages::{AttemptStamp, Features, WriteId, WriteRequest};
use memring_protocol::version::{Ballot, SLOTS_MAX, Slot, Stamp};

use super::operation::{WriteOp, is_unordered, may_retry};
use super::short::ShortWrite;
use super::takeover::round_at;
use super::target::{Destination, prefers_leader};
use crate::worker::runtime::context::Context;

/// A ballot's round is the time in milliseconds at which its term began. An attempt accepts rounds up to this far ahead
/// of this node's clock, which covers the duration of a takeover and the difference between clocks.
const ROUNDS_AHEAD: u64 = 500;

/// Returns an id for a write that may be retried, and must take effect once. Level one and sloppy quorums guarantee less.
#[inline]
pub(super) fn new_id<P>(ctx: &Context<'_>, write: &WriteOp<P>) -> WriteId {
    let is_below_quorum = is_unordered(write) && (write.level.is_one() || write.replica_count > 1);
    if is_below_quorum || !may_retry(&write.mutations) || write.mutations.is_confirm() {
        return WriteId::NONE;
    }

    // A node outside the ring has no number. The last one is in use only in a ring that can grow no more.
    let slot = ctx.topology.me().or(Slot::new(SLOTS_MAX - 1)).expect("the last slot exists");
    WriteId(ctx.shared.clock.stamp(ctx.cluster_time(), slot, Stamp::ZERO))
}

#[cold]
fn has_replica_without_ids<P>(ctx: &Context<'_>, write: &WriteOp<P>) -> bool {
    let replicas = ctx.current_replicas(write.key.partition());
    replicas.iter().any(|slot| ctx.shared.features.lacks(ctx.topology, *slot, Features::WRITE_IDS))
}

/// Records a new attempt in the write, and returns its request.
#[inline]
pub(super) fn begin_attempt<P>(ctx: &Context<'_>, write: &mut WriteOp<P>, destination: Destination) -> WriteRequest {
    debug_assert!(write.above <= write.upto, "the range of ballots only moves up");
    debug_assert!(
        write.above == Ballot::NONE || (write.retry.is_some() && may_retry(&write.mutations)),
        "only a repeatable write goes on after a lost attempt, and it is then in doubt"
    );

    write.sent_to = Some(destination.slot);
    write.attempt = write.attempt.wrapping_add(1);

    // Rounds follow the clock, so this covers all current terms. If it does not, the leader refuses with `Fenced`.
    let round = round_at(ctx.cluster_time()).max(write.above.round()) + ROUNDS_AHEAD;
    write.upto = write.upto.max(Ballot::end_of(round));

    let may_offer = Some(destination.slot) != ctx.topology.me() && write.retry.is_none();
    let offered = write.mutations.one().filter(|_| may_offer);
    write.short = offered.and_then(|mutation| ShortWrite::offer(ctx, &write.key, mutation, write.copies_requested));

    // An older replica keeps no lineage, so a retry could only end in doubt. A batch must not run twice even then.
    if write.mutations.one().is_some() && write.retry.is_some() && has_replica_without_ids(ctx, write) {
        write.id = WriteId::NONE;
    }

    WriteRequest {
        id: write.id,
        retry: write.retry.filter(|_| write.id != WriteId::NONE),
        stamp: stamp_attempt(ctx, write, destination.slot),
        epoch: ctx.topology.epoch(),
        key: write.key.clone(),
        mutations: write.mutations.clone(),
        copies: write.copies_requested,
        takeover: destination.must_take_over || write.takeover,
        above: write.above,
        source: write.source,
        offered_by: write.short.and(ctx.topology.me()),
        upto: write.upto,
        timeout_ms: write.deadline.since(ctx.mono()).as_millis() as u32,
        wants_value: write.wants_value,
        prefers_leader: prefers_leader(write),
    }
}

/// Stamps a set or delete at level one that goes to another node. One with an id needs no stamp.
#[inline]
fn stamp_attempt<P>(ctx: &Context<'_>, write: &mut WriteOp<P>, to: Slot) -> Option<AttemptStamp> {
    if write.id != WriteId::NONE || Some(to) == ctx.topology.me() || !is_unordered(write) {
        return None;
    }

    // Repair takes the node in a stamp for the replica that has made the entry, and leaves it to that one to send.
    write.stamp = ctx.shared.clock.stamp(ctx.cluster_time(), to, Stamp::ZERO);
    let ballot = ctx.shared.store.replication().established(write.key.partition());
    Some(AttemptStamp { stamp: write.stamp, ballot, is_renewed: write.outdated_at == Some(to) })
}
