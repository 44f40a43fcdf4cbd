//! A memring ring as a node described it, with the placement that the servers' own code computes.
//!
//! While a member moves, the old replicas still answer. Those that remain replicas come first, because they can answer
//! a read alone, while the others would query one more replica.

use std::sync::Arc;

use memring_protocol::key::{Partition, Token};
use memring_protocol::ring::{Placement, RingConfig, RingMember};
use memring_protocol::text::{MemberHealth, RingDescription};
use memring_protocol::version::Slot;
use smallvec::SmallVec;

use super::Server;

/// The replicas of a key, as indices into the list of servers.
pub(crate) type ReplicaIndices = SmallVec<[usize; 4]>;

/// A memring ring: its config, the health of its members, and the placement of partitions.
#[derive(Clone, PartialEq, Eq)]
pub struct Ring {
    description: RingDescription,
    current: Arc<Placement>,
    /// Where the copies will be after the move under way.
    next: Option<Arc<Placement>>,
    /// For each slot, the number by which a placement names a member: that member's index in the list of members.
    indices: Vec<Option<u16>>,
}

impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Ring").field(&self.description).finish()
    }
}

impl Ring {
    /// Places all partitions. This takes some milliseconds, unless `before` has the same config.
    pub fn of(description: RingDescription, before: Option<&Ring>) -> Self {
        let config = &description.config;
        let (current, next) = match before.filter(|before| before.description.config == *config) {
            Some(before) => (Arc::clone(&before.current), before.next.clone()),
            None => {
                let next = config.is_in_transition().then(|| Arc::new(Placement::next(config)));
                (Arc::new(Placement::current(config)), next)
            }
        };
        let slots = config.members.iter().map(|member| member.slot.index() + 1).max().unwrap_or(0);
        let mut indices = vec![None; slots];
        for (index, member) in config.members.iter().enumerate() {
            indices[member.slot.index()] = Some(index as u16);
        }
        Self { description, current, next, indices }
    }

    /// The agreed config: members with weights, zones and slots, N, vnodes, epoch.
    pub fn config(&self) -> &RingConfig {
        &self.description.config
    }

    /// Each member of the config with its health, in the config's order.
    pub fn members(&self) -> impl Iterator<Item = (&RingMember, &MemberHealth)> {
        self.description.config.members.iter().zip(&self.description.members)
    }

    /// Where the copies are now.
    pub fn placement(&self) -> &Placement {
        &self.current
    }

    /// Where the copies will be while a member joins, leaves or changes its share.
    pub fn next_placement(&self) -> Option<&Placement> {
        self.next.as_deref()
    }

    /// The members that are replicas of a partition now, in the ring's order.
    pub fn replicas(&self, partition: Partition) -> impl Iterator<Item = &RingMember> {
        self.current
            .replicas_of(partition)
            .iter()
            .filter_map(|slot| self.index_of(*slot))
            .map(|at| &self.description.config.members[at])
    }

    fn index_of(&self, slot: Slot) -> Option<usize> {
        self.indices.get(slot.index()).copied().flatten().map(usize::from)
    }

    /// The replicas of a key. Those that stay replicas come first.
    pub(super) fn replica_indices(&self, token: Token) -> ReplicaIndices {
        let partition = token.partition();
        let replicas = self.current.replicas_of(partition);
        let Some(next) = &self.next else { return replicas.iter().filter_map(|slot| self.index_of(*slot)).collect() };
        let next = next.replicas_of(partition);
        let staying = replicas.iter().filter(|slot| next.contains(slot));
        let leaving = replicas.iter().filter(|slot| !next.contains(slot));
        staying.chain(leaving).filter_map(|slot| self.index_of(*slot)).collect()
    }

    pub(super) fn servers(&self) -> Vec<Server> {
        let server = |(member, health): (&RingMember, &MemberHealth)| Server {
            name: member.name.to_string(),
            address: health.client.map(|client| client.to_string()).unwrap_or_default(),
            zone: member.share.zone.clone(),
            state: health.state,
            synced_permille: health.synced_permille,
        };
        self.members().map(server).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use memring_protocol::ring::{Epoch, MemberStatus, NodeName, RingId, Share};
    use memring_protocol::text::MemberState;

    use super::*;
    use crate::topology::Topology;

    /// A ring of N = 3 whose members have these zones and statuses. They are named `n0` …, at `10.0.0.<number>:11211`,
    /// and all alive.
    pub(crate) fn describe(epoch: u64, members: &[(&str, MemberStatus)]) -> RingDescription {
        let config = RingConfig {
            ring_id: RingId(1),
            epoch: Epoch(epoch),
            cluster: "test".to_owned(),
            replicas: 3,
            vnodes: 64,
            members: members
                .iter()
                .enumerate()
                .map(|(number, (zone, status))| RingMember {
                    name: NodeName::new(&format!("n{number}")).expect("a name"),
                    // Slots need not be in the order of names.
                    slot: Slot::new(100 - number as u16).expect("a slot"),
                    share: Share { zone: (*zone).to_owned(), weight: 100 },
                    standing: status.clone(),
                })
                .collect(),
        };
        let health = |number| MemberHealth {
            client: format!("10.0.0.{number}:11211").parse().ok(),
            state: MemberState::Alive,
            synced_permille: 1000,
        };
        RingDescription { members: (0..members.len()).map(health).collect(), config }
    }

    #[test]
    fn replicas_are_those_of_the_servers_own_placement() {
        let ring = describe(
            1,
            &[
                ("", MemberStatus::Active),
                ("", MemberStatus::Active),
                ("", MemberStatus::Active),
                ("", MemberStatus::Active),
            ],
        );
        let placement = Placement::current(&ring.config);
        let topology = Topology::of_ring(Ring::of(ring.clone(), None));
        for number in 0..1000 {
            let key = format!("key-{number}");
            let slots = placement.replicas_of(Token::of(key.as_bytes()).partition());
            let expected: Vec<String> =
                slots.iter().map(|slot| ring.config.member(*slot).expect("a member").name.to_string()).collect();
            let found: Vec<&str> =
                topology.replicas(key.as_bytes()).iter().map(|server| server.name.as_str()).collect();
            assert_eq!(found, expected, "{key}");
            let ring = topology.ring().expect("a ring");
            let named: Vec<String> =
                ring.replicas(Token::of(key.as_bytes()).partition()).map(|member| member.name.to_string()).collect();
            assert_eq!(named, expected);
        }
        assert_eq!(topology.servers()[2].address, "10.0.0.2:11211");
    }

    #[test]
    fn while_a_member_joins_replicas_that_stay_come_before_those_that_go() {
        let active = ("", MemberStatus::Active);
        let ring = describe(2, &[active.clone(), active.clone(), active, ("", MemberStatus::Joining)]);
        let next = Placement::next(&ring.config);
        let topology = Topology::of_ring(Ring::of(ring.clone(), None));
        let mut moving = 0;
        for number in 0..1000 {
            let key = format!("key-{number}");
            let partition = Token::of(key.as_bytes()).partition();
            let stays: Vec<bool> = topology
                .replica_indices(key.as_bytes())
                .into_iter()
                .map(|index| next.replicas_of(partition).contains(&ring.config.members[index].slot))
                .collect();
            assert_eq!(stays.len(), 3);
            assert!(stays.is_sorted_by(|a, b| a >= b), "{stays:?}");
            moving += u32::from(stays.contains(&false));
        }
        assert!(moving > 400, "{moving} of a thousand keys move");
    }

    #[test]
    fn a_ring_that_differs_in_health_alone_is_not_placed_anew() {
        let active = ("", MemberStatus::Active);
        let members = [active.clone(), active.clone(), active];
        let before = Ring::of(describe(3, &members), None);
        let mut sick = describe(3, &members);
        sick.members[1].state = MemberState::Failed;
        let after = Ring::of(sick, Some(&before));
        assert!(Arc::ptr_eq(&before.current, &after.current));
        assert!(before != after && !after.servers()[1].is_up() && after.servers()[0].is_up());
        let later = Ring::of(describe(4, &members), Some(&after));
        assert!(!Arc::ptr_eq(&later.current, &after.current));
    }
}
