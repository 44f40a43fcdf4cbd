//! Whether this node may leave the ring. That changes the ring config, which needs a majority of its voters.

use memring_protocol::level::majority;

use super::lifecycle::DrainState;
use crate::state::Shared;

/// The most members that a refusal names: it is one line of the text protocol.
const NAMED_MAX: usize = 3;

impl Shared {
    /// Why this node should not leave the ring now, unless that is forced; `None` if it may.
    pub fn drain_refusal(&self) -> Option<String> {
        self.drain_obstacle().or_else(|| self.quorum_lost_by_drain())
    }

    fn quorum_lost_by_drain(&self) -> Option<String> {
        let topology = self.topology();
        let layout = topology.layout()?;
        let me = topology.me()?;

        let others = || layout.config.voters().filter(|member| member.slot != me);
        let down = others().filter(|member| self.peers.is_down(&topology, member.slot));
        let down: Vec<&str> = down.map(|member| member.name.as_str()).collect();
        let members = others().count();
        let up = members - down.len();
        if self.lifecycle.drain_view().state != DrainState::None || up >= majority(members) {
            return None;
        }

        let name = &self.settings().name;
        let named = down[..down.len().min(NAMED_MAX)].join(", ");
        Some(format!(
            "without {name} the ring would have no quorum: {up} of the {members} other members would be up. First \
             start or remove those that are down ({named}), or use memring drain --force"
        ))
    }

    /// Why this node cannot leave the ring now, not even by force; `None` if it can.
    pub fn drain_obstacle(&self) -> Option<String> {
        let topology = self.topology();
        if self.lifecycle.drain_view().state != DrainState::None {
            return None;
        }

        let Some((layout, me)) = topology.layout().zip(topology.me()) else {
            return Some("this node is in no ring".to_owned());
        };
        let members = &layout.config.members;
        if members.len() == 1 {
            return Some("this is the last node of its ring: nobody can take over what it holds".to_owned());
        }

        let voters: Vec<_> = layout.config.voters().map(|member| member.slot).collect();
        let reachable = voters.iter().filter(|slot| self.peers.is_usable(&topology, **slot)).count();
        if reachable < majority(voters.len()) {
            return Some(format!(
                "{reachable} of {} members can be reached: only a majority changes the ring",
                voters.len()
            ));
        }

        let is_another_up = members.iter().any(|member| member.slot != me && topology.is_up(member.slot));
        if !is_another_up {
            return Some("no other member is up: nobody can take over what this node holds".to_owned());
        }
        None
    }
}
