//! Lists the members that a command for the whole cluster queries.

use crate::cluster::quorum::Slots;
use crate::state::Topology;

/// Returns the ring's members that are up, without this node.
pub(super) fn others_up(topology: &Topology) -> Slots {
    let Some(layout) = topology.layout() else { return Slots::new() };
    let members = layout.config.members.iter().map(|member| member.slot);
    members.filter(|slot| Some(*slot) != topology.me() && topology.is_up(*slot)).collect()
}
