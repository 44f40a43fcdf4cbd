//! The coordinator's side of a batch: whether the replicas can take one, and what its end means for each command.
//!
//! Everything else treats a batch as one write, with one id and one version: see "Batches" in docs/internals/design.md.

use memring_messages::Features;
use memring_protocol::key::Partition;
use memring_protocol::message::MutationOutcome;
use memring_protocol::version::Slot;

use super::operation::{WriteOp, WriteResult, after_doubt};
use crate::worker::runtime::context::Context;

/// A finished batch, for its parent.
#[derive(Debug)]
pub(crate) struct EndedBatch<P> {
    pub(crate) parent: P,
    pub(crate) result: BatchResult,
}

/// How a batch has ended.
#[derive(Debug)]
pub(crate) enum BatchResult {
    /// It has run, or may have. There is a result for each command.
    Ended(Vec<WriteResult>),
    /// It has not run, and its writes have this result. Its reads need no leader, so they may still succeed.
    Failed(WriteResult),
    /// It has not run, but its commands may do so one by one.
    Declined,
}

impl BatchResult {
    /// `outcomes` is the leader's answer, with an element for each mutation.
    pub(super) fn of_outcomes<P>(write: &WriteOp<P>, outcomes: Vec<Option<MutationOutcome>>) -> Self {
        let results = write.mutations.all().iter().zip(outcomes).map(|(mutation, outcome)| match outcome {
            Some(outcome) if write.retry.is_some() => after_doubt(write, mutation, outcome),
            Some(outcome) => WriteResult::Done(outcome),
            None => WriteResult::Unmet { acknowledged: 0, needed: write.copies },
        });
        Self::Ended(results.collect())
    }

    /// An outcome in `result` is the reason for which the whole batch was declined.
    pub(super) fn of_failure<P>(write: &WriteOp<P>, result: WriteResult) -> Self {
        let in_doubt = |result| Self::Ended(vec![result; write.mutations.all().len()]);

        match result {
            WriteResult::Done(_) if write.retry.is_none() => Self::Declined,
            WriteResult::Done(_) => in_doubt(WriteResult::Unmet { acknowledged: 0, needed: write.copies }),
            WriteResult::Unmet { .. } if write.may_have_run() => in_doubt(result),
            WriteResult::Unmet { .. } => Self::Failed(result),
        }
    }
}

/// Whether every replica that could become the partition's leader can order a batch. One that this node has never
/// reached counts while it is down, or a restart during an outage would end all batching.
pub(crate) fn replicas_take_batches(ctx: &Context<'_>, partition: Partition) -> bool {
    let Context { shared, topology, .. } = *ctx;
    let Some(layout) = topology.layout() else { return false };

    let takes_batches = |slot: Slot| {
        Some(slot) == topology.me()
            || shared.features.supports(topology, slot, Features::BATCHES).unwrap_or(!topology.is_up(slot))
    };
    layout.all_replicas(partition).iter().copied().all(takes_batches)
}
