//! Which members a request may use. This combines gossip's view in the [`Topology`] with this node's own [`Verdict`].
//!
//! Each of these tests implies the next: `is_usable`, `can_answer`, `may_query`.

use memring_cluster::health::Verdict;
use memring_cluster::now::Mono;
use memring_cluster::quorum::{Quorum, QuorumState};
use memring_protocol::key::Partition;
use memring_protocol::ring::MemberState;
use memring_protocol::version::Slot;

use super::peers::PeerHealth;
use super::topology::{Lease, Topology};
use crate::state::copies::LastWriter;

impl PeerHealth {
    /// Whether a member is a first choice for requests: gossip has it as up, and this node does not avoid it.
    pub(crate) fn is_usable(&self, topology: &Topology, slot: Slot) -> bool {
        if Some(slot) == topology.me() {
            return true;
        }

        topology.is_up(slot) && !self.is_judged(topology, slot, Verdict::Unstable)
    }

    /// Whether a member may be queried as a last choice. Silent and failed members may not, because no operation should
    /// wait for them.
    pub(crate) fn may_query(&self, topology: &Topology, slot: Slot) -> bool {
        Some(slot) == topology.me() || (topology.peer(slot).is_some() && !self.is_silent(topology, slot))
    }

    /// Whether a member may be queried and gossip has it as up, so that a reply is likely.
    pub(crate) fn can_answer(&self, topology: &Topology, slot: Slot) -> bool {
        topology.is_up(slot) && self.may_query(topology, slot)
    }

    /// Whether a member is up, and has not been silent for long. If not, what needs it fails at once.
    pub(crate) fn is_reachable(&self, topology: &Topology, slot: Slot) -> bool {
        Some(slot) == topology.me() || (topology.is_up(slot) && !self.is_judged(topology, slot, Verdict::Unreachable))
    }

    /// Whether gossip has a member as failed, or this node as silent.
    pub(crate) fn is_silent(&self, topology: &Topology, slot: Slot) -> bool {
        let Some(peer) = topology.peer(slot) else { return false };
        peer.state == MemberState::Failed || self.is_at_least(peer.address, Verdict::Silent)
    }

    /// Whether a member is down, as far as an operator is concerned. Gossip declares a suspect failed only when others
    /// report it too. A node that is cut off gets no such report, so a suspect that does not answer counts too.
    pub(crate) fn is_down(&self, topology: &Topology, slot: Slot) -> bool {
        let is_suspect = topology.peer(slot).is_some_and(|peer| peer.state == MemberState::Suspect);
        !topology.is_up(slot) || (is_suspect && !self.is_usable(topology, slot))
    }

    pub(crate) fn is_partition_silent(&self, topology: &Topology, partition: Partition) -> bool {
        let replicas = topology.layout().map_or(&[][..], |layout| layout.replicas(partition));
        if topology.me().is_some_and(|me| replicas.contains(&me) && topology.is_up(me)) {
            return false;
        }

        topology.has_lost(partition)
            || replicas.iter().all(|slot| Some(*slot) != topology.me() && self.is_silent(topology, *slot))
    }

    /// Whether a replica of the partition is out of reach, for this node or for another replica, or this node is cut off
    /// from the ring. Without such an outage, a missing quorum is a matter of moments, and worth waiting for.
    pub(crate) fn has_outage(&self, topology: &Topology, partition: Partition) -> bool {
        let Some(layout) = topology.layout() else { return false };
        let replicas = layout.all_replicas(partition);
        let links = self.links.load();

        let is_cut = |from: Slot| replicas.iter().any(|to| !links.reaches(from, *to));
        topology.lease() == Lease::Expired
            || replicas.iter().any(|slot| !self.is_reachable(topology, *slot) || is_cut(*slot))
    }

    /// Whether an outage keeps this node from a majority of complete copies. `incomplete` are the replicas that have
    /// said that theirs do not count.
    pub(crate) fn lacks_majority(&self, topology: &Topology, partition: Partition, incomplete: &[Slot]) -> bool {
        let Some(layout) = topology.layout() else { return false };

        let mut quorum = Quorum::for_promises(layout.replicas(partition), layout.next_replicas(partition));
        for slot in quorum.replicas() {
            if self.is_reachable(topology, slot) {
                quorum.yes_if_synced(slot, !incomplete.contains(&slot));
            } else {
                quorum.no(slot);
            }
        }

        quorum.state() == QuorumState::Impossible && self.has_outage(topology, partition)
    }

    pub(crate) fn is_slow(&self, topology: &Topology, slot: Slot) -> bool {
        !self.none_is_slow() && topology.peer(slot).is_some_and(|peer| self.verdict(peer.address) == Verdict::Slow)
    }

    #[inline]
    fn is_judged(&self, topology: &Topology, slot: Slot, at_least: Verdict) -> bool {
        topology.peer(slot).is_some_and(|peer| self.is_at_least(peer.address, at_least))
    }

    /// Whether to read a partition from the replica that takes its writes. While other replicas may lack its last
    /// write, this holds even if it is slow or far.
    pub(crate) fn prefers_writer(&self, topology: &Topology, writer: LastWriter, now: Mono) -> bool {
        let is_near = || !topology.is_far(writer.slot) && !self.is_slow(topology, writer.slot);
        self.is_usable(topology, writer.slot) && (writer.is_ahead(now) || is_near())
    }
}
