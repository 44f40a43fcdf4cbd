//! The finding for a node whose `--join` leads to another ring.

use crate::members::OtherRing;

/// What is wrong, and the remedy.
pub(super) fn describe(ring: &OtherRing) -> (String, &'static str) {
    let OtherRing { ring_id, node, peer, .. } = ring;
    let remedy = if ring.mutual {
        "Wait: the rings merge a minute after they have found each other. Both must run this release on all nodes."
    } else {
        "If both rings are one cluster, give all nodes the same --join, and they merge. Otherwise correct this node's --join."
    };
    (format!("the cluster is split: its --join leads to another ring, {ring_id}, through {node} at {peer}"), remedy)
}
