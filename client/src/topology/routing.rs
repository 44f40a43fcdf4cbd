//! The order in which servers are tried for a key.
//!
//! | request | first choice | why |
//! |---|---|---|
//! | a write | the first replica | it usually leads the partition, so no node has to forward the write |
//! | a read | the first replica, preferring the client's zone | see below |
//! | either | then the other replicas, those with complete copies first; then any node | any node answers for any key |
//! | either, with memcached servers | the key's only server | |
//!
//! A replica with a complete copy answers a read at consistency level one by itself, and saves a message at quorum.
//! Reads go to the first replica and do not rotate. Every node is first for its share of the partitions, so the load is
//! even, and each value stays warm on one node instead of three. Writes go there too, so a client reads its own writes
//! even at level one. The price is that a very popular key loads one node, as in any cache whose clients place the
//! keys.

use crate::topology::{ReplicaIndices, Server, Topology};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Read,
    Write,
}

/// An iterator over the servers to try for one request, as indices into the topology. Each appears once.
#[derive(Debug)]
pub(crate) struct Route {
    replicas: ReplicaIndices,
    /// The index at which the search for other nodes starts.
    rotation: usize,
    /// Counts through three phases: the replicas, all servers for those that are up, and all again for those that are
    /// down.
    position: usize,
}

impl Route {
    /// The order for `key`, for a client in `zone`, which may be empty.
    pub(crate) fn of(topology: &Topology, zone: &str, key: &[u8], purpose: Purpose) -> Self {
        let (mut replicas, rotation) = topology.locate(key);
        if replicas.len() > 1 {
            let is_far = |server: &Server| purpose == Purpose::Read && !zone.is_empty() && server.zone != zone;
            // `false` sorts first: replicas with all their data, then those in the client's zone, then the ring's
            // order.
            replicas.sort_by_key(|replica| {
                let server = &topology.servers()[*replica];
                (server.synced_permille < 1000, is_far(server))
            });
        }
        Self { replicas, rotation, position: 0 }
    }

    /// Returns the next available server: replicas that are up, then other nodes that are up, then the rest. "Up" is
    /// the cluster's opinion, and `is_available` this client's. Separate memcached servers (not `is_one_cache`) have no
    /// fallback.
    pub(crate) fn next(&mut self, topology: &Topology, is_available: impl Fn(usize) -> bool) -> Option<usize> {
        let (replicas, servers) = (self.replicas.len(), topology.servers());
        loop {
            let position = self.position;
            self.position += 1;
            if let Some(&replica) = self.replicas.get(position) {
                if (servers[replica].is_up() || !topology.is_one_cache()) && is_available(replica) {
                    return Some(replica);
                }
            } else if !topology.is_one_cache() {
                return None;
            } else if position - replicas < servers.len() {
                let other = (self.rotation + position - replicas) % servers.len();
                if !self.replicas.contains(&other) && servers[other].is_up() && is_available(other) {
                    return Some(other);
                }
            } else if position - replicas < 2 * servers.len() {
                let down = (self.rotation + position - replicas) % servers.len();
                if !servers[down].is_up() && is_available(down) {
                    return Some(down);
                }
            } else {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::ring::MemberStatus;
    use memring_protocol::text::MemberState;

    use super::*;
    use crate::topology::{Hash, Ring, ring_tests::describe};

    /// Five nodes, n0 to n4, in the zones a, b, c, a, b.
    fn five(adjust: impl FnOnce(&mut memring_protocol::text::RingDescription)) -> Topology {
        let zones = ["a", "b", "c", "a", "b"].map(|zone| (zone, MemberStatus::Active));
        let mut ring = describe(1, &zones);
        adjust(&mut ring);
        Topology::of_ring(Ring::of(ring, None))
    }

    fn way(topology: &Topology, zone: &str, key: &[u8], purpose: Purpose, refused: &[usize]) -> Vec<usize> {
        let mut route = Route::of(topology, zone, key, purpose);
        std::iter::from_fn(|| route.next(topology, |server| !refused.contains(&server))).collect()
    }

    fn keys() -> impl Iterator<Item = Vec<u8>> {
        (0..500).map(|number| format!("key-{number}").into_bytes())
    }

    #[test]
    fn replicas_come_first_in_the_rings_order_then_everybody_else_once() {
        let topology = five(|_| {});
        for key in keys() {
            let replicas: Vec<usize> = topology.replica_indices(&key).to_vec();
            for purpose in [Purpose::Read, Purpose::Write] {
                let way = way(&topology, "", &key, purpose, &[]);
                assert_eq!(way[..3], replicas[..]);
                let mut all = way.clone();
                all.sort_unstable();
                assert_eq!(all, [0, 1, 2, 3, 4]);
            }
        }
    }

    #[test]
    fn each_node_is_first_for_its_share_of_the_keys() {
        let topology = five(|_| {});
        let mut first = [0; 5];
        keys().for_each(|key| first[way(&topology, "", &key, Purpose::Read, &[])[0]] += 1);
        assert!(first.iter().all(|&count| (60..=140).contains(&count)), "{first:?}");
    }

    #[test]
    fn a_read_tries_its_own_zone_first_and_a_write_the_leader() {
        let topology = five(|_| {});
        for key in keys() {
            let replicas: Vec<usize> = topology.replica_indices(&key).to_vec();
            let read = way(&topology, "b", &key, Purpose::Read, &[]);
            assert_eq!(topology.servers()[read[0]].zone, "b", "replicas are in distinct zones, and there are three");
            assert_eq!(way(&topology, "b", &key, Purpose::Write, &[])[..3], replicas[..]);
            assert_eq!(way(&topology, "elsewhere", &key, Purpose::Read, &[])[..3], replicas[..]);
        }
    }

    #[test]
    fn replicas_that_lack_entries_come_after_the_others_and_those_that_are_away_last() {
        let topology = five(|ring| {
            ring.members[0].synced_permille = 999;
            ring.members[1].state = MemberState::Failed;
            ring.members[2].client = None;
        });
        for key in keys() {
            // A server without an address has no connection.
            let way = way(&topology, "", &key, Purpose::Read, &[2]);
            assert_eq!(way.len(), 4);
            assert_eq!(way[3], 1, "{way:?}");
            let replicas: Vec<usize> =
                topology.replica_indices(&key).into_iter().filter(|replica| ![1, 2].contains(replica)).collect();
            assert_eq!(
                way[..replicas.len()].iter().filter(|replica| replicas.contains(replica)).count(),
                replicas.len()
            );
            if let Some(index) = way[..replicas.len()].iter().position(|replica| *replica == 0) {
                assert_eq!(index, replicas.len() - 1, "{way:?}");
            }
        }
    }

    #[test]
    fn a_key_of_memcached_servers_goes_to_its_server_or_nowhere() {
        let addresses: Vec<String> = (0..3).map(|number| format!("10.0.0.{number}:11211")).collect();
        for hash in [Hash::Ketama, Hash::Jump] {
            let topology = Topology::of_memcached(&addresses, hash);
            for key in keys() {
                let replica = topology.replica_indices(&key).first().copied().expect("one");
                assert_eq!(way(&topology, "a", &key, Purpose::Write, &[]), [replica]);
                assert_eq!(way(&topology, "", &key, Purpose::Read, &[replica]), [0; 0]);
            }
        }
        assert_eq!(way(&Topology::of_any_node(&[]), "", b"key", Purpose::Read, &[]), [0; 0]);
    }
}
