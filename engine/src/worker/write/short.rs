//! Short writes: a set whose coordinator is a replica takes one round trip.
//!
//! The *coordinator*, the node that the client talks to, has the value already. Where its copy and the leader's meet the
//! level, the leader answers at once with the version alone, and the coordinator stores the entry as any replica would.
//!
//! The leader does not learn when that happens. Meanwhile it may evict the entry or restart, and then take the
//! coordinator's older copy for the newest. So the coordinator's copy counts only if no peer has *consulted* it since
//! the write was sent: by a leader's lookup, or by recovery.

use memring_protocol::key::Key;
use memring_protocol::message::{Acknowledgement, Mutation, MutationOutcome, ReplicateRef};
use memring_protocol::ring::Epoch;
use memring_protocol::version::Version;

use super::apply::entry_of_set;
use crate::cluster::mutation::is_blind;
use crate::replica::accept_replicate;
use crate::worker::runtime::context::Context;

/// The coordinator's state when it offered to store the entry itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShortWrite {
    epoch: Epoch,
    consultations: u32,
}

impl ShortWrite {
    /// Returns `None` unless this is a plain set of two copies, and this node's copy counts. The leader decides the rest.
    pub(super) fn offer(ctx: &Context<'_>, key: &Key, mutation: &Mutation, copies: u8) -> Option<Self> {
        let (shared, topology, partition) = (ctx.shared, ctx.topology, key.partition());
        let is_possible = copies == 2
            && is_blind(mutation)
            && topology.layout()?.replicas(partition).contains(&topology.me()?)
            && shared.counts_in_quorum(topology, partition);
        is_possible.then(|| Self { epoch: topology.epoch(), consultations: shared.roles.consultations(partition) })
    }

    /// Stores the set under the leader's version. Returns `None` if the copy does not count, so that the write is in doubt.
    pub(super) fn store(
        self,
        ctx: &Context<'_>,
        key: &Key,
        mutation: &Mutation,
        version: Version,
    ) -> Option<MutationOutcome> {
        let (outcome, entry) = entry_of_set(mutation, version)?;
        let (fence, entry) = (Some(version.ballot), Some((&entry).into()));
        let replicate = ReplicateRef { epoch: self.epoch, fence, key: key.into(), entry, resend: None };
        let stored = accept_replicate(ctx.shared, ctx.topology, ctx.cluster_time(), &replicate);
        // Read after the entry is stored: a later consultation finds it.
        let was_consulted = ctx.shared.roles.consultations(key.partition()) != self.consultations;
        (stored == Acknowledgement::Held { synced: true } && !was_consulted).then_some(outcome)
    }
}
