//! Tracks which members are reachable, by gossip's verdicts and this node's own pings.

use std::net::SocketAddr;
use std::time::Duration;

use memring_protocol::gossip::NodeId;
use memring_protocol::level::majority;
use memring_protocol::message::NodeStatus;
use memring_protocol::ring::MemberState;
use memring_protocol::version::Slot;

use super::machine::Control;
use crate::cluster::ping_schedule::FAST_PING_EVERY;
use crate::cluster::recovery::SourceStatus;
use crate::cluster::ring::VisibleNode;
use crate::now::{Mono, Now};
use crate::state::PingReport;
use crate::state::flush_sync::FLUSH_SYNC_TTL;
use crate::state::topology::TopologyPeer;

impl Control {
    /// Updates the topology's liveness. Returns the nodes that the ring keeper must see.
    pub(super) fn refresh_members(&mut self, now: Now) -> Vec<VisibleNode> {
        let members: Vec<_> = self.membership.members().collect();
        self.publish_addresses(&members);
        let stopped = members.iter().filter(|member| member.state == MemberState::Restarting);
        self.keeper.note_stopped(stopped.map(|member| member.id.name.clone()).collect());
        let topology = self.shared.topology();
        let mut peers = Vec::new();
        for member in &members {
            if let Some(mut heard) = self.shared.ping_reports.get_mut(member.id.name.as_str()) {
                heard.client_port = member.id.client_port;
                heard.admin_port = member.id.admin_port;
                if std::mem::replace(&mut heard.generation, member.id.generation) != member.id.generation {
                    // Another process has yet to report its copies.
                    heard.synced_permille = 0;
                }
            } else {
                let NodeId { generation, client_port, admin_port, .. } = member.id;
                let heard = PingReport { generation, client_port, admin_port, ..PingReport::default() };
                self.shared.ping_reports.insert(member.id.name.to_string(), heard);
            }
            let Some(slot) = topology.layout().and_then(|layout| layout.config.member_named(&member.id.name)) else {
                continue;
            };
            let peer = TopologyPeer { name: member.id.name.clone(), address: member.id.peer, state: member.state };
            peers.push((slot.slot, peer));
        }
        let refreshed = topology.with_peers(&peers);
        drop(topology);
        self.shared.set_topology(refreshed);
        self.note_absent(now);
        let addresses: std::collections::BTreeSet<_> = members.iter().map(|member| member.id.peer).collect();
        self.watch.retain(|address| addresses.contains(address));
        self.shared.peers.retain(|address| addresses.contains(address));
        let names: std::collections::BTreeSet<_> = members.iter().map(|member| member.id.name.as_str()).collect();
        self.shared.ping_reports.retain(|name, _| names.contains(name.as_str()));
        members
            .into_iter()
            .map(|member| VisibleNode {
                name: member.id.name,
                peer: member.id.peer,
                generation: member.id.generation,
                alive: matches!(member.state, MemberState::Alive | MemberState::Suspect),
            })
            .collect()
    }

    fn note_absent(&mut self, now: Now) {
        let topology = self.shared.topology();
        let Some(layout) = topology.layout() else { return };
        for member in &layout.config.members {
            if topology.is_up(member.slot) {
                self.absent_since.remove(&member.slot);
            } else {
                self.absent_since.entry(member.slot).or_insert(now.mono);
            }
        }
        self.absent_since.retain(|slot, _| layout.config.member(*slot).is_some());
    }

    pub(super) fn on_pong(&mut self, now: Now, from: SocketAddr, sent: Mono, status: &NodeStatus) {
        self.record_clock(now, sent, status);
        self.record_status(status);
        self.record_pong(now, from, sent);
    }

    /// Takes in what a peer says of itself, in a ping or in an answer.
    pub(super) fn record_status(&mut self, status: &NodeStatus) {
        if let Some(mut heard) = self.shared.ping_reports.get_mut(status.name.as_str()) {
            (heard.epoch, heard.synced_permille) = (status.epoch, status.synced_permille);
        }
        // Without the cluster's time this node cannot schedule a flush.
        if self.time.is_synchronized {
            self.shared.merge_flush(status.flush);
        }
    }

    /// Sums up for the workers which members have answered.
    pub(super) fn publish_flush_sync(&self) {
        let topology = self.shared.topology();
        let members = topology.layout().map_or(&[][..], |layout| &layout.config.members);
        let others = members.iter().map(|member| member.slot).filter(|slot| Some(*slot) != topology.me());
        self.shared.flush_sync.update_all(others);
    }

    /// Whether a majority of the ring's members, this node included, is up and answers, as far as this node knows.
    fn sees_majority(&self) -> bool {
        self.is_majority(|peer| self.watch.is_responsive(peer))
    }

    /// Whether a majority has answered within the last quick round.
    fn has_counted_majority(&self, now: Now) -> bool {
        let since = Mono(now.mono.0.saturating_sub(self.round_time().as_micros() as u64));
        self.is_majority(|peer| self.watch.answered_at(peer).is_some_and(|at| at >= since))
    }

    /// Whether this node and the members that are up and for which `holds` is true are a majority.
    pub(super) fn is_majority(&self, holds: impl Fn(SocketAddr) -> bool) -> bool {
        let topology = self.shared.topology();
        let (Some(layout), Some(me)) = (topology.layout(), topology.me()) else { return true };
        let members = &layout.config.members;
        let others = members.iter().filter(|member| member.slot != me && topology.is_up(member.slot));
        let count = others.filter_map(|member| topology.peer(member.slot)).filter(|peer| holds(peer.address)).count();
        1 + count >= majority(members.len())
    }

    /// How long a quick round takes to show who answers. In a very large ring some peers wait for the next round.
    pub(super) fn round_time(&self) -> Duration {
        let members = self.shared.topology().layout().map_or(0, |layout| layout.config.members.len());
        (FLUSH_SYNC_TTL + FAST_PING_EVERY * members as u32).min(self.shared.settings().refound_after / 2)
    }

    /// A replica that was cut off for as long as others wait for a missing replica is recovering: the others may have
    /// gone on without it. It compares all its copies before they count again.
    pub(super) fn note_isolation(&mut self, now: Now) {
        if !self.sees_majority() {
            return;
        }
        // The time counts from the last contact. A stopped process notices its absence only when it runs again, and a
        // node that is cut off needs a round to notice.
        let alone = now.mono.since(std::mem::replace(&mut self.majority_seen_at, now.mono));
        if alone >= FLUSH_SYNC_TTL && alone + self.round_time() >= self.shared.settings().refound_after {
            tracing::warn!("this node was cut off from the ring for too long: comparing all copies");
            self.distrust_copies();
        }
    }

    /// Whether a member has been away for as long as the others wait for a missing replica.
    pub(super) fn is_long_absent(&self, now: Now, slot: Slot) -> bool {
        let refound_after = self.shared.settings().refound_after;
        self.absent_since.get(&slot).is_some_and(|since| now.mono.since(*since) >= refound_after)
    }

    /// Whether a replica can serve as a source of copies.
    pub(super) fn source_status(&self, now: Now, slot: Slot) -> SourceStatus {
        let topology = self.shared.topology();
        if self.shared.is_usable(&topology, slot) {
            return SourceStatus::Reachable;
        }
        let is_lost = self.is_long_absent(now, slot) && self.has_counted_majority(now);
        if is_lost { SourceStatus::Lost } else { SourceStatus::Down }
    }
}
