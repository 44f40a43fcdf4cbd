//! An operator's removals and cancelled drains, and questions about the members of a ring.

use memring_engine::control::{RemovalError, RemovalPlan};
use memring_protocol::ring::NodeName;

use super::cluster::Cluster;

/// Requests the removal of these nodes from the node `through`.
pub fn remove(
    cluster: &mut Cluster,
    through: usize,
    nodes: &[usize],
    force: bool,
) -> Result<RemovalPlan, RemovalError> {
    let names: Vec<NodeName> = nodes.iter().map(|node| cluster.name(*node)).collect();
    let result = cluster.operate(through, |control, now, effects| control.remove_members(now, &names, force, effects));
    result.expect("the node runs")
}

/// Cancels the drain of a node.
pub fn cancel_drain(cluster: &mut Cluster, node: usize) {
    assert_eq!(cluster.operate(node, |control, now, effects| control.cancel_drain(now, effects)), Some(Ok(())));
}

/// Whether `viewer` sees `node` in this state.
pub fn is_seen(cluster: &Cluster, viewer: usize, node: usize, state: &str) -> bool {
    let name = format!("n{}", cluster.names[node]);
    cluster.view(viewer).is_some_and(|view| view.members.iter().any(|row| row.name == name && row.state == state))
}

/// Whether these nodes form a healthy ring without other members.
pub fn are_the_ring(cluster: &Cluster, nodes: &[usize]) -> bool {
    cluster.is_healthy(nodes) && cluster.view(nodes[0]).is_some_and(|view| view.members.len() == nodes.len())
}
