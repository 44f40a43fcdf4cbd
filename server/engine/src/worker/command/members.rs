//! Lists the members that a command for the whole cluster queries.

use memring_cluster::quorum::Slots;
use memring_messages::StatsReply;
use memring_protocol::version::Slot;

use crate::worker::runtime::context::Context;

/// Returns the ring's members that are up and in reach, without this node.
pub(super) fn reachable_others(ctx: &Context<'_>) -> Slots {
    let topology = ctx.topology;
    let Some(layout) = topology.layout() else { return Slots::new() };
    let members = layout.config.members.iter().map(|member| member.slot);
    members.filter(|slot| Some(*slot) != topology.me() && ctx.shared.peers.is_reachable(topology, *slot)).collect()
}

/// Records the client ports in a member's statistics.
pub(super) fn note_client_ports(ctx: &Context<'_>, from: Slot, stats: &StatsReply) {
    if let Some(member) = ctx.topology.layout().and_then(|layout| layout.config.member(from)) {
        ctx.shared.cluster.note_client_ports(&member.name, stats.client_ports);
    }
}
