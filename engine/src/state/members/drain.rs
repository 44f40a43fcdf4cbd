//! This node's progress in leaving the ring (a *drain*), and whether it can leave. Leaving changes the ring config,
//! which needs a majority of the *voters*, the members that vote on it. A *slot* is a member's number.

use memring_protocol::level::majority;
use memring_protocol::ring::MemberState;
use memring_protocol::version::Slot;
use serde::Serialize;

use crate::state::{Shared, Topology};

/// The most members that a refusal names: it is one line of the text protocol.
const NAMED_MAX: usize = 3;

/// A node's progress in leaving the ring: the JSON of `/api/drain`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct DrainView {
    /// Whether it leaves.
    pub state: DrainState,
    /// How many partitions it had to hand over.
    pub partitions_total: usize,
    /// How many of them their new replicas do not have completely.
    pub partitions_left: usize,
    /// Why the node cannot leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Whether a node leaves the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainState {
    /// It stays.
    #[default]
    None,
    /// It is leaving: its share is on its way to the others.
    Draining,
    /// It has left: it holds no data and forwards clients.
    Drained,
}

#[derive(Default)]
pub(crate) struct DepartureProgress {
    view: DrainView,
    may_stop: bool,
}

impl Shared {
    /// Returns this node's progress in leaving the ring.
    pub fn drain_view(&self) -> DrainView {
        self.lifecycle.departure.lock().view.clone()
    }

    /// Whether a node that must stop may end now: see [`Control::depart`](crate::control::Control::depart).
    pub fn may_stop(&self) -> bool {
        self.lifecycle.departure.lock().may_stop
    }

    pub(crate) fn note_departure(&self, state: DrainState, (left, total): (usize, usize), may_stop: bool) {
        let view = DrainView { state, partitions_total: total, partitions_left: left, error: None };
        *self.lifecycle.departure.lock() = DepartureProgress { view, may_stop };
    }

    /// Why this node should not leave the ring now, unless that is forced; `None` if it may.
    pub fn drain_refusal(&self) -> Option<String> {
        self.drain_obstacle().or_else(|| self.quorum_lost_by_drain())
    }

    /// Whether a member is down, as far as an operator is concerned. Gossip declares a suspect failed only when others
    /// confirm it. A node that is cut off gets no confirmation, so a suspect that does not answer counts too.
    pub(crate) fn is_down(&self, topology: &Topology, slot: Slot) -> bool {
        let is_suspect = topology.peer(slot).is_some_and(|peer| peer.state == MemberState::Suspect);
        !topology.is_up(slot) || (is_suspect && !self.is_usable(topology, slot))
    }

    fn quorum_lost_by_drain(&self) -> Option<String> {
        let topology = self.topology();
        let (layout, me) = (topology.layout()?, topology.me()?);
        let rest = || layout.config.voters().filter(|member| member.slot != me);
        let down: Vec<&str> =
            rest().filter(|member| self.is_down(&topology, member.slot)).map(|member| member.name.as_str()).collect();
        let (members, name) = (rest().count(), &self.settings().name);
        let up = members - down.len();
        (self.drain_view().state == DrainState::None && up < majority(members)).then(|| {
            format!(
                "without {name} the ring would have no quorum: {up} of the {members} other members would be up. First start or \
                 remove those that are down ({}), or use memring drain --force",
                down.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", "),
            )
        })
    }

    /// Why this node cannot leave the ring now, not even by force; `None` if it can.
    pub fn drain_obstacle(&self) -> Option<String> {
        let topology = self.topology();
        if self.drain_view().state != DrainState::None {
            return None;
        }
        let (Some(layout), Some(me)) = (topology.layout(), topology.me()) else {
            return Some("this node is in no ring".to_owned());
        };
        let members = &layout.config.members;
        if members.len() == 1 {
            return Some("this is the last node of its ring: nobody can take over what it holds".to_owned());
        }
        let voters: Vec<_> = layout.config.voters().map(|member| member.slot).collect();
        let reachable = voters.iter().filter(|slot| self.is_usable(&topology, **slot)).count();
        if reachable < majority(voters.len()) {
            return Some(format!(
                "{reachable} of {} members can be reached: only a majority changes the ring",
                voters.len()
            ));
        }
        let takers = members.iter().filter(|member| member.slot != me && topology.is_up(member.slot)).count();
        (takers == 0).then(|| "no other member is up: nobody can take over what this node holds".to_owned())
    }
}
